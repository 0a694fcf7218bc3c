"""Karpenter's topology groups, which enforce topology spread constraints, Pod affinity and Pod anti-affinity.

A *domain* is one value of a topology label, such as a zone or a hostname. A group counts, by domain, the Pods that one spread constraint or
affinity term selects. From those counts it decides where the next Pod may go: on which existing nodes, and on which *claims* (NodeClaims,
the nodes that Karpenter plans to launch). ``topology.py`` creates the groups.

An array whose name ends in ``_N`` has one element for each node that existed when the batch of pending Pods began. ``count_N`` is the
number of selected Pods on each node, and ``is_counted_N`` is whether the Pods on that node count at all.

Upstream: provisioning/scheduling/topologygroup.go.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Sequence
from enum import StrEnum
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from kubesim.autoscaler.karpenter.preferences import Tolerations
from kubesim.autoscaler.karpenter.requirements import Requirements
from kubesim.scheduler.state import LabelColumn, PodSelector, Required, Requirement

Flags = NDArray[np.bool_]
Counts = NDArray[np.int64]
TieBreaker = Callable[[Sequence[str]], str]  # picks one of the domains at random


class Kind(StrEnum):
    """The kinds of rule, with upstream's names."""

    SPREAD = "topology spread"
    AFFINITY = "pod affinity"
    ANTI_AFFINITY = "pod anti-affinity"


class Rule(NamedTuple):
    """A spread constraint or affinity term. Pods with equal rules share a group.

    Only Pods on nodes that ``node_filter`` and ``tolerations`` allow are counted. None allows all nodes.
    """

    kind: Kind
    key: str  # topologyKey
    selector: PodSelector
    max_skew: int = 0
    domain_count_min: int = 0  # minDomains
    node_filter: Required | None = None
    tolerations: Tolerations | None = None


class IncomingPod(NamedTuple):
    """The Pod being placed.

    ``is_selected`` is whether the group's selector matches it, in which case it adds 1 to the count of its domain. ``strict`` has its node
    requirements without the preferred ones.
    """

    is_selected: bool
    strict: Requirements


class HostGroup:
    """A group whose domains are hostnames. A new claim is always an empty domain, so the minimum count of a spread is 0."""

    def __init__(self, rule: Rule, count_N: Counts, is_counted_N: Flags) -> None:
        self.rule, self._count_N, self._is_counted_N = rule, count_N, is_counted_N
        self._count_by_claim: Counter[Hashable] = Counter()
        self._is_empty = not count_N.any()

    def _allowed_counts(self, incoming: IncomingPod) -> tuple[float, float]:
        """Return the minimum and the maximum number of selected Pods that a host may already have."""
        if self.rule.kind is Kind.SPREAD:
            return 0, self.rule.max_skew - incoming.is_selected
        if self.rule.kind is Kind.ANTI_AFFINITY:
            return 0, 0
        is_first_match = incoming.is_selected and self._is_empty  # the first Pod with affinity to itself may go anywhere
        return (0 if is_first_match else 1), np.inf

    def open_N(self, incoming: IncomingPod) -> Flags:
        """Return a mask of the nodes that may take the Pod."""
        low, high = self._allowed_counts(incoming)
        return self._count_N >= low if low else self._count_N <= high  # a rule has only one of the bounds

    def requirements_for_claim(
        self, incoming: IncomingPod, claim: Hashable, requirements: Requirements, break_tie: TieBreaker
    ) -> list[Requirement] | None:
        """Return the requirements to add to a claim so that it can take the Pod, or None if it cannot."""
        low, high = self._allowed_counts(incoming)
        return [] if low <= self._count_by_claim[claim] <= high else None

    def add_to_row(self, row: int) -> None:
        """Count a Pod on a node."""
        if self._is_counted_N[row]:
            self._count_N[row] += 1
            self._is_empty = False

    def add_to_claim(self, claim: Hashable, requirements: Requirements) -> None:
        """Count a Pod on a claim."""
        self._count_by_claim[claim] += 1
        self._is_empty = False


