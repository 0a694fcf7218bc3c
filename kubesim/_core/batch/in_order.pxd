# Declarations for the batch queue strategy that starts waiting jobs in order, optionally with backfilling.
# A unit is what starts at once: a gang, or one Pod. A decision is one pass over the queue. Dimension key: J jobs.
cimport cython
from libc.stdint cimport int64_t, uint8_t

from kubesim._core.batch.order cimport JobFilter
from kubesim._core.batch.quota cimport Quota
from kubesim._core.batch.strategy cimport Strategy
from kubesim._core.batch.timeline cimport Timeline


@cython.final
cdef class InOrderStrategy(Strategy):
    cdef JobFilter job_filter
    cdef Quota quota                # None without quotas
    cdef Timeline timeline          # None without backfilling
    cdef bint reserves_for_all      # every blocked unit gets a reservation (conservative backfilling), not only the first (EASY)
    cdef const uint8_t[::1] preempts_J  # whether the scheduler may preempt for the job
    cdef Py_ssize_t job, pod        # the current position in the queue; ``job`` is -1 between two jobs
    cdef bint is_over               # the decision has ended
    cdef bint is_stale              # the free resources have changed since the bounds of ``job_filter`` were set
    cdef bint is_chosen_only        # the user chose the current job; if it can start, the decision ends with it
    cdef list blocked               # the blocked units that are entitled to a reservation, in order
    cdef Py_ssize_t reserved_count  # how many of them have been given one
    cdef int64_t head_ns            # the start of the first reservation if its unit always needs a dry run of the scheduler; else ENDLESS
    cdef int64_t[::1] blocked_J     # equals ``resources.generation`` for a job that was blocked in this decision

    cdef int start_over(self, Py_ssize_t chosen) except -1
