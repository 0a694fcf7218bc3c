"""The node autoscalers' first-fit search: find the first of some rows (nodes) that a Pod is allowed on and that has enough free resources.

The node table (``Rows``) has arrays with one row per node. A ``Demand`` is a Pod's resource requests, and a ``Mask`` has the rows that pass
the Pod's other filters. A row is *open* while it is included in the search.

Array suffixes give the dimensions: N rows of the node table, K rows to search, R resources.
The reference implementation is in tests/autoscaler/test_search.py.
"""

cimport cython
from cpython.mem cimport PyMem_Free, PyMem_Malloc
from libc.stdint cimport int64_t, uint8_t
from libc.string cimport memcpy, memset

from kubesim._core.autoscaler.records cimport PodBase, ColumnsBase
from kubesim._core.scheduler.placement cimport Demand, Rows
from kubesim._core.scheduler.verdicts cimport Mask


@cython.final
cdef class Search:
    """First fit over a sequence of rows.

    With ``wraps``, the row on which the Pod last fitted (``pod.last_fit_row``) is tried first. The search then starts at ``cursor``, which
    is just after the previous match, and wraps around.
    """

    def __init__(self, Rows rows not None, order not None, bint wraps=False, Py_ssize_t cursor=0):
        self.allocate(rows, len(order))
        self.wraps, self.cursor = wraps, cursor
        for index in range(len(order)):
            self.append(order[index])

    def __len__(self):
        return self.count

    def __dealloc__(self):
        PyMem_Free(self.order_K)

    cdef int allocate(self, Rows rows, Py_ssize_t count_max) except -1:
        PyMem_Free(self.order_K)
        self.rows, self.count, self.row_count = rows, 0, rows.count_N.shape[0]
        # One allocation holds both arrays: ``order_K``, followed by the one-byte flags of ``open_N``.
        self.order_K = <int64_t *> PyMem_Malloc(count_max * sizeof(int64_t) + self.row_count)
        if not self.order_K:
            raise MemoryError()
        self.open_N = <uint8_t *> (self.order_K + count_max)
        memset(self.open_N, 0, self.row_count)
        return 0

    cdef int append(self, Py_ssize_t row) except -1:
        self.set_open(row, True)
        self.order_K[self.count] = row
        self.count += 1
        return 0

    cpdef Search copy(self):
        """Return an independent search over the same rows, with the same rows excluded."""
        cdef Search other = Search.__new__(Search)
        other.allocate(self.rows, self.count)
        other.count, other.wraps, other.cursor = self.count, self.wraps, self.cursor
        other.gpu_checker = self.gpu_checker
        memcpy(other.order_K, self.order_K, self.count * sizeof(int64_t))
        memcpy(other.open_N, self.open_N, min(self.row_count, other.row_count))
        return other

    cpdef bint set_open(self, Py_ssize_t row, bint is_open) except -1:
        """Include a row in the search or exclude it. Return whether it was included before."""
        if row < 0 or row >= self.row_count:
            raise IndexError(f"row {row} of {self.row_count}")
        cdef bint was_open = self.open_N[row]
        self.open_N[row] = is_open
        return was_open

    def find(self, PodBase pod not None, Mask mask not None, bint checks_amounts=True):
        """Return the first row that ``mask`` allows and on which the Pod fits, or -1. The Pod is not added to that row.

        Without ``checks_amounts``, free resources and GPUs are not checked.
        """
        if pod.demand is None:
            raise ValueError("pod: it has no demand")
        return self.first(pod, mask, pod.demand if checks_amounts else None)

    def has_resources_for(self, PodBase pod not None):
        """Return whether any included row has enough free resources for a Pod, ignoring all other filters."""
        cdef Py_ssize_t index
        for index in range(self.count):
            if self.fits(self.order_K[index], None, pod.demand):  # None: there is no mask
                return True
        return False

    cdef Py_ssize_t first(self, PodBase pod, Mask mask, Demand demand) except -2:
        """Return the first row on which the Pod fits, or -1. If ``demand`` is None, resources and GPUs are not checked."""
        cdef Py_ssize_t row, index = 0, count = self.count
        if self.wraps:
            if 0 <= self.cursor < count:
                index = self.cursor
            row = pod.last_fit_row  # the row on which the Pod last fitted
            if 0 <= row < self.row_count and self.fits(row, mask, demand):
                if demand is None or self.has_gpus(row, pod, None):  # None: no other Pods are tentatively placed on the node
                    return row

        # Most rows lack the cpu, so test that first, through raw pointers to the two matrices. It is column 0 of each row.
        cdef const int64_t *allocatable = &self.rows.allocatable_NR[0, 0]
        cdef const int64_t *used = &self.rows.used_NR[0, 0]
        cdef int64_t width = self.rows.used_NR.shape[1]
        cdef int64_t cpu = 0 if demand is None else pod.cpu
        cdef Py_ssize_t _
        for _ in range(count):
            row = self.order_K[index]
            index = index + 1 if index + 1 < count else 0
            if cpu and cpu > allocatable[row * width] - used[row * width]:
                continue
            if not self.fits(row, mask, demand):
                continue
            if demand is not None and not self.has_gpus(row, pod, None):
                continue
            if self.wraps:
                self.cursor = index
                pod.last_fit_row = row
            return row
        return -1


def search_in(Rows rows not None, ColumnsBase columns not None, tuple phases not None, bint wraps=False, const int64_t[::1] order_K=None):
    """Return a search over the rows whose node is in one of ``phases`` (such as READY), one phase after the other.

    ``columns.phase`` has each node's phase. Within a phase, the rows are in ascending order, or in the order of ``order_K`` if given.
    """
    cdef Search search = Search.__new__(Search)
    cdef Py_ssize_t index, row, size = columns.phase.shape[0] if order_K is None else order_K.shape[0]
    cdef int64_t phase
    search.allocate(rows, size * len(phases))
    search.wraps = wraps
    # This does what ``Search.append`` does, but through raw pointers, because it visits every node once for each phase.
    cdef Py_ssize_t count = 0, row_count = min(columns.phase.shape[0], search.row_count)
    cdef const int64_t *phase_N = &columns.phase[0]
    cdef const int64_t *order = NULL
    if order_K is not None and size:
        order = &order_K[0]
    cdef int64_t *found = search.order_K
    cdef uint8_t *open_N = search.open_N
    for phase in phases:
        for index in range(size):
            row = order[index] if order else index
            if 0 <= row < row_count and phase_N[row] == phase:
                found[count] = row
                open_N[row] = True
                count += 1
    search.count = count
    return search
