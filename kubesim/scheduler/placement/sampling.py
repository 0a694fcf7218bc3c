"""Node sampling (``percentageOfNodesToScore``), which kube-scheduler applies to clusters of 100 nodes or more.

A search begins where the last one ended, in an order that alternates between zones, and stops when it has found enough feasible nodes.
By default kubesim scores all nodes. With a KubeSchedulerConfiguration it uses that percentage, or upstream's adaptive one if none is set.

Upstream: pkg/scheduler/schedule_one.go (findNodesThatPassFilters, numFeasibleNodesToFind), backend/cache/node_tree.go.
"""

import numpy as np

from kubesim._core.scheduler.steps import Sample, SearchStart
from kubesim.scheduler.state import Ints, NodeTable
from kubesim.types import Labels, OrderedSet

ALL = 100  # the percentage that disables sampling
FEASIBLE_NODES_MIN = 100  # a search looks for at least this many feasible nodes, so smaller clusters are not sampled
# The adaptive percentage starts at 50, and falls by one point for every 125 nodes, down to 5.
ADAPTIVE_START, ADAPTIVE_STEP, ADAPTIVE_MIN = 50, 125, 5
ZONE_LABELS = ("topology.kubernetes.io/zone", "failure-domain.beta.kubernetes.io/zone")
REGION_LABELS = ("topology.kubernetes.io/region", "failure-domain.beta.kubernetes.io/region")


def feasible_nodes_to_find(node_count: int, percentage: int) -> int:
    """Return the number of feasible nodes at which the search stops.

    Below 100 nodes that is all of them. Otherwise it is ``nodes * percentage / 100``, but at least 100. A percentage of 0 selects the
    adaptive percentage ``50 - nodes / 125``, which is at least 5.
    """
    if node_count < FEASIBLE_NODES_MIN:
        return node_count
    if percentage == 0:
        percentage = max(ADAPTIVE_START - node_count // ADAPTIVE_STEP, ADAPTIVE_MIN)
    return min(max(node_count * percentage // 100, FEASIBLE_NODES_MIN), node_count)


class NodeOrder:
    """The search order: round-robin over the zones. Zones, and the nodes within a zone, are in order of arrival."""

    def __init__(self) -> None:
        self._zones: dict[tuple[str, str], OrderedSet] = {}
        self._zone_of: dict[str, tuple[str, str]] = {}
        self._names: list[str] | None = None

    def set(self, name: str, labels: Labels) -> None:
        """Add a node, or update its labels. A node that changes its zone goes to the end of the new one."""
        zone = _zone(labels)
        if self._zone_of.get(name) == zone:
            return
        self.remove(name)
        self._zone_of[name] = zone
        self._zones.setdefault(zone, {})[name] = None
        self._names = None

    def remove(self, name: str) -> None:
        """Remove a node, if it is known."""
        zone = self._zone_of.pop(name, None)
        if zone is not None:
            del self._zones[zone][name]
            if not self._zones[zone]:
                del self._zones[zone]
            self._names = None

    def copy(self) -> "NodeOrder":
        """Return an independent copy; O(nodes)."""
        other = NodeOrder()
        other._zones = {zone: dict(names) for zone, names in self._zones.items()}
        other._zone_of = dict(self._zone_of)
        return other

    def is_reordered_by(self, name: str, labels: Labels | None) -> bool:
        """Return whether giving a known node these labels, or removing it (None), moves other nodes in the order."""
        return name in self._zone_of and (labels is None or self._zone_of[name] != _zone(labels))

    def names(self) -> list[str]:
        """All names in order; O(nodes) after a change."""
        if self._names is None:
            zones = [list(zone) for zone in self._zones.values()]
            longest = max(map(len, zones), default=0)
            self._names = [zone[index] for index in range(longest) for zone in zones if index < len(zone)]
        return self._names


def _zone(labels: Labels) -> tuple[str, str]:
    return _first_label(labels, REGION_LABELS), _first_label(labels, ZONE_LABELS)


def _first_label(labels: Labels, keys: tuple[str, ...]) -> str:
    return next((labels[key] for key in keys if key in labels), "")


class Sampler:
    """The search order of one scheduler, and where the next search begins."""

    def __init__(self, table: NodeTable) -> None:
        self.order = NodeOrder()
        self._table = table
        self._start = SearchStart()
        self._rows: tuple[list[str], Ints] = ([], np.zeros(0, np.int64))  # the last result of ``order.names``, and those nodes' rows

    @property
    def next_start(self) -> int:
        """The index in the search order at which the next search begins."""
        return self._start.index

    @next_start.setter
    def next_start(self, start: int) -> None:
        self._start.index = start

    def save_node(self, name: str, labels: Labels | None) -> None:
        """Call this before a node gets these labels or is removed (None). It records in the table's undo log how to restore the order."""
        log = self._table.undo_log
        if self.order.is_reordered_by(name, labels):
            log.record(setattr, self, "order", self.order.copy())
        elif self._table.find(name) < 0:
            log.record(lambda: self.order.remove(name))

    def restart(self) -> None:
        """Begin the next search at the first node. Upstream does so after a search that had only one candidate node."""
        self._start.index = 0

    def step(self, node_names: frozenset[str] | None, percentage: int, has_scores: bool) -> Sample:
        """Return a compiled filter that keeps only a sample of the feasible nodes. It is valid until a node changes.

        ``node_names`` limits the search to those nodes, unless it is None. If ``has_scores`` is false, the scheduler profile has no score
        plugins, so the first feasible node is enough.
        """
        names = self.order.names()
        cached_names, search_rows = self._rows
        if cached_names is not names:
            rows = np.array([self._table.find(name) for name in names], np.int64)
            search_rows = rows[rows >= 0]
            self._rows = (names, search_rows)
        if node_names is not None:
            is_allowed = self._table.named_N(node_names)  # one flag per row
            search_rows = search_rows[is_allowed[search_rows]]
        wanted = feasible_nodes_to_find(len(search_rows), percentage) if has_scores else 1
        return Sample(search_rows, wanted, self._start)
