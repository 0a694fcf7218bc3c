"""Runs one randomized test case, a ``Schedule``, on a simulated etcd cluster, and checks that etcd's guarantees hold.

A schedule is a list of steps, each a client operation or a fault followed by a wait. It is plain data and determines the whole run, so a
failing schedule can be shrunk to a shorter one. Requests are sent without waiting for their responses and no threads are needed, so runs
are fast enough to find all the bugs that the ``bugs`` module plants on purpose.

After the last step all faults end. Then a leader must appear, every client must be able to write, and all members must reach the same
state. Finally the recorded requests and watches are checked. Codes such as K9 name rules in docs/reference/rules.md.
"""

from collections.abc import Callable
from itertools import count
from typing import Any, NamedTuple

from kubesim.etcd.errors import status_of
from kubesim.etcd.members.member import Member
from kubesim.etcd.members.member_settings import MemberSettings
from kubesim.etcd.requests import named
from kubesim.etcd.simulated.client import EtcdClient, Watch
from kubesim.etcd.simulated.cluster import EtcdCluster
from kubesim.etcd.simulated.disk import DiskProfile
from kubesim.kernel.loop import Kernel
from kubesim.kernel.network import LinkProfile, Network
from kubesim.kernel.time import MICROSECOND, MILLISECOND, SECOND
from kubesim.quorum.checks.history import History
from kubesim.quorum.checks.rules import require
from kubesim.quorum.checks.watches import WatchRecord
from tests.etcd.schedules.actions import ACTIONS
from tests.etcd.schedules.faults import set_links
from tests.etcd.schedules.lease_rules import LeaseChecks

HEALED_NS_MAX = 20 * SECOND  # once all faults have ended, every client must manage a write within this time
STEP_EVENTS_MAX = 60_000  # the limit on simulation events in one step; duplicated messages can multiply without end
CLIENT_TIMEOUT_NS = 4 * SECOND
# The waits that can follow a step; ``Step.pace`` is an index into them.
STEP_WAITS_NS = (0, MILLISECOND, 20 * MILLISECOND, 150 * MILLISECOND, 400 * MILLISECOND, SECOND, 2500 * MILLISECOND)


class Undecided(Exception):
    """The schedule was abandoned because duplicated messages caused too many events. It has neither passed nor failed."""


class ClusterSettings(NamedTuple):
    """Settings of the members and the network, which are varied so that rare events become frequent."""

    snapshot_count: int = 10_000  # applied entries between two snapshots
    catch_up_count: int = 5_000  # entries kept before a snapshot, for slow followers
    message_bytes_max: int = 1 << 20
    loss_percent: int = 0
    duplication_percent: int = 0
    reorder_percent: int = 0
    jitter_ns: int = 250 * MICROSECOND
    in_turns: bool = False  # if true, a member batches all input that arrives at the same instant into one Raft step


class Step(NamedTuple):
    """One step: perform the action ``ACTIONS[kind]``, then wait ``STEP_WAITS_NS[pace]``.

    For a fault, ``target`` selects a member (0 is the current leader, and n > 0 the n-th member), and ``key`` sets the severity. For a
    client operation, ``target`` selects a client, and ``key`` selects one of a few keys.
    """

    kind: str
    target: int = 0
    key: int = 0
    pace: int = 0


class Schedule(NamedTuple):
    """Everything that decides a run. ``knobs`` holds the settings of the members and the network."""

    seed: int
    member_count: int
    knobs: ClusterSettings
    steps: tuple[Step, ...]


class Outcome(NamedTuple):
    """The size of a run that passed: its virtual time, and how many Raft steps, operations and watch events were checked."""

    virtual_ns: int
    step_count: int  # Raft steps, not the schedule's ``Step`` entries
    operation_count: int
    event_count: int


def _ignore_response(response: Any) -> None:
    pass


