"""What an etcd member adds to Raft.

- Under drawn schedules of requests and faults, with small messages and logs, every rule of ``Quorum.check`` holds, and the cluster heals.
- That also holds if members change during outages. After each step, a member and its disk have the state of the committed log.
- The compiled loop of Readys sends what its reference sends, at the same times.
- A linearizable read waits for a round that began after it, and then until that round's index is applied.
- A member that is cut off answers no kind of read, unless the read is serializable.
- A client's watch gets each change once and in order, across batches, lost messages and restarts. It can demand a leader.
- A log that is replayed gives the last entry of each index, and a commit index inside the log.
- A change of members is refused if the voters that have started, or those that are connected, would be no majority.
- A learner serves only serializable reads, never leads, and is promoted only when it has caught up.
"""

from collections import Counter
from contextlib import suppress
from random import Random
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from kubesim.etcd.kv import RangeRequest
from kubesim.etcd.members.member_requests import MemberRemove, NewMember
from kubesim.etcd.members.membership import MemberInfo, Members
from kubesim.etcd.members.reads import LinearizableReads
from kubesim.etcd.raft import EMPTY_SNAPSHOT, NORMAL, Entry, HardState
from kubesim.etcd.simulated.disk import replay
from kubesim.etcd.txn import TxnRequest
from kubesim.etcd.unavailable import BadTransferee, LeaderChanged, LearnerNotReady, NoLeader, NotSupportedForLearner, RequestTimeout
from kubesim.kernel import SECOND, Kernel
from kubesim.quorum.checks.watches import WatchRecord
from tests.etcd.reference.ready_loop import ReadyLoop
from tests.etcd.schedules.drawing import draw_overlapping_schedule, draw_schedule
from tests.etcd.schedules.saved_states import SNAPSHOT_ACROSS_A_CHANGE
from tests.etcd.schedules.schedules import Run, Undecided, run_schedule, trace_of
from tests.etcd.simulated.conftest import World
from tests.property.etcd.steps import outcome, swarm
from tests.property.seeded import for_seeds, repeats_one_seed

READS = (("get", b"a"), ("range", b"a"), ("count", b"a"), ("txn", TxnRequest(success=(RangeRequest(b"a"),))))


@pytest.mark.sampled(1 / 2)
@for_seeds(40)
def test_a_schedule_of_requests_and_faults_breaks_no_rule(seed):
    with suppress(Undecided):
        run_schedule(draw_schedule(seed))


@pytest.mark.sampled(1 / 2)
def test_the_same_holds_if_members_change_during_outages():
    reached = Counter()

    @for_seeds(45)
    def check(seed):
        run = Run(draw_overlapping_schedule(seed))
        with suppress(Undecided):
            run.run()
        reached.update(run.checks.reached)

    check()
    assert reached[SNAPSHOT_ACROSS_A_CHANGE] or repeats_one_seed()


@for_seeds(8)
def test_the_compiled_loop_of_readys_equals_its_reference(seed):
    with suppress(Undecided):
        compiled = trace_of(draw_schedule(seed))
        with patch("kubesim.etcd.members.member.ReadyLoop", ReadyLoop):
            assert trace_of(draw_schedule(seed)) == compiled


