"""NodeResourcesBalancedAllocation: prefer nodes where adding the Pod makes the utilization of the resources more even.

The suffix of an array names its axes: K the rows being scored, R the resources. A *usage* is a list with (used, allocatable, weight) for
each resource.

Upstream: plugins/noderesources/balanced_allocation.go.
"""

import math
from collections.abc import Hashable, Mapping
from typing import Any

import numpy as np

from kubesim.scheduler.framework.contract import SCORE_MAX, SKIP, Handle, Plugin, Scope, Skip
from kubesim.scheduler.state import Ints, PodInfo, ResourceColumns, RowsOrAll, columns_for, usage_of_row, usage_of_rows, weighted_resources


class NodeResourcesBalancedAllocation(Plugin):
    """Scores how the Pod would change a node's balance, or up to Kubernetes 1.35 the balance with the Pod.

    Resource weights are ignored, and missing requests count as 0.
    """

    name = "NodeResourcesBalancedAllocation"
    extends = frozenset({"preScore", "score"})
    score_scope = Scope.ROW  # a cached score is valid until the node or its Pods change

    def __init__(self, arguments: Mapping[str, Any], handle: Handle) -> None:
        super().__init__(arguments, handle)
        self.resources = weighted_resources(arguments.get("resources"))
        self.scores_change = handle.release.has("BalanceByChange")

    def signature(self, pod: PodInfo) -> Hashable:
        """Return the cache key of the Pod's scores: its declared (``real``) requests, without defaults for missing ones."""
        return tuple(pod.facts.requests.real.get(name, 0) for name, _ in self.resources)

    def pre_score(self, pod: PodInfo, feasible_rows: Ints) -> ResourceColumns | Skip:
        state = columns_for(pod, self.resources, self.table, uses_nonzero=False)  # no defaults for missing cpu and memory requests
        return state if any(state.requests) else SKIP

    def score(self, state: ResourceColumns, rows: RowsOrAll) -> Ints:
        after = _balance_of_rows(usage_of_rows(state, self.table, rows))
        if not self.scores_change:
            return after
        before = _balance_of_rows(usage_of_rows(state, self.table, rows, with_request=False))
        return SCORE_MAX // 2 + (SCORE_MAX // 2 + after - before) // 2

    def score_row(self, state: ResourceColumns, row: int) -> int:
        after = _balance(usage_of_row(state, self.table, row))
        if not self.scores_change:
            return after
        # The score is 50 + (50 + after - before) / 2, so an unchanged balance scores 75.
        before = _balance(usage_of_row(state, self.table, row, with_request=False))
        return SCORE_MAX // 2 + (SCORE_MAX // 2 + after - before) // 2


def _balance_of_rows(usage: list[tuple[Ints, Ints, int]]) -> Ints:
    """Compute ``_balance`` for K nodes at once. A resource counts only on the nodes that have some of it."""
    has_RK = np.array([allocatable > 0 for _, allocatable, _ in usage])
    fractions_RK = has_RK * np.array([np.minimum(1.0, used / np.maximum(allocatable, 1)) for used, allocatable, _ in usage])
    count_K = np.maximum(has_RK.sum(axis=0), 1)
    mean_K = sum(fractions_RK) / count_K  # added in order, as upstream does
    deviation_of_many_K = np.sqrt(sum(has_RK * (fractions_RK - mean_K) ** 2) / count_K)
    deviation_of_two_K = (fractions_RK.max(axis=0) - fractions_RK.min(axis=0, where=has_RK, initial=1.0)) / 2
    return ((1 - np.where(count_K == 2, deviation_of_two_K, deviation_of_many_K)) * SCORE_MAX).astype(np.int64)


def _balance(usage: list[tuple[int, int, int]]) -> int:
    """Return ``trunc((1 - standard deviation) * 100)`` of the fractions ``min(1, used / allocatable)``."""
    fractions = [min(1.0, used / allocatable) for used, allocatable, _ in usage]
    deviation = 0.0
    if len(fractions) == 2:
        deviation = abs((fractions[0] - fractions[1]) / 2)
    elif len(fractions) > 2:
        total = 0.0  # add one by one as upstream does; sum() compensates for rounding errors, so it could differ
        for fraction in fractions:
            total += fraction
        mean = total / len(fractions)
        squares = 0.0
        for fraction in fractions:
            squares += (fraction - mean) * (fraction - mean)
        deviation = math.sqrt(squares / len(fractions))
    return int((1 - deviation) * SCORE_MAX)


PLUGIN = NodeResourcesBalancedAllocation
