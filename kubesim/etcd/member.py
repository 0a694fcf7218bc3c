"""One member of an etcd cluster: it drives Raft with ticks, messages and disk writes, and applies the committed entries to its state.

A Ready is handled as in etcd: a leader sends while it writes, a follower responds after its fsync, and committed entries are applied at
once. During an fsync the member takes neither a tick nor another Ready. ``service`` turns requests into proposals and reads.

Upstream: etcd ``server/etcdserver`` (raft.go, server.go). Differs: only snapshots and the log are durable, where etcd also has its
backend file. So a restart replays up to ``snapshot_count`` + ``catch_up_count`` entries.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple, Protocol

from kubesim._core.store.revision_store import Compacted, FutureRevision
from kubesim.etcd.clock import MemberClock
from kubesim.etcd.disk import Disk
from kubesim.etcd.errors import EtcdError
from kubesim.etcd.membership import MemberInfo, Members
from kubesim.etcd.raft import (
    CONF_CHANGE,
    FOLLOWER,
    LEADER,
    NONE,
    NORMAL,
    ConfChange,
    ConfState,
    Entry,
    HardState,
    Message,
    Node,
    Raft,
    RaftError,
    RaftLog,
    Ready,
    Settings,
    Snapshot,
)
from kubesim.etcd.raft.merging import merged
from kubesim.etcd.reads import Reads
from kubesim.etcd.requests import execute
from kubesim.etcd.state import State, StateDump
from kubesim.etcd.unavailable import ProposalDropped
from kubesim.kernel.loop import PRIORITY_STANDING, Kernel
from kubesim.kernel.time import MILLISECOND, SECOND
from kubesim.kernel.timer import Timer

MEBIBYTE = 1 << 20
REMOVED_STOP_NS = 1 * SECOND  # a removed member stops so much later
LOST_ELECTION_PART = 4  # when the leader's process is gone, each member campaigns within this fraction of an election timeout
INACTIVE_TICKS = 3  # a member that has missed so many ticks may have been deposed without noticing

ProposalNumber = tuple[int, int, int]  # the proposing member's ID, its epoch, and a counter


@dataclass(frozen=True, slots=True)
class MemberSettings:
    """The timing and the limits of a member; the defaults are etcd's."""

    heartbeat_ns: int = 100 * MILLISECOND
    election_ticks: int = 10
    snapshot_count: int = 10_000  # applied entries between two snapshots
    catch_up_count: int = 5_000  # entries kept before a snapshot, for slow followers
    request_bytes_max: int = MEBIBYTE * 3 // 2
    message_bytes_max: int = MEBIBYTE
    inflight_max: int = 512
    snapshot_timeout_ns: int = 5 * SECOND  # a snapshot that is not acknowledged by then is sent again
    lease_look_ns: int = 500 * MILLISECOND  # between two checks for expired leases
    progress_ns: int = 600 * SECOND  # between two progress notifications of an idle watch

    @property
    def election_ns(self) -> int:
        """The election timeout; each member draws its own between this and twice this."""
        return self.heartbeat_ns * self.election_ticks

    @property
    def request_timeout_ns(self) -> int:
        """How long a member works on a request."""
        return 5 * SECOND + 2 * self.election_ns

    def for_raft(self, member_id: int) -> Settings:
        """Return the settings of a member's Raft."""
        return Settings(
            id=member_id,
            election_ticks=self.election_ticks,
            message_bytes_max=self.message_bytes_max,
            applying_bytes_max=self.message_bytes_max,
            inflight_max=self.inflight_max,
            check_quorum=True,
            pre_vote=True,
        )


class Proposal(NamedTuple):
    """The data of a log entry. ``number`` identifies the request that waits for the result, if any."""

    number: ProposalNumber | None
    request: tuple[Any, ...]


class SnapshotData(NamedTuple):
    """The data of a snapshot."""

    state: StateDump
    members: tuple[tuple[MemberInfo, ...], tuple[int, ...]]


