# Declarations for strategy.pyx, the interface that decides which jobs of a batch queue start.
# A unit is a group of Pods that start together: a gang, or a single Pod. It is identified by the number of its first Pod.
# A decision is one pass over the queue. An array with the suffix ``_J`` has one entry per job.
from libc.stdint cimport int64_t, uint8_t

from kubesim._core.batch.jobs cimport Jobs
from kubesim._core.batch.order cimport Order
from kubesim._core.batch.node_resources cimport NodeResources

cdef enum:  # ``next_start`` returns these instead of a unit
    FINISHED = -1  # the decision is over
    SUSPEND = -2   # suspend the ``victims``, and then call ``next_start`` again

cpdef enum:  # whether a job needs a trial (a dry run of the scheduler), because resource amounts do not show where it fits
    TRIAL_NEVER
    TRIAL_IF_TIGHT  # for a gang of unequal Pods: a trial is needed only if the gang would not fit with every Pod as large as its largest
    TRIAL_ALWAYS


cdef class Strategy:
    cdef Jobs jobs
    cdef NodeResources resources
    cdef Order order               # the order of the waiting jobs
    cdef object trials             # a ``SchedulerTrials``, which runs the dry runs
    cdef const uint8_t[::1] needs_trial_J  # a ``TRIAL_`` constant for each job
    cdef bint blocking             # whether a unit that cannot start blocks all units behind it
    cdef bint is_limited           # whether the last unit from ``next_start`` must obey the per-node Pod limits in ``resources.limit_N``
    cdef Py_ssize_t first_blocked  # the first unit of this decision that could not start, or -1
    cdef list victims              # the units to suspend

    cdef int begin(self, int64_t now_ns) except -1
    cdef Py_ssize_t next_start(self) except -3
    cdef bint needs_trial(self, Py_ssize_t unit) noexcept
    cdef bint fits_now(self, Py_ssize_t unit) except -1
