# Declarations for sparse_plan.pyx, which plans a decision of a queue that suspends jobs without going through the running jobs.
# The array suffix M is the distinct sets of allowed nodes.
cimport cython
from libc.stdint cimport int32_t, int64_t

from kubesim._core.batch.jobs cimport Jobs
from kubesim._core.batch.lasting_misfits cimport LastingMisfits
from kubesim._core.batch.node_resources cimport NodeResources
from kubesim._core.batch.order cimport Ranked, RankedOrder
from kubesim._core.batch.residents cimport RankedStack, ResidentIndex

cdef enum:
    MISFITS_MAX = 15


cdef struct SmallestMisfits:  # jobs that have not fitted in a plan, of which none is at least as large as another
    int64_t plan_number
    int32_t count
    int32_t jobs[MISFITS_MAX]


@cython.final
cdef class SparsePlan:
    cdef Jobs jobs
    cdef NodeResources resources
    cdef RankedOrder order         # has only the queued jobs, and of those not the lasting misfits
    cdef LastingMisfits lasting
    cdef bint keeps_misfits        # whether a job that has not fitted joins ``lasting``
    cdef dict stranded_keys        # if so: by job, the key of each victim of the last plan that has found no other nodes
    cdef ResidentIndex index       # has the running jobs
    cdef bint blocking
    cdef int64_t saved_work        # an estimate of what ``Plan`` would have done so far, in the unit of ``NodeIndex.work``

    # As in ``Plan``:
    cdef set refused
    cdef list starts, victims
    cdef Ranked first_blocked      # its job is -1 until one is blocked

    # While a plan is made:
    cdef int64_t number            # counts the plans
    cdef RankedStack displaced     # the running jobs that the plan has yet to reach, and whose room was claimed; some may repeat
    cdef SmallestMisfits *misfits_M

    cdef void remove_pod(self, Py_ssize_t row, Py_ssize_t job) noexcept
    cdef int return_misfits(self) except -1
    cdef Py_ssize_t make(self, set refused, list starts, list victims) except -2
