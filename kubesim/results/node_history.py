"""The state of each node after each change to it, as arrays. Every series and per-node figure is a reduction of these.

Dimension key: V versions of Node objects; X changes in any order; E instants at which a node changed, by node and then by time;
R resources; G shared GPUs of a node; T distinct times.
"""

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from kubesim.api.memo import IdentityMemo
from kubesim.api.resources import amounts_of
from kubesim.observe.pod_outcome import amounts
from kubesim.observe.recorder import NodeState
from kubesim.results.pod_columns import PodColumns, matrix
from kubesim.workload.node_pool import price_of
from kubesim.workload.traces.trace import NEVER

PRICE_SCALE = 10**9  # prices are summed as integers, so that a series returns to exactly zero


class NodeHistory:
    """Attributes ending in ``_E`` give a node's state from a change until its next one. What happened before ``begin_ns`` happens then."""

    def __init__(self, nodes: Mapping[str, Sequence[NodeState]], pods: PodColumns, begin_ns: int, end_ns: int) -> None:
        versions = [*(state for states in nodes.values() for state in states), NodeState(0, None, False)]  # the last: not there yet
        self.present_V = np.array([state.node is not None for state in versions], np.int64)
        self.ready_V = np.array([state.ready for state in versions], np.int64)
        self.price_V = np.array([round((price_of(each.node) or 0) * PRICE_SCALE) if each.node else 0 for each in versions], np.int64)
        self.allocatable_VR = _allocatable(versions, list(pods.amounts))
        self._node_V = np.repeat(np.arange(len(nodes)), [len(states) for states in nodes.values()])
        self._sort(*self._changes(np.array([state.time_ns for state in versions[:-1]], np.int64), pods, len(nodes)), begin_ns, end_ns)
        self._seconds_E = self._spans(end_ns)
        self._present_E = self.present_V.astype(bool)[self.version_E]  # the Pods of a removed node stay until they are collected
        extras = [None] * len(pods.amounts) if pods.resizes is None else pods.resizes.extra_XR.T
        self.allocated_RE = [self._held(amount_A, extra_X) for amount_A, extra_X in zip(pods.amounts.values(), extras)]
        devices = np.flatnonzero(np.bincount(pods.shared_gpu_A + 1)[1:])
        self.shared_GE = [self._held(pods.amounts["gpu"] * (pods.shared_gpu_A == device)) for device in devices]
        self.in_use_E = (self._held(~pods.daemon_A) if pods.daemon_A.any() else self.allocated_RE[-1]) > 0
        del self._sorted_X, self._is_last_X, self._arrived, self._left

    def _changes(self, time_ns_V: Any, pods: PodColumns, node_count: int) -> tuple[Any, list[Any]]:
        """The node and the time of each change: new versions of nodes, Pods that come and go, and sizes that Pods had for a while."""
        node_A = pods.node.codes
        is_hosted_A = (pods.bound_ns_A != NEVER) & (node_A >= 0) & (node_A < node_count)  # spec.nodeName may name no node
        self._arrived, self._left = is_hosted_A, is_hosted_A & (pods.ended_ns_A != NEVER)
        nodes = [self._node_V, node_A[self._arrived], node_A[self._left]]
        times = [time_ns_V, pods.bound_ns_A[self._arrived], pods.ended_ns_A[self._left]]
        self._resized = np.zeros(0, bool) if pods.resizes is None else is_hosted_A[pods.resizes.pod_X]
        if pods.resizes is not None:
            resized = pods.resizes.pod_X[self._resized]
            nodes += [node_A[resized]] * 2
            times += [pods.bound_ns_A[resized], pods.resizes.time_ns_X[self._resized]]
        queue_times = [pods.created_ns_A, pods.ended_ns_A[~is_hosted_A], pods.bound_ns_A[~is_hosted_A]]
        return np.concatenate(nodes).astype(np.uint16 if node_count < 2**16 else np.int32), [*times, *queue_times]

    def _sort(self, node_X: Any, times: list[Any], begin_ns: int, end_ns: int) -> None:
        """Order the changes by node and time. ``times`` has those of the changes, and then others that the series must have."""
        time_ns = np.concatenate([*times, [begin_ns, end_ns]])
        times.clear()
        order = np.argsort(np.maximum(time_ns, begin_ns, out=time_ns))
        time_ns = time_ns[order]
        is_new, is_change = _begins_run(time_ns), order < len(node_X)
        self.time_ns_T, rank_X, order = time_ns[is_new], is_new.cumsum(dtype=np.int32)[is_change] - 1, order[is_change]
        by_node = np.argsort(node_X[order], kind="stable")
        self._sorted_X, rank_X = order[by_node], rank_X[by_node]
        node_X = node_X[self._sorted_X]
        self._is_last_X = np.roll(_begins_run(node_X) | _begins_run(rank_X), -1)  # the last change of each instant
        self._rank_E, node_E = rank_X[self._is_last_X], node_X[self._is_last_X]
        self._first_N = np.flatnonzero(_begins_run(node_E))
        version_E = np.maximum.accumulate(np.where(self._sorted_X < len(self._node_V), self._sorted_X, -1))[self._is_last_X]
        self.version_E = np.where(np.append(self._node_V, -1)[version_E] == node_E, version_E, -1)  # -1: a Pod came before its node

    def _spans(self, end_ns: int) -> Any:
        time_ns_E = self.time_ns_T[self._rank_E]
        until_ns_E = np.roll(time_ns_E, -1)
        until_ns_E[self._first_N - 1] = end_ns
        return (until_ns_E - time_ns_E) / 1e9

    def _held(self, amount_A: Any, extra_X: Any = None) -> Any:
        """What the Pods on each node hold together."""
        amount_A = amount_A.astype(np.int64, copy=False)
        extra_X = np.zeros(self._resized.sum(), np.int64) if extra_X is None else extra_X[self._resized]
        steps_X = np.concatenate([np.zeros(len(self._node_V), np.int64), amount_A[self._arrived], -amount_A[self._left], extra_X, -extra_X])
        sums_E = steps_X[self._sorted_X].cumsum()[self._is_last_X]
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
        first_N = self._first_N
        if len(self._node_V) == len(first_N) and not self._rank_E[first_N].any() and (self.version_E[first_N] >= 0).all():
            return np.broadcast_to(values_V.sum(), len(self.time_ns_T))  # no node ever changed
        return self.total(values_V[self.version_E])

    def integral(self, values_E: Any) -> Any:
        """Return each node's integral of a value over time, in value-seconds."""
        return np.add.reduceat(values_E * self._seconds_E, self._first_N)

    def peak(self, values_E: Any) -> Any:
        """Return each node's largest value."""
        return np.maximum.reduceat(values_E, self._first_N)


def _begins_run(values: Any) -> Any:
    """Whether each value differs from the one before."""
    is_new = np.ones(len(values), bool)
    np.not_equal(values[1:], values[:-1], out=is_new[1:])
    return is_new


def _allocatable(versions: Sequence[NodeState], resources: Sequence[str]) -> Any:
    sizes = [((state.node or {}).get("status") or {}).get("allocatable") or {} for state in versions]
    numbers: dict[tuple[Any, ...], int] = {}
    number_of = IdentityMemo(lambda size: numbers.setdefault(tuple(size.items()), len(numbers)))
    number_V = list(map(number_of, sizes))
    return matrix([amounts(amounts_of(dict(size))) for size in numbers], resources)[number_V]
