"""Pod counts per node for topology spread and Pod affinity, updated as Pods are added and removed.

There are three kinds of count, each with one value per row (a node's index in the node table):

- A ``LabelGroup`` counts the Pods with the same namespace, labels and terminating state. It is unrelated to the PodGroup API object.
- A ``Counter`` counts the Pods that match a ``PodQuery``. Each group lists the counters whose query it matches.
- A ``TermCounts`` counts the Pods that have one affinity or anti-affinity term. ``PodIndex.counts_by_term`` maps each term to these counts.

Counts are stored sparsely (``_core/scheduler/counts``), and their ``size`` is 0 when they count no Pod. They equal those that upstream
computes in each PreFilter.
"""

from collections.abc import Mapping
from functools import lru_cache
from typing import Any, NamedTuple

from kubesim._core.scheduler.counts import Counter, LabelGroup, TermCounts
from kubesim.api.selector_index import SelectorIndex
from kubesim.api.selectors import Requirement, selector_of

Labels = Mapping[str, str]
Requirements = tuple[Requirement, ...] | None  # None matches nothing
SWEEP_MIN = 2048  # ``sweep`` does nothing while there are fewer counters and term counts than this
Pair = tuple[str, str]  # a label and its value
GroupKey = tuple[str, tuple[Pair, ...], bool]  # (namespace, labels, is terminating)


@lru_cache(4096)
def namespace_set(namespace: str) -> frozenset[str]:
    """The set of one namespace, shared by all selectors in it."""
    return frozenset((namespace,))


class PodSelector(NamedTuple):
    """A label selector with its namespaces; None stands for all. Hashable, so Pods of one template share counters."""

    namespaces: frozenset[str] | None
    requirements: Requirements

    def matches(self, namespace: str, labels: Labels) -> bool:
        """Return whether a Pod with this namespace and these labels is selected."""
        if self.namespaces is not None and namespace not in self.namespaces:
            return False
        return selector_of(self.requirements).matches(labels)


class PodQuery(NamedTuple):
    """What a counter counts: the Pods that match every selector."""

    selectors: tuple[PodSelector, ...]
    counts_terminating: bool = True

    def matches(self, key: GroupKey) -> bool:
        """Whether the Pods of a group count."""
        namespace, pairs, is_terminating = key
        labels = dict(pairs)
        return (self.counts_terminating or not is_terminating) and all(each.matches(namespace, labels) for each in self.selectors)


class AffinityTerm(NamedTuple):
    """One PodAffinityTerm of an existing Pod.

    ``kind`` is required affinity, required anti-affinity or preferred. The ``weight`` of a preferred term is negative for anti-affinity.
    """

    kind: str
    topology_key: str
    namespaces: frozenset[str]
    namespace_requirements: Requirements
    requirements: Requirements
    weight: int = 0

    def matches(self, namespace: str, labels: Labels, namespace_labels: Labels) -> bool:
        """Return whether the term selects a Pod."""
        return self.applies_to_namespace(namespace, namespace_labels) and selector_of(self.requirements).matches(labels)

    def applies_to_namespace(self, namespace: str, namespace_labels: Labels) -> bool:
        """Return whether the term applies to a namespace."""
        return namespace in self.namespaces or selector_of(self.namespace_requirements).matches(namespace_labels)


