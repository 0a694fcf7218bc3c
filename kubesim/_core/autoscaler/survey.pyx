"""Find the nodes that Karpenter's disruption loop may remove, in one pass over all nodes.

A node is a *candidate* for removal once its Pods have not changed for its NodePool's consolidateAfter, unless Pods are about to be placed
on it. Candidates are ranked so that expensive nodes whose Pods are cheap to disrupt come first.

An array with the suffix ``_N`` has one entry per row, and one with ``_G`` one per NodePool. ``columns`` has these arrays by row, as typed
views (``price``) of numpy arrays (``price_N``):

- ``price``, and ``cost``, which is the summed disruption cost of the node's Pods;
- ``group``: the index of the node's NodePool;
- ``phase``: the stage of the node's life, such as READY or DELETING;
- ``changed_ns``: when its Pods last changed;
- ``removal_blocked_until_ns``: until when it is protected because Pods were nominated to it.

The reference implementation is in tests/autoscaler/test_survey.py.
"""

from libc.stdint cimport int64_t

from kubesim._core.autoscaler.records cimport DELETING, READY, ColumnsBase
from kubesim._core.autoscaler.search cimport Search
from kubesim._core.kernel.times cimport saturating_add

import numpy as np

ctypedef struct PoolCounts:  # the numbers of nodes of one NodePool
    int64_t ready
    int64_t other  # unready or being removed


cdef class NodeRanking:
    """The rows sorted by price / (1 + cost), the highest first. On a tie, the lower row comes first.

    Few Pods move between two disruption loops, so the order is kept and repaired with an insertion sort.
    """

    cdef int64_t[::1] row_N
    cdef double[::1] key_N  # the sort key of each entry of ``row_N``: price / (-1 - cost), negative so that the highest ratio is first

    def __init__(self):
        self.row_N, self.key_N = np.zeros(0, np.int64), np.zeros(0)

    cdef int update(self, ColumnsBase columns) except -1:
        cdef Py_ssize_t index, position, size = columns.price.shape[0]
        cdef int64_t row
        cdef double key
        if self.row_N.shape[0] != size:  # the number of rows has changed, so sort from scratch
            self.row_N = (columns.price_N / (-1 - columns.cost_N)).argsort(kind="stable")
            self.key_N = np.zeros(size)
        cdef int64_t *rows = &self.row_N[0]
        cdef double *keys = &self.key_N[0]
        for index in range(size):
            position, row = index, rows[index]
            key = columns.price[row] / (-1 - columns.cost[row])
            # Shift the entries that sort after (key, row) to the right, and insert it before them.
            while position and (keys[position - 1] > key or (keys[position - 1] == key and rows[position - 1] > row)):
                rows[position], keys[position] = rows[position - 1], keys[position - 1]
                position -= 1
            rows[position], keys[position] = row, key
        return 0


cdef class Survey:
    """The candidates for disruption at one moment, and the node counts that disruption budgets need.

    Args:
        ranking: The order of the nodes, which is kept between surveys. It is updated here.
        after_ns_G: Each NodePool's consolidateAfter.
        never_ns: The duration or time that stands for "never".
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
    cdef list recently_changed  # the rows whose consolidateAfter has not elapsed since their Pods last changed

    def __init__(
        self, ColumnsBase columns not None, NodeRanking ranking not None, const int64_t[::1] after_ns_G not None, int64_t never_ns,
        set planned, bint takes_ready, int64_t now_ns,
    ):
        cdef Py_ssize_t index, row, group, group_count = after_ns_G.shape[0]
        cdef int64_t phase, eligible_ns, after_ns
        cdef bytearray buffer = bytearray(group_count * sizeof(PoolCounts))  # zeroed memory that is freed automatically
        cdef PoolCounts *counts_G = <PoolCounts *> <char *> buffer
        cdef bint has_pool
        ranking.update(columns)
        self.empty, self.occupied, self.recently_changed = [], [], []
        self.next_ns = never_ns
        for index in range(ranking.row_N.shape[0]):
            row = ranking.row_N[index]
            phase, group = columns.phase[row], columns.group[row]
            has_pool = 0 <= group < group_count
            after_ns = after_ns_G[group] if has_pool else 0
            eligible_ns = saturating_add(columns.changed_ns[row], after_ns)
            if eligible_ns > now_ns and after_ns != never_ns:
                self.recently_changed.append(row)
            if not has_pool or phase < READY:  # in the phases before READY, the node does not exist yet
                continue
            if phase == READY:
                counts_G[group].ready += 1
            else:
                counts_G[group].other += 1

            # Skip the nodes that cannot be candidates, however long ago their Pods changed.
            if phase == DELETING or (phase == READY and not takes_ready):
                continue
            if after_ns == never_ns or (planned and row in planned):
                continue
            eligible_ns = max(eligible_ns, columns.removal_blocked_until_ns[row])
            if eligible_ns > now_ns:
                self.next_ns = min(self.next_ns, eligible_ns)
            elif columns.cost[row] > 0:
                self.occupied.append(row)
            else:
                self.empty.append(row)
        self.counts = [(counts_G[group].ready, counts_G[group].other) for group in range(group_count)]

    def without_recently_changed(self, Search search not None):
        """Return a copy of a search (the destination nodes for Pods) without the nodes whose consolidateAfter has not elapsed."""
        cdef Search other = search.copy()
        for row in self.recently_changed:
            other.set_open(row, is_open=False)
        return other
