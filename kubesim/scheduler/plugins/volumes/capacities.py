"""The CSIStorageCapacities of one storage class, indexed by the nodes that can use them, for VolumeBinding.

Each capacity has a number, and 0 stands for none. ``_C`` arrays have an entry per number. A node can have several capacities, so ``_NL``
arrays have a list for each row, oldest first. The reference implementation is ``claims.sufficient_capacities``.
"""

import numpy as np

from kubesim.api import quantity, selectors
from kubesim.api.selector_index import SelectorIndex
from kubesim.scheduler.plugins.volumes import claims
from kubesim.scheduler.state import Ints, NodeTable, Objects, grown, key_of
from kubesim.types import Object

CAPACITIES = "csistoragecapacities"
INSUFFICIENT = -1  # in place of a size
BYTES_MAX = 2**63 - 1


class ClassCapacities:
    """The capacities of one class, kept up to date by an observer. A new size costs O(1)."""

    def __init__(self, table: NodeTable, objects: Objects, class_name: str) -> None:
        self._table, self._objects, self._class_name = table, objects, class_name
        self._numbers: dict[str, int] = {}  # by key
        self._topologies: SelectorIndex[int] = SelectorIndex()
        self._rank_C: dict[int, int] = {}
        self._largest_C = np.full(1, INSUFFICIENT, np.int64)
        self._free_C = np.full(1, INSUFFICIENT, np.int64)
        self._number_NL = np.zeros((0, 1), np.int64)
        self._stale_rows: set[int] = set()
        self._node_position = -1
        objects.observers.setdefault(CAPACITIES, []).append(self._on_capacity)
        for capacity in objects.all(CAPACITIES):
            self._on_capacity(None, capacity)

    def free_bytes(self, wanted_bytes: int) -> Ints:
        """Return for each row the free bytes of its first capacity that can hold such a volume, or INSUFFICIENT."""
        self._update_rows()
        free_N = np.full(self._table.row_count, INSUFFICIENT, np.int64)
        for number_N in self._number_NL[: len(free_N)].T[::-1]:
            free_N = np.where(self._largest_C[number_N] >= min(wanted_bytes, BYTES_MAX), self._free_C[number_N], free_N)
        return free_N

    def _topology_of(self, capacity: Object | None) -> Object | None:
        return capacity.get("nodeTopology") if capacity and capacity.get("storageClassName") == self._class_name else None

    def _on_capacity(self, old: Object | None, new: Object | None) -> None:
        before, after = self._topology_of(old), self._topology_of(new)
        if before is None and after is None:
            return
        number = self._numbers.setdefault(key_of(CAPACITIES, new or old or {}), len(self._numbers) + 1)
        if number == len(self._largest_C):
            self._largest_C, self._free_C = grown(self._largest_C, 2 * number), grown(self._free_C, 2 * number)
        if new is not None:
            self._rank_C[number] = self._objects.rank(CAPACITIES, new)
            self._largest_C[number] = min(claims.largest_volume(new) or INSUFFICIENT, BYTES_MAX)
            self._free_C[number] = min(quantity.value(new.get("capacity") or "0"), BYTES_MAX)
        if before == after:
            return
        self._topologies.remove(number)
        if after is not None:
            self._topologies.set(number, selectors.from_object(after), namespaces=None)
        if len(self._number_NL):  # otherwise all rows are new
            reach = claims.reach_of_capacities({"nodeTopology": each} for each in (before, after) if each is not None)
            self._stale_rows.update(np.flatnonzero(claims.in_reach(reach, self._table, None)).tolist())

    def _update_rows(self) -> None:
        table = self._table
        changed = table.node_log.since(self._node_position)
        self._node_position = table.node_log.end
        first_new_row = 0 if changed is None else len(self._number_NL)
        self._stale_rows.update(changed or (), range(first_new_row, table.row_count))
        if len(self._number_NL) < table.row_count:
            self._number_NL = grown(self._number_NL, table.row_count)
        for row in self._stale_rows:
            numbers = sorted(self._topologies.selecting("", table.labels[row]), key=self._rank_C.__getitem__)
            lacking_count = len(numbers) - self._number_NL.shape[1]
            if lacking_count > 0:
                self._number_NL = np.pad(self._number_NL, ((0, 0), (0, lacking_count)))
            self._number_NL[row] = 0
            self._number_NL[row, : len(numbers)] = numbers
        self._stale_rows.clear()
