"""Reduce the free resources of many nodes to a few vectors, so that a batch queue can rule out a job without testing each node.

The main part of a summary is the Pareto front of the nodes' free amounts (fronts.pxd).

Each *partition*, the nodes that a group of jobs may use, has a summary of its own. With a single summary, one idle pool of nodes
would keep the queue from ruling out the jobs that wait for a full pool.

Array suffixes: J jobs, X columns of a job's size (see summaries.pxd), N nodes, R resources, C columns of a node.
"""

cimport cython
from cpython.mem cimport PyMem_Free
from libc.stdint cimport INT64_MAX
from libc.string cimport memset

from kubesim._core.batch.memory cimport reallocate, zeroed
from kubesim._core.batch.nodes.fronts cimport POINTS_MAX, add_point
from kubesim._core.batch.nodes.partitions cimport Partition


@cython.final
cdef class Summaries:
    """A ``Summary`` for each partition of ``resources``, valid for the jobs that have the sizes ``size_JX``."""

    def __init__(self, NodeResources resources not None, const int64_t[:, ::1] size_JX):
        cdef Py_ssize_t job, column
        self.resources = resources
        self.items = <Summary *> zeroed(resources.partitions.count * sizeof(Summary))
        self.count = resources.partitions.count
        self.smallest_R = <int64_t *> zeroed(resources.resource_count * sizeof(int64_t))
        self.largest_R = <int64_t *> zeroed(resources.resource_count * sizeof(int64_t))
        for column in range(resources.resource_count):
            self.smallest_R[column] = INT64_MAX
        for job in range(size_JX.shape[0]):
            self.has_gangs |= size_JX[job, <int> POD_COUNT] > 1
            for column in range(resources.resource_count):
                self.smallest_R[column] = min(self.smallest_R[column], size_JX[job, <int> REQUESTS + column])
                self.largest_R[column] = max(self.largest_R[column], size_JX[job, <int> REQUESTS + column])

    def __dealloc__(self):
        cdef Py_ssize_t partition
        for partition in range(self.count):
            PyMem_Free(self.items[partition].front.points_FR)
            PyMem_Free(self.items[partition].total_R)
            PyMem_Free(self.items[partition].usable_rows)
        PyMem_Free(self.items)
        PyMem_Free(self.smallest_R)
        PyMem_Free(self.largest_R)

    cdef int read(self, Py_ssize_t partition, const int64_t *free_NC, int64_t version) except -1:
        """Summarise the rows of ``free_NC`` that belong to a partition."""
        cdef const Partition *nodes = &self.resources.partitions.items[partition]
        cdef Summary *summary = &self.items[partition]
        cdef Py_ssize_t position, column
        cdef const int64_t *free_C
        clear(summary, self.resources.resource_count, nodes.row_count)
        cdef int64_t *point = summary.front.points_FR + <Py_ssize_t> POINTS_MAX * summary.front.width  # scratch space behind the front
        for column in range(self.resources.resource_count if self.has_gangs else 0):
            summary.total_R[column] = total_of(free_NC + column, nodes, self.resources.width)
        for position in range(nodes.row_count):
            free_C = free_NC + nodes.rows[position] * self.resources.width
            if not write_point(self, free_C, point, summary.front.width):
                continue
            summary.usable_rows[summary.usable_count] = nodes.rows[position]
            summary.usable_count += 1
            if not is_within_front(&summary.front, point):
                add_point(&summary.front, point)
        summary.version = version
        return 0


cdef inline int clear(Summary *summary, Py_ssize_t resource_count, Py_ssize_t row_count) except -1:
    """Empty a summary, and give it the memory for this many nodes."""
    cdef size_t point_bytes = (resource_count - 1) * sizeof(int64_t)
    if summary.total_R == NULL:
        summary.front.width = resource_count - 1
        summary.front.points_FR = <int64_t *> reallocate(summary.front.points_FR, (<Py_ssize_t> POINTS_MAX + 1) * point_bytes)
        summary.total_R = <int64_t *> zeroed(resource_count * sizeof(int64_t))
    if summary.usable_capacity < row_count:
        summary.usable_rows = <int32_t *> reallocate(summary.usable_rows, row_count * sizeof(int32_t))
        summary.usable_capacity = row_count
    memset(summary.total_R, 0, resource_count * sizeof(int64_t))
    summary.front.point_count = 0
    summary.usable_count = 0
    return 0


cdef inline int64_t total_of(const int64_t *column_N, const Partition *nodes, Py_ssize_t width) noexcept:
    """Return what some nodes have free in one column, or INT64_MAX if that overflows. The column's entries are ``width`` apart."""
    cdef Py_ssize_t row
    cdef int64_t total = 0
    for row in nodes.rows[: nodes.row_count]:
        if column_N[row * width] > INT64_MAX - total:
            return INT64_MAX
        total += max(column_N[row * width], 0)
    return total


cdef inline bint write_point(Summaries self, const int64_t *free_C, int64_t *point, Py_ssize_t width) noexcept:
    """Write a node's free amounts, capped at the largest requests, to ``point``. Return False if no job can fit on the node."""
    cdef Py_ssize_t column
    cdef int64_t free
    for column in range(width):
        free = max(free_C[column], 0)  # an overdrawn resource does not matter to a Pod that requests none of it
        if free < self.smallest_R[column]:
            return False
        point[column] = min(free, self.largest_R[column])
    return free_C[width] > 0  # the resource "pods"
