"""Find the nodes that hard topology spread constraints and required Pod (anti-)affinity allow for an unschedulable Pod.

screen.py uses the result to skip retries that are certain to fail. One Pod stands for its *class*: all waiting Pods with equal constraints.
A node is *open* if the Pod may fit there, and otherwise *closed*. ``TopologyFilter.open_rows`` takes three steps:

1. Run the filters PodTopologySpread and InterPodAffinity on all nodes, as the compiled cycle's limits.
2. If the Pod may preempt, reopen the nodes that pass without their *blockers*: the conflicting Pods of lower priority.
3. Close the nodes where the Pod's anti-affinity conflicts with a nominated Pod.

``_N`` arrays have one entry per row. ``pod.facts`` is a Pod's parsed spec.
"""

from collections.abc import Hashable
from typing import Any

import numpy as np

from kubesim._core.scheduler.changes import RowChanges
from kubesim.api.selectors import Selector, selector_of
from kubesim.scheduler.framework.contract import Handle
from kubesim.scheduler.runtime.profile_filters import POD_AFFINITY, SPREAD, ProfileFilters
from kubesim.scheduler.state import (
    HARD,
    REQUIRED_ANTI_AFFINITY,
    AffinityTerm,
    Bools,
    Constraint,
    PodInfo,
    compile_constraints,
    grown,
    required_incoming_terms,
)


def _hard_spread_constraints(pod: PodInfo) -> tuple[Constraint, ...]:
    return compile_constraints(pod.facts.spec.get("topologySpreadConstraints") or (), HARD, pod.labels)


class TopologyFilter:
    """The constraints between one Pod and other Pods. Pods with an equal ``key``, tolerations and node selectors get the same open rows.

    Args:
        pod: The Pod that stands for its class.
        filters: The filter plugins of the Pod's scheduler profile.
        handle: Gives access to the scheduler's node table, API objects and nominated Pods.
        preempts: Whether the Pod may preempt others.
        is_gang: Whether it is a member of a gang, whose victims may be on other nodes.

    Attributes:
        selectors: The label selectors of those constraints. Another Pod matters only if it matches one of them, or has a
            term of ``existing_anti_affinity``.
        existing_anti_affinity: The required anti-affinity terms of other Pods that select this Pod.
    """

    def __init__(self, pod: PodInfo, filters: ProfileFilters, handle: Handle, preempts: bool, is_gang: bool = False) -> None:
        self._pod = pod
        self._handle = handle
        self._preempts, self._is_gang = preempts, is_gang
        self._cycle = filters.cycle

        # Collect the constraints. ``filters.topology`` has PodTopologySpread and InterPodAffinity by name, if the profile enables them.
        self._is_affinity_enabled = POD_AFFINITY in filters.topology
        spread = _hard_spread_constraints(pod) if SPREAD in filters.topology else ()
        self._has_spread = bool(spread)
        self._affinity, self._anti_affinity = self._required_terms()
        self.existing_anti_affinity = self._find_existing_anti_affinity()
        self.selectors = [Selector(constraint.requirements) for constraint in spread]
        self.selectors += [Selector(term.selector.requirements) for term in (*self._anti_affinity, *self._affinity)]

        matches_itself = all(term.selector.matches(pod.namespace, pod.labels) for term in self._affinity)
        spread_key = filters.topology[SPREAD].signature(pod) if spread else None
        existing_terms = frozenset(self.existing_anti_affinity)
        self.key: Hashable = (spread_key, self._affinity, matches_itself, self._anti_affinity, existing_terms, pod.facts.priority, is_gang)

        self._blockers: dict[int, list[PodInfo]] = {}  # by row
        self._blockers_at = 0  # the value of the change counter ``RowChanges.clock`` when they were found
        self._has_conflict_N = np.zeros(0, bool)  # the cached result of ``_has_nominated_conflict``
        self._conflicts_at = 0
        self._checked_version = (-1, -1)  # of the terms and the namespaces, when ``is_current`` last held

    def _required_terms(self) -> list[Any]:
        """Return the Pod's own [required affinity terms, required anti-affinity terms]."""
        spec = self._pod.facts.spec if self._is_affinity_enabled else {}
        return [
            required_incoming_terms(spec, self._pod.namespace, kind, self._handle.objects) for kind in ("podAffinity", "podAntiAffinity")
        ]

    def _find_existing_anti_affinity(self) -> dict[AffinityTerm, None]:
        if not self._is_affinity_enabled:
            return {}
        pod = self._pod
        namespace_labels = self._handle.objects.namespace_labels(pod.namespace)
        pod_index = self._handle.table.index_of_pods
        terms = [entry.term for entry in pod_index.terms_selecting(pod.namespace, pod.labels, namespace_labels)]
        # Include the Pod's own terms: they apply to it as soon as another Pod of its class is placed.
        terms += [term for term in pod.facts.terms(pod.namespace) if term.matches(pod.namespace, pod.labels, namespace_labels)]
        return {term: None for term in terms if term.kind == REQUIRED_ANTI_AFFINITY}

    def is_current(self) -> bool:
        """Return whether the Pod can still stand for its class. A new affinity term or namespace may split the class."""
        version = (self._handle.table.index_of_pods.term_epoch, self._handle.objects.version("namespaces"))
        if version == self._checked_version:
            return True
        has_no_new_term = self._find_existing_anti_affinity().keys() <= self.existing_anti_affinity.keys()
        if not has_no_new_term or self._required_terms() != [self._affinity, self._anti_affinity]:
            return False
        self._checked_version = version
        return True

    def open_rows(self, changes: RowChanges) -> Bools:
        """Return a bool array (row_count,) that is False for the rows where neither placing nor preempting can succeed."""
        blockers, changed_rows = None, []
        if self._preempts and self._handle.table.has_pods_below(self._pod.facts.priority):
            blockers, changed_rows = self._blockers, changes.since(self._blockers_at)
            self._blockers_at = changes.clock
        open_N = np.frombuffer(self._cycle.topology_mask(self._pod, self._has_spread, blockers, changed_rows), bool)
        if blockers and self._is_gang:
            open_N[:] = True
        if self._anti_affinity and self._handle.nominated:
            open_N &= ~self._has_nominated_conflict(changes)
        return open_N

    def _has_nominated_conflict(self, changes: RowChanges) -> Bools:
        """Return the rows where this Pod's anti-affinity selects a nominated Pod of at least its priority. O(changed rows)."""
        table, nominator = self._handle.table, self._handle.nominated
        assert nominator is not None
        changed_rows, self._conflicts_at = changes.since(self._conflicts_at), changes.clock
        self._has_conflict_N = grown(self._has_conflict_N, table.row_count)
        self._has_conflict_N[changed_rows] = False
        for term in self._anti_affinity:
            namespaces, requirements = term.selector
            for row in nominator.rows_selected_by(namespaces, selector_of(requirements), self._pod.facts.priority, changed_rows):
                self._has_conflict_N[row] |= term.topology_key in table.labels[row]
        return self._has_conflict_N
