# Declarations for holdings.pyx, which sums the requests of each owner's Pods. Array suffixes: P Pods, O owners, R resources.
cimport cython
from libc.stdint cimport int64_t


@cython.final
cdef class Holdings:
    cdef const int64_t[::1] owner_J, owner_P
    cdef const double[:, ::1] request_PR
    cdef Py_ssize_t width        # the number of resources
    cdef double[:, ::1] held_RO
    cdef int64_t[::1] pod_count_O

    cpdef void add(self, Py_ssize_t pod, int sign) noexcept
