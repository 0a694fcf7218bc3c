"""The nodes of a run over time: the tables ``nodes`` and ``series``, and the metrics that are means over time.

``_core/tables/node_states.pyx`` computes them in one pass, and explains the suffixes of the arrays. Despite its name, a ``NodeState`` is a
version of a Node object.
"""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

import numpy as np

from kubesim._core.tables.node_states import ALLOCATABLE, ALLOCATED, IN_USE, PRESENT, PRICE, PRICE_IN_USE, READY, NodeStates
from kubesim._core.tables.sums import Instants, largest_share
from kubesim.api.memo import IdentityMemo
from kubesim.api.resources import amounts_of
from kubesim.observe.pod_outcome import amounts
from kubesim.observe.recorder import NodeState
from kubesim.results.columns import in_units, unit_of
from kubesim.results.pod_columns import PodColumns, matrix
from kubesim.results.stranded import pod_shapes
from kubesim.results.table import Table
from kubesim.types import Object
from kubesim.workload.node_pool import pool_of, price_of

PRICE_SCALE = 10**9  # prices are summed as integers, so that a series returns to exactly zero
ZONE_LABEL = "topology.kubernetes.io/zone"
Nodes = Mapping[str, Sequence[NodeState]]


class NodeVersions:
    """The versions that each node has had so far. Runs on the same fixed nodes can share them.

    ``launchable`` has a Node of each type that the run's autoscaler can add.
    """

    def __init__(self, nodes: Nodes, launchable: Sequence[Object] = ()) -> None:
        self.launchable = launchable
        self.states = {name: list(states) for name, states in nodes.items()}  # a copy, since the run may go on
        self.names = tuple(nodes)
        self.objects = list(map(_last_object, self.states.values()))
        self.prices = list(map(price_of, self.objects))
        self._versions = [state for states in self.states.values() for state in states]
        self._price_V = [round((price_of(each.node) or 0) * PRICE_SCALE) if each.node else 0 for each in self._versions]
        if max(self._price_V, default=0) >= 2**63:
            raise ValueError(f"a node's price is {max(self._price_V) / PRICE_SCALE:g} an hour; expected less than 9e9")
        self.has_prices = any(self._price_V)
        self.node_V = np.repeat(np.arange(len(nodes)), [len(states) for states in nodes.values()])
        self.time_ns_V = np.array([state.time_ns for state in self._versions], np.int64)
        self.last_change_ns = int(self.time_ns_V.max(initial=0))
        self._offers: dict[tuple[str, ...], Any] = {}

    def until(self, end_ns: int) -> "NodeVersions":
        """Return each node's first version, and the others up to a time."""
        kept = {name: [first, *(each for each in others if each.time_ns <= end_ns)] for name, (first, *others) in self.states.items()}
        return NodeVersions(kept, self.launchable)

    def offer_VO(self, resources: tuple[str, ...]) -> Any:
        """Return what each version offers, as ``NodeStates`` takes it."""
        if resources not in self._offers:
            offer_VO = np.zeros((len(self._versions) + 1, ALLOCATABLE + len(resources)), np.int64)
            offer_VO[:-1, PRESENT] = [state.node is not None for state in self._versions]
            offer_VO[:-1, READY] = [state.ready for state in self._versions]
            offer_VO[:-1, PRICE] = self._price_V
            offer_VO[:-1, ALLOCATABLE:] = _allocatable(self._versions, resources)
            self._offers[resources] = offer_VO
        return self._offers[resources]


