"""Group unschedulable Pods into classes, so that the scheduler can cheaply skip the retries that are certain to fail (see screen.py).

The Pods of a class differ at most in their resource requests, so they share one *mask*: a boolean per node that says whether the node could
take them, resources aside. A node is *open* if the mask includes it. A mask may include a node that the filters would reject, but never
excludes one that they would accept. A node that becomes open is marked as changed, so that the waiting Pods are checked against it again.

The compiled ``Backlog`` stores the waiting Pods, and compares their requests with the resources of the open nodes. This module keeps its
masks up to date. A *row* is a node's index in the node table. Arrays that end in ``_C`` have an entry per class, and those in ``_N`` one
per row.
"""

from collections.abc import Hashable
from dataclasses import dataclass

import numpy as np

from kubesim._core.scheduler.availability import AFTER_PREEMPTION, FREE
from kubesim._core.scheduler.backlog import RETRY, Backlog
from kubesim.api.selector_index import SelectorIndex
from kubesim.scheduler.backlog.topology import TopologyFilter
from kubesim.scheduler.framework.contract import Plugin, Scope
from kubesim.scheduler.runtime.profile_filters import ProfileFilters, passes
from kubesim.scheduler.state.arrays import Bools, Ints, grown
from kubesim.scheduler.state.node_table import NodeTable
from kubesim.scheduler.state.pod_facts import PodInfo
from kubesim.scheduler.state.pod_index import AffinityTerm
from kubesim.types import Object

IDLE_CLASSES_MAX = 16  # a class without Pods is kept for reuse only while there are at most this many classes


@dataclass(slots=True, eq=False)
class PodClass:
    """The properties that the Pods of one class share."""

    pod: PodInfo  # any one of its Pods
    filters: ProfileFilters  # the filter plugins of its scheduler profile
    preempts: bool  # whether its Pods may preempt others
    local: tuple[Plugin, ...]  # filters that are not in the mask; they are called for the nodes where a Pod's requests fit
    topology: TopologyFilter | None = None  # its topology spread and Pod affinity rules, if the mask takes them into account
    key: Hashable = None  # equal for equal classes
    number: int = RETRY  # its index in the ``_C`` arrays; RETRY is the class of the Pods that are always retried
    computed_at: int = -1  # the value of the node change counter, ``Backlog.changes.clock``, when the mask was computed


