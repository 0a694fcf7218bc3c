"""Keep track of which nodes could take each class of unschedulable Pods, so that retries that must fail can be skipped (see screen.py).

Example: 1,000 Pods wait with the same ``nodeSelector`` and different CPU requests. They form one *class*. The class has one *mask*, a
byte per node that is not 0 (the node is *open*) if the node matches the selector. The compiled ``Backlog`` stores the Pods, and compares
their requests only with the open nodes. This module creates the classes, and recomputes their masks when the cluster changes.
The byte is the least room of the class's needs (needs.py), which matters to gangs.

A mask may be too wide, which costs a needless attempt, but is never too narrow. Arrays that end in ``_C`` have an entry per class, and
those in ``_N`` one per row.
"""

from collections.abc import Hashable
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from kubesim._core.scheduler.availability import AFTER_PREEMPTION, FREE
from kubesim._core.scheduler.backlog import RETRY, Backlog
from kubesim.api.memo import evict_if_full
from kubesim.api.selector_index import SelectorIndex
from kubesim.scheduler.backlog.needs import Need, Room, room_where
from kubesim.scheduler.backlog.topology import TopologyFilter
from kubesim.scheduler.backlog.watches import Watches
from kubesim.scheduler.framework.contract import Plugin, Scope
from kubesim.scheduler.framework.filtering import passes
from kubesim.scheduler.runtime.profile_filters import ProfileFilters
from kubesim.scheduler.state import AffinityTerm, Ints, NodeTable, PodInfo, PortKey
from kubesim.types import Object

IDLE_CLASSES_MAX = 16  # a class without Pods is kept for reuse only while there are at most this many classes
NEEDS_MAX = 64
PODS = "pods"


class PendingGang(NamedTuple):
    """The members that were tried, in order, and how many of them need a node."""

    members: list[PodInfo]
    required_count: int


@dataclass(slots=True, eq=False)
class PodClass:
    """The properties that the Pods of one class share."""

    pod: PodInfo  # any one of its Pods
    filters: ProfileFilters  # the filter plugins of its scheduler profile
    preempts: bool  # whether its Pods may preempt others
    per_node_plugins: tuple[Plugin, ...]  # the filters that the mask omits; they are called for each node where a Pod's requests fit
    topology: TopologyFilter | None = None  # its topology spread and Pod affinity rules, if the mask takes them into account
    needs: tuple[Need, ...] = ()  # the devices and volumes that the mask takes into account
    ports: tuple[PortKey, ...] = ()  # the host ports that its Pods wait for, which the backlog checks beside their requests
    is_closed: bool = False  # whether the filters that read only the Node object rejected all nodes when the mask was computed
    key: Hashable = None  # identifies the class; set by ``PodClasses.join``
    number: int = RETRY  # its index in the ``_C`` arrays, once registered; the number RETRY stands for Pods that are always retried
    computed_at: int = -1  # the value of ``Backlog.changes.clock``, a counter of node changes, when the mask was computed
    no_fit: tuple[object, int] = (None, 0)  # the last request that fitted on no node, and that clock then

    def current_key(self) -> Hashable:
        """Return what identifies the class. It changes when a custom plugin reads a part of the Pod for the first time."""
        # A plugin's signature is the part of a Pod that the plugin reads. The ``static`` filters read only the Node object.
        signatures = [(plugin, plugin.signature(self.pod)) for plugin in (*self.filters.static, *self.per_node_plugins)]
        topology_key = None if self.topology is None else self.topology.key
        return self.filters, self.preempts, self.ports, topology_key, tuple(need.key for need in self.needs), *signatures


