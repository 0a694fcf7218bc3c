"""Check whether a Pod's GPU request fits on a node, counting the Pods that a node autoscaler has tentatively moved there.

An autoscaler makes such moves to find out whether it can remove a node.

This gives the result of the ``GpuDevices`` filter without first applying those moves to the node table in full, which would be slow.
tests/autoscaler/test_search.py compares it with that plugin.
"""

cimport cython
from libc.stdint cimport int64_t

from kubesim._core.autoscaler.records cimport PodBase
from kubesim._core.scheduler.gpus cimport largest_fitting_request, subtract_best_fit


@cython.final
cdef class GpuFitChecker:
    """The GPU check for one node table.

    A Pod that was tentatively moved away still counts on its old row. That is harmless, because the autoscaler never searches that row.
    """

    def __init__(self, table):
        self.gpus = table.gpus
        self.log = table.undo_log
        self.gpus.sync()

    cdef bint fits(self, Py_ssize_t row, PodBase pod, list tentative_pods) except -1:
        """Return whether a Pod's GPU request fits on a row.

        The moves in the table's undo log are counted. So is each of ``tentative_pods`` (which may be None), on its ``tentative_row``.
        """
        cdef int64_t request = self.gpus.need(pod.info)
        if not request:
            return True
        cdef dict pods_on_row = self.gpus.pods[row]
        cdef Py_ssize_t gpu_count = self.gpus.compute_free(row, pods_on_row, excluded=None)
        cdef int64_t *free = &self.gpus.scratch_G[0]  # the free part of each GPU, which ``compute_free`` has written there
        cdef PodBase other
        if not gpu_count:
            return False
        for other in self.log.added_pods_by_row.get(row, ()):
            if other.uid not in pods_on_row:  # otherwise the move was applied in full, and is counted already
                subtract_pod(self, free, gpu_count, other)
        for other in tentative_pods or ():
            if other.tentative_row == row:
                subtract_pod(self, free, gpu_count, other)
        return largest_fitting_request(free, gpu_count) >= request


cdef inline int subtract_pod(GpuFitChecker checker, int64_t *free, Py_ssize_t count, PodBase pod) except -1:
    subtract_best_fit(free, count, checker.gpus.need(pod.info), checker.gpus.whole_count(pod.info))
    return 0
