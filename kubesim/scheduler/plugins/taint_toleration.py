"""TaintToleration: an untolerated NoSchedule or NoExecute taint rejects a node, and an untolerated PreferNoSchedule taint lowers its score.

Nodes share few distinct sets of taints, so each set is evaluated once and looked up per row. ``filter`` and ``score`` handle many rows at
once; ``filter_row`` and ``score_row`` handle one. ``pod.facts`` is the Pod's parsed spec.

Upstream: plugins/tainttoleration/taint_toleration.go.
"""

from collections.abc import Hashable, Mapping
from typing import Any, NamedTuple

from kubesim.api.memo import evict_if_full, module_cache
from kubesim.scheduler.framework.contract import (
    NODE_ADD,
    NODE_TAINT,
    POD_TOLERATION,
    UNRESOLVABLE,
    ClusterEvent,
    Hint,
    Normalization,
    Plugin,
    Prepared,
    Rejection,
    Scope,
    Skip,
    always,
)
from kubesim.scheduler.state import (
    NO_EXECUTE,
    NO_SCHEDULE,
    PREFER_NO_SCHEDULE,
    SPEC_CACHE_ENTRIES_MAX,
    Ints,
    PodInfo,
    RowsOrAll,
    Taint,
    Toleration,
    first_untolerated,
    tolerated,
)
from kubesim.types import Object

REJECTION = Rejection(UNRESOLVABLE, ("node(s) had untolerated taint(s)",))
REJECTING_EFFECTS = (NO_SCHEDULE, NO_EXECUTE)
EFFECT = 2  # the index of the effect in a taint, which is (key, value, effect)


class Tolerations(NamedTuple):
    """All tolerations of a Pod, and those that can match a PreferNoSchedule taint because they have that effect or none."""

    all_effects: tuple[Toleration, ...]
    for_scoring: tuple[Toleration, ...]

    def filter_code(self, taints: tuple[Taint, ...]) -> int:
        """Return the filter's reason code: 1 if a NoSchedule or NoExecute taint is not tolerated, else 0."""
        return int(first_untolerated(taints, self.all_effects, REJECTING_EFFECTS) is not None)

    def intolerable_count(self, taints: tuple[Taint, ...]) -> int:
        """How many PreferNoSchedule taints are not tolerated."""
        return len([taint for taint in taints if taint[EFFECT] == PREFER_NO_SCHEDULE and not tolerated(taint, self.for_scoring)])


# Keyed by a Pod's parsed tolerations. A hit avoids reading ``facts.spec``, which is built lazily for the Pods of a workload trace.
_tolerations_cache: dict[Hashable, Tolerations] = module_cache()


def _tolerations(pod: PodInfo) -> Tolerations:
    key = pod.facts.node_rules.tolerations
    if key not in _tolerations_cache:
        evict_if_full(_tolerations_cache, SPEC_CACHE_ENTRIES_MAX)
        tolerations = tuple(pod.facts.spec.get("tolerations") or ())
        for_scoring = tuple(t for t in tolerations if (t.get("effect") or PREFER_NO_SCHEDULE) == PREFER_NO_SCHEDULE)
        _tolerations_cache[key] = Tolerations(tolerations, for_scoring)
    return _tolerations_cache[key]


def taints_of(node: Object) -> tuple[Taint, ...]:
    """Return a node's taints as (key, value, effect) tuples."""
    taints = (node.get("spec") or {}).get("taints") or ()
    return tuple([(taint["key"], taint.get("value") or "", taint["effect"]) for taint in taints])


class TaintToleration(Plugin):
    """Filters and scores nodes by the taints that the Pod does not tolerate."""

    name = "TaintToleration"
    extends = frozenset({"preFilter", "filter", "preScore", "score"})
    filter_scope = score_scope = Scope.NODE
    normalization = Normalization.REVERSED

    def signature(self, pod: PodInfo) -> Hashable:
        """Return what the plugin reads of a Pod. Pods with equal signatures share cached results."""
        return pod.facts.node_rules.tolerations

    def pre_filter(self, pod: PodInfo) -> Prepared | Rejection | Skip:
        return Prepared(_tolerations(pod))

    def filter(self, state: Tolerations, rows: RowsOrAll) -> Ints:
        return self.table.evaluate_taints(state.filter_code, rows)

    def filter_row(self, state: Tolerations, row: int) -> int:
        node = self.table.nodes[row]
        return state.filter_code(taints_of(node)) if node is not None else 0

    def rejection(self, state: Any, code: int) -> Rejection:
        return REJECTION

    def pre_score(self, pod: PodInfo, feasible_rows: Ints) -> Tolerations:
        return _tolerations(pod)

    def score(self, state: Tolerations, rows: RowsOrAll) -> Ints:
        return self.table.evaluate_taints(state.intolerable_count, rows)

    def score_row(self, state: Tolerations, row: int) -> int:
        node = self.table.nodes[row]
        return state.intolerable_count(taints_of(node)) if node is not None else 0

    def events(self) -> Mapping[ClusterEvent, Hint]:
        return {NODE_ADD: _hint_for_node, NODE_TAINT: _hint_for_node, POD_TOLERATION: always}


def _hint_for_node(pod: PodInfo, old: Object | None, new: Object) -> bool:
    """Queueing hint: the Pod tolerates the node's taints now and did not before."""
    tolerations = _tolerations(pod)
    if old is not None and not tolerations.filter_code(taints_of(old)):
        return False
    return not tolerations.filter_code(taints_of(new))


PLUGIN = TaintToleration
