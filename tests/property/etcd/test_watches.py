"""Watchers of a store, over random histories.

- A watcher reads exactly the changes of its range and kinds, once and in order. No read splits a revision.
- A read stops only at its limit, or when the watcher has caught up.
- A watcher that skips its read as quiet has nothing to read, and has caught up.
- A watcher that has caught up is notified of its next change, once until it reads, and never after its end.
- Only a compaction of unread revisions ends a watch, and none does while the unread changes fit into the buffer.
- The buffer is bounded, and a cancelled watch leaves nothing behind.
"""

from random import Random
from unittest.mock import patch

from kubesim._core.etcd.backend import stored_bytes
from kubesim._core.store.revision_store import Compacted, RevisionStore
from kubesim.etcd import watch
from kubesim.etcd.errors import WatchRangeEmpty
from kubesim.kernel import Kernel
from tests.etcd.plain_store import covers
from tests.property.etcd.steps import outcome, swarm
from tests.property.seeded import for_seeds

KEYS = (b"a", b"a\0", b"ab", b"b", b"b/1", b"b/2", b"c", b"\xff")


class Watched:
    """What one watcher has asked for, and what it must still read."""

    def __init__(self, selection, start_revision, history):
        self.key, self.range_end, self.puts, self.deletes = selection
        self.start_revision = start_revision
        self.unread = list(filter(self.wants, history))
        self.is_notified = False
        self.knows_of_more = False  # The last read was cut short by its limit.
        self.is_buffered = False  # It has caught up, and its unread changes have fitted into the buffer ever since.

    def notify(self):
        assert not self.is_notified, "notified twice without a read, or after the end"
        self.is_notified = True

    def wants(self, change):
        if change.revision < self.start_revision or not covers(self.key, self.range_end, change.key):
            return False
        return self.puts if change.version else self.deletes


class Watches:
    def __init__(self, rng):
        self.rng = rng
        self.kernel = Kernel()
        self.store = RevisionStore()
        self.hub = watch.WatchHub(self.kernel, self.store)
        self.history = []
        self.open = []
        self.selections = [(b"\0", b"\0", True, True)]

    def draw_selection(self):
        """Watchers with equal selections share a buffer, so earlier ones are often drawn again."""
        rng = self.rng
        span = rng.choice((rng.choice(self.selections)[:2], (rng.choice(KEYS), rng.choice((None, b"\0", rng.choice(KEYS))))))
        self.selections.append((*span, rng.random() < 0.8, rng.random() < 0.8))
        return self.selections[-1]

    def watch(self):
        store = self.store
        selection = key, range_end, puts, deletes = self.draw_selection()
        start = self.rng.choice((0, store.revision + self.rng.randint(-6, 6), store.compact_revision + self.rng.randint(-1, 1)))
        watched = Watched(selection, start or store.revision + 1, self.history)
        watched.watcher = outcome(self.hub.watch, key, range_end, start, watched.notify, puts, deletes)
        if range_end not in (None, b"\0") and key >= range_end:
            assert watched.watcher is WatchRangeEmpty
        elif start and start < max(store.compact_revision, 0):
            assert watched.watcher is Compacted
        else:
            assert not watched.watcher.is_over
            watched.is_buffered = watched.start_revision > store.revision
            self.open.append(watched)

    def write(self):
        before = self.store.revision
        self.store.begin()
        for key in self.rng.choices(KEYS, k=self.rng.choice((1, 1, 2, 4))):
            if self.rng.random() < 0.6 or not self.store.delete(key):
                self.store.put(key, b"v" * 100)
        self.store.commit()
        changes = self.store.changes(before)
        self.history += changes
        for watched in self.open:
            watched.unread += filter(watched.wants, changes)
            watched.is_buffered &= stored_bytes(watched.unread) < watch.UNREAD_BYTES

    def take(self, watched, limit):
        watcher = watched.watcher
        watched.is_notified = False
        is_compacted = watcher.revision + 1 < self.store.compact_revision
        is_quiet = self.rng.random() < 0.5 and watcher.skip_if_quiet()
        taken = [] if is_quiet else outcome(watcher.take, limit)
        if taken is Compacted:
            assert is_compacted
            assert not watched.is_buffered
            self.check_ended(watched)
            return
        is_cut_short = 0 < limit <= len(watched.unread)
        last_revision = watched.unread[limit - 1].revision if is_cut_short else self.store.revision
        assert taken == [change for change in watched.unread if change.revision <= last_revision]
        del watched.unread[: len(taken)]
        assert watcher.revision >= last_revision
        assert not (is_quiet and watcher.is_behind)
        assert all(change.revision > watcher.revision for change in watched.unread)
        assert watcher.is_behind == (watcher.revision < self.store.revision)
        watched.knows_of_more = watcher.is_behind
        watched.is_buffered |= not watcher.is_behind

    def take_one(self):
        if self.open:
            self.take(self.rng.choice(self.open), self.rng.randrange(4))

    def take_all(self):
        for watched in list(self.open):
            self.take(watched, 0)

    def cancel(self):
        if self.open:
            watched = self.rng.choice(self.open)
            watched.watcher.cancel()
            self.check_ended(watched)

    def check_ended(self, watched):
        self.open.remove(watched)
        watched.is_notified = True
        assert watched.watcher.is_over
        assert watched.watcher.take() == []

    def compact(self):
        outcome(self.store.compact, self.store.revision - self.rng.randrange(5))

    def run(self):
        self.kernel.drain()
        for watched in self.open:
            assert watched.is_notified or watched.knows_of_more or not watched.unread

    def check_buffers(self, bytes_max):
        """A compaction trims the buffers."""
        if outcome(self.store.compact, self.store.revision) is None:
            self.run()
            assert all(stored_bytes(group.recent) <= bytes_max for group in self.hub._groups.values())


@for_seeds(120)
def test_each_watcher_reads_exactly_its_changes(seed):
    rng = Random(seed)
    buffer_bytes = rng.choice((400, 1000, watch.UNREAD_BYTES))
    reading = {"LOG_PAGE": 3, "LOG_PAGE_MIN": 2, "CHANGES_PER_STEP": rng.choice((1, watch.CHANGES_PER_STEP))}
    with patch.multiple(watch, UNREAD_BYTES=buffer_bytes, UNREAD_BYTES_MAX=buffer_bytes + 400, **reading):
        watches = Watches(rng)
        for step in swarm(rng, {"watch": 3, "write": 10, "take_one": 5, "take_all": 0.5, "cancel": 1, "compact": 1, "run": 5}, 120):
            getattr(watches, step)()
        watches.check_buffers(watch.UNREAD_BYTES_MAX)
        watches.write()
        watches.run()
        watches.take_all()
        watches.check_buffers(0)
        while watches.open:
            watches.cancel()
        assert not watches.hub._groups
