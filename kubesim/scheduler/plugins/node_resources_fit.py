"""NodeResourcesFit: a node must have enough free resources for the Pod's requests. The score depends on its utilization with the Pod.

Normally the compiled code in ``_core/scheduler/resources`` computes both. The methods here are its reference implementation, and are used
to explain why a node was rejected or chosen. A column is a resource. Arrays with the suffix ``_N`` are indexed by row, and those with
``_NR`` by row and column.

``pod.facts`` is the parsed Pod spec. Its *real* requests are the specified ones, and the filter uses them. The score uses upstream's
*non-zero* requests, in which a missing cpu or memory request has a default.

Upstream: plugins/noderesources/fit.go, least_allocated.go, most_allocated.go, requested_to_capacity_ratio.go.
"""

from collections.abc import Hashable, Mapping, Sequence
from itertools import pairwise
from typing import Any

import numpy as np

from kubesim._core.scheduler.placement import SHORTAGE_BIT, TOO_MANY_PODS_BIT, UNRESOLVABLE_BIT, Demand, FitKernel
from kubesim._core.scheduler.resources import LEAST, MOST, RATIO
from kubesim._core.scheduler.scan import Step
from kubesim._core.scheduler.steps import Reject
from kubesim.api.resources import PODS, amounts_of
from kubesim.scheduler.framework.contract import (
    ASSIGNED_POD_DELETE,
    ASSIGNED_POD_SCALE_DOWN,
    NODE_ADD,
    NODE_ALLOCATABLE,
    POD_SCALE_DOWN,
    SCORE_MAX,
    UNRESOLVABLE,
    UNSCHEDULABLE,
    ClusterEvent,
    Handle,
    Hint,
    Plugin,
    Prepared,
    Rejection,
    Scope,
    Skip,
    always,
)
from kubesim.scheduler.state import (
    Ints,
    PodInfo,
    ResourceColumns,
    RowsOrAll,
    columns_for,
    requests_of,
    usage_of_row,
    usage_of_rows,
    weighted_resources,
)
from kubesim.scheduler.state.resource_columns import checked_factor
from kubesim.types import Object

STRATEGIES = {"LeastAllocated": LEAST, "MostAllocated": MOST, "RequestedToCapacityRatio": RATIO}
SHAPE_SCORE_SCALE = 10  # the scores of a shape go from 0 to 10, and are scaled to 0 to 100