class DomainGroup:
    """A group over any label other than the hostname.

    ``column`` has each node's value of that label, and ``domains`` are its known values. ``counts`` maps each domain to its number of
    selected Pods, including domains in which Karpenter cannot launch.
    """

    def __init__(self, rule: Rule, count_N: Counts, is_counted_N: Flags, column: LabelColumn, domains: Iterable[str]) -> None:
        self.rule, self._is_counted_N, self._values = rule, is_counted_N, column.values
        self._id_N = column.ids_N[: len(count_N)].copy()  # each node's domain, as an index into the label's values
        self.counts = dict.fromkeys(sorted(domains), 0)
        for value, count in zip(column.values, np.bincount(self._id_N, count_N).tolist()):
            if count and value is not None:
                self.counts[value] = int(count)

    def _eligible_counts(self, incoming: IncomingPod) -> dict[str, int]:
        return {domain: count for domain, count in self.counts.items() if incoming.strict.allows(self.rule.key, domain)}

    def allowed(self, incoming: IncomingPod) -> list[str]:
        """Return the domains that may take the Pod."""
        rule, counts = self.rule, self._eligible_counts(incoming)
        if rule.kind is Kind.SPREAD:
            min_count = min(counts.values(), default=0) if len(counts) >= rule.domain_count_min else 0
            return [domain for domain, count in counts.items() if count + incoming.is_selected - min_count <= rule.max_skew]
        if rule.kind is Kind.ANTI_AFFINITY:
            return [domain for domain, count in counts.items() if not count]
        occupied = [domain for domain, count in counts.items() if count]
        return occupied or (list(counts) if incoming.is_selected else [])

    def open_N(self, incoming: IncomingPod) -> Flags:
        """Return a mask of the nodes that may take the Pod."""
        is_open = np.zeros(len(self._values) + 1, bool)  # by value id; the extra last element absorbs domains that no node has
        is_open[list(map(self._values.find, self.allowed(incoming)))] = True
        return is_open[self._id_N]

    def requirements_for_claim(
        self, incoming: IncomingPod, claim: Hashable, requirements: Requirements, break_tie: TieBreaker
    ) -> list[Requirement] | None:
        """Return the requirements to add to a claim so that it can take the Pod, or None if it cannot.

        This does not check whether a node can actually be launched in the chosen domain.
        """
        allowed = self.allowed(incoming)
        domains = [domain for domain in allowed if requirements.allows(self.rule.key, domain)]
        if not domains:
            return None
        if self.rule.kind is Kind.SPREAD:
            min_count = min(map(self.counts.__getitem__, domains))
            domains = [break_tie([domain for domain in domains if self.counts[domain] == min_count])]
        elif self.rule.kind is Kind.AFFINITY and not self.counts[domains[0]]:
            domains = sorted({break_tie(domains), break_tie(allowed)})  # upstream picks twice for the first Pod with self-affinity
        return [Requirement(self.rule.key, "In", tuple(domains))]

    def add_to_row(self, row: int) -> None:
        """Count a Pod on a node."""
        domain = self._values[self._id_N.item(row)]
        if domain is not None and self._is_counted_N[row]:
            self.counts[domain] = self.counts.get(domain, 0) + 1

    def add_to_claim(self, claim: Hashable, requirements: Requirements) -> None:
        """Count a Pod on a claim.

        While the claim has several possible domains, the Pod counts in all of them for anti-affinity, and in none for other rules.
        """
        domains = requirements.listed_values(self.rule.key) or ()
        if len(domains) == 1 or self.rule.kind is Kind.ANTI_AFFINITY:
            for domain in domains:
                self.counts[domain] = self.counts.get(domain, 0) + 1


Group = HostGroup | DomainGroup
