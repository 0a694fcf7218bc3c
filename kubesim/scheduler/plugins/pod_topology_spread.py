"""The PodTopologySpread plugin: spread Pods evenly over topology domains, such as zones.

Hard constraints (``DoNotSchedule``) limit the skew, and soft ones (``ScheduleAnyway``) prefer the emptier domains. The scheduler's node
table counts the matching Pods on each row, and this plugin sums the counts per domain. Example: three nodes in the zones [a, a, b] have [1,
1, 1] matching Pods, so a=2 and b=1. One more Pod in zone a would make the skew 3 - 1 = 2, so ``maxSkew: 1`` allows only the third node.

The logic exists three times, with equal results: ``filter`` and ``score`` use numpy; ``_core/scheduler/relations.pyx`` plans the same
filter and score as compiled steps; and the ``*_row`` and ``_reference_*`` methods are plain Python, for reference.

Array suffixes name the index: C constraints, V domain ids (the values of a topology key; 0 means that the label is absent).
Upstream: plugins/podtopologyspread/{filtering,scoring,common}.go.
"""

import math
from collections.abc import Hashable, Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np

from kubesim._core.scheduler.counts import Counts
from kubesim.api.memo import evict_if_full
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
from kubesim.scheduler.plugins.taint_toleration import REJECTING_EFFECTS, taints_of
from kubesim.scheduler.state import (
    HARD,
    OWNERS,
    SOFT,
    SPREAD,
    SYSTEM_DEFAULTS,
    Bools,
    Constraint,
    Ids,
    Ints,
    PodInfo,
    PodQuery,
    PodSelector,
    RowsOrAll,
    compile_constraints,
    default_constraints,
    eligible_N,
    first_untolerated,
    with_keys_N,
)

SKEWED, UNLABELLED = 1, 2  # the filter's reason codes
REJECTIONS = {
    SKEWED: Rejection(UNSCHEDULABLE, ("node(s) didn't match pod topology spread constraints",)),
    UNLABELLED: Rejection(UNRESOLVABLE, ("node(s) didn't match pod topology spread constraints (missing required label)",)),
}
IGNORED = -1  # the raw score of a node that lacks a key
CACHE_ENTRIES_MAX = 2048
HOSTNAME = "kubernetes.io/hostname"


class CountedConstraints(NamedTuple):
    """A Pod's hard or soft constraints, with the data that is needed to evaluate them."""

    constraints: tuple[Constraint, ...] = ()
    counters: tuple[Counts, ...] = ()  # for each constraint: how many Pods it selects on each node
    # The topology labels that a node must have to be counted. It is empty for the system default constraints, which count all nodes.
    keys: tuple[str, ...] = ()


NO_CONSTRAINTS = CountedConstraints()


class HardDomains(NamedTuple):
    """The topology domains of one hard constraint."""

    constraint: Constraint
    counter: Counts  # the matching Pods per row
    count_V: Ints  # the matching Pods per domain
    has_eligible_node_V: Bools  # whether the domain has an eligible node
    minimum: int  # the lowest count of those domains; 0 if there are fewer than minDomains
    eligible_N: Bools  # the nodes that have all keys and pass the constraint's inclusion policies


class HardState(NamedTuple):
    """The filter's state: the domains of each hard constraint of a Pod."""

    pod: PodInfo
    domains: tuple[HardDomains, ...]


class SoftState(NamedTuple):
    """The score's state: a Pod's soft constraints, with one entry per constraint in each tuple."""

    pod: PodInfo
    constraints: tuple[Constraint, ...]
    counters: tuple[Counts, ...]
    count_CV: tuple[Any, ...]  # the matching Pods per domain; None for the hostname key, where each node's own count is used
    weights: tuple[float, ...]  # what each matching Pod adds to the raw score
    requires_all_keys: bool
    feasible_rows: Ints


