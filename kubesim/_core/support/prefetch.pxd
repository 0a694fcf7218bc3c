"""The parts of objects that are about to be read, fetched together. See prefetch.pyx."""

from cpython.ref cimport PyObject

cdef enum:
    TOGETHER = 16                   # objects of a list
    ERRANDS_MAX = 1024

cdef class Step:
    cdef str name                   # None: every part
    cdef bytes letters              # of the name
    cdef list below                 # Steps
    cdef object kind                # the last type that was asked for a slot of that name, and where it has it; 0: nowhere
    cdef Py_ssize_t offset

cdef struct Errand:                 # an object that has been asked for
    PyObject* obj                   # borrowed, as the step
    PyObject* step
    bint is_whole                   # else only its head was

cdef class Prefetcher:
    cdef readonly tuple paths
    cdef Step root
    cdef Errand[ERRANDS_MAX] errands
    cdef int count
    cdef PyObject* step             # that the parts of an object are visited for

    cdef void want(self, PyObject* obj) noexcept
    cdef int run(self) noexcept
