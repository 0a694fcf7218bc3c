# Declarations for summaries.pyx, which reduces the free resources of a partition's nodes to a few vectors.
# A *partition* is the nodes that a group of jobs may use. Array suffixes: N nodes, R resources, C columns, F points of a Pareto front.
cimport cython
from libc.stdint cimport int32_t, int64_t

from kubesim._core.batch.node_resources cimport NodeResources, quotient

cpdef enum:  # the columns of a job's *size*. A job whose size is at least as large in every column fits in no more places
    RUN_TIME_NS  # its estimated run time
    POD_COUNT    # how many of its Pods must start together
    GPU_MILLI    # the GPU request of its smallest Pod in thousandths; 0 if individual GPUs are not tracked
    REQUESTS     # the first column of that Pod's requests, one for each resource. The last is for the resource "pods", and is 1


cdef struct Summary:  # of one partition
    int64_t version            # as passed to ``Summaries.read``, so that the caller can tell whether it is out of date; 0 at first
    int64_t *points_FR         # the Pareto front of the usable nodes. It omits the resource "pods", since each has room for a Pod
    Py_ssize_t point_count
    Py_ssize_t width           # the length of a point
    int64_t *total_R           # the sum of the free amounts of all its nodes; computed only if there are gangs
    int32_t *usable_rows       # the *usable* nodes: those that have at least ``Summaries.smallest_R`` free
    Py_ssize_t usable_count, usable_capacity


@cython.final
cdef class Summaries:
    cdef NodeResources resources
    cdef Summary *items       # one for each partition
    cdef Py_ssize_t count
    cdef int64_t *smallest_R  # for each resource, the smallest request of any job
    cdef int64_t *largest_R   # the largest; capping the free amounts at it leaves fewer points
    cdef bint has_gangs

    cdef int read(self, Py_ssize_t partition, const int64_t *free_NC, int64_t version) except -1


cdef inline bint is_within(const int64_t *values, const int64_t *bounds, Py_ssize_t width) noexcept:
    cdef Py_ssize_t column
    for column in range(width):
        if values[column] > bounds[column]:
            return False
    return True


cdef inline bint is_within_front(const Summary *summary, const int64_t *amounts_R) noexcept:
    cdef Py_ssize_t point
    for point in range(summary.point_count):
        if is_within(amounts_R, summary.points_FR + point * summary.width, summary.width):
            return True
    return False


cdef inline bint may_hold(const Summary *summary, const int64_t *size) noexcept:
    """Return whether one Pod of a job of this size fits within the front, and all its Pods within the total."""
    cdef Py_ssize_t column
    if not is_within_front(summary, size + <int> REQUESTS):
        return False
    if size[<int> POD_COUNT] > 1:
        for column in range(summary.width + 1):
            if size[<int> REQUESTS + column] > quotient(summary.total_R[column], size[<int> POD_COUNT]):  # a product could overflow
                return False
    return True
