# Declarations for gpu_fit.pyx, with which a node autoscaler checks whether a Pod's GPU request fits on a node.
cimport cython

from kubesim._core.autoscaler.records cimport PodBase
from kubesim._core.scheduler.gpus cimport GpuColumns
from kubesim._core.scheduler.undo cimport UndoLog


@cython.final
cdef class GpuFitChecker:
    cdef GpuColumns gpus  # the free part of each GPU in the autoscaler's node table
    cdef UndoLog log      # has the Pods that the current simulation has tentatively moved to each row

    cdef bint fits(self, Py_ssize_t row, PodBase pod, list tentative_pods) except -1
