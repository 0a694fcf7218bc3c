from libc.stdint cimport int64_t

from kubesim._core.scheduler.backlog cimport Backlog
from kubesim._core.scheduler.pods cimport PodInfo


cdef class QueuedPod:
    cdef public PodInfo info
    cdef public object place
    cdef public int64_t timestamp_ns   # when it entered the queue, or failed last
    cdef public int64_t ticket         # orders equal timestamps; a heap entry with another ticket is stale
    cdef public int64_t attempts       # without the skipped ones
    cdef public int64_t failure_count  # times found unschedulable, skipped attempts included
    cdef public int64_t error_count    # errors in a row
    cdef public tuple plugins          # that rejected it last
    cdef public object gate            # (plugin, message), or None
    cdef public int64_t slot           # in the backlog screen, while a cohort holds its position, timestamp and failure count


cdef class Cohort(QueuedPod):
    cdef readonly int64_t sequence  # of its slots, in queue order
    cdef readonly int64_t since     # the screen's clock when none of them could be placed


cdef class Ordering:
    cdef object sort_key
    cdef int64_t initial_ns, max_ns

    cdef object key(self, QueuedPod entry)
    cdef int64_t backoff_ns(self, QueuedPod entry) noexcept
    cdef bint ranks_equal(self, QueuedPod one, QueuedPod other) except -1


cdef class Unschedulable:
    cdef object groups
    cdef Backlog screen
    cdef Ordering ordering
    cdef readonly object entries
    cdef readonly dict cohorts, members
    cdef int64_t ticket

    cdef Py_ssize_t single_count(self) except -1
    cdef int add(self, QueuedPod queued, int64_t copies) except -1
    cdef int add_cohort(self, PodInfo info, int64_t now_ns, int64_t failure_count, int64_t sequence) except -1
    cdef int append(self, QueuedPod entry) except -1
    cdef int remove(self, QueuedPod entry) except -1
    cdef int update(self, QueuedPod queued, PodInfo info) except -1
    cdef list helped_by(self, event, old, new, but)
    cdef QueuedPod take_from(self, Cohort cohort, int64_t now_ns)


cdef QueuedPod new_entry(type kind, PodInfo info, int64_t now_ns)
