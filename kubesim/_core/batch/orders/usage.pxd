# Declarations for usage.pyx, which sums what the jobs of each owner have used.
cimport cython
from libc.stdint cimport int64_t


cdef struct Charge:
    int64_t time_ns
    Py_ssize_t pod
    bint is_bound  # otherwise the Pod has ended


@cython.final
cdef class ChargeLog:
    cdef Charge *charges
    cdef Py_ssize_t count, capacity

    cdef int add(self, Charge charge) except -1
