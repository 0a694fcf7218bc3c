"""etcd's multi-version (MVCC) key-value store. It keeps every revision of every key, and a log of the changes for watches.

Keys are non-empty bytes. Values are any Python objects; a ``LazyValue`` is one that is built when it is first read. Each write creates one
record (a ``KeyValue``), whose ``version`` counts the writes since the key was created, or is 0 for a delete. The writes of a transaction
share one revision, and their ``sub`` (sub-revision) numbers them from 0.

A record can be reached in two ways. After put(a), put(b), put(a)::

    by key:   a -> a@4 -> a@2        ``index`` gives a key's slot (a small number), ``heads[slot]`` is its newest record,
              b -> b@3               and each record links to the ``older`` one
    by time:  [a@2, b@3, a@4]        this is ``log``, of which watchers read slices

A read at an old revision walks back along the key's records, with skip links as shortcuts (see ``set_skip_link``). Compaction cuts the
``older`` links and drops the start of the log, and reference counting then frees the records. A record's ``log_position``
never changes: ``log_start`` counts the dropped records, so the record is ``log[log_position - log_start]``.

Upstream: etcd ``server/storage/mvcc`` (index.go, key_index.go, kvstore.go). Leases, compares, sort orders and hashes are in
``kubesim.etcd``.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.list cimport PyList_GET_ITEM, PyList_GET_SIZE
from cpython.ref cimport PyObject
from libc.stdint cimport int64_t

from kubesim._core.store.key_index cimport LEAF_MAX, Cursor, Entry, KeyIndex, Leaf
from kubesim._core.store.records cimport DeleteResult, LazyValue, KeyValue, RangeResult

from kubesim.errors import PicklableError


cdef extern from "Python.h":
    bint is_gc_type "PyObject_IS_GC"(object) noexcept
    bint is_tracked "PyObject_GC_IsTracked"(object) noexcept
    void untrack "PyObject_GC_UnTrack"(PyObject*) noexcept


cdef enum:
    CHANGES_PER_KEY = 4  # reading one key at an old revision costs about as much as reading this many changes of the log; shrinks to 1


class Compacted(PicklableError):
    """A read or watch below the compaction revision, or a compaction at or below it. ``compact_revision`` is that revision."""

    def __init__(self, revision, compact_revision):
        super().__init__(f"revision {revision} has been compacted: the compaction revision is {compact_revision}")
        self.revision = revision
        self.compact_revision = compact_revision


class FutureRevision(PicklableError):
    """A read or compaction above the newest revision, which is ``head_revision``."""

    def __init__(self, revision, head_revision):
        super().__init__(f"revision {revision} is in the future: the head revision is {head_revision}")
        self.revision = revision
        self.head_revision = head_revision


@cython.final
cdef class Listener:
    """A one-shot callback: its function is called at the next write, and then not until ``arm`` is called again.

    If ``skips_lazy_values`` is set, the write of a ``LazyValue`` outside a transaction does not trigger it.
    """

    def arm(self):
        """Call the function at the next write. Does nothing when armed already."""
        if not self.is_armed and self.store is not None:
            self.is_armed = True
            self.store.armed_listeners.append(self)

    def close(self):
        """Stop listening permanently."""
        if self.is_armed:
            self.is_armed = False
            self.store.armed_listeners.remove(self)
        self.store = None


cdef inline int64_t mod_revision_of(Entry* entry) noexcept:
    """The key's present mod revision; 0 if it does not exist. An ``Entry`` of the index has a key's ``slot`` and ``newest`` record."""
    if entry is NULL:
        return 0
    return (<KeyValue> entry.newest).mod_revision if (<KeyValue> entry.newest).version else 0


cdef inline bint is_in_range(bytes candidate, bytes key, bytes range_end) except -1:
    return key <= candidate and (candidate < range_end or range_end == b"\0")


cdef inline bint is_before(Cursor cursor, Cursor other) noexcept:
    return cursor.leaf < other.leaf or (cursor.leaf == other.leaf and cursor.position < other.position)


cdef inline Py_ssize_t key_count_max(Cursor start, Cursor stop) noexcept:
    """An upper bound of the number of keys between the cursors, deleted ones included."""
    return (stop.leaf - start.leaf) * LEAF_MAX + stop.position - start.position


@cython.final
cdef class RevisionStore:
    """A multi-version key-value store. A new one is empty, at revision 1, with a ``compact_revision`` of -1.

    >>> store = RevisionStore()
    >>> store.put(b"a", "one"), store.put(b"a", "two")
    (2, 3)
    >>> store.get(b"a").value, store.get(b"a", revision=2).value
    ('two', 'one')
    >>> [(change.key, change.revision) for change in store.changes(2)]
    [(b'a', 3)]
    """

    def __cinit__(self):
        self.index = KeyIndex()
        self.heads = []
        self.log = []
        self.armed_listeners = []
        self.compact_listeners = []
        self.log_start = 0
        self.revision = 1
        self.compact_revision = -1
        self.in_transaction = False
        self.sub = 0  # the next sub-revision, which is the number of uncommitted changes in the open transaction

    def __len__(self):
        """The number of keys that exist now. O(1)."""
        return self.index.live_count

    # -- reads

    def get(self, bytes key not None, int64_t revision=0):
        """Return the key-value of ``key`` at ``revision`` (0: the current one), or None. Raises Compacted, FutureRevision.

        A current read is O(1). A read at an old revision is O(log n) in the number of the key's records.
        """
        cdef KeyValue record
        revision = self.check_read_revision(revision)
        record = self.newest_record(key)
        if revision:
            record = self.at_revision(record, revision)
        return None if record is None or record.version == 0 else record

    def range(self, bytes key not None, bytes range_end=None, int64_t revision=0, Py_ssize_t limit=0, bint count_only=False):
        """Return the keys in [key, range_end) at ``revision`` (0 or less: now), in order.

        A ``range_end`` of None selects one key, and ``b"\\0"`` all keys from ``key`` on. A ``limit`` of 0 or less is no limit. ``count``
        ignores the limit. Raises Compacted, FutureRevision, and ValueError for an empty key.

        A current read is O(log n + keys returned), plus O(log n) for each run of deleted keys that it skips.

        A read at an old revision does a ``get`` for each key that it passes, existing or not. It skips the leaves (blocks of the index)
        that are known to have been empty since that revision. If it stops at ``limit``, or with ``count_only``, the count costs
        O(keys of the range) or O(changes since), whichever is less.
        """
        cdef RangeResult result = RangeResult.__new__(RangeResult)
        cdef Cursor start, stop
        cdef KeyValue record
        revision = self.check_read_revision(revision)
        # An open transaction that has written something reads at the revision that it will commit.
        result.revision = self.revision + (self.in_transaction and self.sub > 0)
        if range_end is None:
            record = self.get(key, revision)
            result.kvs = [] if record is None or count_only else [record]
            result.count = 0 if record is None else 1
            return result
        self.seek_range(key, range_end, &start, &stop)
        if revision:
            result.kvs = [] if count_only else self.collect_at_revision(start, stop, limit, revision)
            if count_only or 0 < limit == PyList_GET_SIZE(result.kvs):
                result.count = self.count_at_revision(start, stop, key, range_end, revision)
            else:
                result.count = PyList_GET_SIZE(result.kvs)
        else:
            result.kvs = [] if count_only else self.collect_current(start, stop, limit)
            result.count = self.index.live_between(start, stop)
        result.more = not count_only and result.count > PyList_GET_SIZE(result.kvs)
        return result

    def keys_with_lease(self, list keys not None, int64_t lease):
        """Return those of ``keys`` that are now attached to this lease, in the given order. O(keys)."""
        cdef KeyValue record
        cdef list found = []
        for key in keys:
            record = self.newest_record(key)
            if record is not None and record.version and record.lease == lease:
                found.append(key)
        return found

    def changes(self, int64_t after_revision, Py_ssize_t limit=0):
        """Return the committed changes after a revision, in (revision, sub-revision) order.

        Revisions are not split, so the result may exceed ``limit`` (0: none). O(log of the changes since + changes returned). Raises
        Compacted if some of them are gone.
        """
        if after_revision + 1 < self.compact_revision:
            raise Compacted(after_revision + 1, self.compact_revision)
        cdef Py_ssize_t start = self.log_index_after(after_revision)
        cdef Py_ssize_t size = PyList_GET_SIZE(self.log) - self.sub  # without the changes of an open transaction
        cdef Py_ssize_t stop = size
        if limit > 0 and stop - start > limit:
            stop = start + limit
            while stop < size and (<KeyValue> PyList_GET_ITEM(self.log, stop)).sub > 0:  # include the rest of the last revision
                stop += 1
        return self.log[start:stop]

    def changes_by_key(self, bytes key not None, bytes range_end not None, int64_t after_revision, Py_ssize_t steps_max):
        """Return those of ``changes(after_revision)`` that are in [key, range_end), by following each key's records instead of the log.

        Each key of the range, even a deleted one, and each change found is a step. Return None after ``steps_max`` steps. Raises Compacted.
        """
        cdef Cursor start, stop
        cdef KeyValue record
        cdef list log_indexes = []
        if after_revision < self.compact_revision:
            # Compaction has cut the ``older`` links within the log's first revision, so read that revision from the log.
            for record in self.changes(after_revision, limit=1):
                after_revision = record.mod_revision
                if is_in_range(record.key, key, range_end):
                    log_indexes.append(record.log_position - self.log_start)
        self.seek_range(key, range_end, &start, &stop)
        while is_before(start, stop):
            steps_max -= 1
            record = self.heads[self.index.leaves[start.leaf].slot[start.position]]
            while steps_max >= 0 and record is not None and record.mod_revision > after_revision:
                steps_max -= 1
                if record.mod_revision <= self.revision:  # it is committed
                    log_indexes.append(record.log_position - self.log_start)
                record = record.older
            if steps_max < 0:
                return None
            start = self.index.following(start)
        log_indexes.sort()
        return [self.log[i] for i in log_indexes]

    # -- writes

    def put(self, bytes key not None, object value, int64_t lease=0):
        """Store ``value`` and return the new revision, even if the value is unchanged. Raises ValueError for an empty key."""
        cdef KeyValue record = KeyValue.__new__(KeyValue)
        return self.write(record, self.index.find(key), key, value, lease, is_delete=False)

    def put_if(self, bytes key not None, object value, int64_t mod_revision, int64_t lease=0):
        """Store ``value`` if the key's mod revision is ``mod_revision`` (0: the key must not exist).

        Return the new revision, or 0 if the comparison fails.
        """
        return self.compare_and_put(key, value, mod_revision, lease)

    cdef int64_t compare_and_put(self, bytes key, object value, int64_t mod_revision, int64_t lease) except -1:
        cdef KeyValue record = KeyValue.__new__(KeyValue)
        cdef Entry* entry = self.index.find(key)
        if mod_revision_of(entry) != mod_revision:
            return 0
        return self.write(record, entry, key, value, lease, is_delete=False)

    def delete(self, bytes key not None):
        """Delete one key and return the revision; 0 when it does not exist."""
        cdef KeyValue record = KeyValue.__new__(KeyValue)
        cdef Entry* entry = self.index.find(key)
        return self.write(record, entry, key, value=None, lease=0, is_delete=True) if mod_revision_of(entry) else 0

    def delete_if(self, bytes key not None, int64_t mod_revision):
        """Delete the key if it exists and its mod revision is ``mod_revision``. Return the new revision, or else 0."""
        cdef KeyValue record = KeyValue.__new__(KeyValue)
        cdef Entry* entry = self.index.find(key)
        cdef int64_t found = mod_revision_of(entry)
        return self.write(record, entry, key, value=None, lease=0, is_delete=True) if found and found == mod_revision else 0

    def delete_range(self, bytes key not None, bytes range_end=None):
        """Delete the keys of the range (as in ``range``) as one revision. O(log n per key)."""
        cdef DeleteResult result = DeleteResult.__new__(DeleteResult)
        cdef bint was_in_transaction = self.in_transaction
        cdef KeyValue previous, record
        result.previous = self.range(key, range_end).kvs
        result.deleted = PyList_GET_SIZE(result.previous)
        self.in_transaction = True
        for previous in result.previous:
            record = KeyValue.__new__(KeyValue)
            self.write(record, self.index.find(previous.key), previous.key, value=None, lease=0, is_delete=True)
        self.in_transaction = was_in_transaction
        if was_in_transaction:
            result.revision = self.revision + (self.sub > 0)  # the revision that the caller's transaction will commit
        else:
            result.revision = self.finish_revision()
        return result

    def replicate(self, list changes not None):
        """Apply the next changes of another store, so that this one is its replica. O(changes).

        ``changes`` must be whole revisions, in order. Raises AssertionError if one is missing.
        """
        cdef KeyValue change, record
        cdef Entry* entry
        cdef Py_ssize_t i, count = PyList_GET_SIZE(changes)
        cdef bint is_last
        for i in range(count):
            change = changes[i]
            record = KeyValue.__new__(KeyValue)
            entry = self.index.find(change.key)
            is_next = change.mod_revision == self.revision + 1 and change.sub == self.sub and (change.version or entry is not NULL)
            assert is_next, f"{change!r} follows revision {self.revision} in a copy"
            is_last = i + 1 == count or (<KeyValue> changes[i + 1]).sub == 0
            self.in_transaction = self.sub > 0 or not is_last  # true if the revision has several changes
            self.write(record, entry, change.key, change.stored_value, change.lease, change.version == 0)
            if is_last and self.in_transaction:
                self.in_transaction = False
                self.finish_revision()

    def begin(self):
        """Start a transaction: all writes until ``commit`` share one revision. Raises ValueError if one is open."""
        if self.in_transaction:
            raise ValueError("a transaction is open: commit it before the next one begins")
        self.in_transaction = True

    def commit(self):
        """End the transaction and return the revision, a new one if anything was written. Raises ValueError if none is open."""
        if not self.in_transaction:
            raise ValueError("no transaction is open: begin one before the commit")
        self.in_transaction = False
        return self.finish_revision()

    def compact(self, int64_t revision):
        """Discard the history before ``revision``. O(changes discarded).

        Each key keeps all its records above ``revision``. It also keeps its newest record at or below ``revision``, unless that record is a
        delete from before ``revision``. The log keeps the changes from ``revision`` on, so that a watch can start there.

        Raises Compacted, FutureRevision, and ValueError inside a transaction.
        """
        self.mark_compacted(revision)
        self.trim(revision, PyList_GET_SIZE(self.log))

    def mark_compacted(self, int64_t revision):
        """The first half of ``compact``: refuse reads before ``revision``, but keep the records until ``trim`` drops them. O(1)."""
        if self.in_transaction:
            raise ValueError("a transaction is open: commit it before compacting")
        if revision <= self.compact_revision:
            raise Compacted(revision, self.compact_revision)
        if revision > self.revision:
            raise FutureRevision(revision, self.revision)
        for function in self.compact_listeners:
            function()
        self.compact_revision = revision

    def trim(self, int64_t revision, Py_ssize_t count_max):
        """The second half of ``compact``: drop at most ``count_max`` changes before ``revision``. Return whether more are left."""
        cdef Py_ssize_t stale_count = self.log_index_after(revision - 1), i, slot
        cdef Py_ssize_t dropped_count = min(stale_count, count_max)
        cdef bint has_more = dropped_count < stale_count
        cdef KeyValue record
        cdef Entry* entry
        # The last call also visits the changes at ``revision`` itself, which stay in the log but lose their older records.
        for i in range(dropped_count if has_more else self.log_index_after(revision)):
            # Go oldest first, so that cutting a link frees one record and not a whole chain.
            record = <KeyValue> PyList_GET_ITEM(self.log, i)
            record.older = None
            if record.version == 0 and i < dropped_count:  # a delete that leaves the log: forget the key, unless it was created again
                entry = self.index.find(record.key)
                if entry is not NULL and entry.newest == <PyObject*> record:
                    slot = entry.slot
                    self.index.remove(slot)
                    self.heads[slot] = None
        del self.log[:dropped_count]
        self.log_start += dropped_count
        return has_more

    # -- listeners

    def on_change(self, function):
        """Call ``function()`` after the next write. Returns a Listener, which the caller arms again after it has read the changes."""
        cdef Listener listener = Listener.__new__(Listener)
        listener.store = self
        listener.function = function
        listener.is_armed = False
        listener.arm()
        return listener

    def before_compact(self, function):
        """Call ``function()`` before each compaction, so that it can read the changes that would be lost. It must not write."""
        self.compact_listeners.append(function)

    cdef int notify(self, object value) except -1:
        """Call the armed listeners. ``value`` is what was written; None for a delete or a transaction."""
        cdef list armed = self.armed_listeners
        cdef Listener listener
        # Leave in ``armed`` the listeners to call now. Those that skip this value stay armed for the next write.
        if not isinstance(value, LazyValue):
            self.armed_listeners = []
        elif len(armed) == 1 and (<Listener> armed[0]).skips_lazy_values:  # a shortcut that allocates no lists
            return 0
        else:
            self.armed_listeners = [listener for listener in armed if listener.skips_lazy_values]
            armed = [listener for listener in armed if not listener.skips_lazy_values]
        for listener in armed:
            listener.is_armed = False
        for listener in armed:
            if listener.store is not None:
                listener.function()
        return 0

    # -- internals

    cdef int64_t finish_revision(self) except -1:
        """Commit the changes of a transaction, if there are any, as one new revision. Return the store's revision."""
        if self.sub:
            self.sub = 0
            self.revision += 1
            if PyList_GET_SIZE(self.armed_listeners):
                self.notify(None)
        return self.revision

    cdef int64_t check_read_revision(self, int64_t revision) except -1:
        """Validate the revision of a read. Return it, or 0 if the read can use each key's newest record."""
        if revision <= 0:
            return 0
        if revision >= self.revision:
            if revision > self.revision:
                raise FutureRevision(revision, self.revision)
            return revision if self.sub else 0  # the newest records may be uncommitted ones
        if revision < self.compact_revision:
            raise Compacted(revision, self.compact_revision)
        return revision

    cdef KeyValue newest_record(self, object key):
        cdef Entry* entry = self.index.find(key)
        return None if entry is NULL else <KeyValue> entry.newest

    cdef KeyValue at_revision(self, KeyValue record, int64_t revision):
        """Walk back from ``record`` to the key's newest record at or below ``revision``. Return None if there is none."""
        cdef KeyValue skip_target
        cdef int64_t too_old_position
        if record is None or record.mod_revision <= revision:
            return record
        # A skip link may be followed only if its target is still above ``revision``; otherwise it might jump over the wanted record.
        # Revisions grow by at most one per log entry, so targets up to ``too_old_position`` are ruled out without being read.
        cdef int64_t first_log_revision = (<KeyValue> PyList_GET_ITEM(self.log, 0)).mod_revision
        too_old_position = self.log_start + (revision - first_log_revision)
        while record is not None and record.mod_revision > revision:
            if record.skip_length > 1 and record.skip > too_old_position:
                skip_target = <KeyValue> PyList_GET_ITEM(self.log, record.skip - self.log_start)
                if skip_target.mod_revision > revision:
                    record = skip_target
                    continue
            record = record.older
        return record

    cdef int64_t write(self, KeyValue record, Entry* entry, bytes key, object value, int64_t lease, bint is_delete) except -1:
        """Fill in the blank ``record`` as the next change of ``key``, and return its revision. ``entry`` is NULL for a new key.

        The caller must allocate the record before it looks up the entry. Allocating may run the garbage collector, and a finalizer that
        writes to the store would invalidate the entry.
        """
        cdef KeyValue older = None
        cdef int64_t revision = self.revision + 1
        # Derive the version and the create revision from the key's previous record.
        if entry is NULL:
            if PyBytes_GET_SIZE(key) == 0:
                raise ValueError("the key is empty: a key has at least one byte")
            record.key = key
            record.version = 1
            record.create_revision = revision
        else:
            older = <KeyValue> entry.newest
            record.key = older.key
            record.older = older
            if is_delete:
                self.index.set_live(entry.slot, False, revision)
            elif older.version == 0:  # a deleted key is created again
                record.version = 1
                record.create_revision = revision
                self.index.set_live(entry.slot, True, revision)
            else:
                record.version = older.version + 1
                record.create_revision = older.create_revision
        record.stored_value = value
        record.lease = lease
        record.mod_revision = revision
        record.sub = self.sub
        record.log_position = self.log_start + PyList_GET_SIZE(self.log)
        self.set_skip_link(record, older)

        # Make it the key's newest record, and log it.
        if entry is not NULL:
            entry.newest = <PyObject*> record
            self.heads[entry.slot] = record
        else:
            self.add_key(key, record, lease)
        self.log.append(record)

        # Outside a transaction, each write is a revision of its own.
        if self.in_transaction:
            self.sub += 1
            return revision
        self.revision = revision
        if PyList_GET_SIZE(self.armed_listeners):
            self.notify(value)
        return revision

    cdef Py_ssize_t add_key(self, bytes key, KeyValue record, int64_t lease) except -1:
        """Add a new key with its first record, and return its slot."""
        # Most keys with a lease expire before any range read needs them, so the index defers sorting them.
        cdef Py_ssize_t slot = self.index.add(key, record, lease != 0)
        if slot == PyList_GET_SIZE(self.heads):
            self.heads.append(record)
        else:
            self.heads[slot] = record
        return slot

    cdef int set_skip_link(self, KeyValue record, KeyValue older) except -1:
        """Set the record's skip link, and untrack the record from the garbage collector if it cannot be in a cycle.

        ``skip`` is the log position of an earlier record of the key, and ``skip_length`` is how many of the key's records it goes back. If
        two links of equal length follow each other from ``older``, the new link spans both. Otherwise it points to ``older``. The lengths
        are thus 1, 1, 3, 1, 1, 3, 7, ..., and any record is O(log n) steps away (Myers, "An applicative random-access stack", 1983).
        """
        cdef KeyValue skip_target
        record.skip = -1
        if older is not None:
            record.skip = older.log_position
            record.skip_length = 1
            if older.skip >= self.log_start:
                skip_target = <KeyValue> PyList_GET_ITEM(self.log, older.skip - self.log_start)
                if skip_target.skip_length == older.skip_length:
                    record.skip = skip_target.skip
                    record.skip_length = 1 + 2 * older.skip_length
        # CPython untracks tuples in the same way. A value such as bytes or a LazyValue cannot be in a reference cycle.
        if not is_gc_type(record.stored_value) and (older is None or not is_tracked(older)):
            untrack(<PyObject*> record)
        return 0

    cdef Py_ssize_t log_index_after(self, int64_t revision) except -1:
        """Return the index in ``log`` of the first change after ``revision``.

        This is an exponential search from the end, because watchers are usually near the end.
        """
        cdef Py_ssize_t high = PyList_GET_SIZE(self.log), low, step, middle
        if revision >= self.revision and self.sub == 0:
            return high
        step = max(self.revision - revision, 1) if revision > 0 else high
        low = high - step  # a revision has at least one change
        while low > 0 and (<KeyValue> PyList_GET_ITEM(self.log, low)).mod_revision > revision:
            high = low
            step *= 2
            low = high - step
        low = max(low, 0)
        # The result is now in [low, high]. Find it by bisection.
        while low < high:
            middle = (low + high) >> 1
            if (<KeyValue> PyList_GET_ITEM(self.log, middle)).mod_revision > revision:
                high = middle
            else:
                low = middle + 1
        return low

    # -- ranges
    # The index keeps the sorted keys in blocks called leaves, and a ``Cursor`` is a position in a leaf. A key is live if it exists now.

    cdef int seek_range(self, object key, object range_end, Cursor* start, Cursor* stop) except -1:
        """Set the cursors ``start`` and ``stop`` to the bounds of [key, range_end) in the index."""
        if PyBytes_GET_SIZE(key) == 0:
            raise ValueError("the key is empty: a range over everything starts at b'\\0'")
        cdef bint to_end = PyBytes_GET_SIZE(range_end) == 1 and PyBytes_AS_STRING(range_end)[0] == 0
        self.index.sort_range(key, None if to_end else range_end)
        start[0] = self.index.seek(PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))
        stop[0] = self.index.end() if to_end else self.index.seek(PyBytes_AS_STRING(range_end), PyBytes_GET_SIZE(range_end))
        return 0

    cdef list collect_current(self, Cursor start, Cursor stop, Py_ssize_t limit):
        """The live records between the cursors, at most ``limit``."""
        cdef KeyIndex index = self.index
        cdef list found = []
        cdef Leaf* leaf
        cdef Py_ssize_t i, last
        while is_before(start, stop):
            if start.leaf < stop.leaf and index.leaf_live_count[start.leaf] == 0:
                self.read_counts.skips_now += 1
                start = Cursor(leaf=index.next_live_leaf(start.leaf, stop.leaf), position=0)
                continue
            leaf = index.leaves[start.leaf]
            last = stop.position if start.leaf == stop.leaf else leaf.count
            for i in range(start.position, last):
                if index.live[leaf.slot[i]]:
                    found.append(<object> PyList_GET_ITEM(self.heads, leaf.slot[i]))
                    if PyList_GET_SIZE(found) == limit:
                        return found
            start.leaf += 1
            start.position = 0
        return found

    cdef list collect_at_revision(self, Cursor start, Cursor stop, Py_ssize_t limit, int64_t revision):
        """The records between the cursors that existed at ``revision``, at most ``limit``."""
        cdef KeyIndex index = self.index
        cdef list found = []
        cdef Leaf* leaf
        cdef KeyValue record
        cdef Py_ssize_t i, last
        while is_before(start, stop):
            if index.leaf_live_count[start.leaf] == 0 and index.leaf_last_delete[start.leaf] <= revision:
                self.read_counts.skips_in_past += 1
                start = Cursor(leaf=start.leaf + 1, position=0)
                continue
            leaf = index.leaves[start.leaf]
            last = stop.position if start.leaf == stop.leaf else leaf.count
            for i in range(start.position, last):
                record = self.at_revision(<KeyValue> PyList_GET_ITEM(self.heads, leaf.slot[i]), revision)
                if record is not None and record.version:
                    found.append(record)
                    if PyList_GET_SIZE(found) == limit:
                        return found
            start.leaf += 1
            start.position = 0
        return found

    cdef Py_ssize_t count_at_revision(self, Cursor start, Cursor stop, object key, object range_end, int64_t revision) except -1:
        """Count the keys of the range at ``revision``, by reading either these keys or the changes since."""
        cdef Py_ssize_t first_change = self.log_index_after(revision), total, i
        cdef KeyValue record
        if key_count_max(start, stop) * CHANGES_PER_KEY < PyList_GET_SIZE(self.log) - first_change:
            self.read_counts.counts_by_key += 1
            return len(self.collect_at_revision(start, stop, 0, revision))
        # Take the present keys, less those created since, plus those deleted since.
        self.read_counts.counts_by_log += 1
        total = self.index.live_between(start, stop)
        for i in range(first_change, PyList_GET_SIZE(self.log)):
            record = <KeyValue> PyList_GET_ITEM(self.log, i)
            if record.version <= 1 and is_in_range(record.key, <bytes> key, <bytes> range_end):
                total += 1 if record.version == 0 else -1  # version 0 is a delete, and version 1 a creation
        return total

    # -- snapshots

    def dump(self):
        """Return all records, for ``load``: those older than the log in key order, and then the log. O(n), without copying them.

        Raises ValueError inside a transaction.
        """
        cdef KeyValue record, newest
        cdef list found = []
        if self.in_transaction:
            raise ValueError("a transaction is open: commit it before the dump")
        if self.compact_revision <= 1:
            return self.log[:]
        for newest in self.newest_records():
            record = self.at_revision(newest, self.compact_revision)
            if record is not None and record.version and record.mod_revision < self.compact_revision:
                found.append(record)
        found += self.log[self.log_index_after(self.compact_revision - 1):]
        return found

    def load(self, list records, int64_t revision, int64_t compact_revision):
        """Fill a new store from the ``dump``, ``revision`` and ``compact_revision`` of another store. O(n log n).

        Raises ValueError if this store has been written to.
        """
        cdef KeyValue source, record, older
        cdef Entry* entry
        cdef Py_ssize_t slot
        if self.revision != 1 or self.in_transaction or self.index.key_count():
            raise ValueError("the store has contents: load fills a fresh one")
        # The records from before the compaction come first. They stay out of the log, and so count as dropped from it.
        for source in records:
            if source.mod_revision < compact_revision:
                self.log_start += 1
        for i, source in enumerate(records):
            record = KeyValue.__new__(KeyValue)
            entry = self.index.find(source.key)
            older = None if entry is NULL else <KeyValue> entry.newest
            if older is None:
                record.key = source.key
                slot = self.add_key(source.key, record, source.lease)
            else:
                record.key = older.key
                slot = entry.slot
                entry.newest = <PyObject*> record
                self.heads[slot] = record
                if source.mod_revision > compact_revision:
                    record.older = older
            self.index.set_live(slot, source.version > 0, source.mod_revision)
            record.stored_value = source.stored_value
            record.lease = source.lease
            record.mod_revision = source.mod_revision
            record.create_revision = source.create_revision
            record.version = source.version
            record.sub = source.sub
            record.log_position = i
            self.set_skip_link(record, record.older)
            if record.log_position >= self.log_start:
                self.log.append(record)
        self.revision = revision
        self.compact_revision = compact_revision
        if PyList_GET_SIZE(self.armed_listeners):
            self.notify(None)

    cdef list newest_records(self):
        """Each key's newest record in key order, deletes included."""
        self.index.sort_range(b"", None)
        cdef Cursor at = self.index.seek(b"", 0)
        cdef Leaf* leaf
        cdef Py_ssize_t i
        cdef list found = []
        while at.leaf < self.index.leaf_count:
            leaf = self.index.leaves[at.leaf]
            for i in range(leaf.count):
                found.append(<object> PyList_GET_ITEM(self.heads, leaf.slot[i]))
            at.leaf += 1
        return found

    def check(self):
        """Verify every invariant of the store. Raises AssertionError. O(n)."""
        self.index.check()
        self.check_log()
        cdef Py_ssize_t slot, in_chains = 0
        for slot in range(PyList_GET_SIZE(self.heads)):
            if slot >= self.index.slot_count or self.index.keys[slot] is NULL:
                assert self.heads[slot] is None, "a free slot has a record"
            else:
                in_chains += self.check_chain(slot)
        in_log = sum(1 for change in self.log if change.mod_revision > self.compact_revision)
        assert in_chains == in_log, f"{in_chains} records in chains, {in_log} in the log"

    def check_log(self):
        """Verify the order of the log and that no revision is missing."""
        cdef KeyValue record
        # ``before`` and ``here`` are the (revision, sub-revision) of the previous change and of the current one.
        before = (max(self.compact_revision - 1, 1), 0)
        for i, record in enumerate(self.log):
            here = (record.mod_revision, record.sub)
            before_revision, before_sub = before
            allowed = [(before_revision, before_sub + 1), (before_revision + 1, 0)]
            if i == 0:
                allowed += [(self.compact_revision, 0), (self.compact_revision + 1, 0)]
            assert here in allowed, f"change {here} follows {before} in the log"
            assert record.log_position == self.log_start + i, f"{record!r} is at {self.log_start + i}, not at {record.log_position}"
            before = here
        if self.log:
            assert before[0] == self.revision + (self.sub > 0), f"the log ends at {before}, the store at {self.revision}"

    def check_chain(self, Py_ssize_t slot):
        """Verify the records of one key; return how many of them are above the compaction revision."""
        cdef KeyValue record = self.heads[slot]
        cdef KeyValue older
        count = 0
        key = <bytes> self.index.keys[slot]
        assert self.index.find(key).newest == <PyObject*> record, f"the index does not lead to the newest record of {key!r}"
        assert self.index.live[slot] == (record.version > 0), f"{key!r} is counted as live, and is deleted, or the reverse"
        if record.version == 0 and not self.index.unsorted_at[slot]:
            leaf_index = self.index.leaf_of(key, len(key))
            assert self.index.leaf_last_delete[leaf_index] >= record.mod_revision, f"{record!r} is after the last delete of its leaf"
        while record is not None:
            older = record.older
            assert record.key == key, f"{record!r} in the chain of {key!r}"
            count += record.mod_revision > self.compact_revision
            if record.log_position >= self.log_start:
                assert self.log[record.log_position - self.log_start] is record, f"{record!r} is not in the log"
            if older is not None:
                assert (older.mod_revision, older.sub) < (record.mod_revision, record.sub), f"{older!r} before {record!r}"
                assert record.mod_revision > self.compact_revision, f"{record!r} was compacted and keeps {older!r}"
            if record.version == 0:
                assert (record.stored_value, record.create_revision, record.lease) == (None, 0, 0), f"{record!r} has contents"
                assert older is None or older.version > 0, f"{record!r} deletes what {older!r} has deleted"
            elif record.version == 1:
                assert record.create_revision == record.mod_revision, f"{record!r} was created at {record.create_revision}"
                assert older is None or older.version == 0, f"{record!r} is new after {older!r}"
            elif older is not None:
                assert record.version == older.version + 1, f"{record!r} after {older!r}"
                assert record.create_revision == older.create_revision, f"{record!r} after {older!r}"
            record = older
        return count
