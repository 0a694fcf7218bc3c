"""Pod counts per node for topology spread and Pod affinity, updated as Pods are added and removed.

There are three kinds of count, each with one value per row:

- A ``LabelGroup`` counts the Pods with the same namespace, labels and terminating state. It is unrelated to the PodGroup API object.
- A ``Counter`` counts the Pods that match a ``PodQuery``. Each group lists the counters whose query it matches.
- A ``TermCounts`` counts the Pods that have one affinity or anti-affinity term. ``PodIndex.counts_by_term`` maps each term to these counts.

Counts are stored sparsely (``_core/scheduler/counts``), and their ``size`` is 0 when they count no Pod. They equal those that upstream
computes in each PreFilter.
"""

from functools import lru_cache
from typing import Any, NamedTuple

from kubesim._core.scheduler.pod_counts import PodCounts
from kubesim.api.selectors import Requirement, selector_of
from kubesim.types import Labels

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
        return namespace in self.namespaces or selector_of(self.namespace_requirements).matches(namespace_labels)


class PodIndex(PodCounts):
    """The compiled counts of one node table, with a check of them."""

    __slots__ = ()

    def __init__(self) -> None:
        super().__init__(selector_of, SWEEP_MIN)

    def check(self, pods_by_row: list[Any]) -> None:
        """Compare every count with one rebuilt from ``pods_by_row``, which has each Pod's (group key, terms). Raises AssertionError."""
        assert self.groups.keys() == {key for pods in pods_by_row for key, _ in pods}
        for (selectors, counts_terminating), counter in self.counters.items():
            query = PodQuery(tuple(map(PodSelector._make, selectors)), counts_terminating)  # compiled code passes plain tuples
            counts = [sum(query.matches(key) for key, _ in pods) for pods in pods_by_row]
            assert counter.dense(len(counts)).tolist() == counts, query
        for term, term_counts in self.counts_by_term.items():
            counts = [sum(terms.count(term) for _, terms in pods) for pods in pods_by_row]
            assert term_counts.dense(len(counts)).tolist() == counts, term
