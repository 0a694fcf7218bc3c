"""PodTopologySpread: hard constraints keep the skew between domains within bounds, soft ones prefer the emptier domains.

Pods are counted per row by the table's index; a state sums them up per domain over the nodes that the constraint's policies admit.

Dimension key: N rows, K asked rows, F feasible rows, C constraints, V values of a topology key (0: absent).
Upstream: plugins/podtopologyspread/{filtering,scoring,common}.go.
"""

import math
from collections.abc import Hashable, Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np

from kubesim._core.scheduler.counts import Counts
from kubesim._core.scheduler.scan import Step
from kubesim.api.memo import make_room
from kubesim.api.selectors import Selector
from kubesim.scheduler.framework.contract import (
    ASSIGNED_POD_ADD,
    ASSIGNED_POD_DELETE,
    ASSIGNED_POD_LABEL,
    NODE_ADD,
    NODE_DELETE,
    NODE_LABEL,
    NODE_TAINT,
    POD_LABEL,
    POD_TOLERATION,
    SCORE_MAX,
    SKIP,
    UNRESOLVABLE,
    UNSCHEDULABLE,
    ClusterEvent,
    Handle,
    Hint,
    Normalization,
    Plugin,
    Prepared,
    Rejection,
    Scope,
    Skip,
)
from kubesim.scheduler.plugins.taint_toleration import REJECTING, taints_of
from kubesim.scheduler.state.arrays import Bools, Ids, Ints, RowsOrAll
from kubesim.scheduler.state.domains import Domains
from kubesim.scheduler.state.pod_facts import SPREAD, PodInfo
from kubesim.scheduler.state.pod_index import PodQuery, PodSelector
from kubesim.scheduler.state.spread_constraints import HARD, OWNERS, SOFT, SYSTEM_DEFAULTS, Constraint, compiled, defaults
from kubesim.scheduler.state.spread_steps import HOSTNAME, Counted, eligible_N, filter_steps, score_step, with_keys_N
from kubesim.scheduler.state.toleration import first_untolerated

SKEWED, UNLABELLED = 1, 2
REJECTIONS = {
    SKEWED: Rejection(UNSCHEDULABLE, ("node(s) didn't match pod topology spread constraints",)),
    UNLABELLED: Rejection(UNRESOLVABLE, ("node(s) didn't match pod topology spread constraints (missing required label)",)),
}
IGNORED = -1  # the raw score of a node that lacks a key
PARSED_MAX = 2048
NOTHING_COUNTED = Counted()


class HardDomains(NamedTuple):
    """One hard constraint's domains: ``count_V`` Pods (int64), ``counted_V`` whether a node of the domain counts."""

    constraint: Constraint
    counter: Counts
    count_V: Ints
    counted_V: Bools
    minimum: int
    eligible_N: Bools


class HardState(NamedTuple):
    """All hard constraints of a Pod."""

    pod: PodInfo
    domains: tuple[HardDomains, ...]


class SoftState(NamedTuple):
    """All soft constraints: per constraint the domains' counts (None: each node's own) and the weight of a Pod."""

    pod: PodInfo
    constraints: tuple[Constraint, ...]
    counters: tuple[Counts, ...]
    count_CV: tuple[Any, ...]
    weights: tuple[float, ...]
    requires_all_keys: bool
    feasible_rows: Ints