class Run:
    """The cluster, the clients and the recorded history of one run of a schedule."""

    def __init__(self, schedule: Schedule) -> None:
        knobs = schedule.knobs
        self.schedule = schedule
        self.kernel = Kernel(schedule.seed)
        # Observes all members. ``checks.raft`` tracks their Raft state, and ``checks.reference`` is the model that they must agree with.
        self.checks = LeaseChecks()
        self.link = LinkProfile(
            latency_ns=250 * MICROSECOND,
            jitter_ns=knobs.jitter_ns,
            loss=knobs.loss_percent / 100,
            duplication=knobs.duplication_percent / 100,
            reorder=knobs.reorder_percent / 100,
        )
        settings = MemberSettings(
            snapshot_count=knobs.snapshot_count,
            catch_up_count=knobs.catch_up_count,
            message_bytes_max=knobs.message_bytes_max,
            progress_ns=SECOND,
        )
        self.cluster = EtcdCluster(
            self.kernel,
            Network(self.kernel),
            schedule.member_count,
            settings=settings,
            disk=DiskProfile(fsync_ns=300 * MICROSECOND, jitter_ns=400 * MICROSECOND),
            link=self.link,
            observer=self.checks,
            in_turns=knobs.in_turns,
        )
        self.history = History(self.kernel, self.kernel.now_ns)
        self.new_value = count(1).__next__  # returns a value that no other write has
        self.leases: list[int] = []
        self.watches: list[tuple[Watch, WatchRecord]] = []
        # One client knows all members, and each other one knows a single member.
        self.clients = [self.cluster.client("client-0", timeout_ns=CLIENT_TIMEOUT_NS)]
        for number, host in enumerate(self.cluster.hosts, start=1):
            self.clients.append(self.cluster.client(f"client-{number}", [host], CLIENT_TIMEOUT_NS))

    # -- running the steps, and the final checks

    def run(self) -> Outcome:
        """Run all steps and the final checks. Raise an AssertionError at the first violation of a rule, or of a member's own assertions."""
        for step in self.schedule.steps:
            self.perform(step)
        return self.finish()

    def perform(self, step: Step) -> None:
        """Do one step and wait."""
        ACTIONS[step.kind](self, step)
        wait_ns = STEP_WAITS_NS[step.pace % len(STEP_WAITS_NS)]
        if wait_ns:
            self.run_for(wait_ns)

    def run_for(self, duration_ns: int) -> None:
        """Let time pass. Raises Undecided if the messages multiply without end."""
        if self.kernel.run_due(self.kernel.now_ns + duration_ns, STEP_EVENTS_MAX) >= STEP_EVENTS_MAX:
            raise Undecided(f"more than {STEP_EVENTS_MAX} events in {duration_ns / SECOND} s")

    def finish(self) -> Outcome:
        """End all faults, and check the recorded requests and watches."""
        self.heal()
        self.history.check_order()
        self.checks.check()
        self.history.check_responses(self.checks.reference)
        self.history.check_renewals(self.checks.leases.renewals)
        self._check_watches_caught_up()
        event_count = sum(len(changes) for record in self.history.watches for changes, _ in record._batches)
        virtual_ns = self.kernel.now_ns - self.kernel.start_ns
        return Outcome(virtual_ns, self.checks.raft.step_count, len(self.history.operations), event_count)

    def heal(self) -> None:
        """End all faults, and require a leader, successful writes and equal members."""
        cluster, kernel = self.cluster, self.kernel
        set_links(cluster, LinkProfile(latency_ns=250 * MICROSECOND, jitter_ns=250 * MICROSECOND))
        cluster.heal()
        deadline_ns = kernel.now_ns + HEALED_NS_MAX
        waiting = set(range(len(self.clients)))
        for number in sorted(waiting):
            self._write_until_done(number, waiting)
        while waiting and kernel.now_ns < deadline_ns:
            self._start_added_members()
            self.run_for(100 * MILLISECOND)
            waiting -= {number for number in sorted(waiting) if self._has_lost_its_member(number)}
        require(cluster.leader is not None, "liveness", f"no leader {HEALED_NS_MAX // SECOND} s after healing")
        require(not waiting, "liveness", f"the clients {sorted(waiting)} cannot write {HEALED_NS_MAX // SECOND} s after healing")
        self.run_for(10 * SECOND)  # requests in flight end, leases expire and watches catch up
        self._check_members_caught_up()

    def _start_added_members(self) -> None:
        """Start each member whose addition took effect although its client got no response. A majority may depend on it."""
        for member in list(self.checks.raft.members.values()):
            for info in list(member.members.by_id.values()):  # ``member.members`` is the cluster's membership as this member knows it
                if info.host not in self.cluster.machines and not self._is_removed_id(info.member_id):
                    self.cluster.add_member(info.member_id, info.host, list(member.members.by_id.values()))

    def _member_of_client(self, number: int) -> Member | None:
        """Return the only member that client ``number`` knows, or None for a client that is not tied to one member."""
        return None if not number or number > len(self.cluster.hosts) else self.cluster.member(self.cluster.hosts[number - 1])

    def _has_lost_its_member(self, number: int) -> bool:
        """Return whether client ``number`` knows only one member, and that member was removed from the cluster."""
        member = self._member_of_client(number)
        return member is not None and (member.is_removed or self._is_removed(member))

    def _is_removed(self, member: Member) -> bool:
        """Return whether the cluster has removed ``member``, even if the member has not learned of it."""
        return self._is_removed_id(member.member_id)

    def _is_removed_id(self, member_id: int) -> bool:
        return any(member_id in known.members.removed for known in self.checks.raft.members.values())

    def _write_until_done(self, number: int, waiting: set[int]) -> None:
        """Have client ``number`` retry a put until it succeeds, and then remove that number from ``waiting``."""

        def done(response: Any, error: Exception | None) -> None:
            if error is None:
                waiting.discard(number)
            else:
                self.kernel.after(100 * MILLISECOND, self._write_until_done, number, waiting)

        self.clients[number].submit(("put", b"healed/%d" % number, number), done)

    def _check_members_caught_up(self) -> None:
        """K9, K10: every member has applied the whole log."""
        reference = self.checks.reference
        for host in self.cluster.hosts:
            member = self.cluster.member(host)
            if not member.is_removed and not self._is_removed(member):
                require(member.is_running, "liveness", f"{host} does not run")
                reference.compare_current(member)

    def _check_watches_caught_up(self) -> None:
        """W14: every watch that is still open has reached the last revision."""
        end = self.checks.reference.state.store.revision
        for watch, record in self.watches:
            if record.error is None and watch.endpoint in self._hosts_not_removed():
                require(record.revision == end, "W14", f"a watch at {watch.endpoint} has reached revision {record.revision} of {end}")

    def _hosts_not_removed(self) -> list[str]:
        members = ((host, self.cluster.member(host)) for host in self.cluster.hosts)
        return [host for host, member in members if not member.is_removed and not self._is_removed(member)]

    # -- helpers that the functions in ``ACTIONS`` call

    def host(self, target: int) -> str:
        """Return the host of the n-th member, or of the leader for target 0."""
        hosts = self.cluster.hosts
        if target == 0:
            leader = self.cluster.leader
            return hosts[0] if leader is None else leader.name
        return hosts[(target - 1) % len(hosts)]

    def client(self, target: int) -> EtcdClient:
        """Return the n-th client. Client 0 is the one that knows all members."""
        return self.clients[target % len(self.clients)]

    def send(self, target: int, *fields: Any, serializable: bool = False, then: Callable[[Any], object] = _ignore_response) -> None:
        """Send and record a request of the n-th client, and call ``then`` with a successful response."""

        def done(response: Any, error: Exception | None) -> None:
            if error is None:
                then(response)
            else:
                status_of(error)  # raises unless it is one of etcd's errors

        client, request = self.client(target), named(fields)
        client.submit(request, self.history.record(client.host, request, done, serializable), serializable)

    def watch(self, target: int, key: bytes, range_end: bytes, start_revision: int) -> None:
        """Open and record a watch of the n-th client."""
        record = WatchRecord(key, range_end, start_revision)
        self.history.watches.append(record)
        self.watches.append((self.client(target).watch(key, range_end, start_revision, record.received, record.ended), record))

    def lease(self, step: Step) -> int:
        """Return the ID of the granted lease that ``step.key`` selects, or 0 if none was granted."""
        lease_number = step.key // 2  # a put with a lease uses the lowest bit to select its etcd key
        return self.leases[lease_number % len(self.leases)] if self.leases else 0


def run_schedule(schedule: Schedule) -> Outcome:
    """Run a schedule. Raise an AssertionError if anything is wrong; usually it is the subclass ``Broken``, which names the rule."""
    return Run(schedule).run()


def trace_of(schedule: Schedule) -> tuple:
    """The outcome, and each Raft message with its time."""
    run, sent = Run(schedule), []
    run.checks.sending = lambda member, message: sent.append((run.kernel.now_ns, message[:6], len(message.entries), message.commit))
    return run.run(), run.cluster.network.counts, sent
