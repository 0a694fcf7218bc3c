"""The state of each node after each change to it, as arrays. Every series and per-node figure is a reduction of these.

Dimension key: E changes, ordered by node and then by time; R resources; G shared GPUs of a node; T distinct times.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import numpy as np

from kubesim.api.resources import amounts_of
from kubesim.observe.pod_outcome import PodOutcome, amounts, pod_amounts
from kubesim.observe.recorder import NodeState, PodRecord
from kubesim.workload.node_pool import price_of

PRICE_SCALE = 10**9  # prices are summed as integers, so that a series returns to exactly zero
AMOUNT_MAX = 2**55  # absurd quantities are clipped, so that sums fit in 64 bits
Pods = Sequence[tuple[PodRecord, PodOutcome]]
Interval = tuple[str, int, int | None, Mapping[Any, int]]  # node, from, until (None: still), what it adds to the node's columns


class NodeHistory:
    """Attributes ending in ``_E`` have a row per change: the node's state from then until its next change."""

    def __init__(self, nodes: Mapping[str, list[NodeState]], pods: Pods, resources: Sequence[str], end_ns: int) -> None:
        gpus = [("device", index) for index in sorted({pod.shared_gpu for _, pod in pods if pod.shared_gpu is not None})]
        columns = ["present", "ready", "price", "workloads", *[("allocatable", name) for name in resources], *resources, *gpus]
        changes = _changes([*_node_intervals(nodes), *_pod_intervals(pods)], list(nodes), columns)
        states = _accumulate(changes[np.lexsort((changes[:, 1], changes[:, 0]))])
        self.node_E, self.time_E, self.present_E, self.ready_E, self.price_E, workloads_E = states[:, :6].T
        self.allocatable_ER, allocated_ER, shared_EG = np.split(states[:, 6:], [len(resources), 2 * len(resources)], axis=1)
        # The Pods of a removed node stay in the store until they are collected.
        self.allocated_ER, self.shared_EG = allocated_ER * self.present_E[:, None], shared_EG * self.present_E[:, None]
        self.in_use_E = (workloads_E > 0) * self.present_E
        self._first_E = np.diff(self.node_E, prepend=-1) != 0
        self.duration_E = np.where(np.roll(self._first_E, -1), end_ns, np.roll(self.time_E, -1)) - self.time_E

    def total(self, values_E: Any, times_T: Any) -> Any:
        """Return the sum of an integer over all nodes, at each of the times. They must include every change."""
        steps_T = np.zeros(len(times_T), np.int64)
        np.add.at(steps_T, np.searchsorted(times_T, self.time_E), values_E - np.where(self._first_E, 0, np.roll(values_E, 1)))
        return steps_T.cumsum()

    def integral(self, values_E: Any) -> Any:
        """Return each node's integral of a value over time, in value-seconds."""
        return np.add.reduceat(values_E * (self.duration_E / 1e9), np.flatnonzero(self._first_E))

    def peak(self, values_E: Any) -> Any:
        """Return each node's largest value."""
        return np.maximum.reduceat(values_E, np.flatnonzero(self._first_E))


def _node_intervals(nodes: Mapping[str, list[NodeState]]) -> Iterator[Interval]:
    for name, states in nodes.items():
        for state, until_ns in zip(states, [*(later.time_ns for later in states[1:]), None]):
            if state.node is not None:
                size = amounts(amounts_of((state.node.get("status") or {}).get("allocatable")))
                values: dict[Any, int] = {("allocatable", resource): amount for resource, amount in size.items()}
                values.update(present=1, ready=state.ready, price=round((price_of(state.node) or 0) * PRICE_SCALE))
                yield name, state.time_ns, until_ns, values


def _pod_intervals(pods: Pods) -> Iterator[Interval]:
    for record, pod in pods:
        if record.bound_ns is not None:
            fixed: dict[Any, int] = {"workloads": not pod.is_daemon, ("device", pod.shared_gpu): pod.amounts.get("gpu", 0)}
            from_ns = record.bound_ns
            for resized_ns, before in record.resizes:
                yield pod.node, from_ns, resized_ns, {**pod_amounts(before), **fixed}
                from_ns = resized_ns
            yield pod.node, from_ns, record.ended_ns, {**pod.amounts, **fixed}


def _changes(intervals: Sequence[Interval], names: Sequence[str], columns: Sequence[Any]) -> Any:
    """Rows of (node index, time, the change in each column)."""
    indices = {name: index for index, name in enumerate(names)}
    rows = []
    for node, from_ns, until_ns, values in intervals:
        if node in indices:  # spec.nodeName may name no node
            added = [min(values.get(column, 0), AMOUNT_MAX) for column in columns]
            rows.append([indices[node], from_ns, *added])
            if until_ns is not None:
                rows.append([indices[node], until_ns, *[-amount for amount in added]])
    return np.array(rows, np.int64).reshape(len(rows), 2 + len(columns))


def _accumulate(changes: Any) -> Any:
    """Turn sorted changes into states: running sums per node, and only the last row of each instant."""
    keys, steps = changes[:, :2], changes[:, 2:]
    sums = steps.cumsum(axis=0)
    first_of_node = np.searchsorted(keys[:, 0], keys[:, 0])
    is_last = np.diff(keys, axis=0, append=-1).any(axis=1)
    return np.hstack([keys, sums - (sums - steps)[first_of_node]])[is_last]
