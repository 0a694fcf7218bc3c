"""Count the replicas of each workload and the endpoints of each Service over time. The apiserver's audit hook reports each write.

A Pod "serves" while traffic both reaches it and is answered:

- The API shows it as Ready and not terminating. If a Service selects it, an EndpointSlice has listed it since, so the proxies know of it.
- Its node is running and reachable, and its kubelet finds its containers ready. The API learns of a lost node only after 50 seconds, and of
  nothing while the control plane is down.

``Cluster.results``, ``Cluster.set_demand`` and the what-if analyses all use this definition. Counting sends no request and schedules no
event, so it cannot affect the simulation.
"""

from array import array
from collections.abc import Callable, Container, Iterable, Iterator
from typing import NamedTuple

from kubesim._core.support.tally import WriteObserver, is_removal
from kubesim.api import selectors
from kubesim.api.meta import controller_of, labels_of
from kubesim.api.selector_index import SelectorIndex
from kubesim.apiserver.requests import Request
from kubesim.observe.endpoints import SLICES, ReadyEndpoints
from kubesim.observe.pod_outcome import FINISHED
from kubesim.observe.summary import condition_is_true
from kubesim.types import Object

SERVICE = "Service"
WORKLOADS = {
    "deployments.apps": "Deployment",
    "statefulsets.apps": "StatefulSet",
    "daemonsets.apps": "DaemonSet",
    "replicasets.apps": "ReplicaSet",
    "replicationcontrollers": "ReplicationController",
}
WORKLOAD_KINDS = frozenset(WORKLOADS.values())
Key = tuple[str, str, str]  # namespace, kind, name


class Row(NamedTuple):
    """The counts of a group from ``time_ns`` on."""

    time_ns: int
    desired: int
    replicas: int
    ready: int


class Group:
    """The replica counts of one workload or one selector, with their history.

    Attributes:
        desired: A workload's ``spec.replicas``, or 1 for a selector; 0 once it is deleted.
        replicas: Its Pods that have a node and have not ended.
        ready: How many of these Pods serve.
        listeners: Called as ``listener(pod, serves)`` when a Pod starts or stops serving.
    """

    __slots__ = ("_log", "desired", "key", "listeners", "ready", "replicas")

    def __init__(self, key: Key) -> None:
        self.key = key
        self.desired = self.replicas = self.ready = 0
        self.listeners: tuple[Callable[[Object, bool], object], ...] = ()
        self._log = array("q")  # four integers per ``Row``, so index -4 is the time of the last row

    def record_counts(self, time_ns: int) -> None:
        """Append the current counts to the history, replacing an entry with the same timestamp."""
        log = self._log
        if log and log[-4] == time_ns:
            del log[-4:]
        log.extend((time_ns, self.desired, self.replicas, self.ready))

    @property
    def changed_ns(self) -> int:
        """The time of the last change."""
        return self._log[-4] if self._log else 0

    def rows(self, since_ns: int = 0) -> list[Row]:
        """Return the history, starting with the row that was current at ``since_ns``."""
        start = len(self._log) - 4 if since_ns else 0
        while start > 0 and self._log[start] > since_ns:
            start -= 4
        return [Row(*self._log[index : index + 4]) for index in range(max(start, 0), len(self._log), 4)]


class _TrackedPod:
    """A Pod that has a node and has not ended, with the groups that it is a member of."""

    __slots__ = ("groups", "is_ready", "is_routed", "pod", "serves")

    def __init__(self, pod: Object, is_ready: bool, groups: tuple[Group, ...]) -> None:
        self.pod, self.is_ready, self.groups = pod, is_ready, groups
        self.is_routed = False  # whether it ``is_ready`` in the API, and the proxies have learnt so
        self.serves = False


def workload_of(pod: Object) -> Key | None:
    """The workload that a Pod is a replica of. The ReplicaSets of a Deployment count as the Deployment."""
    owner = controller_of(pod)
    if owner is None or owner["kind"] not in WORKLOAD_KINDS:
        return None
    namespace, name = pod["metadata"]["namespace"], owner["name"]
    if owner["kind"] == "ReplicaSet" and name.endswith(suffix := f"-{labels_of(pod).get('pod-template-hash')}"):
        return namespace, "Deployment", name.removesuffix(suffix)
    return namespace, owner["kind"], name


