"""Decide which unschedulable Pods are worth another scheduling attempt, so that the scheduling queue can skip retries that must fail.

Example: 1,000 Pods wait for 8 CPUs each, and a Pod that frees 1 CPU on a full node is deleted. kube-scheduler would retry them all. Here
their requests are compared with that one node, and none is retried. This check, the *screen*, may allow a useless retry, but never prevents
a useful one.

1. ``admit`` stores a failed Pod in the compiled ``Backlog``, if no node can take it even with preemption. Its index there is its *slot*.
2. Pods that differ only in their requests form a *class* (classes.py). The class's *mask* marks the nodes that could take these Pods if
   enough resources were free. It covers devices and volumes (needs.py), and topology spread and Pod affinity (topology.py).
3. After a cluster event, ``wakes`` says whether the backlog must check its Pods against the nodes that changed.

A gang has one slot. If eight equal members fail because only five fit, the slot stands for eight copies of one Pod. If copies of one Pod do
not explain the failure, the slot stands for all members (gangs.py).

``pod.facts`` is a Pod's parsed spec. ``facts.features`` has a bit for each feature that the Pod uses, such as DEVICES (resource claims),
SPREAD (topology spread) and POD_TERMS (Pod affinity).
"""

from collections.abc import Callable, Hashable, Iterable, Iterator
from dataclasses import replace
from functools import cached_property, partial
from typing import TYPE_CHECKING

from kubesim._core.scheduler.backlog import NO_SLOT, RETRY, WHOLE_GANG, Backlog
from kubesim.scheduler.backlog.classes import PendingGang, PodClass, PodClasses
from kubesim.scheduler.backlog.device_needs import device_needs
from kubesim.scheduler.backlog.needs import Needs
from kubesim.scheduler.backlog.topology import TopologyFilter
from kubesim.scheduler.backlog.volume_needs import PREEMPTS_NONE, volume_needs
from kubesim.scheduler.backlog.watches import Watches
from kubesim.scheduler.engine import SchedulingEngine
from kubesim.scheduler.framework.contract import ASSIGNED_POD_DELETE, ASSIGNED_POD_SCALE_DOWN, NODE_CONDITION, ClusterEvent, Handle, Plugin
from kubesim.scheduler.plugins.gpu_devices import GpuDevices
from kubesim.scheduler.plugins.volume_binding import UNCONDITIONAL_EVENTS, VolumeBinding
from kubesim.scheduler.plugins.volumes.claims import is_free
from kubesim.scheduler.runtime.framework import Framework
from kubesim.scheduler.runtime.gang_topology import GangTopology
from kubesim.scheduler.runtime.profile_filters import PORTS, VOLUME_FILTERS, ProfileFilters
from kubesim.scheduler.state import DEVICE_RESOURCES, DEVICES, POD_TERMS, SPREAD, STORAGE, STORAGE_RESOURCES, Ints, PodInfo
from kubesim.scheduler.state.resource_claims import allocation_of, consumers_of
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.scheduler.backlog.gangs import GangScreen

# While at most this many Pods wait, all are retried after a node changes. This keeps their "0/N nodes are available" messages correct.
REPORTED_PODS_MAX = 100
NAMESPACE_UPDATE = ClusterEvent("namespaces", "Update")
NOT_NOMINATED = -1  # in place of a row


