# Declarations for sparse_plan.pyx, which plans a decision of a queue that suspends jobs without going through the running jobs.
# The array suffixes are M, the distinct sets of allowed nodes, and J the jobs. A unit is a gang, or one Pod of any other job.
cimport cython
from libc.stdint cimport int32_t, int64_t

from kubesim._core.batch.jobs cimport Jobs
from kubesim._core.batch.nodes.node_resources cimport NodeResources
from kubesim._core.batch.orders.order cimport RankedOrder
from kubesim._core.batch.suspension.blocked_jobs cimport BlockedJobs
from kubesim._core.batch.suspension.residents cimport RankedPod, RankedStack, ResidentIndex

cdef enum:
    BLOCKED_MAX = 15  # shrinks to 1


cdef struct SmallestBlocked:  # jobs that have not fitted in a plan, of which none is at least as large as another
    int64_t plan_number
    int32_t count
    int32_t jobs[BLOCKED_MAX]


@cython.final
cdef class SparsePlan:
    cdef Jobs jobs
    cdef NodeResources resources
    cdef RankedOrder order         # has only the queued jobs, except those in ``blocked_jobs``
    cdef BlockedJobs blocked_jobs
    cdef bint keeps_blocked        # whether a job that has not fitted joins ``blocked_jobs``
    cdef dict stranded_keys        # if so: by job, the key of each victim of the last plan that has found no other nodes
    cdef ResidentIndex index       # has the running Pods
    cdef bint blocking
    cdef bint has_siblings         # whether any job has several units
    cdef int64_t layout_version    # that of ``resources`` in the last decision
    cdef set late_jobs             # those that have arrived since the decision began, and so are not part of it
    cdef int64_t saved_work        # an estimate of what ``Plan`` would have done so far, in the unit of ``NodeIndex.work``

    # As in ``Plan``:
    cdef set refused
    cdef list starts, victims
    cdef RankedPod first_blocked   # its unit is -1 until one is blocked

    # While a plan is made:
    cdef int64_t number            # counts the plans
    cdef RankedStack displaced     # the running Pods that the plan has yet to reach, and whose room was claimed; some may repeat
    cdef SmallestBlocked *smallest_blocked_M
    cdef Py_ssize_t failed_job     # the last job of which a unit has not fitted, or -1. Its later units are left out
    cdef int64_t *claims           # see ``claim_at``

    cdef int unit_changed(self, Py_ssize_t unit) except -1
    cdef void remove_pod(self, Py_ssize_t pod) noexcept
    cdef int begin(self, int64_t now_ns) except -1
    cdef int retire(self) except -1
    cdef int resume(self) except -1
    cdef Py_ssize_t make(self, set refused, list starts, list victims) except -2
