"""The records of the MVCC store."""

from libc.stdint cimport int32_t, int64_t

cdef class Draft:
    cdef object made(self, int64_t revision)
    cdef object constant(self, str field)

cdef class KeyValue:                # the fields that a read checks come first, to share a cache line
    cdef readonly int64_t version   # 0: this is a delete
    cdef readonly int64_t mod_revision
    cdef KeyValue older             # the previous record of this key; None if there is none, or it is compacted
    cdef int64_t skip               # the log position of an earlier record of this key
    cdef int32_t skip_length        # how many records back
    cdef readonly int32_t sub
    cdef readonly bytes key
    cdef object held                # the value, or the Draft that builds it
    cdef readonly int64_t create_revision
    cdef readonly int64_t lease
    cdef int64_t place              # its position in the log, counted from the store's first change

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
