"""Which nodes changed, and how much room each offers to Pods of a given priority. The reference is in tests/scheduler/test_backlog_search.py.

Dimension key: N rows of the node table (its capacity), W resources: the table's columns, then the number of Pods.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.stdint cimport int64_t
from libc.string cimport memcpy, memset

from kubesim._core.scheduler.placement cimport Demand
from kubesim._core.scheduler.pods cimport PodInfo

import numpy as np

cdef enum:
    ENTRIES_MAX = 1 << 16

cdef enum:
    PRIORITY, START, VIOLATES, REQUESTS  # the fields of a packed Pod, as in reprieve.pyx

LOG_ENTRIES_MAX = ENTRIES_MAX
FREE, AFTER_PREEMPTION = FREE_PLANE, PREEMPTED_PLANE


cdef class ChangeLog:
    """Row numbers in the order they changed. A reader keeps a position; one that is too old (``start``) must look at every row."""

    def __cinit__(self):
        self.entries = []

    cpdef int append(self, row) except -1:
        """Write a row; drops everything when the log is full."""
        self.entries.append(row)
        self.end += 1
        if len(self.entries) > ENTRIES_MAX:
            self.start, self.entries = self.end, []
        return 0

    def extend(self, rows):
        """Write rows."""
        for row in rows:
            self.append(row)

    def rewind(self, int64_t end):
        """Take back what was written from a position on, which nobody has read: the rows are as they were then."""
        if end >= self.start:
            del self.entries[end - self.start :]
            self.end = end

    def since(self, int64_t position):
        """What was written from a position on, None when it is too old. O(entries since)."""
        return None if position < self.start else self.entries[position - self.start :]


cdef class RowChanges:
    """A logical clock, and its value when each row's node, Pods or nominations last changed, or one of ``more`` logs named it."""

    def __init__(self, table, nominator, *more):
        self.table, self.rows = table, table.rows
        self.logs = [<ChangeLog?> log for log in (table.node_log, table.pod_log, *more)]
        self.positions = [-1] * len(self.logs)
        self.changed_at = self.changed_at_N = np.zeros(table.capacity, np.int64)
        nominator.listeners.append(self._on_nomination)

    cpdef int follow(self) except -1:
        """Read the logs. O(changes since the last call)."""
        cdef ChangeLog log
        cdef Py_ssize_t number, index
        cdef int64_t position
        for number in range(len(self.logs)):
            log, position = <ChangeLog> self.logs[number], self.positions[number]
            if position == log.end:
                continue
            self.positions[number] = log.end
            if position < log.start:
                self.mark(slice(self.table.row_count))
                continue
            self.tick()
            for index in range(position - log.start, len(log.entries)):
                self.changed_at[<Py_ssize_t> log.entries[index]] = self.clock
        return 0

    cdef int tick(self) except -1:
        cdef Py_ssize_t missing = self.rows.count_N.shape[0] - self.changed_at.shape[0]
        if missing > 0:
            self.changed_at = self.changed_at_N = np.pad(self.changed_at_N, (0, missing))
        self.clock += 1
        return 0

    def mark(self, rows):
        """Record a change of ``rows``, which is any numpy index."""
        self.tick()
        self.changed_at_N[rows] = self.clock

    def _on_nomination(self, pod, node_name):
        self.table.demand(pod.facts)  # gives each of its resources a column before a room is computed
        row = self.table.find(node_name)
        if row >= 0:
            self.mark(row)


