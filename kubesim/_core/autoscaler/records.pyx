"""What the compiled code of the autoscalers reads of nodes and Pods; ``kubesim.autoscaler.records`` documents the fields.

The reference is tests/autoscaler/test_search.py. Dimension key: N rows of the node table, K some of them.
"""

from libc.stdint cimport int64_t, uint8_t

from kubesim._core.scheduler.placement cimport Demand
from kubesim._core.scheduler.pods cimport PodInfo

from operator import attrgetter

import numpy as np

cdef object order_of = attrgetter("order")


cdef class Host:
    """The base of ``Node``."""

    def __init__(self, name, Py_ssize_t row):
        self.name, self.row, self.pods, self.movable, self.expected = name, row, {}, {}, []

    cdef list largest_first(self):
        if self.by_size is None:
            self.by_size = sorted(self.movable.values(), key=order_of)
        return self.by_size


cdef class Movable:
    """The base of ``Pod``. ``hint`` is the row where it last found room, or -1."""

    def __init__(self, PodInfo info not None, Demand demand not None, created_ns, number):
        self.info, self.facts, self.uid, self.demand, self.created_ns = info, info.facts, info.uid, demand, created_ns
        self.cpu, self.memory = demand.amount_of(0), demand.amount_of(1)
        self.order = (-self.cpu, -self.memory, created_ns, number)
        self.hint, self.moves, self.is_unguarded, self.cost = -1, True, True, eviction_cost(info.facts.priority, 0)


cpdef double eviction_cost(double priority, double deletion_cost) noexcept:
    """Karpenter's cost of moving a Pod: 1 + priority / 2^25 + deletion cost / 2^27, from 0 to 10."""
    return min(max(1 + priority / (1 << 25) + deletion_cost / (1 << 27), 0), 10)


cdef class Tally:
    """The base of ``Columns``."""

    def bind(self):
        """Use the arrays that the attributes name now."""
        self.phase, self.group, self.type, self.price, self.cost = self.phase_N, self.group_N, self.type_N, self.price_N, self.cost_N
        self.movable_count, self.intricate_count = self.movable_count_N, self.intricate_count_N
        self.changed_ns, self.held_ns, self.is_spot = self.changed_ns_N, self.held_ns_N, self.is_spot_N

    cdef int count(self, Host node, Movable pod, int sign, int64_t now_ns) except -1:
        """A movable Pod has come to a node or left it."""
        cdef Py_ssize_t index = 0
        if not 0 <= node.row < self.cost.shape[0]:
            raise IndexError(f"row {node.row} of {self.cost.shape[0]}")
        self.movable_count[node.row], self.changed_ns[node.row] = len(node.movable), now_ns
        self.cost[node.row] += sign * pod.cost  # exact: costs are multiples of 2^-27
        if not pod.is_simple:
            self.intricate_count[node.row] += sign
        if node.by_size is not None and sign < 0:
            node.by_size.remove(pod)
        elif node.by_size is not None:
            while index < len(node.by_size) and not pod.is_before(<Movable> node.by_size[index]):
                index += 1
            node.by_size.insert(index, pod)
        return 0

    def rows(self, *phases):
        """The rows in these phases: ascending within a phase, and the phases in the order given."""
        cdef Py_ssize_t row
        cdef int64_t phase
        return [row for phase in phases for row in range(self.phase.shape[0]) if self.phase[row] == phase]

    def managed_rows(self, const uint8_t[::1] among_N not None, bint takes_ready, bint takes_unready):
        """Those of some rows that belong to a group and are ready or unready, ascending."""
        cdef Py_ssize_t row
        return [
            row for row in range(min(among_N.shape[0], self.phase.shape[0]))
            if among_N[row] and self.group[row] >= 0
            and ((takes_ready and self.phase[row] == READY) or (takes_unready and self.phase[row] == UNREADY))
        ]


def largest_share(const int64_t[:, ::1] used_NR not None, const int64_t[:, ::1] allocatable_NR not None, list columns not None):
    """Each row's highest use over its allocatable, among some columns."""
    cdef Py_ssize_t row, column
    shares = np.zeros(min(used_NR.shape[0], allocatable_NR.shape[0]))
    cdef double[::1] share_N = shares
    for column in columns:
        if not 0 <= column < min(used_NR.shape[1], allocatable_NR.shape[1]):
            raise IndexError(f"column {column}")
        for row in range(share_N.shape[0]):
            share_N[row] = max(share_N[row], <double> used_NR[row, column] / max(allocatable_NR[row, column], 1))
    return shares
