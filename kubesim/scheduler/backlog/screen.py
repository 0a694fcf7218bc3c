"""Decide which unschedulable Pods are worth another scheduling attempt, so that the scheduling queue can skip retries that must fail.

Example: 1,000 Pods wait for 8 CPUs each, and a Pod that frees 1 CPU on a full node is deleted. kube-scheduler would retry them all. Here
their requests are compared with that one node, and none is retried. This check, the *screen*, may allow a useless retry, but never prevents
a useful one.

1. ``admit`` stores a failed Pod in the compiled ``Backlog``, if no node can take it even with preemption. Its index there is its *slot*.
2. Pods that differ only in their requests form a *class* (classes.py). The class's *mask* marks the nodes that could take these Pods if
   enough resources were free.
3. After a cluster event, ``wakes`` says whether the backlog must check its Pods against the nodes that changed.

A *row* is a node's index in the scheduler's node table, and ``pod.facts`` is a Pod's parsed spec. ``facts.features`` has a bit for each
feature that the Pod uses, such as DEVICES (resource claims), SPREAD (topology spread) and POD_TERMS (Pod affinity).
"""

from collections.abc import Hashable
from dataclasses import replace
from functools import cached_property

from kubesim._core.scheduler.backlog import NO_SLOT, RETRY, Backlog
from kubesim.scheduler.backlog.classes import PodClass, PodClasses
from kubesim.scheduler.backlog.topology import TopologyFilter
from kubesim.scheduler.engine import SchedulingEngine
from kubesim.scheduler.framework.contract import ASSIGNED_POD_DELETE, ASSIGNED_POD_SCALE_DOWN, NODE_CONDITION, ClusterEvent, Handle
from kubesim.scheduler.plugins.gpu_devices import GpuDevices
from kubesim.scheduler.runtime.profile_filters import PORTS, ProfileFilters
from kubesim.scheduler.state import DEVICE_RESOURCES, DEVICES, POD_TERMS, SPREAD, Ints, PodInfo, key_of
from kubesim.types import Object

# While at most this many Pods wait, all are retried after a node changes. This keeps their "0/N nodes are available" messages correct.
REPORTED_PODS_MAX = 100
CLAIMS = "resourceclaims"
NOT_NOMINATED = -1  # in place of a row


