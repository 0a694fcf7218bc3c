"""Declarations for revision_store.pyx, etcd's multi-version (MVCC) key-value store. Each write is stored as one ``KeyValue`` record."""

from libc.stdint cimport int32_t, int64_t

from kubesim._core.store.key_index cimport Cursor, Entry, KeyIndex
from kubesim._core.store.records cimport KeyValue

ctypedef struct ReadCounts:         # how often a range has taken each path, so that tests can assert that they reach it
    int64_t skips_now               # a current read has skipped leaves of deleted keys
    int64_t skips_in_past           # a read at an old revision has skipped one
    int64_t counts_by_key           # a count at an old revision has read the keys of the range
    int64_t counts_by_log           # or the changes since

cdef class Listener:                # a one-shot callback for the next write
    cdef RevisionStore store        # None once the listener is closed
    cdef object function
    cdef readonly bint is_armed     # whether the next write calls ``function``
    cdef public bint skips_lazy_values   # ignore writes of a LazyValue (a value that is built on first read)

cdef class RevisionStore:
    cdef KeyIndex index             # the keys in order; it gives each key a small number, its slot
    cdef list heads                 # each key's newest record, by slot; None for a free slot
    cdef list log                   # the records from compact_revision on, in (revision, sub-revision) order
    cdef int64_t log_start          # the position of log[0] among all changes ever made
    cdef readonly int64_t revision
    cdef readonly int64_t compact_revision
    cdef bint in_transaction        # between begin() and commit()
    cdef int32_t sub                # the sub-revision of the next change in this transaction
    cdef list armed_listeners       # the listeners to call at the next write
    cdef list compact_listeners     # the functions to call before each compaction
    cdef readonly ReadCounts read_counts

    cdef KeyValue newest_record(self, object key)
    cdef KeyValue at_revision(self, KeyValue record, int64_t revision)
    cdef int64_t compare_and_put(self, bytes key, object value, int64_t mod_revision, int64_t lease) except -1
    cdef int64_t write(self, KeyValue record, Entry* entry, bytes key, object value, int64_t lease, bint is_delete) except -1
    cdef Py_ssize_t add_key(self, bytes key, KeyValue record, int64_t lease) except -1
    cdef int set_skip_link(self, KeyValue record, KeyValue older) except -1
    cdef int notify(self, object value) except -1
    cdef Py_ssize_t log_index_after(self, int64_t revision) except -1
    cdef int seek_range(self, object key, object range_end, Cursor* start, Cursor* stop) except -1
    cdef list newest_records(self)
    cdef list collect_current(self, Cursor start, Cursor stop, Py_ssize_t limit)
    cdef list collect_at_revision(self, Cursor start, Cursor stop, Py_ssize_t limit, int64_t revision)
    cdef Py_ssize_t count_at_revision(self, Cursor start, Cursor stop, object key, object range_end, int64_t revision) except -1
    cdef int64_t check_read_revision(self, int64_t revision) except -1
    cdef int64_t finish_revision(self) except -1
