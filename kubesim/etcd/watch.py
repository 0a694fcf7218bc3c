"""Watches on a store. Each change is matched once per watched range, and not once per watcher.

The watchers with equal range and filter form a group. A change is appended to the groups that cover its key, which are found by bisection
among the bounds of all ranges. A watcher is a position in its group's list, so an event for a thousand watchers is one append and a
thousand slices. A watcher that does not read costs nothing.

A group keeps about ``RECENT_MAX`` changes. A watcher that is further behind, or starts in the past, reads the store's log. If that is
compacted, the watcher ends with Compacted, as in etcd.

Upstream: etcd ``server/storage/mvcc/watchable_store.go``. Differs: a slow watcher reads as much as it asks for, and not 1,000 revisions
every 100 ms. The messages of a watch stream are in ``streams`` and ``api/watch_stream``.
"""

from bisect import bisect_right
from collections.abc import Callable

from kubesim._core.store.records import Change
from kubesim._core.store.revision_store import Compacted, RevisionStore
from kubesim.etcd.errors import KeyNotProvided, WatchRangeEmpty
from kubesim.kernel.loop import Kernel
from kubesim.kernel.wake import Wakeup

RECENT_MAX = 8192
LOG_PAGE = 4096
LOG_PAGE_MIN = 256
FROM_KEY = b"\0"


class Group:
    """The watchers of the range [key, stop); a ``stop`` of None is no end. ``recent[i]`` is the group's change number ``base + i``."""

    __slots__ = ("armed", "base", "deletes", "key", "notified", "puts", "recent", "stop", "watcher_count")

    def __init__(self, key: bytes, stop: bytes | None, puts: bool, deletes: bool) -> None:
        self.key = key
        self.stop = stop
        self.puts = puts
        self.deletes = deletes
        self.recent: list[Change] = []
        self.base = 0
        self.notified = 0  # the number of the first change of which its watchers were not notified
        self.armed: list[Watcher] = []  # to be notified of the next change
        self.watcher_count = 0

    def select(self, changes: list[Change]) -> list[Change]:
        """Return the changes that match the group's range and filter."""
        key, stop, puts, deletes = self.key, self.stop, self.puts, self.deletes
        found = [change for change in changes if key <= change.key and (stop is None or change.key < stop)]
        return found if puts and deletes else [change for change in found if (deletes if change.is_delete else puts)]

    def notify(self) -> None:
        """Notify the armed watchers, and drop changes of which they were notified long ago."""
        surplus = self.notified - self.base - RECENT_MAX
        if surplus > RECENT_MAX:
            del self.recent[:surplus]
            self.base += surplus
        self.notified = self.base + len(self.recent)
        armed, self.armed = self.armed, []
        for watcher in armed:
            watcher.notify()


class Watcher:
    """One watch, which has taken all changes up to ``revision``. ``WatchHub.watch`` creates it."""

    __slots__ = ("_group", "_hub", "_position", "is_armed", "on_ready", "revision")

    def __init__(self, hub: "WatchHub", group: Group, revision: int, on_ready: Callable[[], object]) -> None:
        self._hub: WatchHub | None = hub
        self._group = group
        self._position = -1  # the number of its next change in the group; -1: unknown, so it reads the store's log
        self.is_armed = False  # it is in the group's ``armed``
        self.revision = revision
        self.on_ready = on_ready

    @property
    def is_over(self) -> bool:
        """True once cancelled or compacted."""
        return self._hub is None

    @property
    def is_behind(self) -> bool:
        """Whether there may be something to take."""
        return self._hub is not None and self.revision < self._hub.store.revision

    def take(self, limit: int = 0) -> list[Change]:
        """Return the changes after ``revision``, in order. Once it has caught up, ``on_ready`` is called at the next change.

        With a ``limit`` it stops after the revision that reaches it, and ``is_behind`` stays true. O(changes taken) for recent changes, and
        O(changes in the log) further back. Raises Compacted, and ends, if changes after ``revision`` are gone.
        """
        hub, group = self._hub, self._group
        if hub is None:
            return []
        hub.collect()
        start = self._position - group.base
        found = self._take_log(hub, limit) if self._position < 0 or start < 0 else self._take_recent(hub, start, limit)
        if self.revision >= hub.revision:
            self._arm()
        return found

    def _take_recent(self, hub: "WatchHub", start: int, limit: int) -> list[Change]:
        recent = self._group.recent
        stop = size = len(recent)
        while start < size and recent[start].revision <= self.revision:  # a watch that starts at a future revision skips these
            start += 1
        if limit and start + limit < size:
            stop = whole_revisions(recent, start + limit)
        self._position = self._group.base + stop
        self.revision = recent[stop - 1].revision if stop < size else max(self.revision, hub.revision)
        return recent[start:stop]

    def _take_log(self, hub: "WatchHub", limit: int) -> list[Change]:
        found: list[Change] = []
        while self.revision < hub.revision and not (limit and len(found) >= limit):
            try:
                changes = hub.store.changes(self.revision, max(2 * limit, LOG_PAGE_MIN) if limit else LOG_PAGE)
            except Compacted:
                self.cancel()
                raise
            self.revision = changes[-1].revision if changes else hub.revision  # a new store has no changes
            found += self._group.select(changes)
        if limit and len(found) > limit:
            stop = whole_revisions(found, limit)
            if stop < len(found):
                self.revision = found[stop - 1].revision
                del found[stop:]
        if self.revision >= hub.revision:
            self._position = self._group.base + len(self._group.recent)
        return found

    def notify(self) -> None:
        """Call ``on_ready``, unless a ``take`` has already caught up; then wait for the next change."""
        self.is_armed = False
        if self._hub is None:
            return
        if self._position >= self._group.base + len(self._group.recent) or self.revision >= self._hub.revision:
            self._arm()
        else:
            self.on_ready()

    def _arm(self) -> None:
        if not self.is_armed:
            self.is_armed = True
            self._group.armed.append(self)

    def cancel(self) -> None:
        """End the watch, without further callbacks or changes."""
        if self._hub is not None:
            self._hub.leave(self._group)
            self._hub = None


