"""The nodes that spread constraints and required Pod (anti-)affinity leave open to a class of waiting Pods.

Dimension key: N rows of the node table, K some of them.
"""

from collections.abc import Hashable
from typing import Any

import numpy as np

from kubesim._core.scheduler.changes import RowChanges
from kubesim.api.selectors import Selector
from kubesim.scheduler.framework.contract import Handle, Plugin
from kubesim.scheduler.runtime.profile_filters import POD_AFFINITY, SPREAD, Filters, passes
from kubesim.scheduler.state.affinity_terms import REQUIRED_ANTI, own_required
from kubesim.scheduler.state.arrays import Bools, Ints, grown
from kubesim.scheduler.state.pod_facts import PodInfo
from kubesim.scheduler.state.pod_index import AffinityTerm
from kubesim.scheduler.state.spread_constraints import HARD, compiled


class Topology:
    """The constraints between one Pod and others. Pods with an equal ``key`` and equal static filters get the same verdicts.

    Attributes:
        selectors: a Pod that matches none of these, and carries none of the ``repelling`` terms, cannot open a node.
        repelling: required anti-affinity terms of other Pods that select this one.
    """

    def __init__(self, pod: PodInfo, filters: Filters, handle: Handle, preempts: bool) -> None:
        self._pod, self._handle, self._preempts = pod, handle, preempts
        self._has_affinity = POD_AFFINITY in filters.topology
        spread = compiled(pod.facts.spec.get("topologySpreadConstraints") or (), HARD, pod.labels) if SPREAD in filters.topology else ()
        self._plugins: list[Plugin] = [plugin for name, plugin in filters.topology.items() if spread or name != SPREAD]
        self._near, self._away = self._own_terms()
        self.repelling = self._repelling()
        self._blocking = [Selector(each.requirements) for each in spread] + [Selector(term.selector.requirements) for term in self._away]
        self.selectors = self._blocking + [Selector(term.selector.requirements) for term in self._near]
        matches_itself = all(term.selector.matches(pod.namespace, pod.labels) for term in self._near)
        spread_key = filters.topology[SPREAD].signature(pod) if spread else None
        self._terms: Hashable = (filters, spread_key, self._near, matches_itself, self._away, frozenset(self.repelling))
        self.key: Hashable = (self._terms, pod.facts.priority)
        self._evictable_N = np.zeros(0, bool)
        self._checked_at_N = np.zeros(0, np.int64)

    def _own_terms(self) -> list[Any]:
        spec = self._pod.facts.spec if self._has_affinity else {}
        return [own_required(spec, self._pod.namespace, kind, self._handle.objects) for kind in ("podAffinity", "podAntiAffinity")]

    def _repelling(self) -> dict[AffinityTerm, None]:
        if not self._has_affinity:
            return {}
        pod = self._pod
        labels = self._handle.objects.namespace_labels(pod.namespace)
        terms = [carrier.term for carrier in self._handle.table.index_of_pods.meaning(pod.namespace, pod.labels, labels)]
        # Its own terms will be carried as soon as another Pod of the class is placed.
        terms += [term for term in pod.facts.terms(pod.namespace) if term.matches(pod.namespace, pod.labels, labels)]
        return {term: None for term in terms if term.kind == REQUIRED_ANTI}

    def is_current(self) -> bool:
        """Whether the Pod still stands for its class: a new term or namespace may tell it apart from the others."""
        return self._repelling().keys() <= self.repelling.keys() and self._own_terms() == [self._near, self._away]

    def open_rows(self, changes: RowChanges, verdicts: dict[Hashable, Bools]) -> Bools:
        """False for the rows where neither placing nor preempting can succeed: bool (row_count,).

        ``verdicts`` shares the filters' results between classes that differ in priority or selectors, while the table does not change.
        """
        table = self._handle.table
        if self._terms not in verdicts:
            verdicts[self._terms] = passes(self._plugins, self._pod, table.index(None))
        open_N = verdicts[self._terms].copy()
        if self._preempts and table.has_pods_below(self._pod.facts.priority):
            closed = np.flatnonzero(~open_N)
            open_N[closed] = self._evictable(closed, changes)
        if self._away:
            self._close_nominated(open_N)
        return open_N

    def _evictable(self, rows: Ints, changes: RowChanges) -> Bools:
        """Whether each row has a Pod of lower priority that is in the way."""
        table, priority = self._handle.table, self._pod.facts.priority
        if len(self._evictable_N) < table.capacity:
            self._evictable_N, self._checked_at_N = grown(self._evictable_N, table.capacity), grown(self._checked_at_N, table.capacity)
        for row in rows[self._checked_at_N[rows] < changes.changed_at_N[rows]].tolist():
            self._checked_at_N[row] = changes.clock
            self._evictable_N[row] = any(other.facts.priority < priority and self._blocks(other) for other in table.pods[row].values())
        return self._evictable_N[rows]

    def _blocks(self, other: PodInfo) -> bool:
        repels = any(term in self.repelling for term in other.facts.terms(other.namespace))
        return repels or any(selector.matches(other.labels) for selector in self._blocking)

    def _close_nominated(self, open_N: Bools) -> None:
        """A nominated Pod of at least this priority counts as present, on its own node only."""
        table, nominator = self._handle.table, self._handle.nominated
        assert nominator is not None
        for name in nominator.nodes():
            row = table.find(name)
            if row >= 0 and open_N[row]:
                open_N[row] = not any(
                    term.topology_key in table.labels[row] and term.selector.matches(other.namespace, other.labels)
                    for other in nominator.on(name)
                    if other.facts.priority >= self._pod.facts.priority
                    for term in self._away
                )
