from libc.stdint cimport int64_t

from kubesim._core.store.revision_store cimport RevisionStore

cpdef enum:
    FILE_BYTES_MIN = 20_480    # the size of an empty backend file
    RECORD_BYTES = 64          # the overhead of a record, beyond its key and value
    LEASE_COST_BYTES = 64      # the size that the quota check assumes for a lease grant
    PUT_COST_BYTES = 256       # the size that it assumes for a put, beyond its key and value

cpdef int64_t stored_bytes(records) except -1
cpdef object quota_cost(str kind, dict message)

cdef class Backend:
    cdef public object quota_bytes
    cdef RevisionStore store
    cdef int64_t used, file         # in bytes
    cdef int64_t revision           # the records up to this revision are counted
    cdef int64_t compact_revision   # the records that a compaction at this revision drops are subtracted; at least 1
    cdef int64_t file_revision      # the writes up to this revision are in ``file`` already, and are being replayed
    cdef object obsolete            # by revision, from ``compact_revision`` on: a running total of the bytes that a compaction there frees
    cdef int64_t next_obsolete      # that total for the next revision, without the values which that revision will replace

    cpdef update(self)
    cdef count_all(self)
    cdef count_writes(self)
    cpdef bint fits_quota(self, cost_bytes) except -1
