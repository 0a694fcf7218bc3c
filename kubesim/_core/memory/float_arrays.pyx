"""``FloatArrays`` makes the arrays that a user's score function reads, and finds the items of the one that it returns."""

cimport cython
from cpython.buffer cimport PyBUF_STRIDES, PyBuffer_Release, PyObject_GetBuffer
from cpython.object cimport PyObject
from cpython.pycapsule cimport PyCapsule_GetPointer

from kubesim._core.replay.buffers cimport memory_of

import sys

import numpy as np

cdef enum:  # from numpy's headers
    VERSION_FUNCTION = 0  # the position of PyArray_GetNDArrayCVersion in its table of functions
    NEW_FUNCTION = 93     # that of PyArray_New
    NPY_DOUBLE = 12

ctypedef unsigned int (*GetVersion)() noexcept

cdef tuple KNOWN_VERSIONS = (1, 2)
cdef object ARRAY = np.ndarray
cdef object FLOAT64 = np.dtype(np.float64)


@cython.final
cdef class FloatArrays:
    """One-dimensional float64 arrays. Without ``uses_c_interface`` they take the slower way, which is the reference."""

    def __init__(self, bint uses_c_interface=True):
        module = sys.modules.get("numpy._core._multiarray_umath") or sys.modules.get("numpy.core._multiarray_umath")
        capsule = getattr(module, "_ARRAY_API", None)
        if capsule is None or not uses_c_interface:
            return
        cdef void **functions = <void **> PyCapsule_GetPointer(capsule, NULL)
        version = (<GetVersion> functions[VERSION_FUNCTION])() >> 24
        if version in KNOWN_VERSIONS:
            self.new_array = <NewArray> functions[NEW_FUNCTION]

    cdef object empty(self, Py_ssize_t count, double **items):
        """Return a new array, and write the address of its items."""
        if self.new_array == NULL:
            array = np.empty(count)
            items[0] = <double *> memory_of(array, count * sizeof(double))
            return array
        array = self.new_array(<PyObject *> ARRAY, 1, &count, NPY_DOUBLE, NULL, NULL, 0, 0, NULL)
        items[0] = <double *> head_of(array).data
        return array

    cdef const double *items_of(self, value, Py_ssize_t count) except? NULL:
        """Return the items of a contiguous, aligned float64 array of ``count`` items, or NULL for any other value."""
        cdef Py_buffer view
        cdef const ArrayHead *head
        cdef const double *items
        if type(value) is not ARRAY:
            return NULL
        if self.new_array != NULL:
            head = head_of(value)
            if head.dtype != <PyObject *> FLOAT64:
                return NULL
            return plain_items(head.data, head.dimension_count, head.shape, head.strides, count)
        if value.dtype is not FLOAT64:
            return NULL
        PyObject_GetBuffer(value, &view, PyBUF_STRIDES)
        items = plain_items(view.buf, view.ndim, view.shape, view.strides, count)
        PyBuffer_Release(&view)
        return items


cdef inline const ArrayHead *head_of(array) noexcept:
    return <const ArrayHead *> (<char *> <PyObject *> array + sizeof(PyObject))


cdef inline const double *plain_items(
    const void *data, int dimension_count, const Py_ssize_t *shape, const Py_ssize_t *strides, Py_ssize_t count
) noexcept:
    if dimension_count != 1 or shape[0] != count or strides[0] != sizeof(double) or <size_t> data % sizeof(double):
        return NULL
    return <const double *> data