class PodTopologySpread(Plugin):
    """Filters by DoNotSchedule constraints and scores by ScheduleAnyway ones."""

    name = "PodTopologySpread"
    extends = frozenset({"preFilter", "filter", "preScore", "score"})
    feature = SPREAD
    filter_scope = Scope.CLUSTER
    score_scope = Scope.CLUSTER
    normalization = Normalization.CUSTOM
    score_reads_feasible = True

    def __init__(self, arguments: Mapping[str, Any], handle: Handle) -> None:
        super().__init__(arguments, handle)
        self._is_system_default = (arguments.get("defaultingType") or "System") == "System"
        self._defaults = SYSTEM_DEFAULTS if self._is_system_default else tuple(arguments.get("defaultConstraints") or ())
        self._parsed: dict[Hashable, tuple[Counted, Counted, object]] = {}

    def signature(self, pod: PodInfo) -> Hashable:
        hard, soft, _ = self._parse(pod)
        if not hard.constraints and not soft.constraints:
            return None
        return pod.namespace, hard.constraints, soft.constraints, soft.keys, pod.facts.node_rules

    def _parse(self, pod: PodInfo) -> tuple[Counted, Counted, object]:
        """The hard and the soft constraints, cached; the third item keeps the identity in the cache key valid."""
        own, version = pod.facts.spec.get("topologySpreadConstraints"), self.objects.signature_version
        if not own and not self.objects.selectors["services"].selectors and (pod.owner() or ("",))[0] not in OWNERS:
            return NOTHING_COUNTED, NOTHING_COUNTED, None
        key = (pod.group_key(), self.table.index_of_pods.generation, id(own) if own else (pod.owner(), version))
        found = self._parsed.get(key)
        if found is None:
            make_room(self._parsed, PARSED_MAX)
            found = self._parsed[key] = (self._counted(pod, own, HARD), self._counted(pod, own, SOFT), own)
        return found

    def _counted(self, pod: PodInfo, own: Any, action: str) -> Counted:
        constraints = compiled(own, action, pod.labels) if own else defaults(self._defaults, action, pod, self.objects)
        if not constraints:
            return NOTHING_COUNTED
        questions = [constraint.question(pod.namespace) for constraint in constraints]
        counters = [Counts() if question is None else self.table.index_of_pods.counter(question) for question in questions]
        keys = [constraint.key for constraint in constraints] if own or not self._is_system_default else []
        return Counted(constraints, tuple(counters), tuple(keys))

    def _hard(self, pod: PodInfo) -> tuple[Constraint, ...]:
        return self._parse(pod)[0].constraints

    def version(self, state: Any) -> Hashable:
        if isinstance(state, HardState):
            return tuple(domains.counter.version for domains in state.domains)
        if isinstance(state, SoftState):
            return tuple(counter.version for counter in state.counters)
        return None

    def _ids(self, key: str, rows: RowsOrAll = None) -> Ids:
        return self.table.take(self.table.label_column(key).ids_N, rows)

    # ---- filter --------------------------------------------------------------------------------------------------------------

    def pre_filter(self, pod: PodInfo) -> Prepared | Rejection | Skip:
        hard = self._parse(pod)[0]
        if not hard.constraints:
            return SKIP
        pairs = zip(hard.constraints, hard.counters)
        domains = [self._domains(each, counter, eligible_N(self.table, each, hard.keys, pod)) for each, counter in pairs]
        return Prepared(HardState(pod, tuple(domains)))

    def _domains(self, constraint: Constraint, counter: Counts, counted_N: Bools) -> HardDomains:
        size = len(self.table.label_column(constraint.key).values)
        ids = self._ids(constraint.key)[counted_N]
        counted_V = np.zeros(size, bool)
        counted_V[ids] = True
        count_V = np.bincount(ids, counter.dense(self.table.row_count)[counted_N], size).astype(np.int64)  # exact: far below 2**53
        enough = int(counted_V.sum()) >= constraint.domain_count_min
        minimum = int(count_V[counted_V].min()) if enough else 0
        return HardDomains(constraint, counter, count_V, counted_V, minimum, counted_N)

    def filter(self, state: HardState, rows: RowsOrAll) -> Ints:
        codes = np.zeros(len(self.table.index(rows)), np.int64)
        for constraint, _, count_V, _, minimum, _ in state.domains:
            ids = self._ids(constraint.key, rows)
            skewed_V = count_V + int(constraint.is_self_matched) - minimum > constraint.max_skew
            skewed_V = np.append(skewed_V, np.zeros(max(0, int(ids.max(initial=0)) + 1 - len(skewed_V)), bool))
            found = np.where(ids == 0, UNLABELLED, np.where(skewed_V[ids], SKEWED, 0))
            codes = np.where(codes == 0, found, codes)
        return codes

    def group_filters(self, pod: PodInfo, domains: Domains) -> Sequence[Step]:
        hard = self._parse(pod)[0]
        return filter_steps(hard, pod, domains) if hard.constraints else ()

    def filter_row(self, state: HardState, row: int) -> int:
        constraints = tuple(domains.constraint for domains in state.domains)
        for constraint in constraints:
            labels = self.table.labels[row]
            if constraint.key not in labels:
                return UNLABELLED
            counts = self._plain_counts(constraint, constraints, state.pod)
            minimum = 0 if len(counts) < constraint.domain_count_min else min(counts.values())
            if counts.get(labels[constraint.key], 0) + constraint.is_self_matched - minimum > constraint.max_skew:
                return SKEWED
        return 0

    def _plain_counts(self, constraint: Constraint, keyed: tuple[Constraint, ...], pod: PodInfo) -> dict[str, int]:
        """Pods per domain, from the objects alone."""
        counts: dict[str, int] = {}
        for row in self.table.node_rows():
            labels = self.table.labels[row]
            if all(other.key in labels for other in keyed) and self._is_admitted(constraint, pod, row):
                value = labels[constraint.key]
                counts[value] = counts.get(value, 0) + self._plain_count(constraint, pod.namespace, row)
        return counts

    def _is_admitted(self, constraint: Constraint, pod: PodInfo, row: int) -> bool:
        node = self.table.nodes[row]
        assert node is not None
        if constraint.honors_affinity and not pod.facts.node_rules.required.match(self.table.labels[row], node["metadata"]["name"]):
            return False
        tolerations = pod.facts.spec.get("tolerations") or ()
        return not constraint.honors_taints or first_untolerated(taints_of(node), tolerations, REJECTING) is None

    def _plain_count(self, constraint: Constraint, namespace: str, row: int) -> int:
        if not constraint.requirements:
            return 0
        matches = Selector(constraint.requirements).matches
        pods = self.table.pods[row].values()
        return sum(pod.namespace == namespace and not pod.is_terminating and matches(pod.labels) for pod in pods)

    def row_counts(self, state: HardState, row: int) -> tuple[int, ...]:
        return tuple(self._moved(domains.constraint, state.pod.namespace, row) for domains in state.domains)

    def _moved(self, constraint: Constraint, namespace: str, row: int) -> int:
        """Count a row's Pods as upstream's RemovePod does: terminating ones too, and all for an empty selector."""
        question = PodQuery((PodSelector(frozenset((namespace,)), constraint.requirements),))
        return self.table.index_of_pods.counter(question).at(row)

    def filter_changed(self, state: HardState, row: int, before: tuple[int, ...]) -> int:
        for domains, count_before in zip(state.domains, before):
            constraint = domains.constraint
            value = int(self._ids(constraint.key)[row])
            if value == 0:
                return UNLABELLED
            count_V = domains.count_V
            if domains.eligible_N[row]:
                count_V = count_V.copy()
                count_V[value] += self._moved(constraint, state.pod.namespace, row) - count_before
            enough = int(domains.counted_V.sum()) >= constraint.domain_count_min
            minimum = int(count_V[domains.counted_V].min()) if enough else 0
            if int(count_V[value]) + constraint.is_self_matched - minimum > constraint.max_skew:
                return SKEWED
        return 0

    def rejection(self, state: Any, code: int) -> Rejection:
        return REJECTIONS[code]

    # ---- score ---------------------------------------------------------------------------------------------------------------

    def pre_score(self, pod: PodInfo, feasible_rows: Ints) -> SoftState | Skip:
        constraints, counters, keys = self._parse(pod)[1]
        if not constraints:
            return SKIP
        scored_rows = feasible_rows[with_keys_N(self.table, keys)[feasible_rows]]
        found = [self._soft_domains(c, counter, pod, keys, scored_rows) for c, counter in zip(constraints, counters)]
        weights = tuple(math.log(size + 2) for size, _ in found)
        counts = tuple(count_V for _, count_V in found)
        return SoftState(pod, constraints, counters, counts, weights, bool(keys), feasible_rows)

    def _soft_domains(
        self, constraint: Constraint, counter: Counts, pod: PodInfo, keys: tuple[str, ...], scored_rows: Ints
    ) -> tuple[int, Any]:
        """How many domains the feasible nodes have, and the Pods in each (None for host names: each node's own)."""
        if constraint.key == HOSTNAME:
            return len(scored_rows), None
        column = self.table.label_column(constraint.key)
        ids_N = self._ids(constraint.key)
        empty = column.values.find("")
        if empty > 0:
            ids_N = np.where(ids_N == empty, 0, ids_N)  # a node without the label is in the domain ""
        size = int((np.bincount(ids_N[scored_rows], minlength=1) > 0).sum())
        counted_N = eligible_N(self.table, constraint, keys, pod)
        count_V = np.bincount(ids_N[counted_N], counter.dense(self.table.row_count)[counted_N], len(column.values)).astype(np.int64)
        if empty > 0:
            count_V[empty] = count_V[0]
        return size, count_V

    def score(self, state: SoftState, rows: RowsOrAll) -> Ints:
        index = self.table.index(rows)
        total = np.zeros(len(index), np.float64)
        lacks_key = np.zeros(len(index), bool)
        for constraint, counter, count_V, weight in zip(state.constraints, state.counters, state.count_CV, state.weights):
            ids = self._ids(constraint.key, rows)
            counts = counter.dense(self.table.row_count)[index] if count_V is None else count_V[ids]
            total = np.where(ids != 0, total + (counts * weight + float(constraint.max_skew - 1)), total)
            lacks_key |= ids == 0
        whole = np.floor(total)
        scores = (whole + (total - whole >= 0.5)).astype(np.int64)
        return np.where(lacks_key, IGNORED, scores) if state.requires_all_keys else scores

    def score_row(self, state: SoftState, row: int) -> int:
        labels = self.table.labels[row]
        if state.requires_all_keys and any(constraint.key not in labels for constraint in state.constraints):
            return IGNORED
        total = 0.0
        for constraint in state.constraints:
            if constraint.key in labels:
                size, count = self._plain_domain(state, constraint, row)
                total += count * math.log(size + 2) + float(constraint.max_skew - 1)
        return math.floor(total) + (total - math.floor(total) >= 0.5)

    def _plain_domain(self, state: SoftState, constraint: Constraint, row: int) -> tuple[int, int]:
        """(domains among the feasible nodes, Pods in the row's domain), from the objects alone."""
        keys = [other.key for other in state.constraints] if state.requires_all_keys else []
        labels_of, namespace = self.table.labels, state.pod.namespace
        scored = [other for other in state.feasible_rows.tolist() if all(key in labels_of[other] for key in keys)]
        if constraint.key == HOSTNAME:
            return len(scored), self._plain_count(constraint, namespace, row)
        values = dict.fromkeys(labels_of[other].get(constraint.key, "") for other in scored)
        value = labels_of[row][constraint.key]
        count = 0
        for other in self.table.node_rows():
            is_there = labels_of[other].get(constraint.key, "") == value and all(key in labels_of[other] for key in keys)
            if is_there and self._is_admitted(constraint, state.pod, other):
                count += self._plain_count(constraint, namespace, other)
        return len(values), count

    def group_scores(self, pod: PodInfo, domains: Domains, weight: int) -> Sequence[Step]:
        soft = self._parse(pod)[1]
        return (score_step(soft, pod, domains, weight),) if soft.constraints else ()

    def normalize(self, state: SoftState, scores: Ints) -> Ints:
        counted = scores[scores != IGNORED]
        if not len(counted):
            return np.zeros_like(scores)
        lowest, highest = int(counted.min()), int(counted.max())
        if highest == 0:
            return np.where(scores == IGNORED, 0, SCORE_MAX)
        return np.where(scores == IGNORED, 0, SCORE_MAX * (highest + lowest - scores) // highest)

    # ---- events --------------------------------------------------------------------------------------------------------------

    def events(self) -> Mapping[ClusterEvent, Hint]:
        return {
            **dict.fromkeys((ASSIGNED_POD_LABEL, POD_LABEL), self._is_counted_otherwise),
            **dict.fromkeys((ASSIGNED_POD_ADD, ASSIGNED_POD_DELETE), self._is_counted),
            **dict.fromkeys((NODE_ADD, NODE_DELETE, NODE_LABEL, NODE_TAINT), self._moves_domains),
            POD_TOLERATION: lambda pod, old, new: any(constraint.honors_taints for constraint in self._hard(pod)),
        }

    def _is_counted(self, pod: PodInfo, old: Any, new: Any) -> bool:
        """Queueing hint: a hard constraint selects the added or deleted Pod."""
        return any(self._counts_of(pod, old or new))

    def _is_counted_otherwise(self, pod: PodInfo, old: Any, new: Any) -> bool:
        """Queueing hint: new labels change whether a hard constraint selects the Pod."""
        return self._counts_of(pod, old) != self._counts_of(pod, new)

    def _counts_of(self, pod: PodInfo, other: Any) -> list[bool]:
        metadata = other["metadata"]
        is_near = (metadata.get("namespace") or "default") == pod.namespace
        labels = metadata.get("labels") or {}
        return [is_near and Selector(constraint.requirements).matches(labels) for constraint in self._hard(pod)]

    def _moves_domains(self, pod: PodInfo, old: Any, new: Any) -> bool:
        """Queueing hint: a node with all topology keys was added or deleted, or its values or taints changed."""
        keys = [constraint.key for constraint in self._hard(pod)]
        before, after = (tuple((((node or {}).get("metadata") or {}).get("labels") or {}).get(key) for key in keys) for node in (old, new))
        had, has = old is not None and None not in before, new is not None and None not in after
        if had != has or not has:
            return had != has
        return before != after or taints_of(old) != taints_of(new)


PLUGIN = PodTopologySpread