def whole_revisions(changes: list[Change], stop: int) -> int:
    """Return the first index from ``stop`` on that does not split a revision."""
    while stop < len(changes) and changes[stop].revision == changes[stop - 1].revision:
        stop += 1
    return stop


class WatchHub:
    """All watches on one store, whose changes up to ``revision`` are in the groups. O(log ranges + matching groups) per change."""

    def __init__(self, kernel: Kernel, store: RevisionStore) -> None:
        self.store = store
        self.revision = store.revision
        self._wakeup = Wakeup(kernel, self._notify)
        self._listener = store.on_change(self._wakeup.set)
        store.before_compact(self.collect)  # so that a synced watcher loses nothing to a compaction in the same instant
        self._groups: dict[tuple[bytes, bytes | None, bool, bool], Group] = {}
        self._bounds: list[bytes] = []  # the ends of all ranges, sorted
        self._covers: list[list[Group]] = [[]]  # _covers[i]: the groups that cover the keys from _bounds[i - 1] up to _bounds[i]
        self._touched: dict[Group, None] = {}  # groups with changes of which their watchers were not notified
        self._starting: list[Watcher] = []  # new ones that start in the past

    def watch(
        self,
        key: bytes,
        range_end: bytes | None = None,
        start_revision: int = 0,
        on_ready: Callable[[], object] = lambda: None,
        puts: bool = True,
        deletes: bool = True,
    ) -> Watcher:
        """Watch a range, given as for the store's ``range``, from ``start_revision`` on (0: the next), for puts, deletes or both.

        ``on_ready()`` is called in a later event once there may be something to ``take``, and again only after a take. A new range costs
        O(ranges + their overlaps) at the next change. Raises KeyNotProvided, WatchRangeEmpty, Compacted.
        """
        if not key:
            raise KeyNotProvided
        if range_end is not None and range_end != FROM_KEY and key >= range_end:
            raise WatchRangeEmpty
        if start_revision < 0 or 0 < start_revision < self.store.compact_revision:
            raise Compacted(start_revision, self.store.compact_revision)
        self.collect()
        stop = key + b"\0" if range_end is None else range_end  # one key is the range up to its successor
        group = self._join(key, None if stop == FROM_KEY else stop, puts, deletes)
        self._listener.arm()
        watcher = Watcher(self, group, start_revision - 1 if start_revision else self.revision, on_ready)
        if watcher.revision < self.revision:
            self._starting.append(watcher)
            self._wakeup.set()
        else:
            watcher.take()
        return watcher

    def collect(self) -> None:
        """Append the store's new changes to the groups, without notifying watchers."""
        if self.revision == self.store.revision:
            return
        if not self._groups:
            # Without watchers the listener stays disarmed, until the next ``watch``.
            self.revision = self.store.revision
            return
        changes = self.store.changes(self.revision)
        self.revision = self.store.revision
        self._listener.arm()
        if not self._bounds and self._groups:
            self._map_ranges()
        bounds, covers, touched = self._bounds, self._covers, self._touched
        if len(self._groups) == 1:
            group = next(iter(self._groups.values()))
            if group.key == FROM_KEY and group.stop is None and group.puts and group.deletes:  # an apiserver's watch on all keys
                group.recent += changes
                touched[group] = None
                return
        for change in changes:
            for group in covers[bisect_right(bounds, change.key)]:
                if group.deletes if change.is_delete else group.puts:
                    group.recent.append(change)
                    touched[group] = None

    def leave(self, group: Group) -> None:
        """Remove a watcher from its group, and the group with its last watcher."""
        group.watcher_count -= 1
        if not group.watcher_count:
            del self._groups[group.key, group.stop, group.puts, group.deletes]
            self._forget_map()

    def _join(self, key: bytes, stop: bytes | None, puts: bool, deletes: bool) -> Group:
        name = (key, stop, puts, deletes)
        group = self._groups.get(name)
        if group is None:
            group = self._groups[name] = Group(key, stop, puts, deletes)
            self._forget_map()
        group.watcher_count += 1
        return group

    def _forget_map(self) -> None:
        self._bounds = []
        self._covers = [[]]

    def _map_ranges(self) -> None:
        """Sweep over the ends of all ranges and note which groups cover the keys after each."""
        ends: dict[bytes, tuple[list[Group], list[Group]]] = {}
        for group in self._groups.values():
            ends.setdefault(group.key, ([], []))[0].append(group)
            if group.stop is not None:
                ends.setdefault(group.stop, ([], []))[1].append(group)
        open_groups: dict[Group, None] = {}
        self._bounds = sorted(ends)
        for bound in self._bounds:
            starting, stopping = ends[bound]
            for group in stopping:
                del open_groups[group]
            open_groups.update(dict.fromkeys(starting))
            self._covers.append(list(open_groups))

    def _notify(self) -> None:
        self.collect()
        touched, self._touched = self._touched, {}
        starting, self._starting = self._starting, []
        for watcher in starting:
            if not watcher.is_armed:  # an armed one has caught up already, and its group notifies it
                watcher.notify()
        for group in touched:
            group.notify()
