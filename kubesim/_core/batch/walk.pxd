cimport cython
from libc.stdint cimport int64_t, uint8_t

from kubesim._core.batch.order cimport Sieve
from kubesim._core.batch.quota cimport Quota
from kubesim._core.batch.strategy cimport Strategy
from kubesim._core.batch.timeline cimport Timeline


@cython.final
cdef class Walk(Strategy):
    cdef Sieve sieve
    cdef Quota quota                    # or None
    cdef Timeline timeline              # None without backfilling
    cdef bint reserves_for_all
    cdef const uint8_t[::1] preempts_J
    cdef Py_ssize_t job, pod            # where the walk is; ``job`` is -1 between two jobs
    cdef bint is_over
    cdef bint is_stale                  # the room has changed since the sieve's bounds were set
    cdef bint is_chosen_only            # the walk ends with the present job, if that can start
    cdef list held                      # the units that are entitled to a reservation, in order
    cdef Py_ssize_t reserved_count      # how many of them have been given one
    cdef int64_t head_ns                # the first reservation, if it took a trial; else ENDLESS
    cdef int64_t[::1] held_J            # ``room.round`` for a job that was held in this decision

    cdef int start_over(self, Py_ssize_t chosen) except -1