class BacklogScreen:
    """Assigns the waiting Pods of one scheduler to classes. ``backlog`` stores and searches the Pods, and calls the public methods here.

    ``gang_of`` returns the gang that a Pod stands for, or None if the Pod is scheduled alone.
    """

    def __init__(self, engine: SchedulingEngine, gang_of: Callable[[PodInfo], PendingGang | None]) -> None:
        self._gang_of = gang_of
        self._table, self._nominator, self._memo = engine.table, engine.nominator, engine.memo
        self._handle = Handle(
            engine.table, engine.objects, engine.nominator, availability=engine.profile_set.availability, release=engine.config.release
        )
        self._frameworks, self._placers = engine.frameworks, engine.profile_set.placers
        self.backlog = Backlog(engine.profile_set.availability, self, GpuDevices.name)
        self.backlog.events.update((ASSIGNED_POD_DELETE, ASSIGNED_POD_SCALE_DOWN))
        self._watches = Watches(self.backlog)
        self._classes = PodClasses(engine.table, self.backlog, self._watches)
        self._watchers: dict[str, dict[Plugin, None]] = {}  # by resource: the per-node plugins that watch it, or have read it
        self._is_observing = False

    @cached_property
    def _filters(self) -> dict[str, ProfileFilters]:
        return {name: ProfileFilters(framework, self._placers[name].compiled) for name, framework in self._frameworks.items()}

    @cached_property
    def _gangs(self) -> "GangScreen":
        from kubesim.scheduler.backlog.gangs import GangScreen

        return GangScreen(self._handle, self.backlog, self._classes, self._watches)

    def _observe(self) -> None:
        """Follow the objects and nominations from now on. Plain Pods never need that."""
        if not self._is_observing:
            self._is_observing = True
            self._nominator.listeners.append(self._on_nomination)
            for resource in (*DEVICE_RESOURCES, *STORAGE_RESOURCES):
                self._handle.objects.observers.setdefault(resource, []).append(partial(self._classes.object_changed, resource))

    def admit(self, pod: PodInfo, rejected_by: tuple[str, ...], copies: int, key: Hashable | None) -> int:
        """Add a Pod that has just failed to the backlog and return its slot. Return ``NO_SLOT`` if it must be retried in the normal way.

        ``Backlog.admit`` calls this when it has no class cached for the Pod.

        Args:
            pod: The Pod that failed.
            rejected_by: The names of the plugins that rejected it.
            copies: How many copies of the Pod must fit, which exceeds 1 only for a gang; or WHOLE_GANG.
            key: The key under which to cache the class, if the class depends only on the Pod's tolerations and node selectors.
        """
        filters = self._filters[pod.facts.scheduler_name]
        gang = self._gang_of(pod) if pod.facts.group else None
        if gang is not None and GangTopology.name in rejected_by:
            # A topology only takes room away. So the gang waits at least until enough members have room, and as long as equal gangs do.
            rejected_by = tuple(name for name in rejected_by if name != GangTopology.name)
            copies = WHOLE_GANG
        # *Per-node plugins* rejected the Pod and are not covered by a mask, so they must be called for each node. The result is None if one
        # of them cannot be predicted even that way.
        per_node_plugins = filters.unmodelled_plugins(pod, rejected_by)
        nominated_row = self._nominated_row(pod)
        if per_node_plugins is None or nominated_row is None or filters.has_custom_post_filter:
            return NO_SLOT
        preempts = filters.may_preempt(pod) and nominated_row == NOT_NOMINATED
        ports = pod.facts.host_ports if filters.checks_ports and PORTS in rejected_by else ()
        plain = PodClass(pod.copy(), filters, preempts, per_node_plugins, ports=ports)

        if gang is None:
            slot = self._admit_to_first(self._classes_for(plain, rejected_by), pod, rejected_by, 1, key)
        else:
            slot = self._admit_gang(gang, plain, pod, rejected_by, copies, key)
        if slot != NO_SLOT:
            self.backlog.nominate(slot, nominated_row)
            self._subscribe(self._frameworks[pod.facts.scheduler_name], per_node_plugins, rejected_by)
        return slot

    def _admit_gang(
        self, gang: PendingGang, plain: PodClass, pod: PodInfo, rejected_by: tuple[str, ...], copies: int, key: Hashable | None
    ) -> int:
        """Admit a gang as copies of one Pod, which is cheaper to screen, or else with all its members."""
        if copies != WHOLE_GANG and all(_look_alike(plain.per_node_plugins, pod, other) for other in gang.members):
            slot = self._admit_to_first([(plain, Needs())], pod, rejected_by, copies, key)
            if slot != NO_SLOT:
                return slot
        self._observe()
        return self._gangs.admit(gang, plain.filters, rejected_by)

    def _subscribe(self, framework: Framework, per_node_plugins: Iterable[Plugin], rejected_by: tuple[str, ...]) -> None:
        """Have the backlog checked again after each cluster event that may help a Pod which these plugins rejected."""
        for plugin in per_node_plugins:
            self.backlog.events.update(framework.events_of(plugin))
            objects = framework.plugin_objects.get(plugin.name)
            if objects:
                for stored_name in objects._kubesim_followed():
                    self._watchers.setdefault(stored_name, {})[plugin] = None
        if VolumeBinding.name in rejected_by:
            # Outside the backlog, these events requeue every Pod that VolumeBinding rejected. If only the Pods outside failed again, the
            # backlog's Pods would overtake them.
            self.backlog.events.update(UNCONDITIONAL_EVENTS)

    def _classes_for(self, plain: PodClass, rejected_by: tuple[str, ...]) -> Iterator[tuple[PodClass, Needs]]:
        """Yield the classes that may explain a Pod's failure. Each has a narrower mask than the one before, and costs more to maintain.

        The first class adds the Pod's devices to ``plain``, the second also its volumes, and the third also spread and Pod affinity.
        So a Pod with a volume that only lacks CPU joins the first class, whose mask ignores volumes.
        """
        pod, filters = plain.pod, plain.filters
        needs = device_needs(filters.devices, pod, None) if filters.devices and pod.facts.features & DEVICES else Needs()
        if needs is None:
            return
        # The volume and topology filters run late. If one rejected a node, that node had passed the filters of ``plain``, so ``plain``
        # alone cannot explain the failure.
        if VOLUME_FILTERS.isdisjoint(rejected_by) and (needs.items or filters.topology.keys().isdisjoint(rejected_by)):
            yield replace(plain, needs=tuple(needs.items)), needs
        if filters.volumes and pod.facts.features & STORAGE:
            needs += volume_needs(filters.volumes, pod, pod.facts.priority if plain.preempts else PREEMPTS_NONE)
            yield replace(plain, needs=tuple(needs.items)), needs
        if pod.facts.features & (SPREAD | POD_TERMS) or self._table.index_of_pods.counts_by_term:
            topology = TopologyFilter(pod, filters, self._handle, plain.preempts)
            yield replace(plain, needs=tuple(needs.items), topology=topology), needs

    def _admit_to_first(
        self, proposals: Iterable[tuple[PodClass, Needs]], pod: PodInfo, rejected_by: tuple[str, ...], copies: int, key: Hashable | None
    ) -> int:
        """Return a slot in the first class whose mask confirms that the Pod fits nowhere, or NO_SLOT."""
        backlog, filters = self.backlog, self._filters[pod.facts.scheduler_name]
        checked_requests = filters.checked_requests(pod)
        gpu_milli = 0 if filters.gpu_devices is None else backlog.gpu_need(pod, rejected_by)
        slot = backlog.new_slot(checked_requests, copies, gpu_milli)
        amounts = None if checked_requests is None else checked_requests.items()
        request = (amounts, copies, gpu_milli, pod.facts.priority)
        for proposed, needs in proposals:
            if proposed.needs or proposed.topology:
                self._observe()
            class_number = self._classes.join(proposed).number
            if self._fits_nowhere_in_class(slot, class_number, pod, request):
                is_cacheable = not proposed.topology and not proposed.per_node_plugins and checked_requests is pod.facts.demand
                if key is not None and is_cacheable:
                    backlog.shortcuts[key] = class_number  # the cache in which ``Backlog.admit`` looks up the class of later Pods
                self._watches.add(slot, needs.sources)
                return slot
            backlog.assign(slot, RETRY)  # leave that class
        backlog.release(slot)
        return NO_SLOT

    def _nominated_row(self, pod: PodInfo) -> int | None:
        """Return the row where the Pod waits for Pods of lower priority to terminate, NOT_NOMINATED, or None in any other state."""
        name = self._nominator.node_of(pod.uid)  # if the nomination has just moved, the Pod's status still has the old node
        if bool(name) != bool(pod.nominated_node):
            return None
        if not name:
            return NOT_NOMINATED
        row = self._table.find(name)
        others = self._table.pods[row].values() if row >= 0 else ()
        return row if any(other.facts.priority < pod.facts.priority and other.is_terminating for other in others) else None

    def _fits_nowhere_in_class(self, slot: int, class_number: int, pod: PodInfo, request: object) -> bool:
        """Move a slot to a class; return whether its Pod then fits on no node. ``request`` is equal for slots that need the same."""
        pod_class = self._classes.by_number[class_number]
        last_request, checked_at = pod_class.no_fit
        self.backlog.assign(slot, class_number)
        # If an equal request has fitted nowhere before, only the nodes that have changed since are checked. 0 checks all nodes.
        since = checked_at if request == last_request else 0
        # ``cut`` splits a sequence of slots, here just one, into (the slots before, the first slot worth retrying, the slots after).
        _, slot_worth_retrying, _ = self.backlog.cut(slot, pod.facts.priority, since=since)
        if slot_worth_retrying == NO_SLOT:
            pod_class.no_fit = (request, self.backlog.clock)
        return slot_worth_retrying == NO_SLOT

    def refresh(self) -> None:
        """Recompute the stale masks."""
        self._classes.refresh()

    def drop_class(self, number: int) -> None:
        """Handle the class with index ``number``, which has lost its last Pod."""
        self._classes.drop(number)

    def narrowed(self, number: int, mask: bytes, rows: Ints, priority: int) -> bytes:
        """Return the mask of the class with index ``number``, minus those ``rows`` that its per-node plugins reject."""
        return self._classes.narrowed(self._classes.by_number[number], mask, rows, priority)

    # ---- reacting to changes in the cluster ------------------------------------------------------------------------------------

    def wakes(self, event: ClusterEvent, old: Object | None, new: Object | None) -> bool:
        """Apply a cluster event, and return whether the waiting Pods must be screened again.

        ``Backlog.wakes`` handles the events of Pods itself, unless something here depends on other Pods. The queue also screens its Pods
        again if a mask has gained a node, whatever the result.
        """
        if event.resource in self._watchers:  # their result may have changed on any node
            watchers = self._watchers[event.resource].keys()
            self._dissolve(each for each in self._classes.by_number.values() if not watchers.isdisjoint(each.per_node_plugins))
        if event.resource == "Node":
            if event != NODE_CONDITION:
                if len(self.backlog) <= REPORTED_PODS_MAX:
                    self._dissolve(self._classes.by_number.values())
                return True
        elif event.resource == "AssignedPod":
            for obj in filter(None, (old, new)):
                self.pod_changed(self._memo.info(obj))
            if event not in self.backlog.events:
                self._classes.refresh()
        elif event == NAMESPACE_UPDATE:  # terms select namespaces by label
            self._dissolve(each for each in self._classes.by_number.values() if each.topology or self.backlog.gangs)
        elif event.resource != "Pod":
            self._watches.object_changed(event.resource, new or old or {})
            if self._classes.readers.get(event.resource) and _may_add_room(event.resource, old, new):
                return True
        return event in self.backlog.events

    def _dissolve(self, classes: Iterable[PodClass]) -> None:
        for pod_class in list(classes):
            self._classes.dissolve(pod_class)

    def pod_changed(self, pod: PodInfo) -> None:
        """Handle a change of a Pod on a node, also one that causes no cluster event, such as being assumed or beginning to terminate."""
        if self.backlog.depends_on_pods:
            self._classes.pod_changed(pod)
            self._watches.pod_changed(pod)

    def _on_nomination(self, pod: PodInfo, _node_name: str) -> None:
        if self.backlog.depends_on_pods:
            self._classes.pod_changed(pod)


def _look_alike(plugins: Iterable[Plugin], one: PodInfo, other: PodInfo) -> bool:
    return all(plugin.signature(one) == plugin.signature(other) for plugin in plugins)


def _may_add_room(resource: str, old: Object | None, new: Object | None) -> bool:
    """Return False for the changes with which other Pods only take devices and volumes."""
    if resource == "resourceclaims":
        if old is None or new is None:
            return bool(old and allocation_of(old))
        is_reallocated = allocation_of(old) not in (None, allocation_of(new))
        return is_reallocated or len(consumers_of(new)) < len(consumers_of(old))
    if resource == "persistentvolumes":
        return new is None or is_free(new)
    return new is None or resource not in ("persistentvolumeclaims", "volumeattachments")
