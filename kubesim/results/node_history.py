"""Reconstruct the state of each node over time from the records of nodes and Pods, as numpy arrays.

``tabulate.py`` reduces these arrays to the time series and the per-node columns of a run's results. The method has three steps:

1. Collect every *change* of a node: a new version of its Node object, or a Pod that is bound, ends or is resized there.
2. Sort the changes by node and time. All changes of one node at one time are merged into one *state*, which lasts until the next.
3. Take the running sum of the changes, restarting at each node. That gives, for example, the allocated CPU in each state.

The suffix of an array's name says what it is indexed by:

- N: nodes
- A: Pods (each attempt to run one is a separate Pod object)
- V: versions of Node objects
- X: changes, or resizes
- E: states, sorted by node and then by time
- R: resources
- G: the GPUs of a node that Pods share
- T: the distinct times of all changes, in ascending order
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
    """The states of all nodes over time.

    Attributes that end in ``_E`` give a node's state from one change until its next. Changes before ``begin_ns`` are moved to that time.
    """

    def __init__(self, nodes: Mapping[str, Sequence[NodeState]], pods: PodColumns, begin_ns: int, end_ns: int) -> None:
        # The extra last version stands for a node that does not exist yet.
        versions = [*(state for states in nodes.values() for state in states), NodeState(0, None, False)]
        self.present_V = np.array([state.node is not None for state in versions], np.int64)
        self.ready_V = np.array([state.ready for state in versions], np.int64)
        self.price_V = np.array([round((price_of(each.node) or 0) * PRICE_SCALE) if each.node else 0 for each in versions], np.int64)
        self.allocatable_VR = _allocatable(versions, list(pods.amounts))
        self._node_V = np.repeat(np.arange(len(nodes)), [len(states) for states in nodes.values()])
        time_ns_V = np.array([state.time_ns for state in versions[:-1]], np.int64)
        self._sort_changes(*self._collect_changes(time_ns_V, pods, len(nodes)), begin_ns, end_ns)
        self._seconds_E = self._durations_seconds(end_ns)
        self._present_E = self.present_V.astype(bool)[self.version_E]  # Pods outlive a removed node until garbage collection
        extras = [None] * len(pods.amounts) if pods.resizes is None else pods.resizes.extra_XR.T
        self.allocated_RE = [self._sum_on_nodes(amount_A, extra_X) for amount_A, extra_X in zip(pods.amounts.values(), extras)]
        devices = np.flatnonzero(np.bincount(pods.shared_gpu_A + 1)[1:])  # the distinct GPU indexes, without -1 (no shared GPU)
        self.shared_GE = [self._sum_on_nodes(pods.amounts["gpu"] * (pods.shared_gpu_A == device)) for device in devices]
        # A node is in use while it has a Pod that is not a DaemonSet's. The last resource is the number of Pods.
        self.in_use_E = (self._sum_on_nodes(~pods.daemon_A) if pods.daemon_A.any() else self.allocated_RE[-1]) > 0
        del self._sorted_X, self._is_last_X, self._is_bound_A, self._has_left_A

    def _collect_changes(self, time_ns_V: Any, pods: PodColumns, node_count: int) -> tuple[Any, list[Any]]:
        """Return the node of each change, and a list of arrays with the changes' times.

        Changes are new versions of nodes, bindings and ends of Pods, and resizes. The list ends with the times at which only the queue of
        pending Pods changed.
        """
        node_A = pods.node.codes
        is_hosted_A = (pods.bound_ns_A != NEVER) & (node_A >= 0) & (node_A < node_count)  # spec.nodeName may name no node
        self._is_bound_A, self._has_left_A = is_hosted_A, is_hosted_A & (pods.ended_ns_A != NEVER)
        nodes = [self._node_V, node_A[self._is_bound_A], node_A[self._has_left_A]]
        times = [time_ns_V, pods.bound_ns_A[self._is_bound_A], pods.ended_ns_A[self._has_left_A]]
        self._resized = np.zeros(0, bool) if pods.resizes is None else is_hosted_A[pods.resizes.pod_X]
        if pods.resizes is not None:
            resized = pods.resizes.pod_X[self._resized]
            nodes += [node_A[resized]] * 2
            times += [pods.bound_ns_A[resized], pods.resizes.time_ns_X[self._resized]]
        queue_times = [pods.created_ns_A, pods.ended_ns_A[~is_hosted_A], pods.bound_ns_A[~is_hosted_A]]
        return np.concatenate(nodes).astype(np.uint16 if node_count < 2**16 else np.int32), [*times, *queue_times]

    def _sort_changes(self, node_X: Any, times: list[Any], begin_ns: int, end_ns: int) -> None:
        """Sort the changes by node and time. ``times`` comes from ``_collect_changes``, and is cleared to save memory."""
        time_ns = np.concatenate([*times, [begin_ns, end_ns]])
        times.clear()
        order = np.argsort(np.maximum(time_ns, begin_ns, out=time_ns))
        time_ns = time_ns[order]
        is_new = _differs_from_previous(time_ns)
        is_change = order < len(node_X)  # the other times belong to no node
        self.time_ns_T = time_ns[is_new]
        time_index_X = is_new.cumsum(dtype=np.int32)[is_change] - 1  # each change's index into ``time_ns_T``
        order = order[is_change]
        # A stable sort by node keeps each node's changes in order of time.
        by_node = np.argsort(node_X[order], kind="stable")
        self._sorted_X, time_index_X = order[by_node], time_index_X[by_node]
        node_X = node_X[self._sorted_X]
        # The last change of a node at each time defines a state.
        self._is_last_X = np.roll(_differs_from_previous(node_X) | _differs_from_previous(time_index_X), -1)
        self._time_index_E, node_E = time_index_X[self._is_last_X], node_X[self._is_last_X]
        self._first_state_N = np.flatnonzero(_differs_from_previous(node_E))
        # Node versions are the first changes in the unsorted order, so a running maximum gives the latest version in each state.
        version_E = np.maximum.accumulate(np.where(self._sorted_X < len(self._node_V), self._sorted_X, -1))[self._is_last_X]
        self.version_E = np.where(np.append(self._node_V, -1)[version_E] == node_E, version_E, -1)  # -1: the node did not exist yet

    def _durations_seconds(self, end_ns: int) -> Any:
        """Return how long each state lasts. The last state of each node lasts until ``end_ns``."""
        time_ns_E = self.time_ns_T[self._time_index_E]
        until_ns_E = np.roll(time_ns_E, -1)
        until_ns_E[self._first_state_N - 1] = end_ns
        return (until_ns_E - time_ns_E) / 1e9

    def _sum_on_nodes(self, amount_A: Any, extra_X: Any = None) -> Any:
        """Return the sum of an amount over a node's Pods, in each state. ``extra_X`` is how much more a Pod had before each resize."""
        amount_A = amount_A.astype(np.int64, copy=False)
        extra_X = np.zeros(self._resized.sum(), np.int64) if extra_X is None else extra_X[self._resized]
        # What each change adds, in the order of ``_collect_changes``.
        steps_X = np.concatenate(
            [np.zeros(len(self._node_V), np.int64), amount_A[self._is_bound_A], -amount_A[self._has_left_A], extra_X, -extra_X]
        )
        sums_E = steps_X[self._sorted_X].cumsum()[self._is_last_X]
        # Restart the running sum at each node, by subtracting what the earlier nodes contributed.
        before_N = np.where(self._first_state_N > 0, sums_E[self._first_state_N - 1], 0)
        sums_E -= np.repeat(before_N, np.diff(self._first_state_N, append=len(sums_E)))
        sums_E *= self._present_E
        return sums_E

    def total(self, values_E: Any) -> Any:
        """Given an integer for each state, return its sum over all nodes at each time."""
        steps_E = np.diff(values_E.astype(np.int64, copy=False), prepend=0)
        steps_E[self._first_state_N] = values_E[self._first_state_N]
        steps_T = np.zeros(len(self.time_ns_T), np.int64)
        np.add.at(steps_T, self._time_index_E, steps_E)
        return steps_T.cumsum(out=steps_T)

    def total_of_nodes(self, values_V: Any) -> Any:
        """Given an integer for each version of a Node object, return its sum over all nodes at each time."""
        first_N = self._first_state_N
        if len(self._node_V) == len(first_N) and not self._time_index_E[first_N].any() and (self.version_E[first_N] >= 0).all():
            return np.broadcast_to(values_V.sum(), len(self.time_ns_T))  # no node ever changed
        return self.total(values_V[self.version_E])

    def integral(self, values_E: Any) -> Any:
        """Return each node's integral of a value over time, in value-seconds."""
        return np.add.reduceat(values_E * self._seconds_E, self._first_state_N)

    def peak(self, values_E: Any) -> Any:
        """Return each node's largest value."""
        return np.maximum.reduceat(values_E, self._first_state_N)


def _differs_from_previous(values: Any) -> Any:
    """Return whether each value differs from the one before it. The first value counts as different."""
    is_new = np.ones(len(values), bool)
    np.not_equal(values[1:], values[:-1], out=is_new[1:])
    return is_new


def _allocatable(versions: Sequence[NodeState], resources: Sequence[str]) -> Any:
    """Return a matrix of each version's allocatable amount of each resource. Each distinct ``allocatable`` is parsed only once."""
    sizes = [((state.node or {}).get("status") or {}).get("allocatable") or {} for state in versions]
    index_by_size: dict[tuple[Any, ...], int] = {}
    index_of = IdentityMemo(lambda size: index_by_size.setdefault(tuple(size.items()), len(index_by_size)))
    index_V = list(map(index_of, sizes))
    return matrix([amounts(amounts_of(dict(size))) for size in index_by_size], resources)[index_V]
