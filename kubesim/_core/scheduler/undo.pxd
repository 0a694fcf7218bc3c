# Declarations for undo.pyx, the undo log of the scheduler's node table, which has one row per node.
# Adding or removing a Pod can be *deferred*: only the row's used resources are updated at once, and ``complete`` does the rest if needed.
cimport cython

from kubesim._core.scheduler.placement cimport Demand, Rows


@cython.final
cdef class Change:
    cdef object undo     # reverts the change; None while it is deferred
    cdef object apply    # for a deferred change: ``apply(subject, row)`` makes the full change and returns its ``undo``
    cdef object subject  # the Pod that is added or removed
    cdef Demand demand   # the requests that a deferred change has already added or subtracted; None if there are none
    cdef Py_ssize_t row
    cdef int sign        # 1 if ``subject`` was added to the row, -1 if it was removed, and otherwise 0


@cython.final
cdef class UndoLog:
    cdef Rows rows                  # the resource amounts of the node table
    cdef list changes               # oldest first
    cdef Py_ssize_t complete_count  # no change before this index is deferred
    cdef dict added_pods_by_row              # row -> the Pods that ``defer`` has added to it

    cpdef int undo(self, Py_ssize_t mark) except -1
    cpdef int defer(self, apply, subject, Py_ssize_t row, Demand demand, int sign) except -1
    cpdef int complete(self) except -1