class BacklogScreen:
    """Assigns the waiting Pods of one scheduler to classes. ``backlog`` stores and searches the Pods, and calls the public methods here."""

    def __init__(self, engine: SchedulingEngine) -> None:
        self._table, self._nominator, self._memo = engine.table, engine.nominator, engine.memo
        self._handle = Handle(engine.table, engine.objects, engine.nominator, release=engine.config.release)
        self._frameworks = engine.frameworks
        self.backlog = Backlog(engine.availability, self, GpuDevices.name)
        self.backlog.events.update((ASSIGNED_POD_DELETE, ASSIGNED_POD_SCALE_DOWN))
        self._classes = PodClasses(engine.table, self.backlog)
        self._slots_by_claim: dict[str, set[int]] = {}  # by the key of a ResourceClaim; a slot may since have gone to another Pod
        for resource in DEVICE_RESOURCES:
            engine.objects.observers.setdefault(resource, []).append(self._classes.devices_changed)
        engine.objects.observers[CLAIMS].append(self._on_claim)

    @cached_property
    def _filters(self) -> dict[str, ProfileFilters]:
        return {name: ProfileFilters(framework) for name, framework in self._frameworks.items()}

    def admit(self, pod: PodInfo, rejected_by: tuple[str, ...], copies: int, key: Hashable | None) -> int:
        """Add a Pod that has just failed to the backlog and return its slot. Return ``NO_SLOT`` if it must be retried in the normal way.

        ``Backlog.admit`` calls this when it has no class cached for the Pod.

        Args:
            pod: The Pod that failed.
            rejected_by: The names of the plugins that rejected it.
            copies: How many copies of the Pod must fit. It exceeds 1 only for a gang, whose Pods start together.
            key: The key under which to cache the class, if the class depends only on the Pod's tolerations and node selectors.
        """
        backlog = self.backlog
        filters = self._filters[pod.facts.scheduler_name]

        # Leave out the Pods whose next attempt cannot be predicted.
        #
        # *Per-node plugins* rejected the Pod and are not covered by a mask, so they must be called for each node. The result is None if one
        # of them cannot be predicted even that way.
        per_node_plugins = filters.unmodelled_plugins(pod, rejected_by)
        nominated_row = self._nominated_row(pod)
        claims = filters.devices.unallocated_claims(pod) if filters.devices and pod.facts.features & DEVICES else ()
        if per_node_plugins is None or nominated_row is None or claims is None or filters.has_custom_post_filter:
            return NO_SLOT

        # Store the Pod's requests in a slot.
        checked_requests = filters.checked_requests(pod)  # the requests that NodeResourcesFit does not ignore
        gpu_milli = 0 if filters.gpu_devices is None else backlog.gpu_need(pod, rejected_by)
        slot = backlog.new_slot(checked_requests, copies, gpu_milli)
        request = (None if checked_requests is None else checked_requests.items(), copies, gpu_milli, pod.facts.priority)

        # Find a class whose mask confirms that the Pod fits nowhere: first a cheap one, then one with topology constraints.
        preempts = filters.preempts and pod.facts.preemption_policy != "Never" and nominated_row == NOT_NOMINATED
        ports = pod.facts.host_ports if filters.checks_ports and PORTS in rejected_by else ()
        base_class = PodClass(pod.copy(), filters, preempts, per_node_plugins, claims=claims, ports=ports)
        class_number = self._classes.join(replace(base_class)).number  # joins with a copy, because ``base_class`` may be changed below
        if self._fits_nowhere_in_class(slot, class_number, pod, request):
            ignores_no_request = checked_requests is pod.facts.demand  # ``demand`` has all of the Pod's requests
            if key is not None and not per_node_plugins and ignores_no_request:
                backlog.shortcuts[key] = class_number  # the cache in which ``Backlog.admit`` looks up the class of later Pods
        elif copies > 1 or not self._fits_nowhere_with_topology(slot, base_class, pod, request):
            backlog.release(slot)
            return NO_SLOT

        backlog.nominate(slot, nominated_row)
        for claim in claims:
            self._slots_by_claim.setdefault(key_of(CLAIMS, claim), set()).add(slot)
        for plugin in (*per_node_plugins, filters.devices) if filters.devices and claims else per_node_plugins:
            backlog.events.update(plugin.events())  # the cluster events after which the backlog is checked again
        return slot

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
        # ``cut`` searches a sequence of slots, and returns (the slots before, the first slot worth retrying, the slots after).
        # Here the sequence has just this slot. With ``since=0``, all nodes are checked and not only the recently changed ones.
        _, slot_worth_retrying, _ = self.backlog.cut(slot, pod.facts.priority, since=checked_at if request == last_request else 0)
        if slot_worth_retrying == NO_SLOT:
            pod_class.no_fit = (request, self.backlog.clock)
        return slot_worth_retrying == NO_SLOT

    def _fits_nowhere_with_topology(self, slot: int, base_class: PodClass, pod: PodInfo, request: object) -> bool:
        """Move a slot to a class whose mask includes topology spread and Pod affinity; return whether its Pod then fits on no node.

        Such masks are expensive to keep current, so this is tried only for Pods that seem to fit without them.
        """
        # There is nothing to gain unless this Pod has such constraints, or a Pod on some node has affinity terms.
        has_constraints = pod.facts.features & (SPREAD | POD_TERMS)
        if not has_constraints and not self._table.index_of_pods.counts_by_term:
            return False
        if self._on_nomination not in self._nominator.listeners:
            self._nominator.listeners.append(self._on_nomination)
        base_class.topology = TopologyFilter(base_class.pod, base_class.filters, self._handle, base_class.preempts)
        self.backlog.assign(slot, RETRY)  # leave the first class; RETRY is the class without a mask
        return self._fits_nowhere_in_class(slot, self._classes.join(base_class).number, pod, request)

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

        ``Backlog.wakes`` calls this for node events, and for all events while some mask depends on other Pods. To dissolve a class is to
        discard its mask, so that all its Pods are retried.
        """
        classes, backlog = self._classes, self.backlog
        if event.resource == "Node" and event != NODE_CONDITION:
            if len(backlog) <= REPORTED_PODS_MAX:
                for pod_class in list(classes.by_number.values()):
                    classes.dissolve(pod_class)
            return True
        if backlog.depends_on_pods and event.resource == "namespaces" and event.action == "Update":  # terms select namespaces by label
            for pod_class in list(classes.by_number.values()):
                if pod_class.topology is not None:
                    classes.dissolve(pod_class)
        if backlog.depends_on_pods and event.resource == "AssignedPod":
            for obj in filter(None, (old, new)):
                classes.pod_changed(self._memo.info(obj))
            if event in backlog.events:
                return True
            return classes.refresh()  # whether a mask gained a node or was discarded
        return event in backlog.events

    def pod_changed(self, pod: PodInfo) -> None:
        """Handle a change of a Pod that causes no cluster event, such as being assumed or beginning to terminate."""
        if self.backlog.depends_on_pods:
            self._classes.pod_changed(pod)

    def _on_claim(self, old: Object | None, new: Object | None) -> None:
        """Retry the Pods of a claim that was deleted, or allocated for another Pod, since their class no longer describes them."""
        if old is not None and (new is None or old.get("status") != new.get("status")):
            for slot in self._slots_by_claim.pop(key_of(CLAIMS, old), ()):
                self.backlog.assign(slot, RETRY)

    def _on_nomination(self, pod: PodInfo, _node_name: str) -> None:
        self.pod_changed(pod)
