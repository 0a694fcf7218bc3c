"""Select the victims of a preemption on nodes where only amounts decide.

A node is packed as int64: its room without the Pods of lower priority (W resources), then for each such Pod, in the order of reprieve,
its priority, its start, whether evicting it violates a budget, and its W requests. The reference is ``dry_runs.try_on_table``.

Upstream: plugins/defaultpreemption/default_preemption.go (SelectVictimsOnNode).
"""

from cpython.bytes cimport PyBytes_AS_STRING
from libc.stdint cimport INT64_MIN, int64_t

cdef enum:
    PRIORITY, START, VIOLATES, REQUESTS  # the fields of a Pod

cdef enum:
    VIOLATIONS, HIGHEST, PRIORITY_SUM, COUNT, NEGATED_START, MEASURES  # as Candidate.measures

cdef enum:
    NEEDS_MAX = 62


cdef class Reprieve:
    """The (column, amount) pairs that one preemptor needs, among ``width`` resources. Raises ValueError for a column out of range."""

    cdef Py_ssize_t width, size
    cdef Py_ssize_t columns[NEEDS_MAX]
    cdef int64_t amounts[NEEDS_MAX]

    def __init__(self, list needs, Py_ssize_t width):
        self.width = width
        self.size = 0
        for column, amount in needs:
            if not 0 <= column < width or self.size == NEEDS_MAX:
                raise ValueError(f"needs: {needs}: expected at most {NEEDS_MAX} columns below {width}")
            if amount:
                self.columns[self.size], self.amounts[self.size] = column, amount
                self.size += 1

    def measure(self, list nodes, int64_t[:, ::1] measures_K5):
        """Write the measures of each node. A count of 0 means no candidate; such nodes with an equal first measure fail alike."""
        cdef Py_ssize_t k
        if measures_K5.shape[0] != len(nodes) or measures_K5.shape[1] != MEASURES:
            raise ValueError("measures: expected five for each node")
        for k in range(len(nodes)):
            self.select(nodes[k], &measures_K5[k, 0], None)

    def victims(self, bytes node):
        """The positions of the victims among a node's Pods."""
        cdef int64_t measures[MEASURES]
        cdef list found = []
        self.select(node, measures, found)
        return found

    cdef int select(self, bytes node, int64_t *measures, list victims) except -1:
        cdef Py_ssize_t length = len(node) // sizeof(int64_t), stride = REQUESTS + self.width, position, i
        cdef const int64_t *room = <const int64_t *> PyBytes_AS_STRING(node)
        cdef const int64_t *pod
        cdef int64_t spare[NEEDS_MAX]
        for i in range(MEASURES):
            measures[i] = 0
        if length <= self.width:
            measures[0] = -1
            return 0
        for i in range(self.size):
            spare[i] = room[self.columns[i]] - self.amounts[i]
            measures[0] |= (<int64_t> (spare[i] < 0)) << i
        if measures[0]:
            return 0
        measures[HIGHEST] = INT64_MIN
        for position in range((length - self.width) // stride):
            pod = room + self.width + position * stride
            if self.spares(pod + REQUESTS, spare):
                continue
            measures[VIOLATIONS] += pod[VIOLATES]
            measures[PRIORITY_SUM] += pod[PRIORITY] + 2147483648LL
            measures[COUNT] += 1
            if pod[PRIORITY] > measures[HIGHEST] or (pod[PRIORITY] == measures[HIGHEST] and -pod[START] > measures[NEGATED_START]):
                measures[HIGHEST], measures[NEGATED_START] = pod[PRIORITY], -pod[START]
            if victims is not None:
                victims.append(position)
        return 0

    cdef inline bint spares(self, const int64_t *requests, int64_t *spare) noexcept:
        """Take a Pod's requests from what the preemptor leaves, if they fit."""
        cdef Py_ssize_t i
        for i in range(self.size):
            if requests[self.columns[i]] > spare[i]:
                return False
        for i in range(self.size):
            spare[i] -= requests[self.columns[i]]
        return True
