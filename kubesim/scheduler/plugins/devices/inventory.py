"""Track which nodes have the devices for a Pod's ResourceClaims, for the scheduler's Dynamic Resource Allocation plugin.

Searching a node's devices is expensive, so the result is cached per node, and claims with equal specs share one cache entry. A node is
searched again only when the ResourceSlices or allocations of a pool that it can use change. An allocation changes one pool, and so usually
one node. Scheduling a Pod therefore costs one search, instead of one per node.

``_N`` arrays have one entry per row.
"""

from collections.abc import Callable, Hashable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np
from numpy.typing import NDArray

from kubesim._core.scheduler.changes import ChangeLog
from kubesim._core.scheduler.gang_room import UNLIMITED
from kubesim.api.memo import evict_if_full
from kubesim.scheduler.plugins.devices.allocation import Allocator, devices_in_use
from kubesim.scheduler.plugins.devices.slices import DeviceError, Pool, allocation_results, pools_of
from kubesim.scheduler.state import DEVICE_RESOURCES, Ints, NodeTable, Objects, claims_key, key_of
from kubesim.types import Object

SUB_REQUESTS_MAX = 8
CACHE_ENTRIES_MAX = 256
NO_SOLUTION, FAILED = -1, -2  # stored instead of a score: the claims do not fit, or the search raised an error
ANY_NODE = ""  # the node name under which slices without ``spec.nodeName`` are indexed


@dataclass(slots=True)
class CachedScores:
    """The cached result for one set of claims.

    Each row has the allocation's score (see ``allocation_score``), ``NO_SOLUTION`` or ``FAILED``.
    """

    scores_N: Ints = field(default_factory=lambda: np.zeros(0, np.int64))
    position: int = -1  # how far the inventory's log of changed rows has been applied


