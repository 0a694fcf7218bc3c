"""Karpenter's implementation of topology spread and Pod affinity, for one batch of Pods.

Each spread constraint or required (anti-)affinity term is a ``Rule``, whose ``Group`` counts the selected Pods by domain. For example, a
spread over zones with maxSkew 1 may count {a: 2, b: 1}, so that the next Pod must go to b. For each Pod, the batch gets its
``constraints``, tests existing nodes or *claims* (planned nodes) against them, and reports the placement to ``add_to_row`` or
``add_to_claim``. This differs from kube-scheduler, so Karpenter can leave Pods pending or launch too many nodes.

A ``Variant`` is a Pod's requirements after dropping some of its preferences. ``_N`` arrays have an entry for each row that existed when the
batch began.

Upstream: provisioning/scheduling/topology.go.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cached_property
from typing import NamedTuple

import numpy as np

from kubesim.api.memo import evict_if_full
from kubesim.api.node_labels import HOSTNAME
from kubesim.api.selectors import selector_of
from kubesim.autoscaler.karpenter.catalogue import Catalogue
from kubesim.autoscaler.karpenter.claims import Claim
from kubesim.autoscaler.karpenter.node_pools import taints_of
from kubesim.autoscaler.karpenter.preferences import SPREADS, Relaxations, Tolerations, Variant, tolerates_all
from kubesim.autoscaler.karpenter.requirements import Requirements, current_key
from kubesim.autoscaler.karpenter.topology_groups import Counts, DomainGroup, Flags, Group, HostGroup, IncomingPod, Kind, Rule
from kubesim.autoscaler.records import READY, UNREADY, Pod
from kubesim.autoscaler.view import View
from kubesim.kernel.rng import Stream
from kubesim.scheduler.state import (
    HARD,
    REQUIRED_ANTI_AFFINITY,
    SPEC_CACHE_ENTRIES_MAX,
    AffinityTerm,
    GroupKey,
    PodQuery,
    PodSelector,
    compile_constraints,
    namespace_set,
)
from kubesim.types import Labels, Object


class Constraint(NamedTuple):
    """A group that restricts where a Pod may go, with the properties of that Pod that the group needs."""

    group: Group
    incoming: IncomingPod


class _Alike:
    """The Pods of a batch that selectors cannot tell apart, and the groups that concern them."""

    __slots__ = ("constraints", "inverse_groups", "key", "labels", "own_groups", "pods", "selecting_groups")

    def __init__(self, key: GroupKey, labels: Labels) -> None:
        self.key, self.labels = key, labels  # the key is (namespace, label pairs, is terminating)
        self.pods: list[Pod] = []
        self.selecting_groups: list[Group] = []
        self.inverse_groups: list[Group] = []  # those that select these Pods
        self.own_groups: dict[Variant, list[Group]] = {}
        self.constraints: dict[Variant, list[Constraint]] = {}


class Topology:
    """The groups for the rules of a batch's Pods.

    Anti-affinity also works in reverse: a Pod must avoid the domains of the Pods whose terms select it. So each such term has an
    *inverse* group, which counts the Pods that have the term.

    Create it before any Pod is moved in the node table.

    Args:
        view: The autoscaler's copy of the cluster. Its ``table`` is the node table, and ``at`` maps a row to its node.
        pods: The batch's Pods. Bound ones are not counted on their current nodes.
        relaxations: Gives the variants of each Pod, the strictest first.
        catalogues: What each NodePool can launch. They contribute the domains that have no node yet.
        leaving: The rows of the nodes that would be removed. They contribute no domains.
        make_stream: Returns the random stream that breaks ties between domains.

    Attributes:
        has_broken_tie: Whether a tie was broken at random, so that another batch may decide differently.
    """

    def __init__(
        self,
        view: View,
        pods: Sequence[Pod],
        relaxations: Relaxations,
        catalogues: Sequence[Catalogue],
        leaving: Iterable[int],
        make_stream: Callable[[], Stream],
    ) -> None:
        self._view, self._catalogues, self._make_stream = view, catalogues, make_stream
        self._known_rules = relaxations.known_rules
        self._row_count = view.table.row_count
        self.has_broken_tie = False
        phase_N = view.columns.phase_N[: self._row_count]
        self._exists_N = (phase_N >= READY).astype(np.int64)  # ready, unready or being deleted; not only planned or still starting
        self._is_active_N = (phase_N == READY) | (phase_N == UNREADY)
        self._is_active_N[list(leaving)] = False
        self._alikes: dict[GroupKey, _Alike] = {}
        self._alike_of: dict[Pod, _Alike] = {}
        self._alikes_by_label: defaultdict[tuple[str, str], list[_Alike]] = defaultdict(list)
        for pod in pods:
            if (alike := self._alikes.get(key := pod.info.group_key())) is None:
                alike = self._alikes[key] = _Alike(key, pod.info.labels)
                for pair in key[1]:
                    self._alikes_by_label[pair].append(alike)
            alike.pods.append(pod)
            self._alike_of[pod] = alike
        self._selected: dict[PodSelector, list[_Alike]] = {}
        self._counts: dict[PodSelector, Counts] = {}
        self._groups: dict[Rule, Group] = {}
        self._counted: dict[object, Flags] = {}  # this and the next are the same for most rules
        self._domains: dict[object, set[str]] = {}
        inverse_terms = {} if relaxations.waives_anti_affinity else self._anti_affinity_terms(pods)
        self._inverse_groups = {term: self._inverse_group(term, owners) for term, owners in inverse_terms.items()}
        for group in self._inverse_groups.values():
            for alike in self._selected_by(group.rule.selector):
                alike.inverse_groups.append(group)
        for pod, alike in self._alike_of.items():  # create the groups now, so that they count all placements
            if not pod.has_simple_constraints:
                self._groups_of(alike, relaxations.of(pod)[0])

    @property
    def is_empty(self) -> bool:
        """Whether no rule applies to any Pod of the batch."""
        return not (self._groups or self._inverse_groups)

    # ---- queries -------------------------------------------------------------------------------------------------------------

    def constraints(self, pod: Pod, variant: Variant) -> list[Constraint]:
        """Return a Pod's constraints: the groups of its own rules, and the inverse groups that select it."""
        alike = self._alike_of[pod]
        if variant.topology is None and not alike.inverse_groups:
            return []
        if variant not in alike.constraints:
            # ``variant.strict`` has the node labels that the Pod requires, without those that it only prefers.
            alike.constraints[variant] = [
                Constraint(group, IncomingPod(group.rule.selector.matches(alike.key[0], alike.labels), variant.strict))
                for group in self._groups_of(alike, variant) + alike.inverse_groups
            ]
        return alike.constraints[variant]

    def narrowed(self, claim: Claim, requirements: Requirements, constraints: Sequence[Constraint]) -> Requirements | Constraint:
        """Return a claim's requirements plus the domains that a Pod needs, or else the constraint that rejects the claim.

        Each group picks its domains independently of the others.
        """
        narrowed = requirements
        for constraint in constraints:
            domain_requirements = constraint.group.requirements_for_claim(constraint.incoming, claim, requirements, self._break_tie)
            if domain_requirements is None:
                return constraint
            if domain_requirements:
                narrowed = narrowed.plus(domain_requirements)
        return narrowed

    def _break_tie(self, domains: Sequence[str]) -> str:
        if len(domains) == 1:
            return domains[0]
        self.has_broken_tie = True
        return self._stream.choice(domains)

    @cached_property
    def _stream(self) -> Stream:
        return self._make_stream()

    # ---- placements ----------------------------------------------------------------------------------------------------------

    def add_to_row(self, pod: Pod, row: int) -> None:
        """Count a Pod that was placed on an existing or starting node."""
        for group in self._groups_counting(pod):
            group.add_to_row(row)

    def add_to_claim(self, pod: Pod, claim: Claim) -> None:
        """Count a Pod that was added to a claim."""
        for group in self._groups_counting(pod):
            if _counts_on_claim(group.rule, claim):
                group.add_to_claim(claim, claim.requirements)

    def _groups_counting(self, pod: Pod) -> list[Group]:
        """Return the groups that count a Pod: those that select it, and the inverse groups of its own anti-affinity terms."""
        groups = self._alike_of[pod].selecting_groups
        if not (pod.facts.has_pod_terms and self._inverse_groups):
            return groups
        return groups + [self._inverse_groups[term] for term in _required_anti_terms(pod)]

    def _selected_by(self, selector: PodSelector) -> list[_Alike]:
        """Return the batch's Pods that a selector matches. Only those with its rarest required label are tried."""
        if (selected := self._selected.get(selector)) is None:
            labelled = (self._alikes_by_label[pair] for pair in selector_of(selector.requirements).pairs)
            candidates = min(labelled, key=len, default=self._alikes.values())
            selected = self._selected[selector] = [each for each in candidates if selector.matches(each.key[0], each.labels)]
        return selected

    # ---- making groups -------------------------------------------------------------------------------------------------------

    def _groups_of(self, alike: _Alike, variant: Variant) -> list[Group]:
        """Return the groups of a Pod's own rules."""
        if variant.topology is None:
            return []
        if variant not in alike.own_groups:
            key = variant, alike.key, self._view.engine.filters.namespace_version  # namespace selectors are expanded in a rule
            if (rules := self._known_rules.get(key)) is None:
                evict_if_full(self._known_rules, SPEC_CACHE_ENTRIES_MAX)
                rules = self._known_rules[key] = list(self._rules(alike, variant, variant.topology))
            alike.own_groups[variant] = [self._group(rule, variant.tolerations) for rule in rules]
        return alike.own_groups[variant]

    def _rules(self, alike: _Alike, variant: Variant, spec: Object) -> Iterator[Rule]:
        """Yield a Pod's spread constraints, then its affinity and anti-affinity terms, as far as the variant requires them."""
        namespace = alike.key[0]
        for each in compile_constraints(spec[SPREADS], HARD, alike.labels):
            selector = PodSelector(namespace_set(namespace), each.requirements)
            node_filter = variant.node_filter if each.honors_affinity else None  # nodeAffinityPolicy
            tolerations = variant.tolerations if each.honors_taints else None  # nodeTaintsPolicy
            key = current_key(each.key)  # replaces a deprecated label key
            yield Rule(Kind.SPREAD, key, selector, each.max_skew, each.domain_count_min, node_filter, tolerations)
        for kind, field in ((Kind.AFFINITY, "podAffinity"), (Kind.ANTI_AFFINITY, "podAntiAffinity")):
            for term in self._view.engine.filters.required_terms(spec, namespace, field):
                yield Rule(kind, current_key(term.topology_key), term.selector)

    def _group(self, rule: Rule, tolerations: Tolerations) -> Group:
        """Return the group of a rule, and create it on first use.

        As upstream, a group that is first needed for a later variant starts from the cluster's counts and misses this batch's placements.
        """
        if (group := self._groups.get(rule)) is None:
            if (filters := (rule.node_filter, rule.tolerations)) not in self._counted:
                self._counted[filters] = self._counted_N(rule)
            is_counted_N = self._counted[filters]
            count_N = self._count_N(rule.selector) * is_counted_N
            domain_tolerations = rule.tolerations if rule.kind is Kind.SPREAD else tolerations
            group = self._groups[rule] = self._make_group(rule, count_N, is_counted_N, domain_tolerations)
            for alike in self._selected_by(rule.selector):
                alike.selecting_groups.append(group)
        return group

    def _make_group(
        self, rule: Rule, count_N: Counts, is_counted_N: Flags, tolerations: Tolerations | None, includes_nodes: bool = True
    ) -> Group:
        """Create a group. Its domains come from the NodePools that ``tolerations`` allow, and with ``includes_nodes`` from the nodes."""
        if rule.key == HOSTNAME:
            return HostGroup(rule, count_N, is_counted_N)
        column = self._view.table.label_column(rule.key)
        if (key := (rule.key, rule.node_filter, rule.tolerations, tolerations, includes_nodes)) not in self._domains:
            catalogues = (each for each in self._catalogues if tolerations is None or tolerates_all(tolerations, each.taints))
            domains = self._domains[key] = {domain for each in catalogues for domain in each.domains(rule.key)}
            if includes_nodes:
                value_id_N = column.ids_N[: self._row_count]  # each node's value of the label, as an index into ``column.values``
                value_ids = np.unique(value_id_N[self._is_active_N & is_counted_N]).tolist()
                domains.update(filter(None, map(column.values.__getitem__, value_ids)))  # the filter drops the absent label
        return DomainGroup(rule, count_N, is_counted_N, column, self._domains[key])

    def _counted_N(self, rule: Rule) -> Flags:
        """Return a mask of the nodes whose Pods count for a rule."""
        is_counted_N = np.ones(self._row_count, bool)
        if rule.node_filter is not None:
            is_counted_N &= rule.node_filter.match_rows(self._view.table, rows=None)[: self._row_count]  # None means all rows
        if rule.tolerations is not None:
            for row, node in self._view.at.items():
                is_counted_N[row] &= tolerates_all(rule.tolerations, taints_of((node.obj.get("spec") or {}).get("taints")))
        return is_counted_N

    def _count_N(self, selector: PodSelector) -> Counts:
        """Return the number of selected Pods on each node, excluding terminating Pods and the Pods of the batch."""
        if selector not in self._counts:
            query = PodQuery((selector,), counts_terminating=False)
            batch_pods = (pod for alike in self._selected_by(selector) if not alike.key[2] for pod in alike.pods)
            selected_N = self._view.table.index_of_pods.counter(query).dense(self._row_count)
            self._counts[selector] = self._subtract_pods(selected_N, batch_pods)
        return self._counts[selector]

    def _subtract_pods(self, count_N: Counts, batch_pods: Iterable[Pod]) -> Counts:
        """Return the counts per node without the bound Pods among ``batch_pods``, and with 0 for nodes that do not exist yet."""
        left_N: Counts = count_N * self._exists_N
        for pod in batch_pods:
            if pod.node is not None:
                left_N[pod.node.row] -= 1
        return left_N

    def _anti_affinity_terms(self, pods: Sequence[Pod]) -> dict[AffinityTerm, list[Pod]]:
        """Return the required anti-affinity terms that matter to the batch, each with those Pods of the batch that have it.

        A term matters if a Pod of the batch has it, or if another Pod has it and it selects a Pod of the batch.
        """
        index, queries = self._view.table.index_of_pods, self._view.engine.filters
        terms: dict[AffinityTerm, list[Pod]] = {}
        if index.counts_by_term:  # for each affinity term in the cluster, the per-node counts of the Pods that have it
            for (namespace, _, _), alike in self._alikes.items():
                for each in index.terms_selecting(namespace, alike.labels, queries.namespace_labels(namespace)):
                    if each.size and each.term.kind == REQUIRED_ANTI_AFFINITY:
                        terms[each.term] = []
        for pod in pods:
            if pod.facts.has_pod_terms:
                for term in _required_anti_terms(pod):
                    terms.setdefault(term, []).append(pod)
        return terms

    def _inverse_group(self, term: AffinityTerm, owners: list[Pod]) -> Group:
        """Create the group that counts the Pods that have an anti-affinity term. ``owners`` are those of them that are in the batch."""
        rule = Rule(Kind.ANTI_AFFINITY, current_key(term.topology_key), self._view.engine.filters.incoming_term(term).selector)
        term_counts = self._view.table.index_of_pods.counts_by_term.get(term)
        with_term_N = np.zeros(self._row_count, np.int64) if term_counts is None else term_counts.dense(self._row_count)
        count_N = self._subtract_pods(with_term_N, owners)
        tolerations = owners[0].facts.node_rules.tolerations if owners else None
        return self._make_group(rule, count_N, np.ones(self._row_count, bool), tolerations, includes_nodes=False)


def _required_anti_terms(pod: Pod) -> list[AffinityTerm]:
    return [term for term in pod.facts.terms(pod.info.namespace) if term.kind == REQUIRED_ANTI_AFFINITY]


def _counts_on_claim(rule: Rule, claim: Claim) -> bool:
    """Return whether Pods on this claim count for a rule, given the rule's tolerations and node filter."""
    if rule.tolerations is not None and not tolerates_all(rule.tolerations, claim.catalogue.taints):
        return False
    if rule.node_filter is None:
        return True
    labels, terms = rule.node_filter
    # The nodeSelector (``labels``) must be satisfiable together with at least one of the node affinity terms, if there are any.
    return any(all(map(claim.requirements.may_match, (*labels, *term))) for term in terms or [()])