class Observer(Protocol):
    """Hooks for checks and metrics. An observer changes nothing, and sees no ticks or heartbeats while the cluster skips idle time."""

    def started(self, member: "Member") -> None:
        """The member has started or restarted."""

    def sending(self, member: "Member", message: Message) -> None:
        """The member sends a Raft message."""

    def applied(self, member: "Member", entry: Entry, answer: Any, error: Exception | None) -> None:
        """The member has applied an entry."""

    def expiring(self, member: "Member", lease_id: int) -> None:
        """The member proposes to revoke an expired lease."""

    def renewed(self, member: "Member", lease_id: int, ttl_seconds: int) -> None:
        """The member has renewed a lease, as the leader."""

    def stepped(self, member: "Member") -> None:
        """The member has handled a message, a tick, a disk write or a request."""


def _nothing() -> None:
    pass


class Member:
    """An etcd process on its disk. ``send(host, message)`` puts a message on the network."""

    def __init__(
        self,
        kernel: Kernel,
        info: MemberInfo,
        disk: Disk,
        send: Callable[[str, Any], object],
        settings: MemberSettings | None = None,
        observer: Observer | None = None,
    ) -> None:
        self.kernel = kernel
        self.member_id = info.member_id
        self.name = info.name or info.host
        self.disk = disk
        self.send = send
        self.settings = settings or MemberSettings()
        self.observer = observer
        self.clock = MemberClock(kernel)
        self.epoch = 0  # counts the starts; timers of an earlier epoch do nothing
        self.is_running = False
        self.is_paused = False
        self.is_removed = False
        self.node: Node
        self.reads: Reads
        self.members = Members()
        self.state = State()
        self.applied_index = 0
        self.begun_term = 0  # the last term in which it led and applied its first entry

        self.on_state: list[Callable[[], object]] = []  # called when ``state`` is replaced: at a start, or by a snapshot
        self.on_leader: list[Callable[[], object]] = []  # called when the leader or the role changes
        self.on_term_begun: list[Callable[[], object]] = []  # called when it leads and has applied all entries of older terms
        self.on_stop: list[Callable[[bool], object]] = []  # called with ``power_lost``
        self.on_apply: dict[ProposalNumber, Callable[[Any, Exception | None], object]] = {}
        self.on_message: dict[str, Callable[..., object]] = {}  # handlers of other messages than Raft's, by their first field
        self.before_fault: Callable[[], object] = _nothing  # called before a start, stop, pause or resume
        self.wake: Callable[[], object] | None = None  # set while its ticks are skipped; called before Raft gets any input

        self.defer: Callable[[], object] | None = None  # if set, input is batched, and this schedules ``end_turn``
        self.merges = False  # whether consecutive appends, and consecutive acknowledgements, are sent as one
        self._proposals: list[Entry] = []  # batched until ``end_turn``
        self._stream = kernel.rng(f"etcd/{self.name}/election")
        self._backlog: list[tuple[Callable[..., object], tuple[Any, ...]]] = []  # calls that wait while it is paused
        self._is_writing = False  # a Ready waits for the disk
        self._unwritten: tuple[Ready, bool]  # that Ready, and whether the member was the leader when it took it
        self._is_working = False  # inside ``_work``
        self._ticker = Timer(kernel)
        self._tick_owed = False  # a tick came during a disk write
        self._last_tick_ns = 0  # by its own clock, as the next
        self._next_tick_ns = 0
        self._is_trusted = False
        self._snapshots_sent: dict[int, int] = {}  # follower -> the handle of the timeout
        self._conf_state = ConfState()
        self._last_snapshot: Snapshot | None = None
        self._remotes: dict[int, str] = {}  # the hosts of senders that joined after the last entry applied here

    # -- starting and stopping

    def bootstrap(self, members: Iterable[MemberInfo]) -> None:
        """Write the initial log of a new cluster: one entry for each member."""
        entries = [
            Entry(1, index, CONF_CHANGE, ConfChange((("voter", info.member_id),), context=Proposal(None, ("member_add", info))))
            for index, info in enumerate(sorted(members), start=1)
        ]
        self.disk.format(entries, HardState(1, NONE, len(entries)))

    def start(self, peers: Iterable[MemberInfo] = ()) -> None:
        """Start from the disk. ``peers`` are the members that it knows until its log names them."""
        assert not self.is_running, f"{self.name} runs already"
        self.before_fault()
        self._reset()
        self._recover(peers)
        self._last_tick_ns = self.clock.now_ns
        self._schedule_tick(self._last_tick_ns, self._stream.below(self.settings.heartbeat_ns) + 1)
        for listener in self.on_state:
            listener()
        if self.observer is not None:
            self.observer.started(self)
        self._work()
        if self.node.raft.tracker.is_singleton() and self.node.raft.promotable():
            self.node.campaign()  # the only voter need not wait for a timeout
            self._work()

    def _reset(self) -> None:
        """Begin a new epoch, without the memory of the previous process."""
        self.epoch += 1
        self.is_running = self._is_trusted = True
        self.is_paused = self._is_writing = self._is_working = self._tick_owed = False
        self._on_written = partial(self._enter, self.epoch, self._written, ())
        self.begun_term = 0
        self.on_apply = {}
        self._backlog = []
        self._proposals = []
        self._snapshots_sent = {}
        self._remotes = {}
        self._last_snapshot = None

    def _recover(self, peers: Iterable[MemberInfo]) -> None:
        snapshot = self.disk.recover().snapshot
        self.disk.storage.make_snapshot = self._snapshot
        self.members = Members(peers)
        self.state = State()
        self.applied_index = snapshot.index
        if snapshot.index:
            self._load(snapshot)
        settings = self.settings.for_raft(self.member_id)
        log = RaftLog(self.disk.storage, settings.applying_bytes_max)
        self.node = Node(Raft(settings, log, self._stream, snapshot.index))
        self.reads = Reads(self, self.settings.request_timeout_ns)

    def stop(self, power_lost: bool = False) -> None:
        """End at once, as by SIGKILL or a power failure. Waiting requests fail with ConnectionLost, unless the power is lost."""
        if not self.is_running:
            return
        self.before_fault()
        self.is_running = self.is_paused = False
        self.disk.crash(power_lost)
        for listener in self.on_stop:
            listener(power_lost)

    def pause(self) -> None:
        """Freeze, as by SIGSTOP. Messages and timers are queued."""
        self.before_fault()
        self.is_paused = self.is_running

    def resume(self) -> None:
        """Undo ``pause``, and handle what was queued."""
        if not self.is_paused:
            return
        self.before_fault()
        self.is_paused = False
        backlog, self._backlog = self._backlog, []
        for position, (function, arguments) in enumerate(backlog):
            function(*arguments)
            if not self.is_running or self.is_paused:
                self._backlog = backlog[position + 1 :] + self._backlog
                return

    # -- timers

    def after(self, interval_ns: int, function: Callable[..., object], *arguments: Any) -> int:
        """Call a function after an interval of the member's clock, as ``enter`` does. Returns a handle for ``cancel``."""
        return self.kernel.after(self.clock.delay_ns(interval_ns), self._enter, self.epoch, function, arguments)

    def after_standing(self, interval_ns: int, function: Callable[..., object], *arguments: Any) -> int:
        """Like ``after``, but as a background timer, which idle detection ignores."""
        delay_ns = self.clock.delay_ns(interval_ns)
        return self.kernel.after(delay_ns, self._enter, self.epoch, function, arguments, priority=PRIORITY_STANDING)

    def start_timer(self, timer: Timer, interval_ns: int, function: Callable[..., object], *arguments: Any) -> None:
        """Like ``after_standing``, with a timer that can be suspended."""
        timer.start(self.clock.delay_ns(interval_ns), self._enter, self.epoch, function, arguments)

    def cancel(self, handle: int) -> None:
        """Cancel a call of ``after`` or ``after_standing``."""
        self.kernel.cancel(handle)

    def enter(self, function: Callable[..., object], *arguments: Any) -> None:
        """Call a function inside this process: now, or when it resumes if it is paused, or never if it has stopped."""
        self._enter(self.epoch, function, arguments)

    def _enter(self, epoch: int, function: Callable[..., object], arguments: tuple[Any, ...]) -> None:
        if epoch != self.epoch or not self.is_running:
            return
        if self.is_paused:
            self._backlog.append((function, arguments))
        else:
            function(*arguments)

    # -- ticks

    def _schedule_tick(self, now_ns: int, interval_ns: int) -> None:
        self._next_tick_ns = now_ns + interval_ns
        self.start_timer(self._ticker, interval_ns, self._tick)

    def _tick(self) -> None:
        # On a busy machine a tick comes late. The next one makes up for it, so that ten ticks remain an election timeout.
        now_ns, heartbeat_ns = self.clock.now_ns, self.settings.heartbeat_ns
        late_ns = now_ns - self._next_tick_ns
        if not 0 <= late_ns < heartbeat_ns:
            late_ns = 0  # it was paused, or the rate of its clock has changed
        self._schedule_tick(now_ns, heartbeat_ns - late_ns)
        if self._is_writing:
            self._tick_owed = True  # Go's ticker, too, buffers one tick
        else:
            self._tick_raft(now_ns)
            self._work()

    def _tick_raft(self, now_ns: int) -> None:
        if now_ns - self._last_tick_ns > INACTIVE_TICKS * self.settings.heartbeat_ns:
            self._is_trusted = False
        self._last_tick_ns = now_ns
        self.node.tick()

    @property
    def tick_period_ns(self) -> int:
        """The interval between ticks, in the kernel's time."""
        return self.clock.delay_ns(self.settings.heartbeat_ns)

    @property
    def is_idle(self) -> bool:
        """Whether it runs and has nothing to write, send or apply."""
        has_work = self._is_writing or self._proposals or self._snapshots_sent or self.node.has_ready()
        return self.is_running and not (self.is_paused or self.is_removed or has_work)

    def suspend_ticks(self, wake: Callable[[], object]) -> None:
        """Stop ticking. ``wake()`` is called before Raft's next input, and must call ``resume_ticks``."""
        self.wake = wake
        self._ticker.suspend()

    def resume_ticks(self) -> range:
        """Tick again, and return the kernel's times of the ticks that Raft has missed."""
        self.wake = None
        missed = self._ticker.resume(self.tick_period_ns)
        if missed:
            self._last_tick_ns = self.clock.reading_ns(missed[-1])
            self._next_tick_ns = self._last_tick_ns + self.settings.heartbeat_ns
        return missed

    # -- leadership

    @property
    def is_leader(self) -> bool:
        """Whether it believes that it is the leader."""
        return self.is_running and self.node.raft.role == LEADER

    @property
    def is_trusted(self) -> bool:
        """Whether it has kept ticking, so that ``is_leader`` is out of date by at most an election timeout."""
        has_ticked = self.wake is not None or self.clock.now_ns - self._last_tick_ns <= INACTIVE_TICKS * self.settings.heartbeat_ns
        return self._is_trusted and has_ticked

    def confirm(self, done: Callable[[Exception | None], object]) -> None:
        """Have a quorum confirm the leader. After ``done(None)`` the member is trusted again."""

        def confirmed(error: Exception | None) -> None:
            self._is_trusted = self._is_trusted or error is None
            done(error)

        self.reads.add(confirmed)

    def transfer_leader(self, target: int) -> None:
        """Ask the leader to hand over to the member with this ID."""
        self._awake_node().transfer_leader(target)
        self._work()

    def lost(self, host: str) -> None:
        """Report that the process on ``host`` is gone: its machine refuses connections.

        If it was the leader, the election starts without waiting for the timeout. That is safe: it needs the usual votes, a leader that
        is alive after all is followed again at its next heartbeat, and a new leader extends all leases by an election timeout.
        """
        if not self.is_running or self.is_leader:
            return
        if self.members.host_of(self.node.raft.lead) == host:
            self._awake_node().forget_leader()
            self.after(self._stream.below(self.settings.election_ns // LOST_ELECTION_PART) + 1, self._campaign_without_leader)
            self._work_soon()

    def _campaign_without_leader(self) -> None:
        if self.node.raft.lead == NONE and self.node.raft.role == FOLLOWER:
            self._awake_node().campaign()
            self._work_soon()

    # -- input

    def receive(self, source: str, message: Any) -> None:
        """Take a message from the network."""
        if not self.is_running:
            return
        if self.is_paused:
            self._backlog.append((self.receive, (source, message)))
        elif type(message) is Message:
            if message.from_ in self.members.by_id or self._admit_stranger(message.from_, source):
                self.step(message)
                if message.snapshot is not None:
                    self.send(source, ("snapshot_arrived", self.member_id))
        elif message[0] == "snapshot_arrived":
            self._snapshot_sent(message[1], False)
        else:
            self.on_message[message[0]](source, *message[1:])

    def _admit_stranger(self, member_id: int, host: str) -> bool:
        """Accept an unknown sender unless it was removed: it may have joined by an entry that is not applied here yet."""
        if member_id in self.members.removed:
            return False
        self._remotes[member_id] = host
        return True

    def _awake_node(self) -> Node:
        if self.wake is not None:
            self.wake()
        return self.node

    def step(self, message: Message) -> None:
        """Hand a message to Raft."""
        if self.wake is not None:
            self.wake()
        try:
            self.node.step(message)
        except RaftError:
            return  # a proposal that cannot be taken here, or a response of a removed member
        if self.defer is not None:
            self.defer()
        elif not self._is_writing or self.observer is not None:
            self._work()

    def propose(self, proposal: Proposal, size_bytes: int) -> bool:
        """Propose an entry, here or through the leader; False if it is dropped. A batched one fails later with ProposalDropped."""
        node = self._awake_node()
        if self.defer is not None:
            self._proposals.append(Entry(0, 0, NORMAL, proposal, size_bytes))
            self.defer()
            return True
        try:
            node.propose(proposal, size_bytes)
        except RaftError:
            return False
        self._work()
        return True

    def propose_change(self, change: ConfChange) -> bool:
        """Propose a change of membership; False if it is dropped."""
        self._propose_batch()
        try:
            self._awake_node().propose_conf_change(change, v1=True)
        except RaftError:
            return False
        self._work_soon()
        return True

    def ask_read_index(self, context: Any) -> None:
        """Start a ReadIndex round; ``reads.confirmed`` gets the result."""
        self._awake_node().read_index(context)
        self._work_soon()

    def end_turn(self) -> None:
        """Handle the batched input: its proposals become one Raft step, one disk write and one round of messages."""
        if self.is_running and not self.is_paused:
            self._propose_batch()
            self._work()

    def _propose_batch(self) -> None:
        if not self._proposals:
            return
        proposals, self._proposals = self._proposals, []
        try:
            self.node.propose_entries(tuple(proposals))
        except RaftError:
            for entry in proposals:
                done = self.on_apply.pop(entry.data.number, None)
                if done is not None:
                    done(None, ProposalDropped())

    # -- handling Readys

    def _work_soon(self) -> None:
        (self.defer or self._work)()

    def _work(self) -> None:
        """Handle Readys until there is none, or one waits for the disk. A nested call, from a listener, does nothing."""
        if self._is_working:
            return
        self._is_working = True
        node = self.node
        while not self._is_writing and self.is_running and node.has_ready():
            self._take(node.ready())
        self._is_working = False
        if self.observer is not None:
            self.observer.stepped(self)

    def _take(self, ready: Ready) -> None:
        soft_state, hard_state, entries, snapshot, committed, outgoing, read_states, must_sync = ready
        self._is_writing = True
        if soft_state is not None:
            self._note_leader(soft_state.lead != NONE)
        is_leader = self.node.raft.role == LEADER
        if is_leader and outgoing:
            self._send_all(outgoing)
        if committed and snapshot is None:
            self._apply(committed)
        if self.is_running:
            has_records = must_sync or snapshot is not None or hard_state is not None
            self._unwritten = (ready, is_leader)
            if not (has_records and self.disk.write(snapshot, entries, hard_state, must_sync, self._on_written)):
                self._finish(ready, is_leader)
        for read in read_states:
            self.reads.confirmed(read.context, read.index)

    def _written(self) -> None:
        self._finish(*self._unwritten)
        if self._tick_owed:
            self._tick_owed = False
            self._tick_raft(self.clock.now_ns)
        self._work()

    def _finish(self, ready: Ready, was_leader: bool) -> None:
        """Do what had to wait until the Ready was durable."""
        self._is_writing = False
        if not was_leader and ready.messages:
            self._send_all(ready.messages)
        if ready.snapshot is not None:
            self._restore(ready.snapshot)
            if ready.committed:
                self._apply(ready.committed)
        if self.is_running:
            self.node.advance()

    def _send_all(self, outgoing: tuple[Message, ...]) -> None:
        known = self.members.by_id
        for message in merged(outgoing) if self.merges and len(outgoing) > 1 else outgoing:
            info = known.get(message.to)
            host = self._remotes.get(message.to) if info is None else info.host
            if host is None:
                continue
            if self.observer is not None:
                self.observer.sending(self, message)
            self.send(host, message)
            if message.snapshot is not None:
                self._await_snapshot(message.to)

    def _note_leader(self, has_new_leader: bool) -> None:
        for listener in self.on_leader:
            listener()
        if has_new_leader:
            self.reads.leader_changed()

    # -- applying

    def _apply(self, entries: tuple[Entry, ...]) -> None:
        for entry in entries:
            _, self.applied_index, entry_type, data, _ = entry
            if entry_type != NORMAL:
                self._apply_change(entry)
            elif data is not None:
                self._apply_proposal(entry, data)
            else:
                self._apply_empty(entry)
            if not self.is_running:
                return  # a callback has stopped it
        self.reads.applied()
        storage = self.disk.storage
        if storage.snapshot_state.index + self.settings.snapshot_count <= self.applied_index <= storage.last_index:
            self.disk.save_snapshot(self.applied_index, self._snapshot, self.settings.catch_up_count)
            self._last_snapshot = None

    def _apply_empty(self, entry: Entry) -> None:
        """A term begins with an empty entry. Once its leader has applied that, it has applied all entries of older terms."""
        if self.observer is not None:
            self.observer.applied(self, entry, None, None)
        raft = self.node.raft
        if raft.role == LEADER and entry.term == raft.term and raft.term != self.begun_term:
            self.begun_term = entry.term
            for listener in self.on_term_begun:
                listener()

    def _apply_proposal(self, entry: Entry, proposal: Proposal) -> None:
        request = proposal.request
        answer = error = None
        if request[0] == "publish":
            self.members.publish(*request[1:])
        else:
            try:
                answer = execute(self.state, self.clock.now_ns, request)
            except (EtcdError, Compacted, FutureRevision) as refused:
                error = refused.with_traceback(None)
        self._answer(entry, proposal, answer, error)

    def _apply_change(self, entry: Entry) -> None:
        """Change the configuration, unless the change has become invalid since it was proposed."""
        change: ConfChange = entry.data
        proposal: Proposal = change.context
        try:
            self.members.check_committed(proposal.request)
        except EtcdError as error:
            self._conf_state = self.node.apply_conf_change(ConfChange((("voter", NONE),)))
            self._answer(entry, proposal, None, error)
            return
        self._conf_state = self.node.apply_conf_change(change)
        self.members.change(proposal.request)
        self._answer(entry, proposal, list(self.members.by_id.values()), None)
        if self.member_id in self.members.removed and not self.is_removed:
            self.is_removed = True
            self.after(REMOVED_STOP_NS, self.stop)

    def _answer(self, entry: Entry, proposal: Proposal, answer: Any, error: Exception | None) -> None:
        if self.observer is not None:
            self.observer.applied(self, entry, answer, error)
        if proposal.number is not None:
            done = self.on_apply.pop(proposal.number, None)
            if done is not None:
                done(answer, error)

    # -- snapshots

    def _snapshot(self) -> Snapshot:
        """Return a snapshot of the applied state. O(records), but cached until another entry is applied."""
        if self._last_snapshot is None or self._last_snapshot.index != self.applied_index:
            data = SnapshotData(self.state.dump(), self.members.dump())
            self._last_snapshot = Snapshot(self.applied_index, self.node.raft.log.term(self.applied_index), self._conf_state, data)
        return self._last_snapshot

    def _restore(self, snapshot: Snapshot) -> None:
        """Replace the state by the leader's snapshot."""
        self.applied_index = snapshot.index
        self.state = State()
        self._load(snapshot)
        for listener in self.on_state:
            listener()
        self.reads.applied()

    def _load(self, snapshot: Snapshot) -> None:
        data: SnapshotData = snapshot.data
        self._conf_state = snapshot.conf_state
        self.members = Members(*data.members)
        self.state.load(data.state, self.clock.now_ns)

    def _await_snapshot(self, target: int) -> None:
        self.cancel(self._snapshots_sent.pop(target, 0))
        self._snapshots_sent[target] = self.after(self.settings.snapshot_timeout_ns, self._snapshot_sent, target, True)

    def _snapshot_sent(self, target: int, failed: bool) -> None:
        handle = self._snapshots_sent.pop(target, None)
        if handle is not None:
            self.cancel(handle)
            self.node.report_snapshot(target, failed)
            self._work()
