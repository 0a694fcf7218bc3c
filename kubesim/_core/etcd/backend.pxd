"""Declarations for backend.pyx."""

from libc.stdint cimport int64_t

cpdef int64_t stored_bytes(records) except -1
cpdef object quota_cost(str kind, dict message)

cdef class Backend:
    cdef public object quota_bytes
    cdef readonly int64_t used_bytes, file_bytes

    cpdef grow(self, int64_t size_bytes)
    cpdef bint fits_quota(self, cost_bytes) except -1