class NodeHistory:
    """What all nodes offered and their Pods used, from ``begin_ns`` to ``end_ns``."""

    def __init__(self, nodes: NodeVersions, pods: PodColumns, begin_ns: int, end_ns: int) -> None:
        self._nodes, self._pods = nodes, pods
        amount_RA = np.array(list(pods.amounts.values()), np.int64)
        offer_VO = nodes.offer_VO(tuple(pods.amounts))
        self._states = NodeStates(nodes, offer_VO, pods, amount_RA, pod_shapes(pods, amount_RA), begin_ns, end_ns)
        self._offer_OT = self._states.offer_OT

    def _amounts(self, resource: int) -> tuple[Any, Any, Any]:
        """Return how much of a resource is allocatable, allocated and stranded at each time."""
        usage_UT, column = self._states.usage_UT, ALLOCATED + resource
        return self._offer_OT[ALLOCATABLE + resource], usage_UT[column], usage_UT[column + len(self._pods.amounts)]

    def _prices(self) -> dict[str, Any]:
        """Return the sum of the hourly prices at each time, by the name of the cost that they add up to."""
        return {"cost": self._offer_OT[PRICE], "cost_in_use": self._states.usage_UT[PRICE_IN_USE]}

    def _cumulative_cost(self, price_T: Any) -> Any:
        costs = price_T[:-1] / PRICE_SCALE * np.diff(self._states.time_ns_T) / 3600e9
        return np.append(0.0, costs.cumsum())

    def metrics(self) -> dict[str, float | None]:
        """Return the means over time, the peaks and the costs."""
        time_ns_T = self._states.time_ns_T
        instants = Instants(time_ns_T)
        span = round(time_ns_T.item(-1) / 1e9 - time_ns_T.item(0) / 1e9, 9)

        def mean(values_T: Any, unit: int = 1) -> Any:
            if span:
                return instants.integral(values_T, unit) / span
            return values_T.item(-1) if unit == 1 else values_T.item(-1) / unit

        metrics = {"duration_seconds": span, "nodes_in_use": mean(self._states.usage_UT[IN_USE])}
        metrics["node_hours"] = mean(self._offer_OT[PRESENT]) * span / 3600
        for resource, name in enumerate(self._pods.resources):
            allocatable_T, allocated_T, stranded_T = self._amounts(resource)
            unit = unit_of(name)
            allocatable = mean(allocatable_T, unit)
            metrics[f"{name}_utilisation"] = mean(allocated_T, unit) / allocatable if allocatable else None
            metrics[f"{name}_peak"] = largest_share(allocated_T, allocatable_T, unit) if allocatable else None
            metrics[f"{name}_fragmentation"] = mean(stranded_T, unit) / allocatable if allocatable else None
        for name, price_T in self._prices().items():
            metrics[name] = self._cumulative_cost(price_T).item(-1) if self._nodes.has_prices else None
            metrics[f"{name}_per_hour"] = mean(price_T, PRICE_SCALE) if self._nodes.has_prices else None
        return metrics

    def series_table(self) -> Table:
        """Return the totals of the cluster, with a row for each time at which something changed."""
        states = self._states
        columns = {
            "time": partial(np.divide, states.time_ns_T, 1e9),
            "pending_pods": states.pending_T,
            "bound_pods": states.usage_UT[ALLOCATED + len(self._pods.resources)],
            "nodes": self._offer_OT[PRESENT],
            "nodes_ready": self._offer_OT[READY],
            "nodes_in_use": states.usage_UT[IN_USE],
        }
        for resource, name in enumerate(self._pods.resources):
            for part, amount_T in zip(("allocatable", "allocated", "stranded"), self._amounts(resource)):
                columns[f"{name}_{part}"] = partial(in_units, name, amount_T)
        if self._nodes.has_prices:
            for name, price_T in self._prices().items():
                columns[f"{name}_per_hour"] = partial(np.divide, price_T, PRICE_SCALE)
                columns[name] = partial(self._cumulative_cost, price_T)
        return Table(columns)

    def nodes_table(self) -> Table:
        """Return a row per node."""
        nodes, states = self._nodes, self._states
        costs = states.offer_seconds_NO[:, PRICE] / PRICE_SCALE / 3600  # prices are per hour
        # The number of Pods that each node has had. Adding 1 moves the code -1, for "no node", into a bin that is dropped.
        pod_counts = np.bincount(self._pods.node.codes + 1, minlength=len(nodes.names) + 1)[1 : len(nodes.names) + 1]
        columns: dict[str, Any] = {
            "name": list(nodes.names),
            "zone": lambda: [(node["metadata"].get("labels") or {}).get(ZONE_LABEL, "") for node in nodes.objects],
            "pool": lambda: list(map(pool_of, nodes.objects)),
            "added": [each[0].time_ns / 1e9 for each in nodes.states.values()],
            "removed": [None if each[-1].node else each[-1].time_ns / 1e9 for each in nodes.states.values()],
            "pods": pod_counts,
            "in_use_seconds": states.usage_seconds_NU[:, IN_USE],
            "price_per_hour": list(nodes.prices),
            "cost": [None if price is None else cost for price, cost in zip(nodes.prices, costs.tolist())],
        }
        for resource, name in enumerate(self._pods.resources):
            offered, used = ALLOCATABLE + resource, ALLOCATED + resource
            columns[name] = in_units(name, states.offer_peak_NO[:, offered])
            columns[f"{name}_mean"] = _fractions(states.usage_seconds_NU[:, used], states.offer_seconds_NO[:, offered])
            columns[f"{name}_peak"] = _fractions(states.usage_peak_NU[:, used], states.offer_peak_NO[:, offered])
        return Table(columns)


def _fractions(parts: Any, wholes: Any) -> Any:
    return np.divide(parts, wholes, out=np.full(len(parts), np.nan), where=wholes != 0)


def _last_object(states: Sequence[NodeState]) -> Object:
    """Return the latest Node object of a node. The final state of a removed node has none."""
    return states[-1].node or next(state.node for state in reversed(states) if state.node)


def _allocatable(versions: Sequence[NodeState], resources: Sequence[str]) -> Any:
    """Return a matrix of each version's allocatable amount of each resource. Each distinct ``allocatable`` is parsed only once."""
    sizes = [((state.node or {}).get("status") or {}).get("allocatable") or {} for state in versions]
    index_by_size: dict[tuple[Any, ...], int] = {}
    # Number the distinct sizes. The memo skips dict objects that it has seen before.
    index_of = IdentityMemo(lambda size: index_by_size.setdefault(tuple(size.items()), len(index_by_size)))
    index_V = list(map(index_of, sizes))
    return matrix([amounts(amounts_of(dict(size))) for size in index_by_size], resources)[index_V]
