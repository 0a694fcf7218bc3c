cimport cython
from libc.stdint cimport int64_t


@cython.final
cdef class Quota:
    cdef const int64_t[::1] owner_J
    cdef const int64_t[:, ::1] demand_JK   # 0 where the owner has no limit
    cdef const int64_t[:, ::1] nominal_OK
    cdef const int64_t[::1] total_K        # of the cohort
    cdef int64_t[:, ::1] left_OK           # negative while an owner borrows
    cdef int64_t[::1] idle_K               # of the cohort
    cdef int64_t[::1] charged_J            # ``round`` for a job that counts against its quota
    cdef int64_t round
    cdef Py_ssize_t width
    cdef readonly bint borrowing

    cdef bint covers(self, const int64_t *demand, Py_ssize_t owner, bint may_borrow) noexcept
    cpdef bint admits(self, Py_ssize_t job, bint may_borrow) noexcept
    cdef bint is_possible(self, Py_ssize_t job) noexcept
    cdef bint is_charged(self, Py_ssize_t job) noexcept
    cdef void set_charged(self, Py_ssize_t job, bint is_charged) noexcept
    cdef void reset(self) noexcept
