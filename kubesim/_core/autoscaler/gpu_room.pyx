"""Whether a Pod's GPUs, or its share of one, fit on a row beside the Pods that a trial has moved there.

This is the filter of ``GpuDevices`` without completing the trial's deferred moves. The reference is that plugin, in
tests/autoscaler/test_search.py.
"""

cimport cython
from libc.stdint cimport int64_t

from kubesim._core.autoscaler.records cimport Movable
from kubesim._core.scheduler.gpus cimport largest_of, take_anywhere


@cython.final
cdef class GpuRoom:
    """Follows a node table. Pods that a trial has lifted still count, since no search includes the row that they leave."""

    def __init__(self, table):
        self.gpus = table.gpus
        self.log = table.undo_log
        self.gpus.sync()

    cdef bint takes(self, Py_ssize_t row, Movable pod, list screened) except -1:
        """``screened`` are further Pods, each on its ``screened_row``; or None."""
        cdef int64_t need = self.gpus.need(pod.info)
        if not need:
            return True
        cdef dict residents = self.gpus.pods[row]
        cdef Py_ssize_t count = self.gpus.tally(row, residents.values(), None)
        cdef int64_t *free = &self.gpus.scratch_G[0]
        cdef Movable other
        if not count:
            return False
        for other in self.log.arrivals.get(row, ()):
            if other.uid not in residents:  # else its move was completed
                take(self, free, count, other)
        for other in screened or ():
            if other.screened_row == row:
                take(self, free, count, other)
        return largest_of(free, count) >= need


cdef inline int take(GpuRoom room, int64_t *free, Py_ssize_t count, Movable pod) except -1:
    take_anywhere(free, count, room.gpus.need(pod.info), room.gpus.whole_count(pod.info))
    return 0
