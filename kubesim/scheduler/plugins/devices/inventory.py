"""The devices of all nodes: which nodes can serve a Pod's ResourceClaims, and how many devices of a DeviceClass each has and uses.

Both are computed once for each *state*, which is a layout (layouts.py) together with a usage (usage.py). A fleet has few states, so an
allocation usually moves its node to one whose results are known. Nodes that reach the same devices share a *view*, which has one state.

Array suffixes: N the rows of the node table, V views, and S states.
"""

from collections.abc import Callable, Sequence
from functools import partial

import numpy as np
from numpy.typing import NDArray

from kubesim._core.scheduler.gang_room import UNLIMITED
from kubesim.api.device_claims import allocation_results
from kubesim.api.memo import evict_if_full
from kubesim.scheduler.plugins.devices.allocation import allocations_of
from kubesim.scheduler.plugins.devices.counts import is_of_class
from kubesim.scheduler.plugins.devices.layouts import Layout, Layouts
from kubesim.scheduler.plugins.devices.requests import Match, ParsedClaims, device_spec
from kubesim.scheduler.plugins.devices.search import Assignment, Search, copies_max, score_of
from kubesim.scheduler.plugins.devices.selectors import keys_read_by
from kubesim.scheduler.plugins.devices.slices import DeviceError, NodePool, Pool, node_pools, pool_id_of, set_of
from kubesim.scheduler.plugins.devices.usage import Holdings, Usage
from kubesim.scheduler.plugins.dynamic_resources import FAILED, NO_SOLUTION, claims_of, has_failed
from kubesim.scheduler.state import DEVICE_RESOURCES, Ints, NodeTable, Objects, PodInfo, claims_key, grown
from kubesim.scheduler.state.extended_resources import classes_by_resource
from kubesim.scheduler.state.resource_claims import allocation_of
from kubesim.types import Object

UNKNOWN = -3  # in place of any result, and lower than all
ANY_NODE = ""  # the node name under which slices without ``spec.nodeName`` are indexed
KINDS_MAX = 256  # shrinks to 1
KEPT_MAX = 128  # the matches and the solutions of one kind; shrinks to 1
SPARE_STATES = 4096  # the states and views that are kept beyond two for each row; shrinks to 0

State = tuple[Layout, Usage]


class ByState:
    """A number for each state, which ``evaluate`` computes when a row first has that state."""

    def __init__(self, evaluate: Callable[[Layout, Usage], int]) -> None:
        self._evaluate = evaluate
        self._result_S = np.zeros(0, np.int64)

    def of_rows(self, state_N: Ints, states: Sequence[State]) -> Ints:
        """Return the number of each row."""
        if len(self._result_S) < len(states):
            self._result_S = np.concatenate((self._result_S, np.full(len(states), UNKNOWN)))
        result_N = self._result_S.take(state_N)
        if not len(result_N) or result_N[first_row := result_N.argmin()] != UNKNOWN:
            return result_N
        first_state = state_N.item(first_row)  # it may be that of many rows, which need not all be listed
        for state in dict.fromkeys([first_state, *state_N[(result_N == UNKNOWN) & (state_N != first_state)].tolist()]):
            self._result_S[state] = self._evaluate(*states[state])
        return self._result_S.take(state_N)


class ClaimKind:
    """The results that all claims with some specs share. ``parsed`` is None if those are invalid."""

    def __init__(self, parsed: ParsedClaims | None) -> None:
        self.parsed = parsed
        self._matches: dict[Layout, Match] = {}
        self._solutions: dict[State, list[Assignment] | None] = {}
        self.scores = ByState(self._score)
        self.copies = ByState(lambda layout, usage: copies_max(self._match(layout), usage, UNLIMITED) if parsed else UNLIMITED)

    def search(self, layout: Layout, usage: Usage) -> list[Assignment] | None:
        """Return the devices for the claims in a state. Raises DeviceError, whose message names other claims and devices."""
        if (layout, usage) not in self._solutions:
            evict_if_full(self._solutions, KEPT_MAX)
            self._solutions[layout, usage] = Search(self._match(layout), usage).run()
        return self._solutions[layout, usage]

    def _match(self, layout: Layout) -> Match:
        if self.parsed is None:
            raise DeviceError
        if layout not in self._matches:
            evict_if_full(self._matches, KEPT_MAX)
            self._matches[layout] = Match(self.parsed, layout)
        return self._matches[layout]

    def _score(self, layout: Layout, usage: Usage) -> int:
        try:
            if self._match(layout).is_sure_to_fit(usage.allocated):
                return 0
            chosen = self.search(layout, usage)
        except DeviceError:
            return FAILED
        return NO_SOLUTION if chosen is None else score_of(chosen)


