# Declarations for changes.pyx, which tracks the rows of the scheduler's node table that have changed. Each row is one node, and an array
# with the suffix ``_N`` has one entry per row.
cimport cython
from libc.stdint cimport int32_t, int64_t

from kubesim._core.scheduler.placement cimport Rows


@cython.final
cdef class ChangeLog:                 # an append-only log of the numbers of changed rows
    cdef list entries
    cdef readonly int64_t start, end  # the position of the first entry, and the one after the last
    cdef int64_t read_end             # a ``RowChanges`` has read the entries before this position

    cpdef int append(self, row) except -1


@cython.final
cdef class RowChanges:                 # merges change logs into the time at which each row last changed
    cdef Rows rows                     # the table's resource amounts, with a ring buffer of the rows in which they changed
    cdef list names                    # the node name of each row; its length is the number of rows in use
    cdef list logs, positions          # the ChangeLogs that are read, and the read position in each
    cdef bint tracks_amounts           # whether that ring buffer is read too
    cdef int64_t amounts_position      # the read position in that ring buffer
    cdef readonly int64_t clock        # a counter that advances with each batch of changes
    cdef readonly object changed_at_N  # per row, the value of ``clock`` at its last change; 0 if it never changed
    cdef int64_t[::1] changed_at       # a view of ``changed_at_N``
    # The rows that ever changed form a linked list, the latest change first. -1 ends it.
    cdef Py_ssize_t newest             # the head of the list
    cdef int32_t[::1] older_N, newer_N  # each row's neighbours in the list

    cpdef int read_logs(self) except -1
    cdef int read_amount_changes(self) except -1
    cdef int tick(self) except -1
    cdef int mark_all(self) except -1
    cdef void mark_row(self, Py_ssize_t row) noexcept
