"""When each node last changed, and how much room it offers to Pods of a given priority.

Dimension key: N rows of the node table (its capacity), W resources: the table's columns, then the number of Pods.
"""

from collections.abc import Iterable
from typing import Any

import numpy as np

from kubesim.scheduler.arrays import grown
from kubesim.scheduler.change_log import ChangeLog
from kubesim.scheduler.node_table import NodeTable
from kubesim.scheduler.nominator import Nominator
from kubesim.scheduler.pod_facts import PodInfo

FREE, AFTER_PREEMPTION = 0, 1  # the planes of a room


class RowChanges:
    """A logical clock, and its value when each row's node, Pods or nominations last changed, or one of ``more`` logs named it."""

    def __init__(self, table: NodeTable, nominator: Nominator, *more: ChangeLog) -> None:
        self._table = table
        self._positions = dict.fromkeys((table.node_log, table.pod_log, *more), -1)
        self.clock = 0
        self.changed_at_N = np.zeros(table.capacity, np.int64)
        nominator.listeners.append(self._on_nomination)

    def follow(self) -> None:
        """Read the logs. O(changes since the last call)."""
        for log, position in self._positions.items():
            if position != log.end:
                self._positions[log], rows = log.end, log.since(position)
                self.mark(slice(self._table.row_count) if rows is None else rows)

    def _on_nomination(self, pod: PodInfo, node_name: str) -> None:
        self._table.demand(pod.facts)  # gives each of its resources a column before a room is computed
        if (row := self._table.find(node_name)) >= 0:
            self.mark(row)

    def mark(self, rows: Any) -> None:
        """Record a change of ``rows``, which is any numpy index."""
        if len(self.changed_at_N) < self._table.capacity:
            self.changed_at_N = grown(self.changed_at_N, self._table.capacity)
        self.clock += 1
        self.changed_at_N[rows] = self.clock

    def since(self, clock: int) -> Any:
        """The rows that changed after ``clock``, ascending; every row for 0."""
        return (self.changed_at_N > clock).nonzero()[0]


class Room:
    """The room for Pods of one priority, computed only for rows that are read and have changed.

    free             = allocatable - requested - requests of nominated Pods of at least this priority
    after preemption = free + requests of Pods of lower priority
    """

    def __init__(self, table: NodeTable, nominator: Nominator, changes: RowChanges, priority: int) -> None:
        self._table = table
        self._nominator = nominator
        self._changes = changes
        self._priority = priority
        self._room_N2W = np.zeros((table.capacity, 2, len(table.columns) + 1), np.int64)
        self._computed_at_N = np.zeros(table.capacity, np.int64)

    def of(self, rows: Any) -> Any:
        """The array (N, 2, W), current for ``rows``. Never negative: a resource that a Pod does not request cannot reject it."""
        stale = rows[self._computed_at_N[rows] < self._changes.changed_at_N[rows]]
        if len(stale):
            self._computed_at_N[stale] = self._changes.clock
            has_victims = self._table.has_pods_below(self._priority)
            self._room_N2W[stale] = np.maximum([self._row(row, has_victims) for row in stale.tolist()], 0)
        return self._room_N2W

    def _row(self, row: int, has_victims: bool) -> tuple[list[int], list[int]]:
        table, priority = self._table, self._priority
        free = (table.allocatable_NR[row] - table.used_NR[row]).tolist()[: self._room_N2W.shape[2] - 1]
        free.append(int(table.pod_count_max_N[row] - table.pod_count_N[row]))
        if len(self._nominator):
            free = self._sum(free, -1, (pod for pod in self._nominator.on(table.names[row] or "") if pod.facts.priority >= priority))
        if not has_victims:
            return free, free
        return free, self._sum(free, 1, (pod for pod in table.pods[row].values() if pod.facts.priority < priority))

    def _sum(self, start: list[int], sign: int, pods: Iterable[PodInfo]) -> list[int]:
        amounts = start.copy()
        for pod in pods:
            amounts[-1] += sign
            for column, amount in self._table.demand(pod.facts).items():
                amounts[column] += sign * amount
        return amounts
