# Create and read small float64 arrays through numpy's C interface. ``numpy.empty`` and the buffer protocol cost several times as much.
#
# numpy is not installed when the extensions are compiled, so its headers are missing. The fields and the function below are the same in
# all versions of its binary interface so far, 1 and 2. With any other, ``FloatArrays`` takes the slower way.
cimport cython
from cpython.object cimport PyObject


cdef struct ArrayHead:  # the beginning of numpy's PyArrayObject, after that of any object
    char *data
    int dimension_count
    Py_ssize_t *shape
    Py_ssize_t *strides
    PyObject *base
    PyObject *dtype


ctypedef object (*NewArray)(PyObject *, int, Py_ssize_t *, int, Py_ssize_t *, void *, int, int, PyObject *)  # PyArray_New


@cython.final
cdef class FloatArrays:
    cdef NewArray new_array  # NULL for an unknown binary interface

    cdef object empty(self, Py_ssize_t count, double **items)
    cdef const double *items_of(self, value, Py_ssize_t count) except? NULL
