# A ``Strategy`` decides which jobs of a batch queue start. In each *decision* (one pass over the queue), the dispatcher asks
# it for one ``Action`` after another, and carries each out.
# A *trial* is a dry run of the scheduler. Jobs with equal requests and allowed nodes have the same *shape*. The array suffixes are J jobs,
# N nodes, and S shapes. A unit is a gang, or one Pod of any other job.
cimport cython
from libc.stdint cimport int64_t, uint8_t

from kubesim._core.batch.jobs cimport Jobs
from kubesim._core.batch.nodes.final_room cimport FinalRoom
from kubesim._core.batch.nodes.node_model cimport Detail, NodeModel
from kubesim._core.batch.nodes.node_resources cimport NodeResources
from kubesim._core.batch.orders.order cimport Order

cdef enum Verb:
    START                # release the unit
    START_WITHIN_LIMITS  # release it, with at most ``limit_N`` of its Pods on each node
    START_ON_ROWS        # release it, with its Pods on the nodes of ``rows``
    SUSPEND              # suspend the ``victims``
    REJECT               # end the unit, which waits, without its work
    FINISH               # the decision is over; the unit is the first that could not start, or -1
    REPEAT               # the decision is over, and another must follow at once

cdef struct Action:
    Verb verb
    Py_ssize_t unit

cpdef enum:  # whether a job needs a trial
    TRIAL_NEVER
    TRIAL_IF_TIGHT  # a gang of unequal Pods: only if it would not fit with every Pod as large as its largest
    TRIAL_ALWAYS    # a filter has refused it


@cython.final
cdef class FitTest:
    cdef NodeResources resources
    cdef NodeModel model             # None if ``resources`` never changes its layout
    cdef FinalRoom final             # None if running jobs can be suspended
    cdef object trials               # a ``SchedulerTrials``
    cdef uint8_t[::1] needs_trial_J  # a ``TRIAL_`` constant
    cdef bint checks

    cdef bint needs_trial(self, Py_ssize_t unit) noexcept
    cpdef bint fits_now(self, Py_ssize_t unit) except -1
    cdef list packed_rows(self, Py_ssize_t unit)
    cpdef bint can_place(self, Py_ssize_t unit) except -1
    cpdef bint fits_empty(self, Py_ssize_t unit) except -1
    cdef bint fails_check(self, Py_ssize_t unit, limits, list ended_pods) except -1
    cpdef int refuse(self, Py_ssize_t job) except -1


cdef inline bint is_refused(FitTest fit, Py_ssize_t unit) noexcept:
    return fit.needs_trial_J[fit.resources.jobs.job_P[unit]] == TRIAL_ALWAYS


cdef inline bint is_start(Action action) noexcept:
    return action.verb == START or action.verb == START_WITHIN_LIMITS or action.verb == START_ON_ROWS


@cython.final
cdef class BlockedShapes:
    cdef const int64_t[::1] shape_J   # equal for jobs with equal requests and allowed nodes
    cdef int64_t[::1] generation_S    # equals ``generation`` for a shape that did not fit
    cdef int64_t[::1] run_time_ns_S   # the run time for which it was tested
    cdef int64_t generation           # incremented to forget all shapes in O(1)

    cdef void clear(self) noexcept
    cdef void add(self, Py_ssize_t job, int64_t run_time_ns) noexcept


cdef inline bint has_blocked_shape(BlockedShapes blocked_shapes, Py_ssize_t job, int64_t run_time_ns) noexcept:
    """Return whether a job's requests are known not to fit for ``run_time_ns``."""
    cdef Py_ssize_t shape = blocked_shapes.shape_J[job]
    return blocked_shapes.generation_S[shape] == blocked_shapes.generation and blocked_shapes.run_time_ns_S[shape] <= run_time_ns


cdef class Strategy:
    cdef Jobs jobs
    cdef NodeResources resources
    cdef FitTest fit
    cdef Order order
    cdef bint suspends     # whether it may answer SUSPEND
    cdef bint allocates    # whether it decides about running jobs even if none waits, and about those that seem too large
    cdef bint has_choice   # if it allocates: whether the decision that has begun is about any job
    cdef object limit_N    # the argument of the last START_WITHIN_LIMITS
    cdef list rows         # the argument of the last START_ON_ROWS
    cdef dict gpus         # if the last start must keep to certain GPUs, those of each row; otherwise None
    cdef list victims      # the argument of the last SUSPEND

    cdef int unit_changed(self, Py_ssize_t unit) except -1
    cdef int pod_added(self, Py_ssize_t pod, int64_t now_ns) except -1
    cdef int pod_leaving(self, Py_ssize_t pod) except -1
    cdef Detail reserved_detail(self) noexcept
    cdef int begin(self, int64_t now_ns) except -1
    cdef Action next_action(self) except *
    cdef Py_ssize_t check(self, Action action, limits) except -2
