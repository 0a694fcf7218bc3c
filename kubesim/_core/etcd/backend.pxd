"""Declarations for backend.pyx."""

from libc.stdint cimport int64_t

cpdef enum:
    FILE_BYTES_MIN = 20_480    # the size of an empty backend file
    RECORD_BYTES = 64          # the overhead of a record, beyond its key and value
    LEASE_COST_BYTES = 64      # the size that the quota check assumes for a lease grant
    PUT_COST_BYTES = 256       # the size that it assumes for a put, beyond its key and value

cpdef int64_t stored_bytes(records) except -1
cpdef object quota_cost(str kind, dict message)

cdef class Backend:
    cdef public object quota_bytes
    cdef readonly int64_t used_bytes, file_bytes

    cpdef grow(self, int64_t size_bytes)
    cpdef bint fits_quota(self, cost_bytes) except -1
