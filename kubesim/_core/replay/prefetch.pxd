# Load the records of the Pods that are about to exit into the processor's cache. Nothing has read them since the Pod started, and each
# points to the next, so a replay would otherwise wait for memory half a dozen times at each exit.
#
# An exit rises by at most one level of the timers' heap when another is popped. So each level requests one link of the chain, and reads
# only what the level below has requested. The pointers are borrowed, because counting a reference would wait for its object.
from cpython.object cimport PyObject

from kubesim._core.replay.attempts cimport ENDED_NS, STATE, Attempt, AttemptLog
from kubesim._core.replay.feed cimport TraceFeed
from kubesim._core.replay.progress cimport Progress
from kubesim._core.scheduler.pods cimport PodInfo

cdef extern from "Python.h":
    void prefetch "__builtin_prefetch"(const void *address) noexcept nogil
    PyObject **PySequence_Fast_ITEMS(object sequence) noexcept

cdef enum:
    LINE_BYTES = 64


cdef inline void prefetch_lines(const void *address, int count) noexcept:
    cdef int line
    for line in range(count):
        prefetch(<const char *> address + line * LINE_BYTES)


cdef inline void prefetch_exits(Progress progress, TraceFeed feed, AttemptLog log) noexcept:
    """Request the next link for each of the first four levels of the heap. Call it once for each exit."""
    cdef Py_ssize_t index, pod, count = progress.exits.count
    cdef PyObject **attempt_P = PySequence_Fast_ITEMS(log.by_pod)
    cdef PyObject *attempt
    cdef PyObject *info
    for index in range(7, min(count, 15)):
        pod = progress.exits.heap[index].key
        prefetch(attempt_P + pod)
        prefetch(&feed.job_P[pod])
    for index in range(3, min(count, 7)):
        prefetch_lines(attempt_P[progress.exits.heap[index].key], 2)
    for index in range(min(count, 3)):
        pod = progress.exits.heap[index].key
        attempt = attempt_P[pod]
        if attempt == <PyObject *> None:
            continue
        info = <PyObject *> (<Attempt> attempt).info
        if index:
            prefetch_lines(info, 3)
            prefetch(&progress.exits.ticket_K[pod])
        elif info != <PyObject *> None:
            prefetch_lines(<PyObject *> (<PodInfo> info).facts, 3)
            prefetch_lines(<PyObject *> (<PodInfo> info).uid, 2)
            prefetch_entries(progress, feed, log, pod, (<Attempt> attempt).number)


cdef inline void prefetch_entries(Progress progress, TraceFeed feed, AttemptLog log, Py_ssize_t pod, Py_ssize_t number) noexcept:
    """Request a Pod's entries in the arrays that its exit updates."""
    cdef Py_ssize_t job = feed.job_P[pod]
    prefetch_lines(&progress.unit_P[pod], 3)
    prefetch(&progress.pod_P[pod])
    prefetch(&feed.unfinished_J[job])
    prefetch(&feed.gang_J[job])
    prefetch(PySequence_Fast_ITEMS(log.by_number) + number)
    prefetch(&log.log_FA[ENDED_NS, number])
    prefetch(&log.log_FA[STATE, number])