class PodClasses:
    """The classes in use, by number. It maintains the per-class arrays of the compiled ``Backlog``; call ``refresh`` to update them."""

    def __init__(self, table: NodeTable, backlog: Backlog) -> None:
        self._table, self._backlog, self._changes = table, backlog, backlog.changes
        self.by_number: dict[int, PodClass] = {}
        self.masks_C = backlog.masks_C
        self._by_key: dict[Hashable, PodClass] = {}
        self._free_numbers: list[int] = []
        self._stale: dict[PodClass, None] = backlog.stale  # the classes whose masks must be recomputed
        self._classes_by_selector: SelectorIndex[tuple[PodClass, int]] = SelectorIndex()
        self._classes_by_anti_affinity: dict[AffinityTerm, dict[PodClass, None]] = {}
        self._nodes_version = (-1, -1)  # (the end of the node table's change log, its number of rows) at the last refresh
        self._nodes: list[Object | None] = []  # the Node objects at ``_nodes_version``

    def join(self, proposed: PodClass) -> PodClass:
        """Return the existing class that equals ``proposed``, or register ``proposed`` as a new class and return it."""
        signatures = [(plugin, plugin.signature(proposed.pod)) for plugin in (*proposed.filters.static, *proposed.local)]
        proposed.key = (proposed.filters, proposed.preempts, proposed.topology and proposed.topology.key, *signatures)
        pod_class = self._by_key.setdefault(proposed.key, proposed)
        if pod_class is proposed:
            self._register(pod_class)
        if pod_class is proposed or pod_class.topology is not None:
            self._stale[pod_class] = None
        return pod_class

    def _register(self, new: PodClass) -> None:
        if not self._free_numbers:
            self._free_numbers.append(len(self.masks_C))
            self.masks_C.append(None)
            for column_C in (self._backlog.counts_C, self._backlog.plane_C, self._backlog.is_local_C):
                column_C.append(0)
        new.number = self._free_numbers.pop()
        self.by_number[new.number] = new
        # Pods that may preempt are compared with the resources that preemption would free, and others with the free resources.
        self._backlog.plane_C[new.number] = AFTER_PREEMPTION if new.preempts else FREE
        self._backlog.is_local_C[new.number] = bool(new.local)
        if new.topology is not None:
            for index, selector in enumerate(new.topology.selectors):
                self._classes_by_selector.set((new, index), selector, None)
            for term in new.topology.existing_anti_affinity:
                self._classes_by_anti_affinity.setdefault(term, {})[new] = None
        self._backlog.depends_on_pods = bool(self._classes_by_selector.selectors or self._classes_by_anti_affinity)

    def drop(self, number: int) -> None:
        """Handle a class that has lost its last Pod. A few classes that are cheap to maintain are kept for later Pods."""
        pod_class = self.by_number[number]
        if pod_class.topology is not None or self.masks_C[number] is None or len(self.by_number) > IDLE_CLASSES_MAX:
            self.dissolve(pod_class)

    def dissolve(self, old: PodClass) -> None:
        """Discard the mask of a class, so that all its Pods are retried. Those that fail again join a new class."""
        if not self._backlog.counts_C[old.number]:
            del self.by_number[old.number]
            self._free_numbers.append(old.number)
        if self._by_key.get(old.key) is not old:
            return
        del self._by_key[old.key]
        self._stale.pop(old, None)
        self.masks_C[old.number] = None
        self._backlog.shortcuts.clear()  # the backlog's cache of which class a Pod belongs to
        if old.topology is not None:
            for index in range(len(old.topology.selectors)):
                self._classes_by_selector.remove((old, index))
            for term in old.topology.existing_anti_affinity:
                del self._classes_by_anti_affinity[term][old]
                if not self._classes_by_anti_affinity[term]:
                    del self._classes_by_anti_affinity[term]
        self._backlog.depends_on_pods = bool(self._classes_by_selector.selectors or self._classes_by_anti_affinity)

    def pod_changed(self, pod: PodInfo) -> None:
        """Mark as stale the masks that depend on a Pod which was added to a node, removed from it or updated."""
        for pod_class, _ in self._classes_by_selector.selecting(pod.namespace, pod.labels):
            self._stale[pod_class] = None
        for term in pod.facts.terms(pod.namespace):
            self._stale.update(self._classes_by_anti_affinity.get(term, ()))

    def refresh(self) -> bool:
        """Recompute the masks that are stale, or that a node change may widen. Return whether any Pod may have become worth a retry."""
        self._changes.read_logs()
        version = (self._table.node_log.end, self._table.row_count)
        if version != self._nodes_version:
            self._nodes_version = version
            if not self._backlog.depends_on_pods:
                self._nodes = []
            only_stricter = self._backlog.depends_on_pods and self._nodes_only_got_stricter()
            for each in self._by_key.values():
                can_keep_mask = only_stricter and _ignores_taints(each)
                if not can_keep_mask:
                    self._stale[each] = None
        has_opened = False
        filter_cache: dict[Hashable, Bools] = {}
        while self._stale:
            pod_class, _ = self._stale.popitem()
            if pod_class.computed_at != self._changes.clock:
                has_opened |= self._recompute(pod_class, filter_cache)
                pod_class.computed_at = self._changes.clock
        return has_opened

    def _nodes_only_got_stricter(self) -> bool:
        """Return whether no node was added, removed or relabelled, or lost a taint or cordon, since the last call.

        The costly topology masks are then kept, since a mask that is too wide only causes a needless attempt. This matters when a zone
        fails, because its nodes are tainted one by one.
        """
        before, self._nodes = self._nodes, list(self._table.nodes)
        if len(before) != len(self._nodes):
            return False
        return all(old is new or _is_at_least_as_strict(old, new) for old, new in zip(before, self._nodes))

    def _recompute(self, pod_class: PodClass, filter_cache: dict[Hashable, Bools]) -> bool:
        """Recompute one mask. Return whether it gained a node, or the class was dissolved."""
        table = self._table
        before = self.masks_C[pod_class.number]  # the previous mask, one byte of 0 or 1 per row
        # Start with the nodes that pass the filters which depend only on the node, such as taints and node affinity.
        open_N = pod_class.filters.verdicts.of(pod_class.pod).open_N[: table.row_count]
        if pod_class.topology is None:
            # When an empty mask gains a node, the Pods' failure message becomes wrong. They are retried even if that node is full.
            is_outdated = before is not None and 1 not in before and bool(open_N.any())
        else:
            is_outdated = not pod_class.topology.is_current()
            if not is_outdated:
                open_N = open_N & pod_class.topology.open_rows(self._changes, filter_cache)
        if is_outdated:
            self.dissolve(pod_class)
            return True
        self.masks_C[pod_class.number] = open_N.tobytes()
        opened = () if before is None else np.flatnonzero(open_N & ~grown(np.frombuffer(before, bool), len(open_N)))
        if len(opened):
            self._changes.mark(opened)
        return len(opened) > 0

    def narrowed(self, pod_class: PodClass, mask: bytes, rows: Ints, priority: int) -> bytes:
        """Return the mask without the ``rows`` that a ``local`` filter rejects, unless evicting Pods below ``priority`` may help there."""
        table, open_N = self._table, np.frombuffer(mask, bool).copy()
        may_evict = pod_class.preempts and table.has_pods_below(priority)
        for plugin in pod_class.local:
            rows = rows[open_N[rows]]
            closed = rows[~passes((plugin,), pod_class.pod, rows)]
            if may_evict and plugin.filter_scope is Scope.ROW:
                # This filter depends on the node's own Pods, so a node stays open if it has a Pod that could be evicted.
                closed = closed[[all(pod.facts.priority >= priority for pod in table.pods[row].values()) for row in closed.tolist()]]
            open_N[closed] = False
        return open_N.tobytes()


def _is_at_least_as_strict(old: Object | None, new: Object | None) -> bool:
    """Whether a node has the same labels, and has lost no taint or cordon."""
    if old is None or new is None or any(old["metadata"].get(key) != new["metadata"].get(key) for key in ("name", "labels")):
        return False
    before, after = old.get("spec") or {}, new.get("spec") or {}
    keeps_taints = all(taint in (after.get("taints") or ()) for taint in before.get("taints") or ())
    return keeps_taints and bool(after.get("unschedulable") or not before.get("unschedulable"))


def _ignores_taints(pod_class: PodClass) -> bool:
    """Whether a class has topology constraints, and a tainted node still counts in them."""
    constraints = pod_class.pod.facts.spec.get("topologySpreadConstraints") or ()
    return pod_class.topology is not None and all(each.get("nodeTaintsPolicy") != "Honor" for each in constraints)