class PodClasses:
    """The classes in use, by number. It maintains the per-class arrays of the compiled ``Backlog``; call ``refresh`` to update them."""

    def __init__(self, table: NodeTable, backlog: Backlog, watches: Watches) -> None:
        self._table = table
        self._watches = watches
        self._backlog = backlog
        self._changes = backlog.changes  # records when each row last changed; waiting Pods are checked only against changed rows
        self.masks_C = backlog.masks_C  # each mask has one byte per row; None means that the class's Pods are always retried
        self.by_number: dict[int, PodClass] = {}  # includes dissolved classes that still have Pods
        self._by_key: dict[Hashable, PodClass] = {}  # the classes that new Pods can join
        self._free_numbers: list[int] = []
        self._stale: dict[PodClass, None] = backlog.stale  # the classes whose masks must be recomputed
        # Two indexes find the masks that a Pod on a node affects: by its labels, and by its anti-affinity terms.
        self._classes_by_selector: SelectorIndex[tuple[PodClass, int]] = SelectorIndex()  # holds (class, position of its selector)
        self._classes_by_anti_affinity: dict[AffinityTerm, dict[PodClass, None]] = {}
        self.readers: dict[str, dict[PodClass, None]] = {}  # the classes whose needs depend on each resource, or on PODS
        self._needs: dict[Hashable, Need] = {}  # by key, so that classes share the free capacity that these have cached
        self._nodes_version = (-1, -1)  # (the end of the node table's change log, its number of rows) at the last refresh
        self._nodes: list[Object | None] = []  # the Node objects at ``_nodes_version``

    def join(self, proposed: PodClass) -> PodClass:
        """Return the existing class that equals ``proposed``, or register ``proposed`` as a new class and return it."""
        proposed.key = proposed.current_key()
        pod_class = self._by_key.setdefault(proposed.key, proposed)
        is_new = pod_class is proposed
        if is_new:
            self._register(pod_class)
        if is_new or pod_class.topology is not None or pod_class in self.readers.get(PODS, ()):
            self._stale[pod_class] = None
        return pod_class

    def _register(self, new: PodClass) -> None:
        new.number = self._allocate_number()
        self.by_number[new.number] = new
        # The "plane" selects what requests are compared with: the resources available after preemption, or only the free ones.
        self._backlog.plane_C[new.number] = AFTER_PREEMPTION if new.preempts else FREE
        self._backlog.is_local_C[new.number] = bool(new.per_node_plugins)  # whether the backlog must call ``narrowed`` for this class
        if new.topology is not None:
            self._add_to_indexes(new, new.topology)
        if new.ports:
            self._backlog.ports_by_class[new.number] = new.ports
        evict_if_full(self._needs, NEEDS_MAX)
        new.needs = tuple(self._needs.setdefault(need.key, need) for need in new.needs)
        for need in new.needs:
            for resource in (*need.resources, PODS) if need.reads_pods else need.resources:
                self.readers.setdefault(resource, {})[new] = None
        self._update_depends_on_pods()

    def _allocate_number(self) -> int:
        """Return an unused class number, extending the per-class arrays if there is none."""
        if self._free_numbers:
            return self._free_numbers.pop()
        self.masks_C.append(None)
        for column_C in (self._backlog.counts_C, self._backlog.plane_C, self._backlog.is_local_C):
            column_C.append(0)
        return len(self.masks_C) - 1

    def _add_to_indexes(self, pod_class: PodClass, topology: TopologyFilter) -> None:
        for index, selector in enumerate(topology.selectors):
            self._classes_by_selector.set((pod_class, index), selector, namespaces=None)  # in all namespaces
        for term in topology.existing_anti_affinity:
            self._classes_by_anti_affinity.setdefault(term, {})[pod_class] = None

    def _remove_from_indexes(self, pod_class: PodClass, topology: TopologyFilter) -> None:
        for index in range(len(topology.selectors)):
            self._classes_by_selector.remove((pod_class, index))
        for term in topology.existing_anti_affinity:
            del self._classes_by_anti_affinity[term][pod_class]
            if not self._classes_by_anti_affinity[term]:
                del self._classes_by_anti_affinity[term]

    def _update_depends_on_pods(self) -> None:
        """Record in the backlog whether any mask or watch depends on the Pods that are on the nodes."""
        has_topology = self._classes_by_selector.selectors or self._classes_by_anti_affinity
        self._backlog.depends_on_pods = bool(has_topology or self.readers.get(PODS) or self._watches.selectors.selectors)

    def drop(self, number: int) -> None:
        """Handle a class that has lost its last Pod. A few classes that are cheap to maintain are kept for later Pods."""
        pod_class = self.by_number[number]
        is_costly = pod_class.topology is not None or pod_class.needs
        if is_costly or self.masks_C[number] is None or len(self.by_number) > IDLE_CLASSES_MAX:
            self.dissolve(pod_class)

    def dissolve(self, old: PodClass) -> None:
        """Discard the mask of a class, so that all its Pods are retried. Those that fail again join a new class."""
        has_pods = self._backlog.counts_C[old.number] != 0
        if not has_pods:  # otherwise ``drop`` frees the number later
            del self.by_number[old.number]
            self._free_numbers.append(old.number)
        if self._by_key.get(old.key) is not old:  # it was dissolved before
            return
        del self._by_key[old.key]
        self._stale.pop(old, None)
        for readers in self.readers.values():
            readers.pop(old, None)
        if has_pods:
            self._backlog.reopen([])
        self._backlog.ports_by_class.pop(old.number, None)
        self.masks_C[old.number] = None
        self._backlog.shortcuts.clear()  # the backlog's cache of which class a Pod belongs to
        if old.topology is not None:
            self._remove_from_indexes(old, old.topology)
        self._update_depends_on_pods()

    def pod_changed(self, pod: PodInfo) -> None:
        """Mark as stale the masks that depend on a Pod which was added to a node, removed from it or updated."""
        for pod_class, _ in self._classes_by_selector.selecting(pod.namespace, pod.labels):
            self._stale[pod_class] = None
        for term in pod.facts.terms(pod.namespace):
            self._stale.update(self._classes_by_anti_affinity.get(term, ()))
        if pod.facts.volume_count:
            self._stale.update(self.readers.get(PODS, ()))

    def object_changed(self, resource: str, old: Object | None, new: Object | None) -> None:
        """Mark as stale the masks that depend on the objects of a resource."""
        for pod_class in self.readers.get(resource, ()):
            self._stale[pod_class], pod_class.computed_at = None, -1

    def refresh(self) -> None:
        """Recompute the masks that are stale, or that a node change may widen."""
        self._changes.read_logs()
        version = (self._table.node_log.end, self._table.row_count)
        if version != self._nodes_version:
            self._nodes_version = version
            self._mark_stale_after_node_change()
        while self._stale:
            pod_class, _ = self._stale.popitem()
            if pod_class.computed_at != self._changes.clock:
                self._recompute(pod_class)
                pod_class.computed_at = self._changes.clock

    def _mark_stale_after_node_change(self) -> None:
        """Mark all masks as stale, except for costly topology masks that the change cannot have widened.

        The exception matters when a zone fails, because its nodes are tainted one by one.
        """
        if self._backlog.depends_on_pods:
            only_stricter = self._nodes_only_got_stricter()
        else:  # there is no topology mask worth keeping
            self._nodes = []
            only_stricter = False
        for pod_class in self._by_key.values():
            can_keep_mask = only_stricter and _has_topology_that_ignores_taints(pod_class)
            if not can_keep_mask:
                self._stale[pod_class] = None

    def _nodes_only_got_stricter(self) -> bool:
        """Return whether, since the last call, the nodes have kept their labels, taints and cordons, and none was added or removed."""
        before, self._nodes = self._nodes, list(self._table.nodes)
        if len(before) != len(self._nodes):
            return False
        return all(old is new or _is_at_least_as_strict(old, new) for old, new in zip(before, self._nodes))

    def _recompute(self, pod_class: PodClass) -> None:
        """Recompute one mask, and report the rows that have gained room to the backlog."""
        room_N = self._room_of(pod_class)
        if room_N is None:
            self.dissolve(pod_class)
            return
        before, after = self.masks_C[pod_class.number], room_N.tobytes()
        self.masks_C[pod_class.number] = after
        if before is not None and before != after:
            before_N = np.frombuffer(before.ljust(len(after), b"\0"), np.uint8)
            if opened_rows := (room_N > before_N).nonzero()[0].tolist():
                self._backlog.reopen(opened_rows)

    def _room_of(self, pod_class: PodClass) -> Room | None:
        """Return a class's new mask, or None if the class no longer describes its Pods."""
        table = self._table
        # Start with the nodes that pass the filters which depend only on the node, such as taints and node affinity.
        open_N = pod_class.filters.verdicts.of(pod_class.pod).open_N[: table.row_count]
        if pod_class.topology is None:
            # When an empty mask gains a node, the Pods' failure message becomes wrong. They are retried even if that node is full.
            was_closed, pod_class.is_closed = pod_class.is_closed, not open_N.any()
            if was_closed and not pod_class.is_closed:
                return None
        elif pod_class.topology.is_current():
            open_N = open_N & pod_class.topology.open_rows(self._changes)
        else:
            return None
        room_N = room_where(open_N)
        for need in pod_class.needs:
            need_N = need.room()
            if need_N is None:
                return None
            np.minimum(room_N, need_N, out=room_N)
        return room_N

    def narrowed(self, pod_class: PodClass, mask: bytes, rows: Ints, priority: int) -> bytes:
        """Run the class's per-node plugins on ``rows``, and return ``mask`` with the rejected rows closed.

        A rejected row stays open if evicting its Pods of less than ``priority`` might change the result.
        """
        table = self._table
        open_N = np.frombuffer(mask, np.uint8) != 0
        may_evict = pod_class.preempts and table.has_pods_below(priority)
        for plugin in pod_class.per_node_plugins:
            rows = rows[open_N[rows]]  # skip the rows that are already closed
            rejected = rows[~passes((plugin,), pod_class.pod, rows)]
            if may_evict and plugin.filter_scope is Scope.ROW:  # the filter reads the Pods on the node
                has_no_victim = [all(pod.facts.priority >= priority for pod in table.pods[row].values()) for row in rejected.tolist()]
                rejected = rejected[has_no_victim]
            open_N[rejected] = False
        return open_N.tobytes() if pod_class.key == pod_class.current_key() else mask  # otherwise its Pods may differ after all


def _is_at_least_as_strict(old: Object | None, new: Object | None) -> bool:
    """Whether a node has the same labels, and has lost no taint or cordon."""
    if old is None or new is None or any(old["metadata"].get(key) != new["metadata"].get(key) for key in ("name", "labels")):
        return False
    before, after = old.get("spec") or {}, new.get("spec") or {}
    keeps_taints = all(taint in (after.get("taints") or ()) for taint in before.get("taints") or ())
    return keeps_taints and bool(after.get("unschedulable") or not before.get("unschedulable"))


def _has_topology_that_ignores_taints(pod_class: PodClass) -> bool:
    """Whether a class has a topology mask, and tainting a node does not remove the node from its spread calculations."""
    constraints = pod_class.pod.facts.spec.get("topologySpreadConstraints") or ()
    return pod_class.topology is not None and all(each.get("nodeTaintsPolicy") != "Honor" for each in constraints)
