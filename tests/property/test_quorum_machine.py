"""A quorum keeps etcd's guarantees under faults, changes of membership, compactions and snapshots.

- Requests are linearizable, and a refused write has no effect.
- A term has one leader. A committed entry is durable on a majority, and is never replaced.
- A member votes once in a term, also across a restart.
- All members reach the same state. After each step, all that a member's restart would load is that of the committed log.
- A watch gets each change once and in order, so a watcher's copy converges.
- Without a fault, no watch ends or resumes, also across compactions and long quiet stretches.
- A lease lasts its TTL, and its keys go in one revision.
- A removed member stops.

Few of the assertions are in this file. With ``debug=True``, the quorum checks Raft's rules at every step. The base class ``QuorumMachine``
draws the faults, heals them at the end, and has ``Quorum.check`` verify every call and watch. docs/reference/rules.md has each rule.
"""

from contextlib import suppress
from functools import cached_property
from itertools import cycle
from random import Random
from unittest.mock import patch

import pytest
from hypothesis import event, given, note, settings
from hypothesis import strategies as st
from hypothesis.stateful import initialize, rule

from kubesim import Quorum
from kubesim.etcd import Compacted, LeaseNotFound, Unavailable
from kubesim.quorum import aimed_faults
from kubesim.testing import QuorumMachine, strategies
from kubesim.testing.generate.quorum_faults import KINDS
from tests.etcd.schedules.saved_states import SavedStateChecks
from tests.property.etcd.healthy_watches import HealthyWatches
from tests.property.etcd.quorum_clients import (
    INTERLUDES,
    add_a_voter,
    keep_writing,
    mirror_keys,
    remove_the_leader,
    remove_the_newest_member,
    run_later,
)
from tests.property.etcd.steps import swarm
from tests.property.quorum_scenes import SCENES, read_while_links_stall
from tests.property.seeded import for_seeds

EXAMPLES = settings().max_examples // 8  # ``make soak`` has ten times as many


class Everything(QuorumMachine):
    """Two writers and a watcher run through all faults, and through *scenes*: scripted timings that known bugs of etcd have needed."""

    # With a snapshot every eight entries, even a short outage makes a member need one.
    quorum_options = {"debug": True, "snapshot_count": 8}  # noqa: RUF012
    changes_members = True
    compacts = True
    settle_time = "1s"

    @cached_property
    def quorum(self):
        with patch("kubesim.quorum.quorum.StepChecks", SavedStateChecks):
            return QuorumMachine.quorum.func(self)

    def setup(self):
        self.mirrored_keys = {}
        self.writers = [self.quorum.spawn(keep_writing, self.quorum) for _ in range(2)]
        self.watcher = self.quorum.spawn(mirror_keys, self.quorum, self.mirrored_keys)

    @initialize(scenes=st.permutations(SCENES), interludes=st.permutations(INTERLUDES))
    def order_scenes(self, scenes, interludes):
        """Hypothesis likes to repeat a choice, so the scenes take turns instead."""
        self.scenes = cycle(scenes)
        self.interludes = cycle(interludes)

    @rule(follower_index=st.integers(0, 1), delay_seconds=st.sampled_from([0.005, None, 0.1, 1.0, 2.5]))
    def play_scene(self, follower_index, delay_seconds):
        """After the delay, a change of members or another request meets the scene's outage. With None, the scene keeps its timing."""
        if delay_seconds is not None:
            interlude = next(self.interludes)
            note(f"# {interlude.__name__} after {delay_seconds} s")
            self.quorum.spawn(run_later, delay_seconds, interlude, self.quorum)
        self.play(next(self.scenes), follower_index)

    @rule(
        follower_index=st.integers(0, 1),
        stall_after_ms=st.sampled_from([250, 210, 290, 150, 350]),
        lateness_ms=st.sampled_from([300, 400, 100]),
    )
    def stall_links(self, follower_index, **timing):
        """This scene has its own rule, because a stale read needs one of a few exact timings."""
        self.play(read_while_links_stall, follower_index, **timing)

    def play(self, scene, follower_index, **arguments):
        quorum = self.quorum
        event(f"scene: {scene.__name__}")
        with suppress(Unavailable, Compacted, LeaseNotFound, TimeoutError):  # other faults may cut it short
            quorum.run_until(lambda _: quorum.leader, "15s")
            leader = quorum.leader
            followers = [each for each in quorum.members if each != leader]
            follower = followers[follower_index % len(followers)]
            note(f"# {scene.__name__}, with the leader {leader} and the follower {follower}")
            scene(quorum, leader, follower, **arguments)

    def check_converged(self):
        """The base class calls this once all faults have ended."""
        self.check_the_watchers_copy()
        self.check_that_removed_members_have_stopped()

    def check_the_watchers_copy(self):
        # The keys must stop changing, so the writers end and their leases expire.
        for writer in self.writers:
            writer.kill()
        self.quorum.run_for("5s")

        # Events come in order, so a watcher that has this key has all earlier changes.
        client = self.quorum.client()
        client.put("key/last", "")
        self.quorum.run_until(lambda _: b"key/last" in self.mirrored_keys)
        assert self.mirrored_keys == {each.key: each.value for each in client.range(prefix="key/")}

    def check_that_removed_members_have_stopped(self):
        hosts = self.quorum._environment.etcd.machines  # the public API lists only the present members
        running = [name for name, host in hosts.items() if host.member.is_running]
        assert len(running) == len(self.quorum.members), f"a removed member still runs among {running}"


