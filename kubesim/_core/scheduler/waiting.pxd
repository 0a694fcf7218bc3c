cimport cython
from libc.stdint cimport int64_t

from kubesim._core.scheduler.backlog cimport Backlog
from kubesim._core.scheduler.pods cimport PodInfo


cdef class QueuedPod:
    cdef public PodInfo info
    cdef public object place
    cdef public int64_t timestamp_ns   # when it entered the queue, or failed last
    cdef public int64_t ticket         # orders equal timestamps; a heap item with another ticket is stale
    cdef public int64_t attempts       # without the skipped ones
    cdef public int64_t failure_count  # times found unschedulable, skipped attempts included
    cdef public int64_t error_count    # errors in a row
    cdef public tuple plugins          # that rejected it last
    cdef public object gate            # (plugin, message), or None
    cdef public int64_t slot           # in the backlog, while a cohort holds its position, timestamp and failure count
    cdef Py_ssize_t position           # in ``Unschedulable.entries``, while it is there


@cython.final
cdef class Cohort(QueuedPod):
    cdef readonly int64_t sequence  # of its slots, in queue order
    cdef readonly int64_t since     # the backlog's clock when none of them could be placed


@cython.final
cdef class Ordering:
    cdef object sort_key             # of a QueueSort plugin; None for PrioritySort
    cdef int64_t initial_ns, max_ns  # of the back-off

    cdef int64_t backoff_ns(self, QueuedPod entry) noexcept
    cdef bint ranks_equal(self, QueuedPod one, QueuedPod other) except -1


@cython.final
cdef class Unschedulable:
    cdef object groups           # the ``HintGroups`` of the single Pods
    cdef readonly Backlog backlog
    cdef Ordering ordering
    cdef readonly list entries   # single Pods and cohorts, the oldest first; None where one has left, but never at the end
    cdef Py_ssize_t start        # the position of the oldest
    cdef Py_ssize_t size         # how many are not None
    cdef readonly dict cohorts   # those among the entries, as keys
    cdef readonly dict members   # the Pods of all cohorts, by slot
    cdef int64_t ticket

    cdef QueuedPod oldest(self)
    cdef Py_ssize_t single_count(self) except -1
    cdef int add(self, QueuedPod queued, int64_t copies) except -1
    cdef int add_cohort(self, PodInfo info, int64_t now_ns, int64_t failure_count, int64_t sequence) except -1
    cdef int append(self, QueuedPod entry) except -1
    cdef int remove(self, QueuedPod entry) except -1
    cdef int close_gap(self, Py_ssize_t position) except -1
    cdef int update(self, QueuedPod queued, PodInfo info) except -1
    cdef list helped_by(self, event, old, new, but)
    cdef QueuedPod take_from(self, Cohort cohort, int64_t now_ns)


cdef QueuedPod new_entry(type kind, PodInfo info, int64_t now_ns)