class NodeResourcesFit(Plugin):
    """Filters by free resources and scores by utilization. The filter's state is a ``Demand``: the Pod's requests by column.

    The filter returns a bit mask for each node, which is 0 if the Pod fits. ``TOO_MANY_PODS_BIT`` is set for too many Pods, and
    ``SHORTAGE_BIT + i`` if too little is free for the Pod's i-th request. ``UNRESOLVABLE_BIT`` is set if a request exceeds the node's
    allocatable amount, so that preemption cannot help.
    """

    name = "NodeResourcesFit"
    extends = frozenset({"preFilter", "filter", "preScore", "score"})
    # A node's results depend only on that node and its Pods, so they can be cached until either changes.
    filter_scope = Scope.ROW
    score_scope = Scope.ROW

    def __init__(self, arguments: Mapping[str, Any], handle: Handle) -> None:
        super().__init__(arguments, handle)
        strategy = arguments.get("scoringStrategy") or {}
        kind = strategy.get("type") or "LeastAllocated"
        if kind not in STRATEGIES:
            raise ValueError(f"scoringStrategy.type: {kind!r} is not one of {', '.join(STRATEGIES)}")
        self.strategy = STRATEGIES[kind]
        self.resources = weighted_resources(strategy.get("resources"))
        shape = (strategy.get("requestedToCapacityRatio") or {}).get("shape") or ()
        if self.strategy == RATIO and not shape:
            raise ValueError("requestedToCapacityRatio.shape: must have at least one point")
        self.shape_scores = shape_scores(shape) if shape else []  # by utilization
        self._ignored = frozenset(arguments.get("ignoredResources") or ())
        self._ignored_groups = frozenset(arguments.get("ignoredResourceGroups") or ())

    def signature(self, pod: PodInfo) -> Hashable:
        """Return the parts of the Pod that this plugin reads. Pods with equal signatures share cached results."""
        requests = pod.facts.requests
        return tuple(sorted(requests.real.items())), requests.nonzero_scored, *self.objects.device_classes

    # ---- filter --------------------------------------------------------------------------------------------------------------

    def pre_filter(self, pod: PodInfo) -> Prepared | Rejection | Skip:
        return Prepared(self.without_ignored(self.table.demand(pod.facts)))

    @property
    def ignores_resources(self) -> bool:
        """Whether some extended resources need not fit."""
        return bool(self._ignored or self._ignored_groups)

    def without_ignored(self, demand: Demand) -> Demand:
        """Return the requests without the extended resources that the plugin is configured to ignore."""
        if not self._ignored and not self._ignored_groups:
            return demand
        kept = [(column, amount) for column, amount in demand.items() if not self._is_ignored(self.table.columns[column])]
        return Demand([column for column, _ in kept], [amount for _, amount in kept])

    def _is_ignored(self, resource: str) -> bool:
        group, slash, _ = resource.partition("/")
        return bool(slash) and (resource in self._ignored or group in self._ignored_groups)

    def filter(self, state: Demand, rows: RowsOrAll) -> Ints:
        index = self.table.index(rows)
        codes_K = FitKernel(self.table.rows, state).codes(index)
        return self._without_device_shortages(codes_K, state, index) if self._may_use_devices(state) else codes_K

    def _without_device_shortages(self, codes_K: Ints, state: Demand, rows: Ints) -> Ints:
        """Clear the shortage of each resource that a node lacks and that DynamicResources looks for among its devices."""
        codes_K &= ~(1 << UNRESOLVABLE_BIT)
        for position, (column, amount) in enumerate(state.items()):
            allocatable_K = self.table.allocatable_NR[rows, column]
            uses_devices_K = (allocatable_K == 0) & (self.table.columns[column] in self.objects.device_classes)
            codes_K[uses_devices_K] &= ~(1 << (SHORTAGE_BIT + position))
            codes_K[~uses_devices_K & (amount > allocatable_K)] |= 1 << UNRESOLVABLE_BIT
        return codes_K

    def split_device_requests(self, demand: Demand) -> tuple[Demand, tuple[Step, ...]]:
        """Return the requests that no DeviceClass serves, and steps that check the others on the nodes with a device plugin for them."""
        table = self.table
        kept: dict[int, int] = {}
        steps = []
        for column, amount in demand.items():
            allocatable_N = table.allocatable_NR[:, column]
            if table.columns[column] not in self.objects.device_classes:
                kept[column] = amount
            elif np.count_nonzero(allocatable_N):
                steps.append(Reject((allocatable_N != 0) & (amount > allocatable_N - table.used_NR[:, column])))
        return Demand(list(kept), list(kept.values())), tuple(steps)

    def filter_kernel(self, state: Demand) -> FitKernel | None:
        """Return the compiled form of the filter for these requests, or None if devices may serve one of them."""
        return None if self._may_use_devices(state) else FitKernel(self.table.rows, state)

    def _may_use_devices(self, state: Demand) -> bool:
        classes = self.objects.device_classes
        return bool(classes) and any(self.table.columns[column] in classes for column, _ in state.items())

    def filter_row(self, state: Demand, row: int) -> int:
        table = self.table
        code = int(table.pod_count_N[row] + 1 > table.pod_count_max_N[row]) << TOO_MANY_PODS_BIT
        for index, (column, amount) in enumerate(state.items()):
            allocatable = int(table.allocatable_NR[row, column])
            if not allocatable and table.columns[column] in self.objects.device_classes:
                continue  # DynamicResources looks for devices
            if amount > allocatable - int(table.used_NR[row, column]):
                code |= 1 << (SHORTAGE_BIT + index)
            if amount > allocatable:
                code |= 1 << UNRESOLVABLE_BIT
        return code

    def rejection(self, state: Demand, code: int) -> Rejection:
        reasons = ["Too many pods"] if code >> TOO_MANY_PODS_BIT & 1 else []
        for index, (column, _) in enumerate(state.items()):
            if code >> (SHORTAGE_BIT + index) & 1:
                reasons.append(f"Insufficient {self.table.columns[column]}")
        return Rejection(UNRESOLVABLE if code >> UNRESOLVABLE_BIT & 1 else UNSCHEDULABLE, tuple(reasons))

    # ---- score ---------------------------------------------------------------------------------------------------------------

    def pre_score(self, pod: PodInfo, feasible_rows: Ints) -> ResourceColumns:
        return columns_for(pod, self.resources, self.table, uses_nonzero=True)

    def score(self, state: ResourceColumns, rows: RowsOrAll) -> Ints:
        score_sum, weight_sum = np.zeros((2, len(self.table.index(rows))), np.int64)
        for requested, allocatable, weight in usage_of_rows(state, self.table, rows):
            used = np.minimum(requested, allocatable)
            scores = (allocatable - used if self.strategy == LEAST else used) * SCORE_MAX // np.maximum(allocatable, 1)
            is_scored = allocatable > 0
            if self.strategy == RATIO:
                scores = np.take(self.shape_scores, scores, mode="clip")
                is_scored &= scores > 0
            score_sum += is_scored * scores * weight
            weight_sum += is_scored * weight
        divisor = np.maximum(weight_sum, 1)
        # The weighted mean. RequestedToCapacityRatio rounds it to the nearest integer, and the other strategies round it down.
        return (2 * score_sum + weight_sum) // (2 * divisor) if self.strategy == RATIO else score_sum // divisor

    def score_row(self, state: ResourceColumns, row: int) -> int:
        score_sum = weight_sum = 0
        for requested, allocatable, weight in usage_of_row(state, self.table, row):
            score = self._resource_score(requested, allocatable)
            if self.strategy == RATIO and not score:
                continue
            score_sum += score * weight
            weight_sum += weight
        if not weight_sum:
            return 0
        return (2 * score_sum + weight_sum) // (2 * weight_sum) if self.strategy == RATIO else score_sum // weight_sum

    def _resource_score(self, requested: int, allocatable: int) -> int:
        """Return the score of one resource under the configured strategy."""
        if self.strategy == LEAST:
            return 0 if requested > allocatable else (allocatable - requested) * SCORE_MAX // allocatable
        if self.strategy == MOST:
            return min(requested, allocatable) * SCORE_MAX // allocatable
        return self.shape_scores[min(requested, allocatable) * SCORE_MAX // allocatable]

    # ---- events --------------------------------------------------------------------------------------------------------------

    def events(self) -> Mapping[ClusterEvent, Hint]:
        return {
            ASSIGNED_POD_DELETE: always,
            ASSIGNED_POD_SCALE_DOWN: _hint_for_scale_down,
            POD_SCALE_DOWN: always,
            NODE_ADD: self._hint_for_node,
            NODE_ALLOCATABLE: self._hint_for_node,
        }

    def _hint_for_node(self, pod: PodInfo, old: Object | None, new: Object) -> bool:
        """Queueing hint: the Pod fits the empty node, which is new or has more of a resource that the Pod requests."""
        requested = self._requested(pod)
        allocatable_now = _allocatable(new)
        if not _fits_within(allocatable_now, requested):
            return False
        if old is None:
            return True
        before = _allocatable(old)
        return not _fits_within(before, requested) or any(allocatable_now.get(name, 0) > before.get(name, 0) for name in (*requested, PODS))

    def _requested(self, pod: PodInfo) -> dict[str, int]:
        requests = pod.facts.requests.real
        checked = [name for name in requests if not self._is_ignored(name) and name not in self.objects.device_classes]
        return {name: requests[name] for name in checked if requests[name]}


def shape_scores(shape: Sequence[Object]) -> list[int]:
    """Return the score of each utilization from 0 to 100, by linear interpolation that truncates towards zero."""
    points = [(point.get("utilization", 0), checked_factor("shape.score", point.get("score", 0)) * SHAPE_SCORE_SCALE) for point in shape]
    first_x, first_y = points[0]
    scores = [first_y] * (min(first_x, SCORE_MAX) + 1)
    for (x_before, y_before), (x, y) in pairwise(points):
        width = x - x_before
        step_count = min(width, SCORE_MAX + 1)  # a point may lie far beyond 100
        scores += [y_before + int((y - y_before) * step / width) for step in range(1, step_count + 1)]
    return scores + [scores[-1]] * (SCORE_MAX + 1 - len(scores))


def _hint_for_scale_down(pod: PodInfo, old: Object, new: Object) -> bool:
    """Queueing hint: another Pod lowered its request for a resource that this one needs."""
    before, after = requests_of(old["spec"]).real, requests_of(new["spec"]).real
    return any(amount and before.get(name, 0) > after.get(name, 0) for name, amount in pod.facts.requests.real.items())


def _allocatable(node: Object) -> dict[str, int]:
    return amounts_of((node.get("status") or {}).get("allocatable"))


def _fits_within(allocatable: Mapping[str, int], requested: Mapping[str, int]) -> bool:
    return allocatable.get(PODS, 0) >= 1 and all(amount <= allocatable.get(name, 0) for name, amount in requested.items())


PLUGIN = NodeResourcesFit