class Reader:
    """Plays the member of ``LinearizableReads``, and follows its rounds."""

    member_id = epoch = 1

    def __init__(self, rng):
        self.rng = rng
        self.kernel = Kernel()
        self.after_background = self.kernel.after
        self.cancel = self.kernel.cancel
        self.applied_index = self.commit_index = 0
        self.contexts = []
        self.request_read_index = self.contexts.append
        self.reads = LinearizableReads(self, 2 * SECOND - 1)
        self.issued = []
        self.round = []  # the reads of the round in flight
        self.round_start = 0  # its first attempt's position in ``contexts``
        self.attempt_count = 0

    def read(self):
        read = SimpleNamespace(answers=[], index=None, error=None)
        self.issued.append(read)
        self.reads.add(lambda error: read.answers.append(error and type(error)))

    def end_round(self, index=None, error=None):
        for read in self.round:
            read.index = index
            read.error = error
        self.round = []

    def confirm(self):
        context = self.rng.choice([None, *self.contexts[-3:]])
        self.commit_index += self.rng.randrange(3)
        if context in self.contexts[self.round_start :]:
            self.end_round(index=self.commit_index)
        self.reads.on_round_confirmed(context, self.commit_index)

    def apply(self):
        self.applied_index = self.rng.randint(self.applied_index, self.commit_index)
        self.reads.applied()

    def change_leader(self):
        self.end_round(error=LeaderChanged)
        self.reads.leader_changed()

    def wait(self):
        """A round is repeated every half second, and times out after its fourth attempt."""
        if self.attempt_count - self.round_start == 4:
            self.end_round(error=RequestTimeout)
        self.attempt_count += bool(self.round)
        self.kernel.run_due(self.kernel.now_ns + SECOND // 2)

    def check(self):
        if not self.round:
            self.round = [read for read in self.issued if read.index is None and read.error is None]
            self.round_start = self.attempt_count
            self.attempt_count += bool(self.round)
        assert len(set(self.contexts)) == len(self.contexts) == self.attempt_count
        for read in self.issued:
            is_answered = read.error or (read.index is not None and read.index <= self.applied_index)
            assert read.answers == ([read.error] if is_answered else [])


@for_seeds(25)
def test_a_read_waits_for_a_later_round_and_for_its_index(seed):
    reader = Reader(Random(seed))
    for step in swarm(reader.rng, {"read": 4, "confirm": 4, "apply": 2, "change_leader": 0.5, "wait": 3}, 60):
        getattr(reader, step)()
        reader.check()
    assert len(reader.reads.drop()) == sum(not read.answers for read in reader.issued)


@for_seeds(6)
def test_a_member_that_is_cut_off_answers_only_serializable_reads(seed):
    world = World(3, seed)
    world.ask("put", b"a", 0)
    host = Random(seed).choice((world.leader, world.followers[0]))
    world.cluster.partition([host])
    errors = []
    for request in READS:
        world.service(host).submit(request, lambda response, error: errors.append(type(error)))
        world.ask(*request, client=world.service(host), serializable=True)
    world.run(15)
    assert errors == [RequestTimeout] * len(READS)


@for_seeds(6)
def test_a_learner_is_no_voter_until_it_has_caught_up(seed):
    world = World(3, seed)
    world.run(6)
    leader = world.service(world.leader)
    members = world.ask("member_add", "learner", True)
    [learner_id] = [each.member_id for each in members if each.is_learner]
    learner = world.cluster.add_member(learner_id, "learner", members)
    world.run(1)
    for request in (*READS, ("put", b"a", 0), ("keep_alive", 1)):
        assert outcome(world.ask, *request, client=world.service("learner")) is NotSupportedForLearner
    assert outcome(world.ask, "move_leader", learner_id, client=leader) is BadTransferee
    world.cluster.pause("learner")
    for _ in range(seed % 4):
        world.ask("put", b"a", 0, client=leader)
    is_behind = 10 * learner.applied_index < 9 * leader.member.applied_index
    assert (outcome(world.ask, "member_promote", learner_id, client=leader) is LearnerNotReady) == is_behind


class Watching(World):
    """A client that watches through one follower."""

    def __init__(self, seed):
        super().__init__(3, seed, progress_ns=SECOND // 2, snapshot_count=4, catch_up_count=1)
        self.rng = Random(seed)
        self.revision = self.ask("put", b"a", 0)
        self.host = self.followers[0]
        self.watcher = self.cluster.client("watcher", [self.host])
        self.records = []
        self.run(0.1)

    def watch(self):
        start = self.rng.choice((0, self.rng.randint(1, self.revision + 3)))
        record = WatchRecord(b"a", self.rng.choice((None, b"c")), start or self.revision + 1)
        self.records.append(record)
        return self.watcher.watch(record.key, record.range_end, start, record.received, record.ended)

    def write(self):
        for key in self.rng.choices((b"a", b"b", b"c"), k=self.rng.choice((1, 7))):
            self.revision = self.ask("put", key, self.revision, client=self.service(self.leader))

    def write_unseen(self):
        """The client or its member misses some writes."""
        cluster = self.cluster
        fault, target = self.rng.choice(((cluster.kill, self.host), (cluster.partition, [self.host]), (cluster.partition, ["watcher"])))
        fault(target)
        self.write()
        cluster.heal()
        self.write()
        self.run(6)

    def check(self):
        self.run(0.02)
        history = self.cluster.leader.state.store
        for record in self.records:
            record.check(history)
            unseen = [change.key for change in history.changes(record.revision)]
            assert b"a" not in unseen


@for_seeds(8)
def test_a_watch_over_the_network_gets_each_change_at_once(seed):
    world = Watching(seed)
    with patch("kubesim.etcd.members.streams.CHANGES_PER_BATCH_MAX", 2):
        for step in swarm(world.rng, {"watch": 4, "write": 3, "write_unseen": 1}, 12):
            getattr(world, step)()
            world.check()
    world.watch().requires_leader = True
    world.cluster.partition([world.host, "watcher"])
    world.run(3.8)  # The member gives its leader up after one or two seconds, and then waits for three.
    assert world.records[-1].error is None
    world.run(1.3)
    assert isinstance(world.records.pop().error, NoLeader)
    world.check()


@for_seeds(20)
def test_every_prefix_of_a_log_replays_to_the_state_of_its_time(seed):
    rng = Random(seed)
    records = []
    entries = []
    snapshot = EMPTY_SNAPSHOT
    hard_state = HardState()
    last_index = 0
    for term, kind in enumerate(swarm(rng, {"append": 8, "replace": 1, "hard state": 2, "snapshot": 1}, 40), 1):
        index = last_index + 1 if kind == "append" else rng.randint(snapshot.index + 1, last_index + 1)
        if kind == "hard state":
            hard_state = HardState(term, rng.randrange(3), index)
            records.append(hard_state)
        elif kind == "snapshot":
            own_terms = [entry.term for entry in entries if entry.index == index]
            snapshot = snapshot._replace(index=index, term=rng.choice((term, *own_terms)))
            entries = entries if snapshot.term in own_terms else []
            records.append(snapshot)
        else:
            entries = [*(entry for entry in entries if entry.index < index), Entry(term, index, NORMAL, None)]
            records.append(entries[-1])
        last_index = entries[-1].index if entries else snapshot.index
        commit = sorted((snapshot.index, hard_state.commit, last_index))[1]
        assert replay(records) == (snapshot, entries, hard_state._replace(commit=commit))


@for_seeds(80)
def test_a_change_of_members_must_leave_a_majority(seed):
    rng = Random(seed)
    voters = [MemberInfo(number, f"host-{number}", rng.choice(("", "up", "up"))) for number in range(1, rng.randint(2, 6))]
    learners = [MemberInfo(8, "learner", "up", is_learner=True)] * rng.randrange(2)
    members = Members(voters + learners, removed=[7])
    ages_ns = {each.host: rng.choice((None, 5 * SECOND - 1, 5 * SECOND, 5 * SECOND)) for each in voters + learners} | {"host-1": 5 * SECOND}
    started_count = sum(bool(each.name) for each in voters)
    healthy_count = sum(ages_ns[each.host] == 5 * SECOND for each in voters)
    new = MemberInfo(9, "new")

    def allows(check, *arguments):
        return outcome(check, *arguments) is None

    def may_grow(count):
        return count == len(voters) == 1 or 2 * count > len(voters) + 1

    assert allows(members.check_add, new) == may_grow(started_count)
    assert allows(members.check_add, new._replace(is_learner=True)) == (not learners)
    assert allows(members.check_connected, NewMember(new), 1, ages_ns.get) == may_grow(healthy_count)
    for clash in (MemberInfo(7, "new"), MemberInfo(9, "host-1")):
        assert not allows(members.check_add, clash)
        assert not allows(members.check_committed, NewMember(clash))
    for each in voters:
        assert not allows(members.check_promote, each.member_id)
        assert allows(members.check_remove, each.member_id) == (2 * (started_count - bool(each.name)) > len(voters) - 1)
        is_spare = ages_ns[each.host] is None or 2 * (healthy_count - 1) > len(voters) - 1
        assert allows(members.check_connected, MemberRemove(each.member_id), 1, ages_ns.get) == is_spare
