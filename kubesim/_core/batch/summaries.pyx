"""Reduce the free resources of many nodes to a few vectors, so that a batch queue can rule out a job without testing each node.

For nodes with (4, 8), (2, 16) and (2, 4) of free cpu and memory, the *Pareto front* has the *points* (4, 8) and (2, 16): those that no
other node equals or exceeds in every resource. A Pod can fit on a node only if it fits within a point.

Each *partition*, the nodes that a group of jobs may use, has a summary of its own. With a single summary, one idle pool of nodes
would keep the queue from ruling out the jobs that wait for a full pool.

Array suffixes: J jobs, X columns of a job's size (see summaries.pxd), N nodes, R resources, C columns of a node, F points.
"""

cimport cython
from cpython.mem cimport PyMem_Free
from libc.stdint cimport INT64_MAX
from libc.string cimport memset

from kubesim._core.batch.memory cimport reallocate, zeroed
from kubesim._core.batch.partitions cimport Partition

cdef enum:
    POINTS_MAX = 32  # further points are merged into the last, which only makes the bound looser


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
            PyMem_Free(self.items[partition].points_FR)
            PyMem_Free(self.items[partition].total_R)
            PyMem_Free(self.items[partition].usable_rows)
        PyMem_Free(self.items)
        PyMem_Free(self.smallest_R)
        PyMem_Free(self.largest_R)

    cdef int read(self, Py_ssize_t partition, const int64_t *free_NC, int64_t version) except -1:
        """Summarise the rows of ``free_NC`` that belong to a partition."""
        cdef const Partition *nodes = &self.resources.partitions.items[partition]
        cdef Summary *summary = &self.items[partition]
        cdef Py_ssize_t position
        cdef const int64_t *free_C
        clear(summary, self.resources.resource_count, nodes.row_count)
        cdef int64_t *point = summary.points_FR + <Py_ssize_t> POINTS_MAX * summary.width  # scratch space behind the front
        for position in range(nodes.row_count):
            free_C = free_NC + nodes.rows[position] * self.resources.width
            if self.has_gangs:
                add_to_total(summary, free_C)
            if not write_point(self, free_C, point, summary.width):
                continue
            summary.usable_rows[summary.usable_count] = nodes.rows[position]
            summary.usable_count += 1
            if not is_within_front(summary, point):
                add_point(summary, point)
        summary.version = version
        return 0


cdef inline int clear(Summary *summary, Py_ssize_t resource_count, Py_ssize_t row_count) except -1:
    """Empty a summary, and give it the memory for this many nodes."""
    if summary.total_R == NULL:
        summary.width = resource_count - 1
        summary.points_FR = <int64_t *> reallocate(summary.points_FR, (<Py_ssize_t> POINTS_MAX + 1) * summary.width * sizeof(int64_t))
        summary.total_R = <int64_t *> zeroed(resource_count * sizeof(int64_t))
    if summary.usable_capacity < row_count:
        summary.usable_rows = <int32_t *> reallocate(summary.usable_rows, row_count * sizeof(int32_t))
        summary.usable_capacity = row_count
    memset(summary.total_R, 0, resource_count * sizeof(int64_t))
    summary.point_count = 0
    summary.usable_count = 0
    return 0


cdef inline void add_to_total(Summary *summary, const int64_t *free_C) noexcept:
    cdef Py_ssize_t column
    for column in range(summary.width + 1):
        summary.total_R[column] += min(max(free_C[column], 0), INT64_MAX - summary.total_R[column])  # saturates instead of overflowing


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


cdef inline void add_point(Summary *summary, const int64_t *new) noexcept:
    """Add a point to the front, and drop the points that lie within it."""
    cdef Py_ssize_t position, column, kept_count = 0, width = summary.width
    cdef int64_t *point
    for position in range(summary.point_count):
        point = summary.points_FR + position * width
        if not is_within(point, new, width):
            for column in range(width):
                summary.points_FR[kept_count * width + column] = point[column]
            kept_count += 1
    cdef bint is_full = kept_count == POINTS_MAX
    summary.point_count = kept_count if is_full else kept_count + 1
    point = summary.points_FR + (summary.point_count - 1) * width
    for column in range(width):
        point[column] = max(new[column], point[column]) if is_full else new[column]
