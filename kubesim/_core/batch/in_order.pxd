# Declarations for in_order.pyx, the strategy of a batch queue that starts waiting jobs in order, optionally with backfilling.
# A unit is a set of Pods that must start together: a gang, or one Pod. A unit that does not fit is blocked. With backfilling it gets a
# reservation (a future start time), and later units may start first if they do not delay it. A decision is one pass over the queue.
# An array with the suffix _J has one item per job.
cimport cython
from libc.stdint cimport int64_t, uint8_t

from kubesim._core.batch.order cimport JobFilter
from kubesim._core.batch.quota cimport Quota
from kubesim._core.batch.strategy cimport Strategy
from kubesim._core.batch.timeline cimport Timeline


@cython.final
cdef class InOrderStrategy(Strategy):
    cdef JobFilter job_filter       # a cheap test that skips the jobs that certainly cannot start
    cdef Quota quota                # None without quotas
    cdef Timeline timeline          # the reservations and each node's expected free resources over time; None without backfilling
    cdef bint reserves_for_all      # every blocked unit gets a reservation (conservative backfilling), not only the first (EASY)
    cdef const uint8_t[::1] preempts_J  # whether the scheduler may preempt for the job
    cdef Py_ssize_t job, pod        # the current position in the queue; ``job`` is -1 between two jobs
    cdef bint is_over               # the decision has ended
    cdef bint filter_is_stale       # the free resources have changed since the bounds of ``job_filter`` were set
    cdef bint is_chosen_only        # the user's policy chose the current job; if it can start, the decision ends with it
    cdef list blocked               # the blocked units that are entitled to a reservation, in order
    cdef Py_ssize_t reserved_count  # how many of them have been given one
    # The start of the first reservation, if only a dry run of the scheduler can tell where its unit fits. Otherwise ENDLESS (never).
    cdef int64_t trial_reservation_ns
    # The pass in which each job was last blocked. ``resources.pass_number`` is the number of the current pass.
    cdef int64_t[::1] blocked_J

    cdef int start_over(self, Py_ssize_t chosen) except -1
