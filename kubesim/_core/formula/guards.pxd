cimport cython
from cpython.object cimport PyObject


cdef struct Guard:  # ``Guards.entries`` owns the three objects
    int kind
    PyObject *owner
    PyObject *key
    PyObject *value      # NULL if there was none
    Py_ssize_t position  # of an ITEM, where ``PyDict_Next`` found it; otherwise -1


@cython.final
cdef class Guards:
    cdef dict entries  # (kind, owner, key, value) by the kind, the owner's id and the key
    cdef Guard *items
    cdef Py_ssize_t count

    cdef int add(self, tuple entry) except -1
    cdef int extend(self, Guards others) except -1
    cpdef bint hold(self) except -1
