# Declarations for in_order.pyx, the strategy of a batch queue that goes through the waiting jobs in order and starts those that fit.
# A *decision* is one such pass. In a stepped replay, the user may instead choose the one job that it starts.
# Array suffixes: J jobs, N nodes, S shapes. A unit is a gang, or one Pod of any other job.
from libc.stdint cimport int64_t

from kubesim._core.batch.jobs cimport WAITING
from kubesim._core.batch.nodes.final_room cimport FinalRoom, keeps_out
from kubesim._core.batch.quota cimport Quota
from kubesim._core.batch.reservations.backfill cimport EasyReservation
from kubesim._core.batch.reservations.forecast cimport Forecast
from kubesim._core.batch.reservations.owner_heads cimport OwnerHeads
from kubesim._core.batch.scan cimport QueueScan
from kubesim._core.batch.strategy cimport FINISH, REPEAT, Action, BlockedShapes, Strategy

cdef enum Phase:  # of a decision
    SCANNING       # going through the queue
    TRYING_CHOICE  # about to start the job that the user chose; if it cannot start, the scan continues
    IN_CHOICE      # some units of that job have started, so the decision ends with it
    OVER


cdef struct ShapeTest:  # whether the jobs of a shape fit in what is free
    int64_t version     # the sum of the two versions of the nodes at the last test; 0 before the first
    bint fits


cdef class InOrderStrategy(Strategy):
    cdef QueueScan scan
    cdef Forecast forecast              # None without backfilling
    cdef EasyReservation easy           # None without EASY backfilling
    cdef OwnerHeads heads               # None unless there are quotas too
    cdef bint keeps_reservations        # whether this is the subclass in conservative.pyx
    cdef BlockedShapes blocked_shapes
    cdef Quota quota                    # None without quotas; a job is charged while it has a Pod
    cdef bint blocking                  # the first blocked unit ends the decision
    cdef FinalRoom final
    cdef bint has_trials                # whether any job may need a dry run
    cdef bint has_preemption            # whether any may preempt
    cdef object read_shapes             # returns ``shape_J``
    cdef const int64_t[::1] shape_J     # equal for jobs that fit in the same places; set with ``shape_test_S``
    cdef ShapeTest *shape_test_S        # NULL until it is first needed
    cdef int64_t[::1] limits            # a typed view of ``limit_N``

    # The current decision:
    cdef Phase phase
    cdef int64_t scanned_ns             # when the scan last began at the front
    cdef Py_ssize_t job                 # the job whose units are being tried, or -1 between two jobs
    cdef Py_ssize_t next_pod            # the units of ``job`` before this Pod have been tried
    cdef Py_ssize_t first_blocked       # the first unit that did not fit, unless it never can; or -1
    cdef Py_ssize_t first_skipped       # the first before that one that can never start, or -1
    cdef tuple checked                  # the last ``first_reservation`` that has passed its check, or None

    cdef int choose(self, Py_ssize_t job) except -1
    cdef bint can_start(self, Py_ssize_t job) except -1
    cdef bint can_start_any(self, bint counts_preemption) except -1
    cdef int rank_again(self, int64_t now_ns) except -1
    cdef tuple first_reservation(self)


cdef int where_to_start(InOrderStrategy self, Py_ssize_t unit) except -1
cdef bint confirms_rows(InOrderStrategy self, Py_ssize_t unit) except -1
cdef bint can_preempt(InOrderStrategy self, Py_ssize_t job, Py_ssize_t unit) except -1
cdef Action start_action(Py_ssize_t unit, int verdict) noexcept
cdef int reset_pass(InOrderStrategy self, int64_t now_ns) except -1


cdef inline bint skips(InOrderStrategy self, Py_ssize_t unit) except -1:
    """Return whether a unit that would be the first blocked one can never start. The next one then takes that place."""
    if not keeps_out(self.final, unit):
        return False
    if self.first_skipped < 0:
        self.first_skipped = unit
    return True


cdef inline Action last_action(InOrderStrategy self) noexcept:
    return Action(REPEAT if self.phase == IN_CHOICE else FINISH, self.first_blocked if self.first_skipped < 0 else self.first_skipped)


cdef inline bint is_admitted(InOrderStrategy self, Py_ssize_t job, Py_ssize_t unit) except -1:
    """Return whether a unit has yet to be released, and its job's quota allows that."""
    if self.quota is not None and not self.quota.admits(job, self.quota.borrowing):
        return False
    return self.jobs.state_P[unit] == WAITING
