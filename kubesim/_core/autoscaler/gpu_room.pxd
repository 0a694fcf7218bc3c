cimport cython

from kubesim._core.autoscaler.records cimport Movable
from kubesim._core.scheduler.gpus cimport GpuColumns
from kubesim._core.scheduler.undo cimport UndoLog


@cython.final
cdef class GpuRoom:
    cdef GpuColumns gpus  # of the view's table
    cdef UndoLog log      # has the Pods that a trial has moved to each row

    cdef bint takes(self, Py_ssize_t row, Movable pod, list screened) except -1
