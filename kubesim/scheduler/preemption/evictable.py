"""The Pods of lower priority on each node, packed for ``Reprieve``. One cache serves all preemptors of a priority.

Dimension key: N rows of the node table (its capacity), W resources (see room.pyx).
"""

from typing import Any, NamedTuple

import numpy as np

from kubesim._core.scheduler.room import Room, RowChanges
from kubesim.api.memo import make_room
from kubesim.scheduler.preemption.candidates import BUDGETS, reprieve_order
from kubesim.scheduler.state.node_table import NodeTable
from kubesim.scheduler.state.nominator import Nominator
from kubesim.scheduler.state.objects import Objects

PRIORITIES_MAX = 16


class Level(NamedTuple):
    """The cache of one priority."""

    room: Room
    packed_N: Any  # bytes
    pods_N: Any  # (node name, its Pods in the packed order)
    packed_at_N: Any


class Evictable:
    """Packs a row when it is read after a change of its node, Pods or nominations, or of any disruption budget."""

    def __init__(self, table: NodeTable, nominator: Nominator, objects: Objects) -> None:
        self.table, self.nominator, self.objects = table, nominator, objects
        self._changes = RowChanges(table, nominator, table.start_log)
        self._levels: dict[int, Level] = {}
        self._version: object = None

    def below(self, priority: int, rows: Any) -> Level:
        """The cache of a priority, current for ``rows``."""
        self._changes.follow()
        level = self._level(priority)
        stale = rows[level.packed_at_N[rows] < self._changes.changed_at_N[rows]]
        if len(stale):
            level.packed_at_N[stale] = self._changes.clock
            for row in stale.tolist():
                pods, violating_count = reprieve_order(self.table.pods[row].values(), priority, self.objects)
                level.packed_N[row], level.pods_N[row] = level.room.packed(row, pods, violating_count), (self.table.names[row], pods)
        return level

    def _level(self, priority: int) -> Level:
        size = self.table.capacity
        version = (size, len(self.table.columns), self.objects.version(BUDGETS))
        if version != self._version:
            self._version = version
            self._levels.clear()
        if priority not in self._levels:
            make_room(self._levels, PRIORITIES_MAX)
            room = Room(self.table, self.nominator, self._changes, priority)
            self._levels[priority] = Level(room, np.empty(size, object), np.empty(size, object), np.zeros(size, np.int64))
        return self._levels[priority]