class DeviceInventory:
    """The device pools that each node can use, and the claims that have been allocated devices from them."""

    def __init__(self, table: NodeTable, objects: Objects) -> None:
        self._table, self._objects = table, objects
        self._claims_by_pool: dict[str, dict[str, Object]] = {}  # pool -> the claims with devices of it, by key
        self._pools: dict[int, Sequence[Pool]] = {}  # by row
        self._equal_pools: dict[Hashable, Sequence[Pool]] = {}  # nodes that see the same devices share one list, and one search
        self._scores_by_claims: dict[Hashable, CachedScores] = {}
        self._search_keys: dict[str, str] = {}  # ``claims_key`` -> the key in ``_scores_by_claims``
        self._classes = classes_of(objects)
        self._changed_rows = ChangeLog()
        self.version = 0  # grows whenever a score may have changed
        self._node_position = table.node_log.end  # how far the table's log of changed nodes has been applied
        observers = (self._class_changed, self._slice_changed, self._claim_changed, self._rule_changed)
        for resource, observer in zip(DEVICE_RESOURCES, observers):
            objects.observers.setdefault(resource, []).append(observer)
        for claim in objects.all("resourceclaims"):
            self._claim_changed(None, claim)

    def scores(self, claims: Sequence[Object]) -> Any:
        """Return each row's ``allocation_score`` for these claims, or ``NO_SOLUTION`` or ``FAILED``: int64 (row_count,)."""
        return self._cached(self._score, claims)

    def room(self, claims: Sequence[Object], counted: Sequence[Object]) -> NDArray[np.uint8] | None:
        """Return an upper bound of how many Pods with these claims each row can serve, or None if a search raises an error.

        Each Pod has its own ``counted`` claims, and may share the others.
        """
        scores_N = self.scores(claims)
        if FAILED in scores_N:
            return None
        copies_N = self._cached(self._copies, counted) if counted else int(UNLIMITED)
        return np.where(scores_N == NO_SOLUTION, 0, copies_N).astype(np.uint8)

    def _cached(self, evaluate: Callable[[Sequence[Object], int], int], claims: Sequence[Object]) -> Ints:
        """Return ``evaluate(claims, row)`` for each row. O(rows whose devices have changed)."""
        self._apply_node_changes()
        key = (evaluate.__name__, self._search_key(claims))
        if key not in self._scores_by_claims:
            evict_if_full(self._scores_by_claims, CACHE_ENTRIES_MAX)
            self._scores_by_claims[key] = CachedScores()
        cached, count = self._scores_by_claims[key], self._table.row_count
        if cached.position == self._changed_rows.end and len(cached.scores_N) == count:
            return cached.scores_N
        changed = self._changed_rows.since(cached.position)  # None if the log does not reach back that far
        valid_count = 0 if changed is None else min(count, len(cached.scores_N))
        if len(cached.scores_N) != count:
            cached.scores_N = np.resize(cached.scores_N, count)
        cached.position = self._changed_rows.end
        stale_rows = [row for row in dict.fromkeys(changed or ()) if row < valid_count]
        score_by_pools: dict[int, int] = {}  # keyed by id(pools), which is the same for nodes with the same devices
        for row in (*stale_rows, *range(valid_count, count)):
            pools = self._pools_at(row)
            if id(pools) not in score_by_pools:
                score_by_pools[id(pools)] = evaluate(claims, row)
            cached.scores_N[row] = score_by_pools[id(pools)]
        return cached.scores_N

    def _search_key(self, claims: Sequence[Object]) -> str:
        """Return a key that is equal for claims that ask for the same devices, also through different classes."""
        key = claims_key(claims)
        if key not in self._search_keys:
            evict_if_full(self._search_keys, CACHE_ENTRIES_MAX)
            self._search_keys[key] = repr([self._with_class_selectors(claim.get("spec")) for claim in claims])
        return self._search_keys[key]

    def _with_class_selectors(self, part: Any) -> Any:
        """Return a copy of a part of a claim, with the selectors of each DeviceClass in place of its name."""
        if isinstance(part, list):
            return list(map(self._with_class_selectors, part))
        if not isinstance(part, dict):
            return part
        copy = {name: self._with_class_selectors(value) for name, value in part.items() if name != "config"}
        if device_class := self._classes.get(part.get("deviceClassName", "")):
            copy["deviceClassName"] = (device_class.get("spec") or {}).get("selectors") or []
        return copy

    def allocate(self, claims: Sequence[Object], row: int) -> list[Object] | None:
        """Return an allocation per claim on one node, or None. Raises DeviceError."""
        self._apply_node_changes()
        return self._allocator(row).allocate(claims)

    def _allocator(self, row: int) -> Allocator:
        pools = self._pools_at(row)
        allocated_claims = {key: claim for pool in pools for key, claim in self._claims_by_pool.get(pool.id, {}).items()}
        return Allocator(pools, devices_in_use(allocated_claims.values()), self._classes)

    def _copies(self, claims: Sequence[Object], row: int) -> int:
        try:
            return self._allocator(row).copies_max(claims, UNLIMITED)
        except DeviceError:  # for a device that the search itself need not reach
            return UNLIMITED

    def _score(self, claims: Sequence[Object], row: int) -> int:
        try:
            allocations = self.allocate(claims, row)
        except DeviceError:
            return FAILED
        return NO_SOLUTION if allocations is None else allocation_score(claims, allocations)

    def _pools_at(self, row: int) -> Sequence[Pool]:
        if row not in self._pools:
            name = self._table.names[row] or ""
            by_node, by_pool = (self._objects.grouped("resourceslices", group_of) for group_of in (_node_of, _pool_of))
            pool_ids = dict.fromkeys(_pool_of(each) for node in (name, ANY_NODE) for each in by_node.get(node, {}).values())
            slices = (each for pool in pool_ids for each in by_pool[pool].values())
            pools = pools_of(slices, self._table.labels[row], name, list(self._objects.all("devicetaintrules")))
            devices_key = tuple((pool.id, tuple(id(device.obj) for device in pool.devices)) for pool in pools)
            self._pools[row] = self._equal_pools.setdefault(devices_key, pools)
        return self._pools[row]

    # ---- changes -------------------------------------------------------------------------------------------------------------

    def _apply_node_changes(self) -> None:
        log = self._table.node_log
        if self._node_position != log.end:
            self._invalidate(log.since(self._node_position), devices_changed=True)
            self._node_position = log.end

    def _class_changed(self, old: Object | None, new: Object | None) -> None:
        self._classes = classes_of(self._objects)
        self._search_keys.clear()
        self._invalidate(None)

    def _rule_changed(self, old: Object | None, new: Object | None) -> None:
        self._equal_pools.clear()
        self._invalidate(None, devices_changed=True)

    def _slice_changed(self, old: Object | None, new: Object | None) -> None:
        self._equal_pools.clear()
        for each in filter(None, (old, new)):
            self._invalidate(self._rows_of(_pool_of(each), _node_of(each)), devices_changed=True)

    def _claim_changed(self, old: Object | None, new: Object | None) -> None:
        if allocation_results(old) == allocation_results(new):
            return
        key = key_of("resourceclaims", new or old or {})
        for pool in _pools_used_by(old):
            self._claims_by_pool[pool].pop(key, None)
            self._invalidate(self._rows_of(pool))
        for pool in _pools_used_by(new):
            self._claims_by_pool.setdefault(pool, {})[key] = new or {}
            self._invalidate(self._rows_of(pool))

    def _rows_of(self, pool: str, *extra_node_names: str) -> list[int] | None:
        """Return the rows of the nodes that may use a pool, and of ``extra_node_names``. None stands for all rows."""
        names = [*extra_node_names, *map(_node_of, self._objects.grouped("resourceslices", _pool_of).get(pool, {}).values())]
        return None if ANY_NODE in names else [row for row in map(self._table.find, names) if row >= 0]

    def _invalidate(self, rows: list[int] | None, devices_changed: bool = False) -> None:
        """Mark the scores of these rows (None: all rows) as stale. If ``devices_changed``, also forget their pools."""
        self.version += 1
        if rows is None:
            self._scores_by_claims.clear()
        else:
            self._changed_rows.extend(rows)
        if devices_changed:
            for row in list(self._pools) if rows is None else rows:
                self._pools.pop(row, None)


def allocation_score(claims: Sequence[Object], allocations: Sequence[Object]) -> int:
    """Return an allocation's score. Each ``firstAvailable`` request adds 8 if it got its first sub-request, 7 for the second, and so on."""
    total = 0
    for claim, allocation in zip(claims, allocations):
        used = dict.fromkeys(result["request"] for result in allocation["devices"]["results"])
        for request in ((claim.get("spec") or {}).get("devices") or {}).get("requests") or ():
            for index, sub in enumerate(request.get("firstAvailable") or ()):
                if f"{request['name']}/{sub['name']}" in used:
                    total += SUB_REQUESTS_MAX - index
    return total


def classes_of(objects: Objects) -> dict[str, Object]:
    """The DeviceClasses by name."""
    return {found["metadata"]["name"]: found for found in objects.all("deviceclasses")}


def _node_of(resource_slice: Object) -> str:
    return resource_slice["spec"].get("nodeName") or ANY_NODE


def _pool_of(resource_slice: Object) -> str:
    return f"{resource_slice['spec']['driver']}/{resource_slice['spec']['pool']['name']}"


def _pools_used_by(claim: Object | None) -> Iterator[str]:
    return iter(dict.fromkeys(f"{result['driver']}/{result['pool']}" for result in allocation_results(claim)))
