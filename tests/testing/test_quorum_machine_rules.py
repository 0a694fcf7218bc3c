"""What ``QuorumMachine`` promises to those who subclass it."""

import time
from contextlib import suppress

import pytest
from hypothesis import Phase, find, settings
from hypothesis.stateful import run_state_machine_as_test

from kubesim import Quorum
from kubesim.etcd import Unavailable
from kubesim.etcd.simulated.clientv3 import Clientv3
from kubesim.testing import QuorumMachine
from kubesim.testing.strategies import process_faults, quorum_faults

NO_SHRINKING = settings(max_examples=60, stateful_step_count=12, phases=[Phase.generate], report_multiple_bugs=False, database=None)


@pytest.mark.slow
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
        run_state_machine_as_test(Blind, settings=NO_SHRINKING)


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