TestEverything = pytest.mark.sampled(1 / 2)(Everything.TestCase)
TestEverything.settings = settings(TestEverything.settings, max_examples=EXAMPLES, stateful_step_count=50)


@settings(max_examples=EXAMPLES // 6)
@given(st.permutations(KINDS), st.permutations([*aimed_faults.KINDS]), st.data())
def test_the_same_holds_after_one_fault_of_every_kind(kinds, aimed_kinds, data):
    """The machine may miss a kind by chance. Here only their order and their parameters are drawn."""
    machine = Everything()
    with machine.quorum as quorum:
        for kind in kinds:
            machine.inject(data.draw(strategies.quorum_faults(quorum, [kind])))
            machine.pass_time("1s")
        assert set(quorum.faults.counts()) == set(KINDS)

        # An aimed fault waits for one client's next request of some type, so it needs the client that makes those.
        for kind in aimed_kinds:
            if "txn" in aimed_faults.KINDS[kind].verbs:
                fault = quorum.aim(kind, machine.writers[0], "txn", duration="3s")
            else:
                fault = quorum.aim(kind, machine.watcher, "watch", duration="3s")
            quorum.run_until(lambda _, fault=fault: fault.has_hit, "5m")
        machine.teardown()  # heals, and runs all checks


@pytest.mark.parametrize("scene", SCENES)
@for_seeds(2)
def test_the_same_holds_if_members_change_during_each_scene(scene, seed):
    """The machine seldom draws a given pair. Here the quorum has a voter to spare and a learner, so that etcd allows the change."""
    interlude = (add_a_voter, remove_the_leader, remove_the_newest_member)[seed % 3]
    machine = Everything()
    machine.quorum_options = Everything.quorum_options | {"seed": seed, "members": 4}
    with machine.quorum as quorum:
        quorum.add_member(learner=True)
        quorum.run_for("5s").spawn(run_later, 0.005, interlude, quorum)
        machine.play(scene, seed % 2)
        machine.teardown()


@for_seeds(12)
def test_without_a_fault_no_watch_ends_or_resumes(seed):
    """``Quorum.check`` cannot tell, since it accepts a watch that has resumed, and has then met a compaction."""
    rng = Random(seed)
    quorum = Quorum(members=rng.choice((1, 3, 5)), seed=seed, snapshot_count=rng.choice((8, 10_000)), shuffle_ties=rng.random() < 0.5)
    watches = HealthyWatches(quorum, rng)
    for step in swarm(rng, {"watch": 3, "write": 4, "compact": 2, "stay_quiet": 2}, 25):
        getattr(watches, step)()
        watches.check_streams()
    watches.check_events()
    quorum.check()
