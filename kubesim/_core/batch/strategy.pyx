"""The interface between the dispatcher, which acts, and the code that decides which units start."""

from libc.stdint cimport int64_t

from kubesim._core.batch.jobs cimport Jobs
from kubesim._core.batch.order cimport Order
from kubesim._core.batch.room cimport Need, Room


cdef class Strategy:
    """The base of ``Walk`` and ``Reshuffle``. ``needs_trial_J`` has a ``TRIAL_`` constant for each job."""

    def __init__(self, Room room not None, Order order not None, trials, needs_trial_J, bint blocking):
        self.jobs = room.jobs
        self.room = room
        self.order = order
        self.trials = trials
        self.needs_trial_J = needs_trial_J
        self.blocking = blocking
        self.victims = []

    cdef int begin(self, int64_t now_ns) except -1:
        """Begin a decision."""
        raise NotImplementedError

    cdef Py_ssize_t next_start(self) except -3:
        """The next unit to start, FINISHED or SUSPEND. The unit before it has its nodes by now."""
        raise NotImplementedError

    cdef bint is_doubtful(self, Py_ssize_t unit) noexcept:
        """Whether a unit may fail although the free room holds as many of its smallest Pod."""
        cdef Need most = self.room.need(unit, unit)
        if self.needs_trial_J[self.jobs.job_P[unit]] == TRIAL_IF_TIGHT:
            return self.room.count(self.room.free_NC, &most) < most.count
        return self.needs_trial_J[self.jobs.job_P[unit]] == TRIAL_ALWAYS

    cdef bint fits_now(self, Py_ssize_t unit) except -1:
        """Whether the scheduler can place a unit in the free room."""
        cdef Need need = self.room.least(unit)
        if self.room.count(self.room.free_NC, &need) < need.count:
            return False
        return not self.is_doubtful(unit) or self.trials.fits(unit, None)