class PodIndex:
    """All groups, counters and term counts of one node table.

    They are indexed by label, so the Pods of a new workload need not be compared with the selectors of all other workloads.
    """

    def __init__(self) -> None:
        self.term_epoch = 0  # grows when ``counts_by_term`` changes
        self.generation = 0  # grows when ``sweep`` drops counts; code that keeps a reference to one must then look it up again
        self.has_counters = False  # while this is false, compiled code (residents.pyx) updates ``groups`` without calling ``add``
        self._sweep_threshold = SWEEP_MIN
        self.counts_by_term: dict[AffinityTerm, TermCounts] = {}
        self.groups: dict[GroupKey, LabelGroup] = {}
        self._groups_by_label: dict[str, dict[str, dict[GroupKey, LabelGroup]]] = {}  # label -> value -> groups; only for queried labels
        self._counters: dict[PodQuery, Counter] = {}
        self._counters_by_selector: SelectorIndex[Counter] = SelectorIndex()  # by their first selector
        self._term_counts_by_selector: SelectorIndex[TermCounts] = SelectorIndex()

    def add(self, row: int, key: GroupKey, terms: tuple[AffinityTerm, ...], sign: int = 1) -> None:
        """Count a Pod on a row, or remove it with ``sign=-1``. O(matching counters + its terms)."""
        group = self.groups.get(key) or self._new_group(key)
        group.add(row, sign)
        for counter in group.counters:
            counter.add(row, sign)
        for term in terms:
            self.counts_of_term(term).add(row, sign)
        if not group.size:
            self._drop_group(key)

    def _new_group(self, key: GroupKey) -> LabelGroup:
        group = self.groups[key] = LabelGroup()
        if self._counters:
            namespace, labels, is_terminating = key
            for counter in self._counters_by_selector.selecting(namespace, dict(labels)):
                query = counter.query
                # The index has already matched the query's first selector.
                if (len(query.selectors) == 1 and not is_terminating) or query.matches(key):
                    group.counters += (counter,)
            for label, value in labels:
                if label in self._groups_by_label:
                    self._groups_by_label[label].setdefault(value, {})[key] = group
        return group

    def _drop_group(self, key: GroupKey) -> None:
        del self.groups[key]
        _, labels, _ = key
        for label, value in labels:
            if (by_value := self._groups_by_label.get(label)) is not None:
                del by_value[value][key]
                if not by_value[value]:
                    del by_value[value]

    def _groups_with(self, label: str, value: str) -> Mapping[GroupKey, LabelGroup]:
        by_value = self._groups_by_label.get(label)
        if by_value is None:
            by_value = self._groups_by_label[label] = {}
            for key, group in self.groups.items():
                _, labels, _ = key
                if (group_value := dict(labels).get(label)) is not None:
                    by_value.setdefault(group_value, {})[key] = group
        return by_value.get(value, {})

    def counts_of_term(self, term: AffinityTerm) -> TermCounts:
        """Return the counts of the Pods that have this term, creating empty counts for a new term."""
        counts = self.counts_by_term.get(term)
        if counts is None:
            counts = self.counts_by_term[term] = TermCounts(term)
            # A term with a namespace selector may apply anywhere, so it is indexed under all namespaces (None).
            namespaces = term.namespaces if term.namespace_requirements is None else None
            self._term_counts_by_selector.set(counts, selector_of(term.requirements), namespaces)
            self.term_epoch += 1
        return counts

    def term_count(self, namespace: str, labels: Labels) -> int:
        """Return how many known terms may select a Pod with this namespace and these labels. It grows with each new such term."""
        return len(self._term_counts_by_selector.candidates(namespace, labels))

    def terms_selecting(self, namespace: str, labels: Labels, namespace_labels: Labels) -> list[TermCounts]:
        """Return the counts of each term that selects a Pod with this namespace and these labels, the oldest term first."""
        selecting = self._term_counts_by_selector.selecting(namespace, labels)
        return [each for each in selecting if each.term.applies_to_namespace(namespace, namespace_labels)]

    def counter(self, query: PodQuery) -> Counter:
        """Return the counter of a query. The first call visits the groups that have the query's rarest label; later ones are O(1)."""
        counter = self._counters.get(query)
        if counter is None:
            counter = self._counters[query] = Counter(query)
            self.has_counters = True
            namespaces, requirements = query.selectors[0]
            selector = selector_of(requirements)
            self._counters_by_selector.set(counter, selector, namespaces)
            # ``selector.pairs`` has the (label, value) pairs that every selected Pod must have.
            candidates = min([self.groups, *[self._groups_with(*pair) for pair in selector.pairs]], key=len)
            for key, group in candidates.items():
                if query.matches(key):
                    group.counters += (counter,)
                    counter.add_all(group)
        return counter

    def sweep(self) -> None:
        """Drop the empty counters and term counts if they are the majority. Call it before a scheduling cycle. Amortized O(1)."""
        total = len(self._counters) + len(self.counts_by_term)
        if total < self._sweep_threshold:
            return
        queries = [query for query, counter in self._counters.items() if not counter.size]
        terms = [term for term, counts in self.counts_by_term.items() if not counts.size]
        if 2 * (len(queries) + len(terms)) > total:
            for query in queries:
                self._counters_by_selector.remove(self._counters.pop(query))
            for term in terms:
                self._term_counts_by_selector.remove(self.counts_by_term.pop(term))
            self.generation += 1
            self.term_epoch += 1
        self._sweep_threshold = max(SWEEP_MIN, 2 * (len(self._counters) + len(self.counts_by_term)))

    def check(self, pods_by_row: list[Any]) -> None:
        """Compare every count with one rebuilt from ``pods_by_row``, which has each Pod's (group key, terms). Raises AssertionError."""
        assert self.groups.keys() == {key for pods in pods_by_row for key, _ in pods}
        for query, counter in self._counters.items():
            counts = [sum(query.matches(key) for key, _ in pods) for pods in pods_by_row]
            assert counter.dense(len(counts)).tolist() == counts, query
        for term, term_counts in self.counts_by_term.items():
            counts = [sum(terms.count(term) for _, terms in pods) for pods in pods_by_row]
            assert term_counts.dense(len(counts)).tolist() == counts, term
