from libc.stdint cimport int64_t, uint8_t

from kubesim._core.batch.jobs cimport Jobs
from kubesim._core.batch.order cimport Order
from kubesim._core.batch.room cimport Room

cdef enum:  # in place of a unit
    FINISHED = -1  # the decision is over
    SUSPEND = -2   # suspend the ``victims``, and then ask again

cpdef enum:  # when amounts alone do not tell where a job fits, so that the scheduler is asked
    TRIAL_NEVER
    TRIAL_IF_TIGHT  # a gang of unequal Pods
    TRIAL_ALWAYS


cdef class Strategy:
    cdef Jobs jobs
    cdef Room room
    cdef Order order
    cdef object trials                  # asks the scheduler
    cdef const uint8_t[::1] needs_trial_J
    cdef bint blocking
    cdef bint is_limited                # the last unit must stay within ``room.limit_N``
    cdef Py_ssize_t first_held          # the first unit of this decision that could not start, or -1
    cdef list victims

    cdef int begin(self, int64_t now_ns) except -1
    cdef Py_ssize_t next_start(self) except -3
    cdef bint is_doubtful(self, Py_ssize_t unit) noexcept
    cdef bint fits_now(self, Py_ssize_t unit) except -1