cdef class Room:
    """The room for Pods of one priority, computed only for rows that are read and have changed. It is never negative.

    free             = allocatable - requested - requests of nominated Pods of at least this priority
    after preemption = free + requests of Pods of lower priority
    """

    def __init__(self, table, nominator, RowChanges changes not None, int64_t priority):
        self.table, self.nominator, self.rows, self.pods = table, nominator, table.rows, table.pods
        self.changes, self.priority = changes, priority

    cdef int follow_shape(self) except -1:
        cdef Py_ssize_t capacity = self.rows.count_N.shape[0]
        if self.width != self.rows.column_count + 1 or self.computed_at_N.shape[0] != capacity:
            self.width = self.rows.column_count + 1
            self.room_N2W, self.computed_at_N = np.zeros((capacity, 2, self.width), np.int64), np.zeros(capacity, np.int64)
        return 0

    cdef Demand demand_of(self, PodInfo pod):
        return self.table.demand(pod.facts) if pod.facts.demand is None else pod.facts.demand

    cdef int update(self, Py_ssize_t row) except -1:
        """Make a row current; ``changes`` and the shape must be."""
        cdef int64_t *free = &self.room_N2W[row, FREE_PLANE, 0]
        cdef int64_t *after = &self.room_N2W[row, PREEMPTED_PLANE, 0]
        cdef Py_ssize_t column
        cdef PodInfo pod
        if self.computed_at_N[row] >= self.changes.changed_at[row]:
            return 0
        self.computed_at_N[row] = self.changes.clock
        for column in range(self.width - 1):
            free[column] = self.rows.allocatable_NR[row, column] - self.rows.used_NR[row, column]
        free[self.width - 1] = self.rows.count_max_N[row] - self.rows.count_N[row]
        for pod in self.nominator.on(self.table.names[row] or "") if self.nominator else ():
            if pod.facts.priority >= self.priority:
                add(free, self.width, self.demand_of(pod), -1)
        memcpy(after, free, self.width * sizeof(int64_t))
        if has_pods_below(self.table.priorities, self.priority):
            for pod in (<dict> self.pods[row]).values():
                if pod.facts.priority < self.priority:
                    add(after, self.width, self.demand_of(pod), 1)
        for column in range(2 * self.width):
            free[column] = max(free[column], 0)
        return 0

    def of(self, rows):
        """The array (N, 2, W), current for ``rows``."""
        self.changes.follow()
        self.follow_shape()
        for row in rows:
            self.update(checked(self, row))
        return np.asarray(self.room_N2W)

    def packed(self, row, list pods not None, Py_ssize_t violating_count):
        """A row as ``Reprieve`` reads it, given its Pods of lower priority in the order of reprieve."""
        cdef Py_ssize_t position
        cdef PodInfo pod
        self.of((row,))
        packed = PyBytes_FromStringAndSize(NULL, (self.width + len(pods) * (REQUESTS + self.width)) * sizeof(int64_t))
        cdef int64_t *numbers = <int64_t *> memset(PyBytes_AS_STRING(packed), 0, len(packed))
        memcpy(numbers, &self.room_N2W[<Py_ssize_t> row, PREEMPTED_PLANE, 0], self.width * sizeof(int64_t))
        numbers += self.width
        for position, pod in enumerate(pods):
            numbers[PRIORITY], numbers[START], numbers[VIOLATES] = pod.facts.priority, pod.start_number(), position < violating_count
            add(numbers + REQUESTS, self.width, self.demand_of(pod), 1)
            numbers += REQUESTS + self.width
        return packed


cdef Py_ssize_t checked(Room room, Py_ssize_t row) except -1:
    if not 0 <= row < len(room.pods):
        raise IndexError(f"row {row} of {len(room.pods)}")
    return row


cdef inline void add(int64_t *amounts, Py_ssize_t width, Demand demand, int sign) noexcept:
    cdef Py_ssize_t index
    amounts[width - 1] += sign
    for index in range(demand.size):
        amounts[demand.columns[index]] += sign * demand.amounts[index]


cdef bint has_pods_below(dict priorities, int64_t priority) except -1:
    for other in priorities:
        if <int64_t> other < priority:
            return True
    return False


def by_importance(pods, int64_t priority):
    """The Pods below a priority, the more important first: higher priority, then earlier start, then the given order."""
    cdef PodInfo pod
    cdef list keyed = []
    for pod in pods:
        if pod.facts.priority < priority:
            keyed.append((-pod.facts.priority, pod.start_number(), len(keyed), pod))
    keyed.sort()
    return [(<tuple> entry)[3] for entry in keyed]
