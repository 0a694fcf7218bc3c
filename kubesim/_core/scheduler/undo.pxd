cimport cython

from kubesim._core.scheduler.placement cimport Demand, Rows


@cython.final
cdef class Change:
    cdef object undo      # reverts the change; None while it is deferred
    cdef object apply     # of a deferred change: ``apply(subject, row)`` makes it in full and returns its ``undo``
    cdef object subject
    cdef Demand demand    # the amounts that a deferred change has moved already; None if there are none
    cdef Py_ssize_t row
    cdef int sign         # 1: ``subject`` came to the row; -1: it left; 0: neither


@cython.final
cdef class UndoLog:
    cdef Rows rows
    cdef list changes               # oldest first
    cdef Py_ssize_t complete_count  # no change before this index is deferred
    cdef dict arrivals              # by row: the subjects of the changes with sign 1

    cpdef int undo(self, Py_ssize_t mark) except -1
    cpdef int defer(self, apply, subject, Py_ssize_t row, Demand demand, int sign) except -1
    cpdef int complete(self) except -1
