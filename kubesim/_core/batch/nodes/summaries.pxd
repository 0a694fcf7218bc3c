# Declarations for summaries.pyx, which reduces the free resources of a partition's nodes to a few vectors.
# A *partition* is the nodes that a group of jobs may use. Array suffixes: N nodes, R resources, C columns.
cimport cython
from libc.stdint cimport int32_t, int64_t

from kubesim._core.batch.nodes.fronts cimport Front, is_within_front
from kubesim._core.batch.nodes.node_resources cimport NodeResources, quotient

cpdef enum:  # the columns of a job's *size*. A job whose size is at least as large in every column fits in no more places
    RUN_TIME_NS  # its estimated run time
    POD_COUNT    # how many of its Pods must start together
    GPU_MILLI    # the GPU request of its smallest Pod in thousandths; 0 if individual GPUs are not tracked
    REQUESTS     # the first column of that Pod's requests, one for each resource. The last is for the resource "pods", and is 1


cdef struct Summary:  # of one partition
    int64_t version            # as passed to ``Summaries.read``, so that the caller can tell whether it is out of date; 0 at first
    Front front                # of ``usable_rows``. It omits the resource "pods", since each has room for a Pod
    int64_t *total_R           # the sum of the free amounts of all its nodes; computed only if there are gangs
    int32_t *usable_rows       # the nodes that have at least ``Summaries.smallest_R`` free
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


cdef inline bint may_hold(const Summary *summary, const int64_t *size) noexcept:
    """Return whether one Pod of a job of this size fits within the front, and all its Pods within the total."""
    cdef Py_ssize_t column
    if not is_within_front(&summary.front, size + <int> REQUESTS):
        return False
    if size[<int> POD_COUNT] > 1:
        for column in range(summary.front.width + 1):
            if size[<int> REQUESTS + column] > quotient(summary.total_R[column], size[<int> POD_COUNT]):  # a product could overflow
                return False
    return True
