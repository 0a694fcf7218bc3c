"""Declarations for records.pyx: the records of etcd's multi-version (MVCC) store, and the results of reads and deletes.

Each write creates one ``KeyValue``. The store appends it to its *log* of all changes, and links it to the previous record of the same key.
"""

from libc.stdint cimport int32_t, int64_t

cdef class LazyValue:               # a stored value that is built when it is first read
    cdef object build(self, int64_t revision)
    cdef object constant_field(self, str field)

cdef class KeyValue:                # the fields that a read checks come first, to share a cache line
    cdef readonly int64_t version   # 0: this is a delete
    cdef readonly int64_t mod_revision
    cdef KeyValue older             # the previous record of this key; None if there is none, or it is compacted
    cdef int64_t skip               # a shortcut for reads at old revisions: the log position of an earlier record of this key
    cdef int32_t skip_length        # how many records of this key that shortcut goes back
    cdef readonly int32_t sub       # the sub-revision: the index of this change within its transaction
    cdef readonly bytes key
    cdef object stored_value        # the value, or the LazyValue that builds it
    cdef readonly int64_t create_revision
    cdef readonly int64_t lease
    cdef int64_t log_position       # counted from the store's first change, so compaction does not alter it

cdef object value_of(KeyValue record)

cdef class RangeResult:
    cdef readonly list kvs
    cdef readonly Py_ssize_t count
    cdef readonly bint more
    cdef readonly int64_t revision

cdef class DeleteResult:
    cdef readonly int64_t revision
    cdef readonly Py_ssize_t deleted
    cdef readonly list previous
