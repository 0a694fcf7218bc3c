"""Classes of waiting Pods: Pods that differ at most in their requests share one mask of the nodes that could take them.

A mask may leave open a row that the filters would reject, never the reverse. A row that opens is marked as changed.

Dimension key: C classes, N rows of the node table.
"""

from collections.abc import Hashable
from dataclasses import dataclass

import numpy as np

from kubesim._core.scheduler.backlog import RETRY, Backlog
from kubesim._core.scheduler.room import AFTER_PREEMPTION, FREE
from kubesim.api.selector_index import SelectorIndex
from kubesim.scheduler.backlog.topology import Topology
from kubesim.scheduler.framework.contract import Plugin, Scope
from kubesim.scheduler.runtime.profile_filters import Filters, passes
from kubesim.scheduler.state.arrays import Bools, Ints, grown
from kubesim.scheduler.state.node_table import NodeTable
from kubesim.scheduler.state.pod_facts import PodInfo
from kubesim.scheduler.state.pod_index import AffinityTerm
from kubesim.types import Object

IDLE_CLASSES_MAX = 16


@dataclass(slots=True, eq=False)
class PodClass:
    """One class; ``pod`` is any of its Pods. ``local`` filters are no part of the mask: they are asked when a Pod's requests fit."""

    pod: PodInfo
    filters: Filters
    preempts: bool
    local: tuple[Plugin, ...]
    topology: Topology | None = None
    key: Hashable = None
    number: int = RETRY
    computed_at: int = -1  # the clock of ``RowChanges`` when the mask was made


