"""Track which rows of the scheduler's node table have changed, so that caches recompute only those. Each row is one node.

A ``ChangeLog`` lists the rows as they change. ``RowChanges`` reads several logs and keeps the changed rows in a linked list, the latest
change first, so that a cache can find all rows that changed since its last update. An array with the suffix ``_N`` has one entry per row.

The reference implementation is in tests/scheduler/test_backlog_search.py.
"""

cimport cython
from libc.stdint cimport int64_t

from kubesim._core.scheduler.placement cimport RING_SIZE

import numpy as np

cpdef enum:
    LOG_ENTRIES_MAX = 65_536  # shrinks to 2


@cython.final
cdef class ChangeLog:
    """An append-only log of the numbers of changed rows.

    Positions count all entries ever appended: the log holds those from ``start`` up to ``end``, and ``read_end`` is how far it was read.
    Each reader stores its own position. If that position is before ``start``, entries were dropped and any row may have changed.
    """

    def __cinit__(self):
        self.entries = []

    cpdef int append(self, row) except -1:
        """Add a row. A full log drops its older half, so that a reader that keeps up misses nothing."""
        self.entries.append(row)
        self.end += 1
        if len(self.entries) > LOG_ENTRIES_MAX:
            del self.entries[: LOG_ENTRIES_MAX // 2]
            self.start += LOG_ENTRIES_MAX // 2
        return 0

    def extend(self, rows):
        """Append several rows."""
        for row in rows:
            self.append(row)

    def rewind(self, int64_t end):
        """Drop the entries from position ``end`` on, after their changes were undone. Do nothing if a reader has seen any of them."""
        if end >= max(self.start, self.read_end):
            del self.entries[end - self.start :]
            self.end = end

    def drop_all(self):
        """Drop all entries. A reader that has not seen them takes every row as changed."""
        self.entries.clear()
        self.start = self.end

    def since(self, int64_t position):
        """Return the entries from a position on, or None if some were dropped. O(these entries)."""
        return None if position < self.start else self.entries[position - self.start :]


@cython.final
cdef class RowChanges:
    """Merges change logs into the logical time (``clock``) at which each row last changed.

    ``changed_at_N`` has these times, or 0 for a row that never changed; ``changed_at`` is its typed view. The linked list starts at the
    row ``newest``, and ``older_N`` and ``newer_N`` are its links.

    ``self.rows`` holds the table's resource amounts. Its ring buffer ``rows.ring`` lists the rows whose amounts changed, and
    ``rows.position`` counts the entries ever written there. The length of its array ``rows.count_N`` is the table's capacity.

    Args:
        table: The node table.
        logs: The logs whose rows count as changed.
        tracks_amounts: Also track every change of a node or its used resources, including changes that are tried and then undone.
    """

    def __init__(self, table, logs, bint tracks_amounts=False):
        self.rows, self.names = table.rows, table.names
        self.logs = [<ChangeLog?> log for log in logs]
        # All read positions start too far back, so that the first ``read_logs`` marks every row as changed.
        self.positions = [-1] * len(self.logs)
        self.tracks_amounts, self.amounts_position = tracks_amounts, -RING_SIZE - 1
        self.changed_at = self.changed_at_N = np.zeros(0, np.int64)
        self.older_N = self.newer_N = np.zeros(0, np.int32)
        self.newest = -1

    cpdef int read_logs(self) except -1:
        """Read the new entries of the logs. O(changes since the last call)."""
        cdef ChangeLog log
        cdef Py_ssize_t number, index
        cdef int64_t position
        if self.tracks_amounts and self.amounts_position != self.rows.position:
            self.read_amount_changes()
        for number in range(len(self.logs)):
            log, position = <ChangeLog> self.logs[number], self.positions[number]
            if position == log.end:
                continue
            self.positions[number] = log.read_end = log.end
            if position < log.start:
                self.mark_all()
                continue
            self.tick()
            for index in range(position - log.start, len(log.entries)):
                self.mark_row(log.entries[index])
        if self.changed_at.shape[0] != self.rows.count_N.shape[0]:  # the table has grown
            self.tick()
        return 0

    cdef int read_amount_changes(self) except -1:
        """Read the ring buffer of changes in ``rows``. If it has overflowed, mark all rows as changed."""
        cdef int64_t index
        if self.rows.position - self.amounts_position > RING_SIZE:
            self.mark_all()
        else:
            self.tick()
            for index in range(self.amounts_position, self.rows.position):
                self.mark_row(self.rows.ring[index % RING_SIZE])
        self.amounts_position = self.rows.position
        return 0

    cdef int tick(self) except -1:
        """Advance the clock, and grow the arrays if the table has grown."""
        cdef Py_ssize_t missing = self.rows.count_N.shape[0] - self.changed_at.shape[0]
        if missing > 0:
            self.changed_at = self.changed_at_N = np.concatenate((self.changed_at_N, np.zeros(missing, np.int64)))
            self.older_N = np.concatenate((self.older_N, np.zeros(missing, np.int32)))
            self.newer_N = np.concatenate((self.newer_N, np.zeros(missing, np.int32)))
        self.clock += 1
        return 0

    cdef int mark_all(self) except -1:
        cdef Py_ssize_t row
        self.tick()
        for row in range(len(self.names) - 1, -1, -1):
            self.mark_row(row)
        return 0

    cdef void mark_row(self, Py_ssize_t row) noexcept:
        """Record a change at the present clock, and move the row to the front of the list."""
        cdef bint is_listed = self.changed_at[row] != 0
        self.changed_at[row] = self.clock
        if row == self.newest:
            return
        if is_listed:  # unlink the row from its old position
            self.older_N[self.newer_N[row]] = self.older_N[row]
            if self.older_N[row] >= 0:
                self.newer_N[self.older_N[row]] = self.newer_N[row]
        self.older_N[row] = self.newest
        if self.newest >= 0:
            self.newer_N[self.newest] = row
        self.newest = row

    def mark(self, rows):
        """Record a change of these rows. Raise IndexError for a row that is outside the table."""
        cdef Py_ssize_t row
        self.tick()
        for row in rows:
            if not 0 <= row < self.changed_at.shape[0]:
                raise IndexError(f"row {row} of {self.changed_at.shape[0]}")
            self.mark_row(row)

    def since(self, int64_t clock):
        """Return the rows that changed after a value of the clock, the latest first. O(these rows)."""
        cdef Py_ssize_t row = self.newest
        cdef list found = []
        while row >= 0 and self.changed_at[row] > clock:
            found.append(row)
            row = self.older_N[row]
        return found
