"""A topology group counts, by domain, the Pods that one spread constraint or affinity term selects, and says where the next may go.

Dimension key: N rows of the node table when the batch began. Upstream: provisioning/scheduling/topologygroup.go.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Sequence
from enum import Enum
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from kubesim.autoscaler.karpenter.preferences import Tolerations
from kubesim.autoscaler.karpenter.requirements import Requirements
from kubesim.scheduler.state import LabelColumn, PodSelector, Required, Requirement

Flags = NDArray[np.bool_]
Counts = NDArray[np.int64]
Draw = Callable[[Sequence[str]], str]  # one of these at random


class Kind(Enum):
    """The kinds of rule, with upstream's names."""

    SPREAD = "topology spread"
    AFFINITY = "pod affinity"
    ANTI_AFFINITY = "pod anti-affinity"


class Rule(NamedTuple):
    """Pods with equal rules share a group. Only Pods on the nodes that ``node_filter`` and ``tolerations`` allow count; None allows all."""

    kind: Kind
    key: str
    selector: PodSelector
    max_skew: int = 0
    domain_count_min: int = 0
    node_filter: Required | None = None
    tolerations: Tolerations | None = None


class Asker(NamedTuple):
    """The Pod that asks a group: whether the group's selector selects it, and its requirements without preferences."""

    is_selected: bool
    strict: Requirements


class HostGroup:
    """A group over hostnames. A new claim is always an empty domain, so the least count of a spread is 0."""

    def __init__(self, rule: Rule, count_N: Counts, is_counted_N: Flags) -> None:
        self.rule, self._count_N, self._is_counted_N = rule, count_N, is_counted_N
        self._claims: Counter[Hashable] = Counter()
        self._is_empty = not count_N.any()

    def _allowed_counts(self, asker: Asker) -> tuple[float, float]:
        if self.rule.kind is Kind.SPREAD:
            return 0, self.rule.max_skew - asker.is_selected
        if self.rule.kind is Kind.ANTI_AFFINITY:
            return 0, 0
        return 0 if asker.is_selected and self._is_empty else 1, np.inf

    def open_N(self, asker: Asker) -> Flags:
        """The nodes that may take a Pod."""
        low, high = self._allowed_counts(asker)
        return (low <= self._count_N) & (self._count_N <= high)

    def demands(self, asker: Asker, claim: Hashable, requirements: Requirements, draw: Draw) -> list[Requirement] | None:
        """What a claim must require in order to take a Pod; None if it cannot."""
        low, high = self._allowed_counts(asker)
        return [] if low <= self._claims[claim] <= high else None

    def add_to_row(self, row: int) -> None:
        """Count a Pod on a node."""
        if self._is_counted_N[row]:
            self._count_N[row] += 1
            self._is_empty = False

    def add_to_claim(self, claim: Hashable, requirements: Requirements) -> None:
        """Count a Pod on a claim."""
        self._claims[claim] += 1
        self._is_empty = False


class DomainGroup:
    """A group over the values of any other label. ``counts`` has every domain that Karpenter knows, also one where it cannot launch."""

    def __init__(self, rule: Rule, count_N: Counts, is_counted_N: Flags, column: LabelColumn, domains: Iterable[str]) -> None:
        self.rule, self._is_counted_N, self._values = rule, is_counted_N, column.values
        self._id_N = column.ids_N[: len(count_N)].copy()
        self.counts = dict.fromkeys(sorted(domains), 0)
        for value, count in zip(column.values, np.bincount(self._id_N, count_N).tolist()):
            if count and value is not None:
                self.counts[value] = int(count)

    def _own_counts(self, asker: Asker) -> dict[str, int]:
        return {domain: count for domain, count in self.counts.items() if asker.strict.allows(self.rule.key, domain)}

    def allowed(self, asker: Asker) -> list[str]:
        """The domains that may take a Pod."""
        rule, counts = self.rule, self._own_counts(asker)
        if rule.kind is Kind.SPREAD:
            least = min(counts.values(), default=0) if len(counts) >= rule.domain_count_min else 0
            return [domain for domain, count in counts.items() if count + asker.is_selected - least <= rule.max_skew]
        if rule.kind is Kind.ANTI_AFFINITY:
            return [domain for domain, count in counts.items() if not count]
        occupied = [domain for domain, count in counts.items() if count]
        return occupied or (list(counts) if asker.is_selected else [])

    def open_N(self, asker: Asker) -> Flags:
        """The nodes that may take a Pod."""
        is_open = np.zeros(len(self._values) + 1, bool)  # by value; the last stands for those of no node
        is_open[list(map(self._values.find, self.allowed(asker)))] = True
        return is_open[self._id_N]

    def demands(self, asker: Asker, claim: Hashable, requirements: Requirements, draw: Draw) -> list[Requirement] | None:
        """What a claim must require in order to take a Pod; None if it cannot. Whether the domain has an offering plays no part."""
        allowed = self.allowed(asker)
        domains = [domain for domain in allowed if requirements.allows(self.rule.key, domain)]
        if not domains:
            return None
        if self.rule.kind is Kind.SPREAD:
            least = min(map(self.counts.__getitem__, domains))
            domains = [draw([domain for domain in domains if self.counts[domain] == least])]
        elif self.rule.kind is Kind.AFFINITY and not self.counts[domains[0]]:
            domains = sorted({draw(domains), draw(allowed)})  # the first Pod that seeks its like: upstream picks twice
        return [Requirement(self.rule.key, "In", tuple(domains))]

    def add_to_row(self, row: int) -> None:
        """Count a Pod on a node."""
        domain = self._values[self._id_N.item(row)]
        if domain is not None and self._is_counted_N[row]:
            self.counts[domain] = self.counts.get(domain, 0) + 1

    def add_to_claim(self, claim: Hashable, requirements: Requirements) -> None:
        """Count a Pod on a claim. While the claim's domain is open, the Pod is in none, but for anti-affinity it is in all of them."""
        domains = requirements.listed(self.rule.key) or ()
        for domain in domains if len(domains) == 1 or self.rule.kind is Kind.ANTI_AFFINITY else ():
            self.counts[domain] = self.counts.get(domain, 0) + 1


Group = HostGroup | DomainGroup
