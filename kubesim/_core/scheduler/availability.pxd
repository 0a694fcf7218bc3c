# Declarations for the resources that are available on each row (node) of the node table to Pods of a given priority.
# The suffix of an array gives its shape: N is the number of rows, and W the width of a row. The W columns are the table's resources,
# followed by one column for GPUs and one for the number of Pods.
cimport cython
from libc.stdint cimport int32_t, int64_t

from kubesim._core.scheduler.changes cimport ChangeLog, RowChanges
from kubesim._core.scheduler.gpus cimport GpuColumns
from kubesim._core.scheduler.nominator cimport Nominator
from kubesim._core.scheduler.placement cimport Demand, Rows
from kubesim._core.scheduler.residents cimport PodAccounting

cdef enum:  # the second index of ``amounts_N2W``: what is free now, and what is free after preempting all Pods of lower priority
    FREE_PLANE, PREEMPTED_PLANE, PLANES  # PLANES is their number, 2

cdef enum:  # the last two of the W columns, counted from the end
    SLOTS_FROM_END = 1  # how many more Pods fit
    GPU_FROM_END = 2    # an upper bound of the GPU request that fits, in thousandths
    EXTRA_COLUMNS = 2


@cython.final
cdef class AvailableResources:
    cdef readonly int64_t priority
    cdef Py_ssize_t width
    cdef bint has_preemptable_pods   # whether any node has a Pod of lower priority
    cdef int64_t[:, :, ::1] amounts_N2W
    cdef int32_t[::1] preemptable_count_N  # the number of Pods of lower priority
    cdef int64_t[::1] computed_at_N  # the clock of ``AvailabilityCache.changes`` when the row was computed


@cython.final
cdef class AvailabilityCache:
    cdef readonly object table
    cdef readonly Nominator nominator
    cdef public GpuColumns gpus    # None unless a profile filters by shared GPUs
    cdef Rows rows                 # the table's allocatable and requested amounts
    cdef PodAccounting pod_accounting       # the table's record of the Pods that are on nodes
    cdef list pods, names          # for each row, its Pods by uid and its node name
    cdef RowChanges changes        # when each row last changed, on a logical clock
    cdef dict by_priority          # priority -> ``AvailableResources``
    cdef Py_ssize_t width, capacity  # W and N
    cdef int64_t layout_version    # grows whenever ``width`` or ``capacity`` changes
    cdef object requester_uid      # the uid of the Pod being scheduled, if it is nominated; its nomination does not count against it
    cdef Py_ssize_t requester_row  # the row that this Pod is nominated to, or -1

    cdef AvailableResources for_priority(self, int64_t priority, uid)
    cdef int set_requester(self, uid) except -1
    cdef int compute(self, AvailableResources available, Py_ssize_t row) except -1
    cdef list nominated_on(self, Py_ssize_t row, int64_t priority)
    cdef list unpreemptable_on(self, Py_ssize_t row, int64_t priority)

    cdef inline int update(self, AvailableResources available, Py_ssize_t row) except -1:
        """Recompute one row of a result of ``for_priority`` if the node has changed."""
        return 0 if available.computed_at_N[row] >= self.changes.changed_at[row] else self.compute(available, row)


cdef inline void add_demand(int64_t *amounts_W, Py_ssize_t width, Demand demand, int sign) noexcept:
    """Add a Pod's requests, and 1 in the column that counts Pods, to ``amounts_W``. With ``sign=-1``, subtract them."""
    cdef Py_ssize_t index
    amounts_W[width - SLOTS_FROM_END] += sign
    for index in range(demand.size):
        amounts_W[demand.columns[index]] += sign * demand.amounts[index]