class PodTopologySpread(Plugin):
    """Filters by DoNotSchedule constraints and scores by ScheduleAnyway ones."""

    name = "PodTopologySpread"
    extends = frozenset({"preFilter", "filter", "preScore", "score"})
    feature = SPREAD  # the flag of the Pods that this plugin applies to
    filter_scope = Scope.CLUSTER  # a node's result depends on the Pods of other nodes
    score_scope = Scope.CLUSTER
    normalization = Normalization.CUSTOM  # see ``normalize``
    score_reads_feasible = True  # the scores depend on which nodes passed the filters

    def __init__(self, arguments: Mapping[str, Any], handle: Handle) -> None:
        super().__init__(arguments, handle)
        self.is_system_default = (arguments.get("defaultingType") or "System") == "System"
        self.defaults = SYSTEM_DEFAULTS if self.is_system_default else tuple(arguments.get("defaultConstraints") or ())
        self._constraints_cache: dict[Hashable, tuple[CountedConstraints, CountedConstraints, object]] = {}

    def signature(self, pod: PodInfo) -> Hashable:
        """Return what this plugin reads of a Pod. Pods with equal signatures share cached results."""
        hard, soft, _ = self._constraints_of(pod)
        if not hard.constraints and not soft.constraints:
            return None
        return pod.namespace, hard.constraints, soft.constraints, soft.keys, pod.facts.node_rules

    def _constraints_of(self, pod: PodInfo) -> tuple[CountedConstraints, CountedConstraints, object]:
        """Return the Pod's cached hard and soft constraints. The third item keeps alive the object whose id is in the cache key."""
        specified = pod.facts.spec.get("topologySpreadConstraints")
        source: Hashable  # identifies what the constraints are derived from
        if specified:
            source = id(specified)
        else:
            # Default constraints apply only to a Pod that a Service selects, or whose controller has one of the kinds in OWNERS.
            owner = pod.owner()
            owner_kind, _ = owner or ("", "")
            if not self.objects.selectors["services"].selectors and owner_kind not in OWNERS:
                return NO_CONSTRAINTS, NO_CONSTRAINTS, None
            source = (owner, self.objects.signature_version)
        # ``group_key`` covers the Pod's namespace and labels. ``generation`` grows when the index drops counters that may be cached here.
        key = (pod.group_key(), self.table.index_of_pods.generation, source)
        found = self._constraints_cache.get(key)
        if found is None:
            evict_if_full(self._constraints_cache, CACHE_ENTRIES_MAX)
            hard = self._with_counters(pod, specified, HARD)
            soft = self._with_counters(pod, specified, SOFT)
            found = self._constraints_cache[key] = (hard, soft, specified)
        return found

    def _with_counters(self, pod: PodInfo, specified: Any, action: str) -> CountedConstraints:
        """Return the hard or the soft constraints (by ``action``) with their Pod counters. Use the defaults if none are ``specified``."""
        if specified:
            constraints = compile_constraints(specified, action, pod.labels)
        else:
            constraints = default_constraints(self.defaults, action, pod, self.objects)
        if not constraints:
            return NO_CONSTRAINTS
        queries = [constraint.pod_query(pod.namespace, self.objects) for constraint in constraints]  # None if a constraint counts no Pods
        counters = [Counts() if query is None else self.table.index_of_pods.counter(query) for query in queries]
        requires_all_keys = specified or not self.is_system_default  # the system defaults also count nodes that lack a topology label
        keys = [constraint.key for constraint in constraints] if requires_all_keys else []
        return CountedConstraints(constraints, tuple(counters), tuple(keys))

    def _hard_constraints(self, pod: PodInfo) -> tuple[Constraint, ...]:
        hard, _, _ = self._constraints_of(pod)
        return hard.constraints

    def version(self, state: Any) -> Hashable:
        """Return a value that changes whenever the Pod counts behind ``state`` change."""
        if isinstance(state, HardState):
            return tuple(domains.counter.version for domains in state.domains)
        if isinstance(state, SoftState):
            return tuple(counter.version for counter in state.counters)
        return None

    def _domain_ids(self, key: str, rows: RowsOrAll = None) -> Ids:
        """Return each row's domain, as an index into the values of the label ``key``."""
        return self.table.take(self.table.label_column(key).ids_N, rows)

    # ---- filter --------------------------------------------------------------------------------------------------------------

    def pre_filter(self, pod: PodInfo) -> Prepared | Rejection | Skip:
        hard, _, _ = self._constraints_of(pod)
        if not hard.constraints:
            return SKIP
        domains = []
        for constraint, counter in zip(hard.constraints, hard.counters):
            is_eligible_N = eligible_N(self.table, hard.keys, constraint.honors_affinity, constraint.honors_taints, pod)
            domains.append(self.hard_domains(constraint, counter, is_eligible_N))
        return Prepared(HardState(pod, tuple(domains)))

    def hard_domains(self, constraint: Constraint, counter: Counts, is_eligible_N: Bools) -> HardDomains:
        """Sum the matching Pods of the eligible nodes per domain, and find the lowest sum."""
        id_count = len(self.table.label_column(constraint.key).values)
        domain_ids = self._domain_ids(constraint.key)[is_eligible_N]
        pod_counts = counter.dense(self.table.row_count)[is_eligible_N]
        count_V = np.bincount(domain_ids, weights=pod_counts, minlength=id_count).astype(np.int64)  # the float sums are exact below 2**53
        has_eligible_node_V = np.zeros(id_count, bool)
        has_eligible_node_V[domain_ids] = True
        has_min_domains = int(has_eligible_node_V.sum()) >= constraint.domain_count_min
        minimum = int(count_V[has_eligible_node_V].min()) if has_min_domains else 0
        return HardDomains(constraint, counter, count_V, has_eligible_node_V, minimum, is_eligible_N)

    def filter(self, state: HardState, rows: RowsOrAll) -> Ints:
        """Return a reason code for each row, or 0 if it passes."""
        codes = self.table.zeros(rows)
        for domains in state.domains:
            constraint = domains.constraint
            domain_ids = self._domain_ids(constraint.key, rows)
            # The Pod itself adds 1 only if it matches the constraint's selector (``is_self_matched``).
            skew_V = domains.count_V + int(constraint.is_self_matched) - domains.minimum  # the skew if the Pod joins the domain
            is_skewed_V = skew_V > constraint.max_skew
            # Label values that appeared after PreFilter count as not skewed.
            new_id_count = max(0, int(domain_ids.max(initial=0)) + 1 - len(is_skewed_V))
            is_skewed_V = np.append(is_skewed_V, np.zeros(new_id_count, bool))
            constraint_codes = np.where(is_skewed_V[domain_ids], SKEWED, 0)
            constraint_codes = np.where(domain_ids == 0, UNLABELLED, constraint_codes)
            codes = np.where(codes == 0, constraint_codes, codes)  # the first violated constraint gives the reason
        return codes

    def filter_row(self, state: HardState, row: int) -> int:
        constraints = tuple(domains.constraint for domains in state.domains)
        for constraint in constraints:
            labels = self.table.labels[row]
            if constraint.key not in labels:
                return UNLABELLED
            counts = self._reference_domain_counts(constraint, constraints, state.pod)
            minimum = 0 if len(counts) < constraint.domain_count_min else min(counts.values())
            if counts.get(labels[constraint.key], 0) + constraint.is_self_matched - minimum > constraint.max_skew:
                return SKEWED
        return 0

    def _reference_domain_counts(self, constraint: Constraint, all_constraints: tuple[Constraint, ...], pod: PodInfo) -> dict[str, int]:
        """Pods per domain, from the objects alone."""
        counts: dict[str, int] = {}
        for row in self.table.node_rows():
            labels = self.table.labels[row]
            if all(other.key in labels for other in all_constraints) and self._passes_inclusion_policies(constraint, pod, row):
                value = labels[constraint.key]
                counts[value] = counts.get(value, 0) + self._reference_row_count(constraint, pod.namespace, row)
        return counts

    def _passes_inclusion_policies(self, constraint: Constraint, pod: PodInfo, row: int) -> bool:
        node = self.table.nodes[row]
        assert node is not None
        if constraint.honors_affinity and not pod.facts.node_rules.required.match(self.table.labels[row], node["metadata"]["name"]):
            return False
        tolerations = pod.facts.spec.get("tolerations") or ()
        return not constraint.honors_taints or first_untolerated(taints_of(node), tolerations, REJECTING_EFFECTS) is None

    def _reference_row_count(self, constraint: Constraint, namespace: str, row: int) -> int:
        matches = Selector(constraint.counted(self.objects)).matches
        pods = self.table.pods[row].values()
        return sum(pod.namespace == namespace and not pod.is_terminating and matches(pod.labels) for pod in pods)

    def row_counts(self, state: HardState, row: int) -> tuple[int, ...]:
        """Return each constraint's Pod count on a row, before preemption or a nominated Pod changes the row's Pods."""
        return tuple(self._count_for_pod_changes(domains.constraint, state.pod.namespace, row) for domains in state.domains)

    def _count_for_pod_changes(self, constraint: Constraint, namespace: str, row: int) -> int:
        """Count a row's Pods as upstream's RemovePod does: terminating ones too, and all for an empty selector."""
        query = PodQuery((PodSelector(frozenset((namespace,)), constraint.requirements),))
        return self.table.index_of_pods.counter(query).at(row)

    def filter_changed(self, state: HardState, row: int, before: tuple[int, ...]) -> int:
        """Filter a row again after its Pods were changed. ``before`` is the earlier result of ``row_counts``."""
        for domains, count_before in zip(state.domains, before):
            constraint = domains.constraint
            domain_id = int(self._domain_ids(constraint.key)[row])
            if domain_id == 0:
                return UNLABELLED
            count_V = domains.count_V
            if domains.eligible_N[row]:
                count_V = count_V.copy()
                count_V[domain_id] += self._count_for_pod_changes(constraint, state.pod.namespace, row) - count_before
            has_min_domains = int(domains.has_eligible_node_V.sum()) >= constraint.domain_count_min
            minimum = int(count_V[domains.has_eligible_node_V].min()) if has_min_domains else 0
            if int(count_V[domain_id]) + constraint.is_self_matched - minimum > constraint.max_skew:
                return SKEWED
        return 0

    def rejection(self, state: Any, code: int) -> Rejection:
        return REJECTIONS[code]

    # ---- score ---------------------------------------------------------------------------------------------------------------

    def pre_score(self, pod: PodInfo, feasible_rows: Ints) -> SoftState | Skip:
        _, soft, _ = self._constraints_of(pod)
        constraints, counters, keys = soft  # ``keys`` are the topology labels that a node must have to be counted
        if not constraints:
            return SKIP
        scored_rows = feasible_rows[with_keys_N(self.table, keys)[feasible_rows]]
        count_CV, weights = [], []
        for constraint, counter in zip(constraints, counters):
            domain_count, count_V = self._soft_domains(constraint, counter, pod, keys, scored_rows)
            count_CV.append(count_V)
            weights.append(math.log(domain_count + 2))  # upstream's topologyNormalizingWeight
        return SoftState(pod, constraints, counters, tuple(count_CV), tuple(weights), bool(keys), feasible_rows)

    def _soft_domains(
        self, constraint: Constraint, counter: Counts, pod: PodInfo, keys: tuple[str, ...], scored_rows: Ints
    ) -> tuple[int, Any]:
        """Return the number of domains among ``scored_rows``, and the matching Pods per domain (None for the hostname key)."""
        if constraint.key == HOSTNAME:
            return len(scored_rows), None
        column = self.table.label_column(constraint.key)
        ids_N = self._domain_ids(constraint.key)
        # Nodes whose label is "" and nodes without the label form one domain, so count both under the id 0.
        empty_value_id = column.values.find("")
        if empty_value_id > 0:
            ids_N = np.where(ids_N == empty_value_id, 0, ids_N)
        scored_nodes_V = np.bincount(ids_N[scored_rows], minlength=1)
        domain_count = int((scored_nodes_V > 0).sum())
        is_eligible_N = eligible_N(self.table, keys, constraint.honors_affinity, constraint.honors_taints, pod)
        pod_counts = counter.dense(self.table.row_count)[is_eligible_N]
        count_V = np.bincount(ids_N[is_eligible_N], weights=pod_counts, minlength=len(column.values)).astype(np.int64)
        if empty_value_id > 0:
            count_V[empty_value_id] = count_V[0]
        return domain_count, count_V

    def matching_pods(self, state: SoftState) -> list[Ints]:
        """Return for each constraint the matching Pods in each row's domain, which an explanation shows."""
        return [
            counter.dense(self.table.row_count).copy() if count_V is None else count_V[self._domain_ids(constraint.key)]
            for constraint, counter, count_V in zip(state.constraints, state.counters, state.count_CV)
        ]

    def score(self, state: SoftState, rows: RowsOrAll) -> Ints:
        """Return each row's raw score, which grows with the matching Pods in its domains. ``normalize`` reverses the order."""
        index = self.table.index(rows)
        total = np.zeros(len(index), np.float64)
        lacks_key = np.zeros(len(index), bool)
        for constraint, counter, count_V, weight in zip(state.constraints, state.counters, state.count_CV, state.weights):
            ids = self._domain_ids(constraint.key, rows)
            counts = counter.dense(self.table.row_count)[index] if count_V is None else count_V[ids]
            constraint_scores = counts * weight + float(constraint.max_skew - 1)  # upstream's scoreForCount
            total = np.where(ids != 0, total + constraint_scores, total)
            lacks_key |= ids == 0
        whole = np.floor(total)
        scores = (whole + (total - whole >= 0.5)).astype(np.int64)  # round halves up, as Go's math.Round does
        return np.where(lacks_key, IGNORED, scores) if state.requires_all_keys else scores

    def score_row(self, state: SoftState, row: int) -> int:
        labels = self.table.labels[row]
        if state.requires_all_keys and any(constraint.key not in labels for constraint in state.constraints):
            return IGNORED
        total = 0.0
        for constraint in state.constraints:
            if constraint.key in labels:
                domain_count, count = self._reference_soft_domain(state, constraint, row)
                total += count * math.log(domain_count + 2) + float(constraint.max_skew - 1)
        return math.floor(total) + (total - math.floor(total) >= 0.5)  # round halves up

    def _reference_soft_domain(self, state: SoftState, constraint: Constraint, row: int) -> tuple[int, int]:
        """Return the number of domains among the feasible nodes, and the number of matching Pods in this row's domain."""
        keys = [each.key for each in state.constraints] if state.requires_all_keys else []
        labels_of, namespace = self.table.labels, state.pod.namespace
        scored = [other_row for other_row in state.feasible_rows.tolist() if all(key in labels_of[other_row] for key in keys)]
        if constraint.key == HOSTNAME:
            return len(scored), self._reference_row_count(constraint, namespace, row)
        scored_domains = dict.fromkeys(labels_of[other_row].get(constraint.key, "") for other_row in scored)
        value = labels_of[row][constraint.key]
        count = 0
        for other_row in self.table.node_rows():
            is_in_domain = labels_of[other_row].get(constraint.key, "") == value and all(key in labels_of[other_row] for key in keys)
            if is_in_domain and self._passes_inclusion_policies(constraint, state.pod, other_row):
                count += self._reference_row_count(constraint, namespace, other_row)
        return len(scored_domains), count

    def normalize(self, state: SoftState, scores: Ints) -> Ints:
        """Scale the scores to at most SCORE_MAX and reverse them, so that the emptiest domain gets the highest score."""
        valid_scores = scores[scores != IGNORED]
        if not len(valid_scores):
            return np.zeros_like(scores)
        lowest, highest = int(valid_scores.min()), int(valid_scores.max())
        if highest == 0:
            return np.where(scores == IGNORED, 0, SCORE_MAX)
        return np.where(scores == IGNORED, 0, SCORE_MAX * (highest + lowest - scores) // highest)

    # ---- events --------------------------------------------------------------------------------------------------------------

    def events(self) -> Mapping[ClusterEvent, Hint]:
        return {
            **dict.fromkeys((ASSIGNED_POD_LABEL, POD_LABEL), self._hint_for_pod_labels),
            **dict.fromkeys((ASSIGNED_POD_ADD, ASSIGNED_POD_DELETE), self._hint_for_pod),
            **dict.fromkeys((NODE_ADD, NODE_DELETE, NODE_LABEL, NODE_TAINT), self._hint_for_node),
            POD_TOLERATION: lambda pod, old, new: any(constraint.honors_taints for constraint in self._hard_constraints(pod)),
        }

    def _hint_for_pod(self, pod: PodInfo, old: Any, new: Any) -> bool:
        """Queueing hint: a hard constraint selects the added or deleted Pod."""
        return any(self._selected_by_constraint(pod, old or new))

    def _hint_for_pod_labels(self, pod: PodInfo, old: Any, new: Any) -> bool:
        """Queueing hint: new labels change whether a hard constraint selects the Pod."""
        return self._selected_by_constraint(pod, old) != self._selected_by_constraint(pod, new)

    def _selected_by_constraint(self, pod: PodInfo, other: Any) -> list[bool]:
        """Return, for each hard constraint of ``pod``, whether it selects the Pod object ``other``."""
        metadata = other["metadata"]
        is_same_namespace = (metadata.get("namespace") or "default") == pod.namespace
        labels = metadata.get("labels") or {}
        return [is_same_namespace and Selector(constraint.requirements).matches(labels) for constraint in self._hard_constraints(pod)]

    def _hint_for_node(self, pod: PodInfo, old: Any, new: Any) -> bool:
        """Queueing hint: a node with all topology keys was added or deleted, or its values or taints changed."""
        keys = [constraint.key for constraint in self._hard_constraints(pod)]
        before, after = _label_values(old, keys), _label_values(new, keys)
        had_keys = old is not None and None not in before
        has_keys = new is not None and None not in after
        if had_keys and has_keys:
            return before != after or taints_of(old) != taints_of(new)
        return had_keys != has_keys


def _label_values(node: Any, keys: Sequence[str]) -> tuple[str | None, ...]:
    """Return a Node's value of each label, with None for a missing label. ``node`` may be None."""
    labels = ((node or {}).get("metadata") or {}).get("labels") or {}
    return tuple(labels.get(key) for key in keys)


PLUGIN = PodTopologySpread