class ClassCounts:
    """The counts of one DeviceClass."""

    def __init__(self, device_class: Object) -> None:
        self._class = device_class
        self._members: dict[Layout, int] = {}
        self.totals = ByState(self.total)
        self.allocations = ByState(self.allocated)

    def total(self, layout: Layout, usage: Usage) -> int:
        """Return how many devices of the class a node has."""
        return self._members_in(layout).bit_count()

    def allocated(self, layout: Layout, usage: Usage) -> int:
        """Return how many of them claims hold."""
        return (self._members_in(layout) & usage.allocated).bit_count()

    def _members_in(self, layout: Layout) -> int:
        if layout not in self._members:
            self._members[layout] = layout.reached & set_of(is_of_class(device, self._class) for device in layout.devices)
        return self._members[layout]


class DeviceInventory:
    """Follows the ResourceSlices, claims, classes and taint rules of one engine. ``NodeTable.devices`` is the engine's instance."""

    def __init__(self, table: NodeTable, objects: Objects) -> None:
        self._table, self._objects = table, objects
        self._find_class = partial(objects.get, "deviceclasses")
        self._holdings = Holdings(objects.all("resourceclaims"))
        self._layouts = Layouts()
        self._pools: dict[str, Pool] = {}  # by id
        self._remote_pools: dict[str, None] | None = None  # the ids of those with a slice for ``ANY_NODE``
        self._classes: dict[str, str] | None = None
        self._are_counts_read = False  # from then on, the table must hear of each change, since scores are cached by row
        self._node_position = table.node_log.end  # how far the table's log of changed nodes has been applied
        self.version = 0  # grows whenever a result may have changed
        self._forget_states()
        observers = (self._class_changed, self._slice_changed, self._claim_changed, self._rule_changed)
        for resource, observer in zip(DEVICE_RESOURCES, observers):
            objects.observers.setdefault(resource, []).append(observer)

    def _forget_states(self) -> None:
        self._layouts.clear()
        self._views: list[tuple[tuple[NodePool, ...], Layout]] = []
        self._view_numbers: dict[tuple[NodePool, ...], int] = {}
        self._views_by_pool: dict[str, list[int]] = {}
        self._states: list[State] = []
        self._state_numbers: dict[State, int] = {}
        self._view_N = self._state_V = self._state_N = np.zeros(0, np.int64)
        self._stale_rows: dict[int, None] = {}
        self._stale_views: dict[int, None] = {}
        self._kinds: dict[bytes, ClaimKind] = {}  # by ``claims_key``
        self._counts: dict[str, ClassCounts] = {}  # by the name of the class

    # ---- claims --------------------------------------------------------------------------------------------------------------

    def scores(self, claims: Sequence[Object]) -> Ints:
        """Return each row's score for these claims, or ``NO_SOLUTION`` or ``FAILED``: (row_count,)."""
        return self._kind_of(claims).scores.of_rows(self._state_N, self._states)

    def room(self, claims: Sequence[Object], counted: Sequence[Object]) -> NDArray[np.uint8] | None:
        """Return an upper bound of how many Pods with these claims each row can serve, or None if a search raises an error.

        Each Pod has its own ``counted`` claims, and may share the others.
        """
        scores_N = self.scores(claims)
        if has_failed(scores_N):
            return None
        copies_N = self._kind_of(counted).copies.of_rows(self._state_N, self._states).astype(np.uint8) if counted else np.uint8(UNLIMITED)
        room_N: NDArray[np.uint8] = (scores_N != NO_SOLUTION) * copies_N
        return room_N

    def allocate(self, claims: Sequence[Object], row: int) -> list[Object] | None:
        """Return an allocation for each claim on one node, or None if there is none or the search fails."""
        kind = self._kind_of(claims)
        try:
            chosen = kind.search(*self._states[self._state_N[row]]) if claims else []
        except DeviceError:
            return None
        pools, _ = self._views[self._view_N[row]]
        return None if chosen is None else allocations_of(claims, chosen, pools, self._table.names[row] or "")

    def search_alone(self, claims: Sequence[Object], row: int) -> list[Assignment] | None:
        """Search one node without what it shares with others, so that a DeviceError names these claims and this node's devices."""
        self._refresh()
        pools, _ = self._views[self._view_N[row]]
        return Search(Match(ParsedClaims(claims, self._find_class), Layout(pools)), self._holdings.usage_of(pools)).run()

    def search_uncached(self, claims: Sequence[Object], row: int) -> list[Assignment] | None:
        """Search one node from the objects alone, as the reference of the caches. Raises DeviceError. O(slices + claims)."""
        rules = list(self._objects.all("devicetaintrules"))
        all_pools = [Pool(slices.values(), rules) for slices in self._objects.grouped("resourceslices", pool_id_of).values()]
        pools = node_pools(all_pools, self._table.labels[row], self._table.names[row] or "")
        usage = Holdings(self._objects.all("resourceclaims")).usage_of(pools)
        return Search(Match(ParsedClaims(claims, self._find_class), Layout(pools)), usage).run()

    def _kind_of(self, claims: Sequence[Object]) -> ClaimKind:
        """Return the results for some claims, and bring the states up to date."""
        key = claims_key(claims)
        kind = self._kinds.get(key)
        if kind is None:
            try:
                parsed = ParsedClaims(claims, self._find_class)
            except DeviceError:
                parsed = None
            if parsed and self._layouts.note_reads(parsed.selected_keys(), (each.attribute for each in parsed.constraints)):
                self._forget_states()
            evict_if_full(self._kinds, KINDS_MAX)
            kind = self._kinds[key] = ClaimKind(parsed)
        self._refresh()
        return kind

    # ---- counts --------------------------------------------------------------------------------------------------------------

    @property
    def classes(self) -> dict[str, str]:
        """The name of the DeviceClass of each resource."""
        if self._classes is None:
            self._classes = classes_by_resource(self._objects.all("deviceclasses"))
        return self._classes

    def counts(self, resource: str) -> tuple[Ints, Ints] | None:
        """Return how many devices of a resource each row has, and how many of those are allocated; None if it is no DeviceClass."""
        counts = self._counts_of(resource)
        if counts is None:
            return None
        return (counts.totals.of_rows(self._state_N, self._states), counts.allocations.of_rows(self._state_N, self._states))

    def counts_at(self, resource: str, row: int) -> tuple[int, int]:
        """Like ``counts`` for one row, with zeros for any other resource and for a row without a node."""
        counts = self._counts_of(resource)
        if counts is None or row >= len(self._state_N):
            return 0, 0
        state = self._states[self._state_N[row]]
        return counts.total(*state), counts.allocated(*state)

    def claimed_count(self, pod: PodInfo, resource: str) -> int:
        """Return how many devices of a resource a Pod's unallocated claims ask for by an exact count, without admin access."""
        class_name = self.classes.get(resource)
        claims = claims_of(pod, self._objects) if class_name else ""
        if isinstance(claims, str):
            return 0
        requests = (each for claim in claims if not allocation_of(claim) for each in device_spec(claim).get("requests") or ())
        bodies = (body for each in requests if (body := each.get("exactly")) and body.get("deviceClassName") == class_name)
        return sum(body.get("count") or 1 for body in bodies if body.get("allocationMode") != "All" and not body.get("adminAccess"))

    def _counts_of(self, resource: str) -> ClassCounts | None:
        """Return the counts of a resource's class, and bring the states up to date."""
        self._are_counts_read = True
        class_name = self.classes.get(resource)
        if class_name is None:
            return None
        counts = self._counts.get(class_name)
        if counts is None:
            device_class = self._find_class(class_name) or {}
            if self._layouts.note_reads(keys_read_by((device_class.get("spec") or {}).get("selectors") or ()), ()):
                self._forget_states()
            counts = self._counts[class_name] = ClassCounts(device_class)
        self._refresh()
        return counts

    # ---- states --------------------------------------------------------------------------------------------------------------

    def _refresh(self) -> None:
        """Bring ``_state_N`` up to date."""
        table = self._table
        if self._node_position != table.node_log.end:
            rows = table.node_log.since(self._node_position)
            self._node_position = table.node_log.end
            self._stale_rows |= dict.fromkeys(range(table.row_count) if rows is None else rows)
        if len(self._view_N) != table.row_count:
            self._stale_rows |= dict.fromkeys(range(len(self._view_N), table.row_count))
            self._view_N = grown(self._view_N, table.row_count)
        if self._stale_rows:
            self._view_N[list(self._stale_rows)] = list(map(self._view_at, self._stale_rows))
            self._state_V = grown(self._state_V, len(self._views))
        elif not self._stale_views:
            return
        for view in self._stale_views:
            pools, layout = self._views[view]
            state = layout, self._holdings.usage_of(pools)
            number = self._state_V[view] = self._state_numbers.setdefault(state, len(self._states))
            if number == len(self._states):
                self._states.append(state)
        self._stale_rows.clear()
        self._stale_views.clear()
        self._state_N = self._state_V.take(self._view_N)

    def _view_at(self, row: int) -> int:
        name = self._table.names[row] or ""
        if self._remote_pools is None:
            self._remote_pools = self._pool_ids_of(ANY_NODE)
        pool_ids = self._pool_ids_of(name) | self._remote_pools if self._table.nodes[row] is not None else ()
        pools = node_pools(map(self._pool, pool_ids), self._table.labels[row], name)
        view = self._view_numbers.setdefault(pools, len(self._views))
        if view == len(self._views):
            self._views.append((pools, self._layouts.of(pools)))
            self._stale_views[view] = None
            for pool, _ in pools:
                self._views_by_pool.setdefault(pool.id, []).append(view)
        return view

    def _pool_ids_of(self, node_name: str) -> dict[str, None]:
        return dict.fromkeys(map(pool_id_of, self._objects.grouped("resourceslices", _node_of).get(node_name, {}).values()))

    def _pool(self, pool_id: str) -> Pool:
        if pool_id not in self._pools:
            slices = self._objects.grouped("resourceslices", pool_id_of)[pool_id]
            self._pools[pool_id] = Pool(slices.values(), list(self._objects.all("devicetaintrules")))
        return self._pools[pool_id]

    # ---- changes -------------------------------------------------------------------------------------------------------------

    def _class_changed(self, old: Object | None, new: Object | None) -> None:
        self.version += 1
        self._classes = None
        self._kinds.clear()
        self._counts.clear()
        if self._are_counts_read:
            self._table.note_device_change(range(self._table.row_count), is_resized=True)

    def _rule_changed(self, old: Object | None, new: Object | None) -> None:
        self.version += 1
        self._pools.clear()
        self._forget_states()

    def _slice_changed(self, old: Object | None, new: Object | None) -> None:
        self.version += 1
        self._remote_pools = None
        for each in filter(None, (old, new)):
            pool_id = pool_id_of(each)
            self._pools.pop(pool_id, None)
            self._views_by_pool.pop(pool_id, None)  # no row keeps these
            if self._views:
                self._stale_rows |= dict.fromkeys(self._rows_of(pool_id, _node_of(each)))
            if self._are_counts_read:
                self._table.note_device_change(self._rows_of(pool_id, _node_of(each)), is_resized=True)
        self._bound_memory()

    def _claim_changed(self, old: Object | None, new: Object | None) -> None:
        released, taken = allocation_results(old), allocation_results(new)
        if released == taken:
            return
        self.version += 1
        for pool_id in self._holdings.add(taken, 1) | self._holdings.add(released, -1):
            for view in self._views_by_pool.get(pool_id, ()):
                self._stale_views[view] = None
            if self._are_counts_read:
                self._table.note_device_change(self._rows_of(pool_id), is_resized=False)
        self._bound_memory()

    def _bound_memory(self) -> None:
        if max(len(self._states), len(self._views)) > 2 * self._table.row_count + SPARE_STATES:
            self._forget_states()

    def _rows_of(self, pool_id: str, *extra_node_names: str) -> Sequence[int]:
        """Return the rows of the nodes that may use a pool, and of ``extra_node_names``."""
        names = [*extra_node_names, *map(_node_of, self._objects.grouped("resourceslices", pool_id_of).get(pool_id, {}).values())]
        return range(self._table.row_count) if ANY_NODE in names else [row for row in map(self._table.find, names) if row >= 0]


def _node_of(resource_slice: Object) -> str:
    return resource_slice["spec"].get("nodeName") or ANY_NODE
