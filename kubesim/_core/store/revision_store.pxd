"""The MVCC store."""

from libc.stdint cimport int32_t, int64_t

from kubesim._core.store.key_index cimport Cursor, Entry, KeyIndex
from kubesim._core.store.records cimport KeyValue

cdef class Listener:
    cdef RevisionStore store
    cdef object function
    cdef readonly bint is_armed
    cdef public bint skips_drafts

cdef class RevisionStore:
    cdef KeyIndex index
    cdef list heads                 # slot -> the newest record of its key; None: a free slot
    cdef list log                   # the records from compact_revision on, in (revision, sub) order
    cdef int64_t log_start          # the position of log[0] among all changes ever made
    cdef readonly int64_t revision
    cdef readonly int64_t compact_revision
    cdef bint is_open               # between begin() and commit()
    cdef int32_t sub                # the sub-revision of the next change in this transaction
    cdef list armed                 # the listeners to call at the next write
    cdef list compact_listeners

    cdef KeyValue head(self, object key)
    cdef KeyValue at_revision(self, KeyValue record, int64_t revision)
    cdef int64_t replace(self, bytes key, object value, int64_t mod_revision, int64_t lease) except -1
    cdef int64_t write(self, KeyValue record, Entry* entry, bytes key, object value, int64_t lease, bint is_delete) except -1
    cdef int link(self, KeyValue record, KeyValue older) except -1
    cdef int notify(self, object value) except -1
    cdef Py_ssize_t place_after(self, int64_t revision) except -1
    cdef int bounds(self, object key, object range_end, Cursor* start, Cursor* stop) except -1
    cdef list collect_slots(self)
    cdef list collect_head(self, Cursor start, Cursor stop, Py_ssize_t limit)
    cdef list collect_old(self, Cursor start, Cursor stop, Py_ssize_t limit, int64_t revision)
    cdef Py_ssize_t count_old(self, Cursor start, Cursor stop, object key, object range_end, int64_t revision) except -1
    cdef int64_t readable(self, int64_t revision) except -1
    cdef int64_t commit_now(self) except -1
