"""Our own property of the quorum, on the public parts; and what ``QuorumMachine`` promises."""

import time
from contextlib import suppress
from itertools import count

import pytest
from hypothesis import Phase, find, settings
from hypothesis.stateful import run_state_machine_as_test

from kubesim import Quorum
from kubesim.etcd import Compacted, Delete, Key, LeaseNotFound, Put, Range, Unavailable
from kubesim.etcd.clientv3 import Clientv3
from kubesim.quorum import Broken
from kubesim.testing import QuorumMachine
from kubesim.testing.strategies import process_faults, quorum_faults
from tests.etcd.schedules.bugs import BUGS

NO_SHRINKING = settings(max_examples=60, stateful_step_count=12, phases=[Phase.generate], report_multiple_bugs=False, database=None)


def use_everything(quorum):
    """Each call is recorded, so ``check`` is the oracle."""
    client = quorum.client(timeout="3s")
    for number in count():
        with suppress(Unavailable, LeaseNotFound):
            client.put(f"key/{number % 2}", f"{client.name} {number}", lease=client.lease(2) if number % 3 == 0 else None)
            found = client.get("key/0")
            client.txn(Key("key/0").mod_revision == (found.mod_revision if found else 0), [Delete("key/0"), Put("key/2", "")], Range())
        time.sleep(0.9)


def mirror(quorum, keys):
    """Keep a copy of the keys by list and watch."""
    client = quorum.client(timeout="3s")
    while True:
        with suppress(Unavailable, Compacted):
            listed = client.range(prefix="key/")
            keys.clear()
            keys.update((each.key, each.value) for each in listed)
            for event in client.watch(prefix="key/", revision=listed.revision + 1):
                keys.pop(event.key) if event.is_delete else keys.update({event.key: event.value})
        time.sleep(0.5)


class Everything(QuorumMachine):
    """All faults, changes of membership, compaction and snapshots, with Raft's rules checked at every step."""

    quorum_options = {"debug": True, "snapshot_count": 8}  # noqa: RUF012
    changes_members = compacts = True
    settle_time = "1s"

    def setup(self):
        self.keys = {}
        self.writers = [self.quorum.spawn(use_everything, self.quorum) for _ in range(2)]
        self.quorum.spawn(mirror, self.quorum, self.keys)

    def check_converged(self):
        for writer in self.writers:
            writer.kill()
        client = self.quorum.run_for("5s").client()
        client.put("key/last", "")
        self.quorum.run_until(lambda _: b"key/last" in self.keys)
        assert self.keys == {each.key: each.value for each in client.range(prefix="key/")}


TestEverything = pytest.mark.slow(Everything.TestCase)
TestEverything.settings = settings(TestEverything.settings, max_examples=settings().max_examples // 8, stateful_step_count=15)


def test_a_planted_bug_fails_the_machine():
    with next(bug for bug in BUGS if bug.name == "snapshots-without-leases").switched_on(), pytest.raises(Broken):
        run_state_machine_as_test(Everything, settings=NO_SHRINKING)


def test_a_write_that_is_retried_blindly_is_found_and_functions_get_clientv3():
    class Blind(QuorumMachine):
        def setup(self):
            self.quorum.spawn(self.put_each_once)

        def put_each_once(self):
            client = self.quorum.client()
            assert isinstance(client._connection, Clientv3)
            while True:
                self.put(client, str(time.time()))
                time.sleep(2)

        def put(self, client, key):
            while True:
                with suppress(Unavailable):
                    return client.put(key, "")

        def check_converged(self):
            assert all(each.version == 1 for each in self.quorum.client().range()), "applied twice"

    with pytest.raises(AssertionError, match="applied twice"):
        run_state_machine_as_test(Blind, settings=settings(NO_SHRINKING, max_examples=20, derandomize=True))


def test_an_error_of_a_function_is_not_taken_for_a_failed_rule():
    class Careless(QuorumMachine):
        def setup(self):
            self.quorum.spawn(lambda: self.quorum.client(timeout="500ms").get("a"), name="careless")

    machine = Careless()
    machine.inject({"kind": "lose-quorum", "duration": "10s"})
    with machine.quorum, pytest.raises(Unavailable, match="get 'a'"):
        machine.compact()


def test_the_longest_fault_outlasts_the_leases_and_kinds_can_be_chosen():
    quorum = Quorum()
    quorum.client().lease(40)
    assert find(quorum_faults(quorum, ["pause-host"]), bool) == {"kind": "pause-host", "host": "etcd-1", "duration": "45s"}
    assert process_faults(quorum).is_empty


def test_an_unknown_kind_is_refused():
    class Wrong(QuorumMachine):
        fault_kinds = ("fail-node",)

    with pytest.raises(ValueError, match="fault_kinds has 'fail-node'; expected some of pause-host"):
        Wrong()


@pytest.mark.parametrize("member", ["etcd-1", "etcd-2", "etcd-3"])
def test_watches_have_caught_up_after_the_healing(member):
    """A power cut ends a watch without a reset, and the client would notice the silence only after the settle time."""
    machine = QuorumMachine()
    with machine.quorum as quorum:
        watch = quorum.client().watch("a")
        quorum.run_for("1s")
        machine.inject({"kind": "fail-host", "host": member, "duration": "5s"})
        quorum.run_for("4s").client().put("a", "1")
        machine.heal()
        assert [event.value for event in watch.poll()] == [b"1"]
