"""The checks and conversions of a custom plugin's results. A score may be out of range on a node where the Pod does not fit.

An array with the suffix ``_N`` has an item for each row (node), and one with ``_F`` for each feasible row.
"""

cimport cython
from cpython.buffer cimport PyBUF_STRIDES, PyBUF_WRITABLE, PyBuffer_Release, PyObject_GetBuffer
from libc.stdint cimport int64_t
from libc.string cimport memcpy

from kubesim._core.scheduler.kernels cimport has_row
from kubesim._core.scheduler.scan cimport Scan, Step

import numpy as np

cdef object ARRAY = np.ndarray, BOOL = np.dtype(np.bool_), INT64 = np.dtype(np.int64), FLOAT64 = np.dtype(np.float64), empty = np.empty
cdef double MAGNITUDE_MAX = 2.0**62


def are_scores(values, Py_ssize_t count, double highest):
    """Return whether ``values`` is an int64 array of ``count`` items from 0 to ``highest``."""
    cdef Py_buffer view
    cdef Py_ssize_t index
    cdef int64_t value
    if type(values) is not ARRAY or values.dtype != INT64:
        return False
    PyObject_GetBuffer(values, &view, PyBUF_STRIDES)
    try:
        if view.ndim != 1 or view.shape[0] != count:
            return False
        for index in range(count):
            memcpy(&value, <char *> view.buf + index * view.strides[0], sizeof(value))  # a field of a record array may be unaligned
            if not 0 <= value <= highest:
                return False
        return True
    finally:
        PyBuffer_Release(&view)


def are_codes(values, Py_ssize_t count):
    """Return true only if ``values`` is a bool or int64 array of ``count`` items."""
    return type(values) is ARRAY and (values.dtype is BOOL or values.dtype is INT64) and values.ndim == 1 and len(values) == count


def cut_floats(values, Py_ssize_t count):
    """Return ``values`` cut to int64, if it is a float64 array of ``count`` items that all fit that type. Otherwise return None."""
    cdef Py_buffer source, target
    cdef Py_ssize_t index
    cdef double value
    if type(values) is not ARRAY or values.dtype != FLOAT64 or values.shape != (count,):
        return None
    whole = empty(count, INT64)
    PyObject_GetBuffer(values, &source, PyBUF_STRIDES)
    PyObject_GetBuffer(whole, &target, PyBUF_WRITABLE)
    for index in range(count):
        memcpy(&value, <char *> source.buf + index * source.strides[0], sizeof(value))
        if not -MAGNITUDE_MAX < value < MAGNITUDE_MAX:  # also if it is NaN
            whole = None
            break
        (<int64_t *> target.buf)[index] = <int64_t> value
    PyBuffer_Release(&source)
    PyBuffer_Release(&target)
    return whole


def feasible_rows(Scan scan not None):
    """Return the rows that a scan's filters have left, in ascending order, as int64."""
    cdef Py_buffer view
    cdef Py_ssize_t row, count = 0
    rows_F = empty(scan.kernels.count_rows(scan.feasible, scan.block_count), INT64)
    PyObject_GetBuffer(rows_F, &view, PyBUF_WRITABLE)
    for row in range(scan.size):
        if has_row(scan.feasible, row):
            (<int64_t *> view.buf)[count] = row
            count += 1
    PyBuffer_Release(&view)
    return rows_F


@cython.final
cdef class CheckRange(Step):
    """Calls ``refuse`` with the first score of a feasible row that is not from 0 to ``highest``, unless no other row is feasible."""

    cdef const double[::1] raw_N
    cdef double highest
    cdef object refuse

    def __init__(self, const double[::1] raw_N not None, double highest, refuse):
        self.raw_N, self.highest, self.refuse = raw_N, highest, refuse

    cdef int apply(self, Scan scan) except -1:
        cdef Py_ssize_t row, wrong_row = -1, feasible_count = 0
        scan.check_row_count(self.raw_N.shape[0])
        for row in reversed(range(scan.size)):
            if has_row(scan.feasible, row):
                feasible_count += 1
                if not 0 <= self.raw_N[row] <= self.highest:
                    wrong_row = row
        if wrong_row >= 0 and feasible_count > 1:  # as upstream, a single feasible node is taken without scoring
            self.refuse(int(self.raw_N[wrong_row]))
        return 0
