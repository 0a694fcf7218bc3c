"""Find the nodes that hard topology spread constraints and required Pod (anti-)affinity allow for an unschedulable Pod.

screen.py uses the result to skip retries that are certain to fail. One Pod stands for its *class*: all waiting Pods with equal constraints.
A node is *open* if the Pod may fit there, and otherwise *closed*. ``TopologyFilter.open_rows`` takes three steps:

1. Run the filters PodTopologySpread and InterPodAffinity on all nodes.
2. If the Pod may preempt, reopen the nodes that have a *blocker*: a conflicting Pod of lower priority, which could be evicted.
3. Close the nodes where the Pod's anti-affinity conflicts with a nominated Pod.

A row is a node's index in the scheduler's node table, and ``_N`` arrays have one entry per row. ``pod.facts`` is a Pod's parsed spec.
"""

from collections.abc import Hashable
from typing import Any

import numpy as np

from kubesim._core.scheduler.changes import RowChanges
from kubesim.api.selectors import Selector, selector_of
from kubesim.scheduler.framework.contract import Handle, Plugin
from kubesim.scheduler.runtime.profile_filters import POD_AFFINITY, SPREAD, ProfileFilters, passes
from kubesim.scheduler.state import (
    HARD,
    REQUIRED_ANTI_AFFINITY,
    AffinityTerm,
    Bools,
    Constraint,
    Ints,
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

    Attributes:
        selectors: The label selectors of those constraints. Another Pod matters only if it matches one of them, or has a
            term of ``existing_anti_affinity``.
        existing_anti_affinity: The required anti-affinity terms of other Pods that select this Pod.
    """

    def __init__(self, pod: PodInfo, filters: ProfileFilters, handle: Handle, preempts: bool) -> None:
        self._pod = pod
        self._handle = handle
        self._preempts = preempts

        # Collect the constraints. ``filters.topology`` has PodTopologySpread and InterPodAffinity by name, if the profile enables them.
        self._is_affinity_enabled = POD_AFFINITY in filters.topology
        spread = _hard_spread_constraints(pod) if SPREAD in filters.topology else ()
        self._plugins: list[Plugin] = [plugin for name, plugin in filters.topology.items() if spread or name != SPREAD]
        self._affinity, self._anti_affinity = self._required_terms()
        self.existing_anti_affinity = self._find_existing_anti_affinity()

        # Evicting a Pod can resolve a spread or anti-affinity conflict, but cannot satisfy an affinity term.
        self._blocking_selectors = [Selector(constraint.requirements) for constraint in spread]
        self._blocking_selectors += [Selector(term.selector.requirements) for term in self._anti_affinity]
        self.selectors = self._blocking_selectors + [Selector(term.selector.requirements) for term in self._affinity]

        # The filters give equal results for equal ``_constraints_key``. Preemption also depends on the priority.
        matches_itself = all(term.selector.matches(pod.namespace, pod.labels) for term in self._affinity)
        spread_key = filters.topology[SPREAD].signature(pod) if spread else None
        existing_terms = frozenset(self.existing_anti_affinity)
        self._constraints_key: Hashable = (filters, spread_key, self._affinity, matches_itself, self._anti_affinity, existing_terms)
        self.key: Hashable = (self._constraints_key, pod.facts.priority)

        self._has_blocker_N = np.zeros(0, bool)  # the cached results of ``_has_evictable_blocker``
        self._checked_at_N = np.zeros(0, np.int64)  # the value of the change counter ``RowChanges.clock`` when each was computed
        self._has_conflict_N = np.zeros(0, bool)  # the cached result of ``_has_nominated_conflict``
        self._conflicts_at = 0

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
        has_no_new_term = self._find_existing_anti_affinity().keys() <= self.existing_anti_affinity.keys()
        return has_no_new_term and self._required_terms() == [self._affinity, self._anti_affinity]

    def open_rows(self, changes: RowChanges, filter_cache: dict[Hashable, Bools]) -> Bools:
        """Return a bool array (row_count,) that is False for the rows where neither placing nor preempting can succeed.

        ``filter_cache`` shares the filters' results between classes that differ only in priority or node selectors. It is valid only while
        the node table does not change.
        """
        table = self._handle.table
        if self._constraints_key not in filter_cache:
            all_rows = table.index(None)
            filter_cache[self._constraints_key] = passes(self._plugins, self._pod, all_rows)
        open_N = filter_cache[self._constraints_key].copy()
        if self._preempts and table.has_pods_below(self._pod.facts.priority):
            closed = np.flatnonzero(~open_N)
            open_N[closed] = self._has_evictable_blocker(closed, changes)
        if self._anti_affinity:
            open_N &= ~self._has_nominated_conflict(changes)
        return open_N

    def _has_evictable_blocker(self, rows: Ints, changes: RowChanges) -> Bools:
        """Return whether each row has a lower-priority Pod that conflicts with this Pod. Results are cached until the row changes."""
        table, priority = self._handle.table, self._pod.facts.priority
        if len(self._has_blocker_N) < table.capacity:
            self._has_blocker_N = grown(self._has_blocker_N, table.capacity)
            self._checked_at_N = grown(self._checked_at_N, table.capacity)
        changed_rows = rows[self._checked_at_N[rows] < changes.changed_at_N[rows]]
        for row in changed_rows.tolist():
            self._checked_at_N[row] = changes.clock
            self._has_blocker_N[row] = any(other.facts.priority < priority and self._blocks(other) for other in table.pods[row].values())
        return self._has_blocker_N[rows]

    def _blocks(self, other: PodInfo) -> bool:
        """Return whether ``other`` has anti-affinity against this Pod, or matches its spread or anti-affinity selectors."""
        has_anti_affinity = any(term in self.existing_anti_affinity for term in other.facts.terms(other.namespace))
        return has_anti_affinity or any(selector.matches(other.labels) for selector in self._blocking_selectors)

    def _has_nominated_conflict(self, changes: RowChanges) -> Bools:
        """Return the rows where this Pod's anti-affinity selects a nominated Pod of at least its priority. O(changed rows)."""
        table, nominator = self._handle.table, self._handle.nominated
        if not nominator:
            return np.zeros(table.row_count, bool)
        changed_rows, self._conflicts_at = changes.since(self._conflicts_at), changes.clock
        self._has_conflict_N = grown(self._has_conflict_N, table.row_count)
        self._has_conflict_N[changed_rows] = False
        for term in self._anti_affinity:
            namespaces, requirements = term.selector
            for row in nominator.rows_selected_by(namespaces, selector_of(requirements), self._pod.facts.priority, changed_rows):
                self._has_conflict_N[row] |= term.topology_key in table.labels[row]
        return self._has_conflict_N