class PodClasses:
    """The classes that have Pods, by number. They keep the backlog's columns per class, which are current after ``refresh``."""

    def __init__(self, table: NodeTable, backlog: Backlog) -> None:
        self._table, self._backlog, self._changes = table, backlog, backlog.changes
        self.by_number: dict[int, PodClass] = {}
        self.masks_C = backlog.masks_C
        self._by_key: dict[Hashable, PodClass] = {}
        self._free: list[int] = []
        self._stale: dict[PodClass, None] = backlog.stale
        self._selecting: SelectorIndex[tuple[PodClass, int]] = SelectorIndex()
        self._repelled: dict[AffinityTerm, dict[PodClass, None]] = {}
        self._nodes_version = (-1, -1)
        self._nodes: list[Object | None] = []  # at that version

    def join(self, wanted: PodClass) -> PodClass:
        """Return the class that equals ``wanted``, which becomes that class if there is none."""
        signatures = [(plugin, plugin.signature(wanted.pod)) for plugin in (*wanted.filters.static, *wanted.local)]
        wanted.key = (wanted.filters, wanted.preempts, wanted.topology and wanted.topology.key, *signatures)
        found = self._by_key.setdefault(wanted.key, wanted)
        if found is wanted:
            self._register(found)
        if found is wanted or found.topology is not None:
            self._stale[found] = None
        return found

    def _register(self, new: PodClass) -> None:
        if not self._free:
            self._free.append(len(self.masks_C))
            self.masks_C.append(None)
            for column_C in (self._backlog.counts_C, self._backlog.plane_C, self._backlog.is_local_C):
                column_C.append(0)
        new.number = self._free.pop()
        self.by_number[new.number] = new
        self._backlog.plane_C[new.number] = AFTER_PREEMPTION if new.preempts else FREE
        self._backlog.is_local_C[new.number] = bool(new.local)
        if new.topology is not None:
            for index, selector in enumerate(new.topology.selectors):
                self._selecting.set((new, index), selector, None)
            for term in new.topology.repelling:
                self._repelled.setdefault(term, {})[new] = None
        self._backlog.follows_pods = bool(self._selecting.selectors or self._repelled)

    def drop(self, number: int) -> None:
        """The last Pod of a class has left. A few cheap classes are kept for the next one."""
        found = self.by_number[number]
        if found.topology is not None or self.masks_C[number] is None or len(self.by_number) > IDLE_CLASSES_MAX:
            self.dissolve(found)

    def dissolve(self, old: PodClass) -> None:
        """Let all Pods of a class pass the screen. Those that fail again join a new class."""
        if not self._backlog.counts_C[old.number]:
            del self.by_number[old.number]
            self._free.append(old.number)
        if self._by_key.get(old.key) is not old:
            return
        del self._by_key[old.key]
        self._stale.pop(old, None)
        self.masks_C[old.number] = None
        self._backlog.shortcuts.clear()
        if old.topology is not None:
            for index in range(len(old.topology.selectors)):
                self._selecting.remove((old, index))
            for term in old.topology.repelling:
                del self._repelled[term][old]
                if not self._repelled[term]:
                    del self._repelled[term]
        self._backlog.follows_pods = bool(self._selecting.selectors or self._repelled)

    def pod_changed(self, pod: PodInfo) -> None:
        """A Pod came to a node, left it or changed there: the masks that count it are stale."""
        for found, _ in self._selecting.selecting(pod.namespace, pod.labels):
            self._stale[found] = None
        for term in pod.facts.terms(pod.namespace):
            self._stale.update(self._repelled.get(term, ()))

    def refresh(self) -> bool:
        """Recompute the stale masks, also those that a changed node may widen; whether a Pod may pass now that did not before."""
        self._changes.follow()
        version = (self._table.node_log.end, self._table.row_count)
        if version != self._nodes_version:
            self._nodes_version = version
            if not self._backlog.follows_pods:
                self._nodes = []
            closes = self._backlog.follows_pods and self._have_only_closed()
            self._stale.update({each: None for each in self._by_key.values() if not (closes and _ignores_taints(each))})
        has_opened = False
        verdicts: dict[Hashable, Bools] = {}
        while self._stale:
            found, _ = self._stale.popitem()
            if found.computed_at != self._changes.clock:
                has_opened |= self._recompute(found, verdicts)
                found.computed_at = self._changes.clock
        return has_opened

    def _have_only_closed(self) -> bool:
        """A mask that is too wide costs an attempt at most, and the loss of a zone taints its nodes one by one."""
        before, self._nodes = self._nodes, list(self._table.nodes)
        return len(before) == len(self._nodes) and all(old is new or _only_closes(old, new) for old, new in zip(before, self._nodes))

    def _recompute(self, found: PodClass, verdicts: dict[Hashable, Bools]) -> bool:
        table, before = self._table, self.masks_C[found.number]
        open_N = found.filters.verdicts.of(found.pod).open_N[: table.row_count]
        if found.topology is None:
            # The first matching node makes the reported reason wrong, so these Pods get an attempt even if that node is full.
            is_outdated = before is not None and 1 not in before and bool(open_N.any())
        elif not (is_outdated := not found.topology.is_current()):
            open_N = open_N & found.topology.open_rows(self._changes, verdicts)
        if is_outdated:
            self.dissolve(found)
            return True
        self.masks_C[found.number] = open_N.tobytes()
        opened = () if before is None else np.flatnonzero(open_N & ~grown(np.frombuffer(before, bool), len(open_N)))
        if len(opened):
            self._changes.mark(opened)
        return len(opened) > 0

    def narrowed(self, found: PodClass, mask: bytes, rows: Ints, priority: int) -> bytes:
        """The mask without those of ``rows`` that a local filter rejects, unless evicting Pods below ``priority`` could change that."""
        table, open_N = self._table, np.frombuffer(mask, bool).copy()
        may_evict = found.preempts and table.has_pods_below(priority)
        for plugin in found.local:
            rows = rows[open_N[rows]]
            closed = rows[~passes((plugin,), found.pod, rows)]
            if may_evict and plugin.filter_scope is Scope.ROW:
                closed = closed[[all(pod.facts.priority >= priority for pod in table.pods[row].values()) for row in closed.tolist()]]
            open_N[closed] = False
        return open_N.tobytes()


def _only_closes(old: Object | None, new: Object | None) -> bool:
    """Whether a node has the same labels, and has lost no taint or cordon."""
    if old is None or new is None or any(old["metadata"].get(key) != new["metadata"].get(key) for key in ("name", "labels")):
        return False
    before, after = old.get("spec") or {}, new.get("spec") or {}
    keeps_taints = all(taint in (after.get("taints") or ()) for taint in before.get("taints") or ())
    return keeps_taints and bool(after.get("unschedulable") or not before.get("unschedulable"))


def _ignores_taints(found: PodClass) -> bool:
    """Whether a class has topology constraints, and a tainted node still counts in them."""
    constraints = found.pod.facts.spec.get("topologySpreadConstraints") or ()
    return found.topology is not None and all(each.get("nodeTaintsPolicy") != "Honor" for each in constraints)
