"""A member's simulated disk: what was written, how long an fsync takes, and what survives a crash.

The write-ahead log is a list of records: snapshots, entries and hard states. Everything up to the last fsync survives a power failure. Of
the later records a random prefix does, perhaps an empty one. Records are kept or lost whole, because a torn one would fail its checksum
(``wal``). ``replay`` turns the records into the state that a member starts from.

``storage`` is what the member's Raft reads. It holds exactly what is known to be durable.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import NamedTuple

from kubesim.etcd.raft import EMPTY_SNAPSHOT, Entry, HardState, MemoryStorage, Snapshot
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import MICROSECOND

Record = Snapshot | Entry | HardState


@dataclass(frozen=True, slots=True)
class DiskProfile:
    """How long an fsync takes: ``fsync_ns`` plus up to ``jitter_ns``."""

    fsync_ns: int = 500 * MICROSECOND
    jitter_ns: int = 500 * MICROSECOND


class Recovered(NamedTuple):
    """The content of a write-ahead log: the newest snapshot, the entries (some may precede it, for slow followers), and the hard state."""

    snapshot: Snapshot
    entries: list[Entry]
    hard_state: HardState


def replay(records: Iterable[Record]) -> Recovered:
    """Read a log from its start: a later entry replaces those from its index on, a later snapshot or hard state the earlier one."""
    snapshot, hard_state = EMPTY_SNAPSHOT, HardState()
    entries: list[Entry] = []
    first = 1  # the index of entries[0]
    for record in records:
        if type(record) is Entry:
            if not entries:
                first = record.index
            position = record.index - first
            if position < 0:
                entries, position, first = [], 0, record.index
            assert position <= len(entries), f"entry {record.index} follows {first + len(entries) - 1} in the log"
            del entries[position:]
            entries.append(record)
        elif type(record) is HardState:
            hard_state = record
        else:
            assert type(record) is Snapshot, f"{record!r} in a log"
            snapshot = record
            follows = first == record.index + 1  # the entries up to the snapshot were discarded
            reaches = first <= record.index <= first + len(entries) - 1 and entries[record.index - first].term == record.term
            if not (follows or reaches):
                entries = []  # the snapshot came from the leader, and replaces the log
    # The commit index may have survived a crash that lost the entries up to it.
    last = max(entries[-1].index if entries else 0, snapshot.index)
    hard_state = hard_state._replace(commit=min(max(hard_state.commit, snapshot.index), last))
    return Recovered(snapshot, entries, hard_state)


class DiskStorage(MemoryStorage):
    """The durable log as Raft reads it. A snapshot for a follower is made on demand, from the applied state.

    The saved snapshot may predate the follower's joining. Its configuration would then not name the follower, which would refuse it.
    """

    __slots__ = ("make_snapshot",)

    def __init__(self) -> None:
        super().__init__()
        self.make_snapshot: Callable[[], Snapshot] | None = None

    def snapshot(self) -> Snapshot:
        """Return a snapshot of the applied state."""
        return self.snapshot_state if self.make_snapshot is None else self.make_snapshot()


class Disk:
    """One member's disk. It does one write at a time."""

    def __init__(self, kernel: Kernel, name: str, profile: DiskProfile | None = None) -> None:
        self.profile = profile or DiskProfile()
        self.records: list[Record] = []
        self.synced_count = 0
        self.storage = DiskStorage()
        self._kernel = kernel
        self._stream = kernel.rng(f"disk/{name}")
        self._stalled_until_ns = 0
        self._writing = 0  # the handle of the fsync in progress

    # -- the member's side

    def write(
        self,
        snapshot: Snapshot | None,
        entries: tuple[Entry, ...],
        hard_state: HardState | None,
        must_sync: bool,
        done: Callable[[], object],
    ) -> bool:
        """Append the snapshot, the entries and the hard state. Returns True if they are being synced, and then calls ``done()`` afterwards.
        """
        records = self.records
        if snapshot is not None:
            records.append(snapshot)
        records.extend(entries)
        if hard_state is not None:
            if len(records) > self.synced_count and type(records[-1]) is HardState:
                records.pop()  # unsynced, and superseded by this one
            records.append(hard_state)
        if not must_sync and snapshot is None:
            if hard_state is not None:
                self.storage.hard_state = hard_state
            return False
        self._writing = self._kernel.at(self._end_ns(), self._synced, snapshot, entries, hard_state, done)
        return True

    def _end_ns(self) -> int:
        profile = self.profile
        jitter_ns = self._stream.between(0, profile.jitter_ns) if profile.jitter_ns else 0
        return max(self._kernel.now_ns, self._stalled_until_ns) + profile.fsync_ns + jitter_ns

    def _synced(
        self, snapshot: Snapshot | None, entries: tuple[Entry, ...], hard_state: HardState | None, done: Callable[[], object]
    ) -> None:
        if self._kernel.now_ns < self._stalled_until_ns:
            self._writing = self._kernel.at(self._stalled_until_ns, self._synced, snapshot, entries, hard_state, done)
            return
        self._writing = 0
        self.synced_count = len(self.records)
        if hard_state is not None:
            self.storage.hard_state = hard_state
        if snapshot is not None:
            self.storage.apply_snapshot(snapshot)
        self.storage.append(entries)
        done()

    def save_snapshot(self, index: int, make: Callable[[], Snapshot], keep_count: int) -> None:
        """Save the snapshot that ``make()`` returns for ``index``, and keep only ``keep_count`` entries before it.

        This is atomic, like the renaming of a file. The log is rewritten as if old segments were deleted; unsynced records stay unsynced.
        """
        storage = self.storage
        if not storage.snapshot_state.index < index <= storage.last_index:
            return
        snapshot = storage.snapshot_state = make()
        cut = index - keep_count
        if cut > storage.first_index:
            storage.compact(cut)
        unsynced = self.records[self.synced_count :]
        kept: list[Record] = list(storage.entries(storage.first_index, storage.last_index + 1))
        self.records = [*kept, snapshot, storage.hard_state]
        self.synced_count = len(self.records)
        self.records += unsynced

    # -- faults

    @property
    def is_stalled(self) -> bool:
        """Whether a stall is in force."""
        return self._stalled_until_ns > self._kernel.now_ns

    def stall(self, duration_ns: int) -> None:
        """Let no fsync finish for ``duration_ns``, including the one in progress."""
        self._stalled_until_ns = max(self._stalled_until_ns, self._kernel.now_ns + duration_ns)

    def mend(self) -> None:
        """End a stall."""
        self._stalled_until_ns = 0

    def crash(self, power_lost: bool = True) -> None:
        """Abort the fsync in progress. If the power is lost, only a random prefix of the unsynced records survives."""
        if self._writing:
            self._kernel.cancel(self._writing)
            self._writing = 0
        if power_lost:
            unsynced_count = len(self.records) - self.synced_count
            kept_count = self._stream.below(unsynced_count + 1) if unsynced_count else 0
            del self.records[self.synced_count + kept_count :]

    def recover(self) -> Recovered:
        """Read the log at a start, sync it, and load it into ``storage``."""
        recovered = replay(self.records)
        self.synced_count = len(self.records)
        self.storage = DiskStorage()
        self.storage.start_from(*recovered)
        return recovered

    def format(self, entries: Iterable[Entry], hard_state: HardState) -> None:
        """Write the initial log of a member of a new cluster."""
        assert not self.records, "the disk has a log already"
        self.records = [*entries, hard_state]
        self.synced_count = len(self.records)

    def durable(self) -> Recovered:
        """Return what would survive a power failure now, in the worst case."""
        return replay(self.records[: self.synced_count])
