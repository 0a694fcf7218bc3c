"""Find the nodes that Karpenter's disruption loop may remove, in one pass over all rows (nodes) of the node table.

A node's *cost* is the summed disruption cost of its Pods. The reference implementation is in tests/autoscaler/test_survey.py.

An array with the suffix ``_N`` has one entry per row, and one with ``_G`` has one per NodePool. ``columns`` has the per-row arrays; its
``group`` is the index of the node's NodePool, and ``held_ns`` the end of its protection after Pods were nominated to it.
"""

from libc.stdint cimport int64_t

from kubesim._core.autoscaler.records cimport DELETING, READY, ColumnsBase
from kubesim._core.autoscaler.search cimport Search

import numpy as np


cdef class NodeRanking:
    """The rows sorted by price / (1 + cost), the highest first. On a tie, the lower row comes first.

    Few Pods move between two disruption loops, so the order is kept and repaired with an insertion sort.
    """

    cdef int64_t[::1] row_N
    cdef double[::1] key_N  # the negated ratio of the row at the same index of ``row_N``

    def __init__(self):
        self.row_N, self.key_N = np.zeros(0, np.int64), np.zeros(0)

    cdef int update(self, ColumnsBase columns) except -1:
        cdef Py_ssize_t index, position, size = columns.price.shape[0]
        cdef int64_t row
        cdef double key
        if self.row_N.shape[0] != size:
            self.row_N, self.key_N = (columns.price_N / (-1 - columns.cost_N)).argsort(kind="stable"), np.zeros(size)
        cdef int64_t *rows = &self.row_N[0]
        cdef double *keys = &self.key_N[0]
        for index in range(size):
            position, row = index, rows[index]
            key = columns.price[row] / (-1 - columns.cost[row])
            while position and (keys[position - 1] > key or (keys[position - 1] == key and rows[position - 1] > row)):
                rows[position], keys[position] = rows[position - 1], keys[position - 1]
                position -= 1
            rows[position], keys[position] = row, key
        return 0


cdef class Survey:
    """The candidates for disruption at one moment, and the node counts that disruption budgets need.

    Args:
        after_ns_G: Each NodePool's consolidateAfter; ``never_ns`` for never.
        planned: The rows of the nodes that were chosen for pending Pods. They are not candidates.
        takes_ready: Whether nodes that are ready can be candidates.

    Attributes:
        empty: The rows of the candidates whose Pods cost nothing to move, in the order of the ranking.
        occupied: The rows of the other candidates, in the same order.
        counts: For each NodePool, how many of its nodes are ready, and how many are unready or being removed.
        next_ns: When the next node becomes a candidate, or ``never_ns``.
    """

    cdef readonly list empty, occupied, counts
    cdef readonly int64_t next_ns
    cdef list waiting  # the rows whose consolidateAfter has not elapsed since their Pods last changed

    def __init__(
        self, ColumnsBase columns not None, NodeRanking ranking not None, const int64_t[::1] after_ns_G not None, int64_t never_ns,
        set planned, bint takes_ready, int64_t now_ns,
    ):
        cdef Py_ssize_t index, row, group, group_count = after_ns_G.shape[0]
        cdef int64_t phase, eligible_ns, after_ns
        cdef bytearray buffer = bytearray(2 * group_count * sizeof(int64_t))
        cdef int64_t *counts = <int64_t *> <char *> buffer  # two per NodePool: ready nodes, and other nodes
        ranking.update(columns)
        self.empty, self.occupied, self.waiting, self.next_ns = [], [], [], never_ns
        for index in range(ranking.row_N.shape[0]):
            row = ranking.row_N[index]
            phase, group = columns.phase[row], columns.group[row]
            after_ns = after_ns_G[group] if 0 <= group < group_count else 0
            eligible_ns = columns.changed_ns[row] + after_ns
            if eligible_ns > now_ns and after_ns != never_ns:
                self.waiting.append(row)
            if not 0 <= group < group_count or phase < READY:  # no NodePool, or the node does not exist yet
                continue
            counts[2 * group + (phase != READY)] += 1
            if phase == DELETING or (phase == READY and not takes_ready) or after_ns == never_ns or (planned and row in planned):
                continue
            eligible_ns = max(eligible_ns, columns.held_ns[row])
            if eligible_ns > now_ns:
                self.next_ns = min(self.next_ns, eligible_ns)
            elif columns.cost[row] > 0:
                self.occupied.append(row)
            else:
                self.empty.append(row)
        self.counts = [(counts[2 * group], counts[2 * group + 1]) for group in range(group_count)]

    def without_recently_changed(self, Search search not None):
        """Return a copy of a search (the destination nodes for Pods) without the nodes whose consolidateAfter has not elapsed."""
        cdef Search other = search.copy()
        for row in self.waiting:
            other.set_open(row, False)
        return other
