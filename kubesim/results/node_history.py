"""The state of each node after each change to it, as arrays. Every series and per-node figure is a reduction of these.

Dimension key: V versions of Node objects; X changes in any order; E instants at which a node changed, by node and then by time;
R resources; G shared GPUs of a node; T distinct times.
"""

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from kubesim.api.resources import amounts_of
from kubesim.observe.pod_outcome import amounts
from kubesim.observe.recorder import NodeState
from kubesim.results.pod_columns import PodColumns, matrix
from kubesim.workload.node_pool import price_of
from kubesim.workload.trace import NEVER

PRICE_SCALE = 10**9  # prices are summed as integers, so that a series returns to exactly zero


class NodeHistory:
    """Attributes ending in ``_E`` give a node's state from a change until its next one. What happened before ``begin_ns`` happens then."""

    def __init__(self, nodes: Mapping[str, Sequence[NodeState]], pods: PodColumns, begin_ns: int, end_ns: int) -> None:
        versions = [state for states in nodes.values() for state in states]
        self.present_V = np.array([state.node is not None for state in versions], np.int64)
        self.ready_V = np.array([state.ready for state in versions], np.int64)
        self.price_V = np.array([round((price_of(each.node) or 0) * PRICE_SCALE) if each.node else 0 for each in versions], np.int64)
        self.allocatable_VR = _allocatable(versions, list(pods.amounts))
        self._node_V = np.repeat(np.arange(len(nodes)), [len(states) for states in nodes.values()])
        self._order(np.array([state.time_ns for state in versions], np.int64), pods, len(nodes), begin_ns, end_ns)
        self._present_E = self.present_V[self.version_E].astype(bool)  # the Pods of a removed node stay until they are collected
        extras = [None] * len(pods.amounts) if pods.resizes is None else pods.resizes.extra_XR.T
        self.allocated_RE = [self._held(amount_A, extra_X) for amount_A, extra_X in zip(pods.amounts.values(), extras)]
        devices = np.flatnonzero(np.bincount(pods.shared_gpu_A + 1)[1:])
        self.shared_GE = [self._held(pods.amounts["gpu"] * (pods.shared_gpu_A == device)) for device in devices]
        self.in_use_E = (self._held(~pods.daemon_A) if pods.daemon_A.any() else self.allocated_RE[-1]) > 0
        del self._sorted_X, self._last_X, self._arrived, self._left

    def _order(self, time_ns_V: Any, pods: PodColumns, node_count: int, begin_ns: int, end_ns: int) -> None:
        """Sort the changes: new versions of nodes, Pods that come and go, and sizes that Pods had for a while."""
        node_A = pods.node.codes
        is_hosted_A = (pods.bound_ns_A != NEVER) & (node_A >= 0) & (node_A < node_count)  # spec.nodeName may name no node
        self._arrived, self._left = np.flatnonzero(is_hosted_A), np.flatnonzero(is_hosted_A & (pods.ended_ns_A != NEVER))
        nodes = [self._node_V, node_A[self._arrived], node_A[self._left]]
        times = [time_ns_V, pods.bound_ns_A[self._arrived], pods.ended_ns_A[self._left]]
        self._resized = np.zeros(0, bool) if pods.resizes is None else is_hosted_A[pods.resizes.pod_X]
        if pods.resizes is not None:
            resized = pods.resizes.pod_X[self._resized]
            nodes += [node_A[resized]] * 2
            times += [pods.bound_ns_A[resized], pods.resizes.time_ns_X[self._resized]]
        node_X = np.concatenate(nodes)
        others = [[begin_ns, end_ns], pods.created_ns_A, pods.ended_ns_A[~is_hosted_A], pods.bound_ns_A[~is_hosted_A]]
        self.time_ns_T, rank = np.unique(np.maximum(np.concatenate([*times, *others]), begin_ns), return_inverse=True)
        key_X = node_X * len(self.time_ns_T) + rank[: len(node_X)]
        self._sorted_X = np.argsort(key_X)
        self._last_X = np.flatnonzero(np.diff(key_X[self._sorted_X], append=-1))  # the last change of each instant
        change_E = self._sorted_X[self._last_X]
        self._rank_E = rank[change_E]
        self._first_N = np.flatnonzero(np.diff(node_X[change_E], prepend=-1))
        version_X = np.maximum.accumulate(np.where(self._sorted_X < len(time_ns_V), self._sorted_X, -1))
        self._known_E = np.append(self._node_V, -1)[version_X[self._last_X]] == node_X[change_E]  # else its Pod came before the node
        self.version_E = np.where(self._known_E, version_X[self._last_X], -1)
        self._absent()
        until_ns_E = np.roll(self.time_ns_T[self._rank_E], -1)
        until_ns_E[self._first_N - 1] = end_ns
        self._seconds_E = (until_ns_E - self.time_ns_T[self._rank_E]) / 1e9

    def _absent(self) -> None:
        """Add version -1: a node that is not there."""
        self.present_V, self.ready_V, self.price_V = (np.append(values_V, 0) for values_V in (self.present_V, self.ready_V, self.price_V))
        self.allocatable_VR = np.pad(self.allocatable_VR, ((0, 1), (0, 0)))

    def _held(self, amount_A: Any, extra_X: Any = None) -> Any:
        """What the Pods on each node hold together."""
        amount_A = amount_A.astype(np.int64, copy=False)
        extra_X = np.zeros(self._resized.sum(), np.int64) if extra_X is None else extra_X[self._resized]
        steps_X = np.concatenate([np.zeros(len(self._node_V), np.int64), amount_A[self._arrived], -amount_A[self._left], extra_X, -extra_X])
        sums_E = steps_X[self._sorted_X].cumsum()[self._last_X]
        before_N = np.where(self._first_N > 0, sums_E[self._first_N - 1], 0)
        sums_E -= np.repeat(before_N, np.diff(self._first_N, append=len(sums_E)))
        sums_E *= self._present_E
        return sums_E

    def total(self, values_E: Any) -> Any:
        """Return the sum of an integer over all nodes, at each time."""
        steps_E = np.diff(values_E.astype(np.int64, copy=False), prepend=0)
        steps_E[self._first_N] = values_E[self._first_N]
        steps_T = np.zeros(len(self.time_ns_T), np.int64)
        np.add.at(steps_T, self._rank_E, steps_E)
        return steps_T.cumsum(out=steps_T)

    def total_of_nodes(self, values_V: Any) -> Any:
        """Return the sum of a property of the Node objects, at each time."""
        if len(self._node_V) == len(self._first_N) and self._known_E.all() and not self._rank_E[self._first_N].any():
            return np.broadcast_to(values_V.sum(), len(self.time_ns_T))  # no node ever changed
        return self.total(values_V[self.version_E])

    def integral(self, values_E: Any) -> Any:
        """Return each node's integral of a value over time, in value-seconds."""
        return np.add.reduceat(values_E * self._seconds_E, self._first_N)

    def peak(self, values_E: Any) -> Any:
        """Return each node's largest value."""
        return np.maximum.reduceat(values_E, self._first_N)


def _allocatable(versions: Sequence[NodeState], resources: Sequence[str]) -> Any:
    sizes = [((state.node or {}).get("status") or {}).get("allocatable") or {} for state in versions]
    numbers: dict[tuple[Any, ...], int] = {}
    number_V = [numbers.setdefault(tuple(size.items()), len(numbers)) for size in sizes]
    return matrix([amounts(amounts_of(dict(size))) for size in numbers], resources)[number_V]
