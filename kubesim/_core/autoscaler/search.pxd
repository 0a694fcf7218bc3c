# Declarations for search.pyx, the node autoscalers' first-fit search. Dimension key: N rows (nodes) of the node table, K rows to search.
cimport cython
from libc.stdint cimport int64_t, uint8_t

from kubesim._core.autoscaler.gpu_fit cimport GpuFitChecker
from kubesim._core.autoscaler.records cimport PodBase, ColumnsBase
from kubesim._core.scheduler.placement cimport Demand, Rows
from kubesim._core.scheduler.verdicts cimport Mask


@cython.final
cdef class Search:
    cdef Rows rows                    # the node table's arrays of allocatable and used resources
    cdef int64_t *order_K             # the rows to search, in order; shares one allocation with ``open_N``
    cdef uint8_t *open_N              # whether a row is currently included in the search
    cdef Py_ssize_t count, row_count  # K and N
    cdef bint wraps                   # a search starts at ``cursor`` and wraps around, instead of starting at the first row
    cdef public Py_ssize_t cursor     # the index in ``order_K`` after the previous match
    cdef public GpuFitChecker gpu_checker  # checks fractional GPU requests against individual GPUs; None if the scheduler does not

    cdef int allocate(self, Rows rows, Py_ssize_t count_max) except -1
    cdef int append(self, Py_ssize_t row) except -1
    cpdef Search copy(self)
    cpdef bint set_open(self, Py_ssize_t row, bint is_open) except -1
    cdef Py_ssize_t first(self, PodBase pod, Mask mask, Demand demand) except -2

    cdef inline bint fits(self, Py_ssize_t row, Mask mask, Demand demand) noexcept:
        """Return whether a row is included, has the resources for ``demand`` (a Pod's requests) and is allowed by ``mask``.

        ``mask`` has the rows that pass the Pod's other filters. If ``demand`` or ``mask`` is None, that check is skipped.
        """
        cdef Py_ssize_t index, column
        if not self.open_N[row]:
            return False
        if demand is not None:
            for index in range(demand.size):
                column = demand.columns[index]
                if demand.amounts[index] > self.rows.allocatable_NR[row, column] - self.rows.used_NR[row, column]:
                    return False
            if self.rows.count_N[row] >= self.rows.count_max_N[row]:
                return False
        return mask is None or mask.allows(row)

    cdef inline bint has_gpus(self, Py_ssize_t row, PodBase pod, list tentative_pods) except -1:
        """Return whether the node's individual GPUs can take the Pod, in addition to ``tentative_pods``."""
        return self.gpu_checker is None or self.gpu_checker.fits(row, pod, tentative_pods)