class Replicas(WriteObserver):
    """Observes the apiserver's writes, and keeps a ``Group`` for each workload and each Service with a selector.

    ``objects(resource)`` returns the objects that exist at the start, and ``unreachable`` names the nodes that are down or cut off then.
    ``unready`` has, at any time, the uids of the Pods that their kubelets know not to be ready; ``recheck`` must follow each change of it.
    Without ``has_endpoints``, no controller writes EndpointSlices, and no Pod waits for one.
    """

    def __init__(
        self,
        now_ns: int,
        objects: Callable[[str], Iterable[Object]],
        unreachable: Iterable[str],
        unready: Container[str] = (),
        has_endpoints: bool = False,
    ) -> None:
        self.resources = frozenset((*WORKLOADS, "services", "pods", SLICES))  # other writes do not call ``on_write``
        self.groups: dict[Key, Group] = {}
        self._selectors: SelectorIndex[Key] = SelectorIndex()
        self._tracked_pods: dict[str, _TrackedPod] = {}  # by uid
        self._unreachable = set(unreachable)
        self._unready = unready
        self._endpoints: ReadyEndpoints | None = None
        self._indexes: tuple[dict[object, dict[str, _TrackedPod]], ...] = ()  # by node and by label; built on first use
        for resource in (*WORKLOADS, "services", "pods"):
            for obj in objects(resource):
                self._observe_object(now_ns, resource, obj, is_removed=False)
        if has_endpoints:  # only now, so that the Pods of a dump without EndpointSlices serve
            self._endpoints = ReadyEndpoints()
            for slice_ in objects(SLICES):
                self._endpoints.observe(slice_, is_removed=False)

    def group(self, key: Key) -> Group:
        """Return the group with this key, creating an empty one if necessary."""
        if key not in self.groups:
            self.groups[key] = Group(key)
        return self.groups[key]

    def stop_awaiting_endpoints(self, time_ns: int) -> None:
        """Let Pods serve without an endpoint from now on, because the EndpointSlice controller was stopped to save time."""
        self._endpoints = None
        for tracked in self._tracked_pods.values():
            if tracked.is_ready and not tracked.is_routed:
                self._update_serving(tracked, time_ns)

    @property
    def awaits_endpoints(self) -> bool:
        """Whether a Pod that a Service selects serves only once it has an endpoint."""
        return self._endpoints is not None

    def serves(self, uid: str) -> bool:
        """Whether a Pod serves."""
        return uid in self._tracked_pods and self._tracked_pods[uid].serves

    def serving(self, group: Group) -> list[Object]:
        """The Pods of a group that serve. O(Pods)."""
        return [tracked.pod for tracked in self._tracked_pods.values() if tracked.serves and group in tracked.groups]

    def selecting(self, pod: Object) -> tuple[Key, ...]:
        """The keys of the selectors that match a Pod."""
        return self._selectors.selecting(pod["metadata"]["namespace"], labels_of(pod)) if self._selectors.selectors else ()

    def on_write(self, time_ns: int, request: Request, obj: Object, revision: int) -> None:
        """Count one write."""
        resource = request.resource
        if resource == "pods":
            if "nodeName" in obj["spec"]:
                self._observe_pod(time_ns, obj, is_removal(request, obj, revision))
        elif resource in WORKLOADS or resource == "services":
            self._observe_object(time_ns, resource, obj, is_removal(request, obj, revision))
        elif resource == SLICES and self._endpoints is not None:
            for uid in self._endpoints.observe(obj, is_removal(request, obj, revision)):
                self.recheck(uid, time_ns)

    def recheck(self, uid: str, time_ns: int) -> None:
        """Update the counts after a change of a Pod's endpoint, or of what its kubelet knows."""
        tracked = self._tracked_pods.get(uid)
        if tracked is not None:
            self._update_serving(tracked, time_ns)

    def _observe_object(self, time_ns: int, resource: str, obj: Object, is_removed: bool) -> None:
        metadata, spec = obj["metadata"], obj.get("spec") or {}
        if resource == "pods":
            self._observe_pod(time_ns, obj, is_removed)
        elif resource == "services":
            has_pods = not is_removed and spec.get("selector") and spec.get("type") != "ExternalName"
            selector = selectors.from_labels(spec["selector"]) if has_pods else None
            self.select((metadata["namespace"], SERVICE, metadata["name"]), selector, time_ns)
        elif resource != "replicasets.apps" or (controller_of(obj) or {}).get("kind") != "Deployment":
            group = self.group((metadata["namespace"], WORKLOADS[resource], metadata["name"]))
            desired = 0 if is_removed else spec.get("replicas", (obj.get("status") or {}).get("desiredNumberScheduled", 0))
            if desired != group.desired:
                group.desired = desired
                group.record_counts(time_ns)

    def _observe_pod(self, time_ns: int, pod: Object, is_removed: bool) -> None:
        if "nodeName" not in pod["spec"]:
            return
        metadata, phase = pod["metadata"], (pod.get("status") or {}).get("phase")
        is_tracked = not is_removed and phase not in FINISHED
        is_ready = phase == "Running" and "deletionTimestamp" not in metadata and condition_is_true(pod, "Ready")
        tracked = self._tracked_pods.get(metadata["uid"])
        was_routed = False
        if tracked is not None:
            before = tracked.pod["metadata"]
            if is_tracked and before.get("labels") == metadata.get("labels") and controller_of(tracked.pod) == controller_of(pod):
                tracked.pod, tracked.is_ready = pod, is_ready
                if is_ready or tracked.is_routed:
                    self._update_serving(tracked, time_ns)
                return
            was_routed = tracked.is_routed
            self._remove_pod(tracked, time_ns)
        if is_tracked:
            self._add_pod(pod, is_ready, was_routed, time_ns)

    def _add_pod(self, pod: Object, is_ready: bool, was_routed: bool, time_ns: int) -> None:
        workload = workload_of(pod)
        keys = self.selecting(pod) if workload is None else (workload, *self.selecting(pod))
        tracked = self._tracked_pods[pod["metadata"]["uid"]] = _TrackedPod(pod, is_ready, tuple(map(self.group, keys)))
        tracked.is_routed = was_routed
        self._index(tracked)
        for group in tracked.groups:
            group.replicas += 1
            group.record_counts(time_ns)
        if is_ready or was_routed:
            self._update_serving(tracked, time_ns)

    def _remove_pod(self, tracked: _TrackedPod, time_ns: int) -> None:
        tracked.is_ready = False
        self._update_serving(tracked, time_ns)
        for group in tracked.groups:
            group.replicas -= 1
            group.record_counts(time_ns)
        uid = tracked.pod["metadata"]["uid"]
        del self._tracked_pods[uid]
        for index, value in self._index_entries(tracked):
            del index[value][uid]
            if not index[value]:
                del index[value]

    def _update_serving(self, tracked: _TrackedPod, time_ns: int) -> None:
        serves = tracked.is_routed = tracked.is_ready and (tracked.is_routed or not self._awaits_endpoint(tracked))
        if serves:
            serves = tracked.pod["spec"]["nodeName"] not in self._unreachable and tracked.pod["metadata"]["uid"] not in self._unready
        if serves != tracked.serves:
            tracked.serves = serves
            for group in tracked.groups:
                group.ready += 1 if serves else -1
                group.record_counts(time_ns)
                for listener in group.listeners:
                    listener(tracked.pod, serves)

    def _awaits_endpoint(self, tracked: _TrackedPod) -> bool:
        if self._endpoints is None or not self._selectors.selectors or tracked.pod["metadata"]["uid"] in self._endpoints:
            return False
        return any(group.key[1] == SERVICE for group in tracked.groups)

    def set_reachable(self, node: str, is_reachable: bool, time_ns: int) -> None:
        """Record that a node has stopped or is cut off, or that it is back, and update the counts of its Pods."""
        was_reachable = node not in self._unreachable
        if is_reachable != was_reachable:
            if is_reachable:
                self._unreachable.discard(node)
            else:
                self._unreachable.add(node)
            by_node, _ = self.ensure_indexes()
            for tracked in by_node.get(node, {}).values():
                self._update_serving(tracked, time_ns)

    def select(self, key: Key, selector: selectors.Selector | None, time_ns: int) -> None:
        """Make the group ``key`` count the Pods that ``selector`` matches in its namespace. If that is None, the group is emptied."""
        old_selector = self._selectors.selectors.get(key)
        if selector == old_selector:
            return
        old_members = () if old_selector is None else self._matching(key[0], old_selector)
        self._selectors.remove(key)
        group = self.group(key)
        for tracked in old_members:
            tracked.groups = tuple(each for each in tracked.groups if each is not group)
        group.desired = group.replicas = group.ready = 0
        if selector is not None:
            self._selectors.set(key, selector, [key[0]])
            group.desired = 1
            for tracked in self._matching(key[0], selector):
                tracked.groups += (group,)
                group.replicas += 1
                group.ready += tracked.serves
        for tracked in old_members:  # it may have waited for an endpoint of this Service
            self._update_serving(tracked, time_ns)
        group.record_counts(time_ns)

    def _matching(self, namespace: str, selector: selectors.Selector) -> list[_TrackedPod]:
        if not self._tracked_pods:
            return []
        _, by_label = self.ensure_indexes()
        # Only the Pods with the selector's rarest required label can match.
        candidates = min((by_label.get(pair, {}) for pair in selector.pairs), key=len, default=self._tracked_pods)
        pods = ((tracked, tracked.pod["metadata"]) for tracked in candidates.values())
        return [tracked for tracked, metadata in pods if metadata["namespace"] == namespace and selector.matches(labels_of(tracked.pod))]

    def ensure_indexes(self) -> tuple[dict[object, dict[str, _TrackedPod]], ...]:
        """Return the Pod indexes (by node name, by label pair). They are built on first use, since most runs never need them."""
        if not self._indexes:
            self._indexes = {}, {}
            for tracked in self._tracked_pods.values():
                self._index(tracked)
        return self._indexes

    def _index(self, tracked: _TrackedPod) -> None:
        for index, value in self._index_entries(tracked) if self._indexes else ():
            index.setdefault(value, {})[tracked.pod["metadata"]["uid"]] = tracked

    def _index_entries(self, tracked: _TrackedPod) -> Iterator[tuple[dict[object, dict[str, _TrackedPod]], object]]:
        """Yield each (index, key) under which a Pod is listed, or nothing if the indexes have not been built."""
        if self._indexes:
            by_node, by_label = self._indexes
            yield by_node, tracked.pod["spec"]["nodeName"]
            yield from ((by_label, pair) for pair in labels_of(tracked.pod).items())
