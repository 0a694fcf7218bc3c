"""The spread constraints and affinity terms of a waiting gang, in a form that is equal for gangs which differ only in their own labels."""

from collections.abc import Hashable, Sequence

import numpy as np

from kubesim.scheduler.backlog.needs import ANY_NUMBER, Need, Room
from kubesim.scheduler.framework.contract import Handle
from kubesim.scheduler.state import (
    HARD,
    REQUIRED_AFFINITY,
    REQUIRED_ANTI_AFFINITY,
    SOFT,
    AffinityTerm,
    NodeTable,
    Objects,
    PodInfo,
    PodQuery,
    PodSelector,
    as_incoming_term,
    compile_constraints,
    namespace_set,
)

Rule = tuple[str, Hashable, PodSelector]  # (HARD, SOFT or the kind of a term; its other fields; the Pods that it selects)


class OwnNode(Need):
    """A node without another such member. The nodes that lack the topology key are exempt."""

    def __init__(self, table: NodeTable, objects: Objects, topology_key: str) -> None:
        super().__init__(table, objects, topology_key)
        self._topology_key = topology_key

    def _find_room(self) -> Room:
        has_key_N = self._table.take(self._table.label_column(self._topology_key).ids_N, None) != 0
        return np.where(has_key_N, np.uint8(1), ANY_NUMBER)


class GangRelations:
    """The rules by which the members of one gang depend on each other, and on *outsiders*: the Pods that are on nodes.

    Attributes:
        own_selectors: The selectors that match no outsider.
        has_relations: Whether a member has a rule, or the term of an outsider or of a nominated Pod may select it.
        has_outsiders: Whether a selector matches an outsider, or an outsider's anti-affinity selects a member.
        attracts: Whether one more Pod on a node can make a member fit, by required affinity or by hard spread.
    """

    def __init__(self, members: Sequence[PodInfo], handle: Handle) -> None:
        self._table, self._objects = handle.table, handle.objects
        self._rules = {pod.uid: self._rules_of(pod) for pod in members}
        self._repelling = {pod.uid: self._repelling_terms(pod) for pod in members}
        all_rules = [rule for rules in self._rules.values() for rule in rules]
        self._selectors = list(dict.fromkeys(selector for _, _, selector in all_rules))
        self.own_selectors = [each for each in self._selectors if not self._table.index_of_pods.counter(PodQuery((each,))).size]
        is_repelled = any(self._repelling.values())
        self.has_relations = bool(all_rules or self._table.index_of_pods.counts_by_term)
        self.has_outsiders = is_repelled or len(self.own_selectors) < len(self._selectors)
        self.has_hard_spread = any(kind == HARD for kind, _, _ in all_rules)
        self.attracts = any(kind in (HARD, REQUIRED_AFFINITY) for kind, _, _ in all_rules)

    def _rules_of(self, pod: PodInfo) -> list[Rule]:
        rules: list[Rule] = []
        for term in pod.facts.terms(pod.namespace):
            rules.append((term.kind, (term.topology_key, term.weight), as_incoming_term(term, self._objects).selector))
        for action in (HARD, SOFT):
            for constraint in compile_constraints(pod.facts.spec.get("topologySpreadConstraints") or (), action, pod.labels):
                selector = PodSelector(namespace_set(pod.namespace), constraint.counted(self._objects))
                rules.append((action, constraint._replace(requirements=None), selector))
        return rules

    def _repelling_terms(self, pod: PodInfo) -> frozenset[AffinityTerm]:
        entries = self._table.index_of_pods.terms_selecting(pod.namespace, pod.labels, self._objects.namespace_labels(pod.namespace))
        return frozenset(entry.term for entry in entries if entry.size and entry.term.kind == REQUIRED_ANTI_AFFINITY)

    def traits_of(self, pod: PodInfo) -> Hashable:
        """Return a member's rules, with positions in place of the ``own_selectors``, and what selects the member."""
        rules = []
        for kind, fields, selector in self._rules[pod.uid]:
            rules.append((kind, fields, self._selectors.index(selector), None if selector in self.own_selectors else selector))
        selected_by = [selector.matches(pod.namespace, pod.labels) for selector in self._selectors]
        return tuple(rules), tuple(selected_by), self._repelling[pod.uid]

    def needs_of(self, pod: PodInfo) -> list[Need]:
        """Return the needs of a member whose anti-affinity selects the member itself."""
        namespace_labels = self._objects.namespace_labels(pod.namespace)
        terms = [term for term in pod.facts.terms(pod.namespace) if term.kind == REQUIRED_ANTI_AFFINITY]
        keys = [term.topology_key for term in terms if term.matches(pod.namespace, pod.labels, namespace_labels)]
        return [OwnNode(self._table, self._objects, key) for key in keys]
