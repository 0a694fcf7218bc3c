# Load the records of the Pods that are about to exit into the processor's cache. This only saves time; it changes no result.
#
# The exit of a Pod follows a chain of pointers that nothing has read since the Pod started, and each link would be a cache miss:
#
#     log.by_pod[pod] -> Attempt -> PodInfo -> its parsed spec (``facts``) and its uid
#
# The coming exits are in a binary heap, ``progress.exits``, with the next one at the root. Each time an exit is popped, the others rise by
# at most one level. So a Pod gets one link prefetched on each of the top four levels, and the whole chain is cached when it is at the root.
#
# The code uses raw ``PyObject *`` pointers, because changing a reference count would read the object, and so wait for the memory.
from cpython.object cimport PyObject

from kubesim._core.replay.attempts cimport ENDED_NS, STATE, Attempt, AttemptLog
from kubesim._core.replay.feed cimport TraceFeed
from kubesim._core.replay.progress cimport Progress
from kubesim._core.scheduler.pods cimport PodInfo

cdef extern from "Python.h":
    void prefetch "__builtin_prefetch"(const void *address) noexcept nogil
    PyObject **PySequence_Fast_ITEMS(object sequence) noexcept

cdef enum:
    LINE_BYTES = 64  # the size of a cache line
    EXITS_MIN = 256  # the records of fewer running Pods stay in the cache


cdef inline void prefetch_lines(const void *address, int count) noexcept:
    cdef int line
    for line in range(count):
        prefetch(<const char *> address + line * LINE_BYTES)


cdef inline void prefetch_exits(Progress progress, TraceFeed feed, AttemptLog log) noexcept:
    """Prefetch the next link of the chain for each Pod on the top four levels of the heap. Call it once for each exit."""
    cdef Py_ssize_t index, pod, count = progress.exits.count
    cdef PyObject **attempt_P = PySequence_Fast_ITEMS(log.by_pod)
    cdef PyObject *attempt
    cdef PyObject *info
    if count < EXITS_MIN:
        return
    for index in range(7, 15):  # the fourth level: the pointer to the Attempt
        pod = progress.exits.heap[index].key
        prefetch(attempt_P + pod)
        prefetch(&feed.job_P[pod])
    for index in range(3, 7):  # the third level: the Attempt
        prefetch_lines(attempt_P[progress.exits.heap[index].key], 2)
    for index in range(3):
        pod = progress.exits.heap[index].key
        attempt = attempt_P[pod]
        if attempt == <PyObject *> None:
            continue
        info = <PyObject *> (<Attempt> attempt).info
        if index:  # the second level: the PodInfo
            prefetch_lines(info, 3)
            prefetch(&progress.exits.ticket_K[pod])
        elif info != <PyObject *> None:  # the root: what the PodInfo points to
            prefetch_lines(<PyObject *> (<PodInfo> info).facts, 3)
            prefetch_lines(<PyObject *> (<PodInfo> info).uid, 2)
            prefetch_entries(progress, feed, log, pod, (<Attempt> attempt).number)


cdef inline void prefetch_entries(Progress progress, TraceFeed feed, AttemptLog log, Py_ssize_t pod, Py_ssize_t number) noexcept:
    """Prefetch a Pod's entries in the arrays that its exit updates. ``number`` is the index of its attempt in the log."""
    cdef Py_ssize_t job = feed.job_P[pod]
    prefetch_lines(&progress.unit_P[pod], 3)
    prefetch(&progress.pod_P[pod])
    prefetch(&feed.unfinished_J[job])
    prefetch(&feed.gang_J[job])
    prefetch(PySequence_Fast_ITEMS(log.by_number) + number)
    prefetch(&log.log_FA[ENDED_NS, number])
    prefetch(&log.log_FA[STATE, number])
