"""Count the replicas of each workload and the endpoints of each Service over time. The apiserver's audit hook reports each write.

A Pod "serves" while traffic both reaches it and is answered:

- The API shows it as Ready and not terminating. If a Service selects it, an EndpointSlice has listed it since, so the proxies know of it.
- Its node is running and reachable, and its kubelet finds its containers ready. The API learns of a lost node only after 50 seconds, and of
  nothing while the control plane is down.

``Cluster.results``, ``Cluster.set_demand`` and the what-if analyses all use this definition. Counting sends no request and schedules no
event, so it cannot affect the simulation.
"""

from collections.abc import Callable, Container, Iterable, Iterator
from typing import NamedTuple

from kubesim._core.observe.serving import SERVICE, WORKLOAD_KINDS, WORKLOADS, GroupCounts, ServingPods, TrackedPod, workload_of
from kubesim.api import selectors
from kubesim.api.meta import labels_of
from kubesim.types import Object

__all__ = ["SERVICE", "WORKLOADS", "WORKLOAD_KINDS", "Group", "Key", "Replicas", "Row", "workload_of"]

Key = tuple[str, str, str]  # namespace, kind, name
PodsByValue = dict[object, dict[str, TrackedPod]]  # an index: a node name, a label or a workload -> Pod uid -> Pod
SLICES = "endpointslices.discovery.k8s.io"


class Row(NamedTuple):
    """The counts of a group from ``time_ns`` on."""

    time_ns: int
    desired: int
    replicas: int
    ready: int


class Group(GroupCounts):
    """The replica counts of one workload or one selector, with their history.

    Attributes:
        desired: A workload's ``spec.replicas``, or 1 for a selector; 0 once it is deleted.
        replicas: Its Pods that have a node and have not ended.
        ready: How many of these Pods serve.
        listeners: Called as ``listener(pod, serves)`` when a Pod starts or stops serving.
    """

    __slots__ = ()

    @property
    def changed_ns(self) -> int:
        """The time of the last change."""
        return self.log[-4] if self.log else 0

    def rows(self, since_ns: int = 0) -> list[Row]:
        """Return the history, starting with the row that was current at ``since_ns``."""
        start = len(self.log) - 4 if since_ns else 0
        while start > 0 and self.log[start] > since_ns:
            start -= 4
        return [Row(*self.log[index : index + 4]) for index in range(max(start, 0), len(self.log), 4)]


class Replicas(ServingPods[Group]):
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
        super().__init__(Group, unreachable, unready)
        self.resources = frozenset((*WORKLOADS, "services", "pods", SLICES))  # other writes do not call ``on_write``
        self._ready_endpoints = ReadyEndpoints()
        for resource, kind in WORKLOADS.items():
            for workload in objects(resource):
                self.observe_workload(now_ns, kind, workload, is_removed=False)
        for service in objects("services"):
            self.on_other_write(now_ns, "services", service, is_removed=False)
        for pod in objects("pods"):
            self.observe_pod(now_ns, pod, is_removed=False)
        if has_endpoints:  # only now, so that the Pods of a dump without EndpointSlices serve
            self.endpoints = self._ready_endpoints.counts
            for slice_ in objects(SLICES):
                self._ready_endpoints.observe(slice_, is_removed=False)

    def stop_awaiting_endpoints(self, time_ns: int) -> None:
        """Let Pods serve without an endpoint from now on, because the EndpointSlice controller was stopped to save time."""
        self.endpoints = None
        for tracked in self.tracked_pods.values():
            if tracked.is_ready and not tracked.is_routed:
                self.update_serving(tracked, time_ns)

    @property
    def awaits_endpoints(self) -> bool:
        """Whether a Pod that a Service selects serves only once it has an endpoint."""
        return self.endpoints is not None

    def serves(self, uid: str) -> bool:
        return uid in self.tracked_pods and self.tracked_pods[uid].serves

    def members(self, workload: Group) -> list[TrackedPod]:
        """The Pods of a workload that have a node and have not ended."""
        if not workload.replicas:
            return []
        _, _, by_workload = self.ensure_indexes()
        return list(by_workload[workload.key].values())

    def on_other_write(self, time_ns: int, resource: str, obj: Object, is_removed: bool) -> None:
        """Count a write of a Service or an EndpointSlice."""
        if resource == "services":
            metadata, spec = obj["metadata"], obj.get("spec") or {}
            has_pods = not is_removed and spec.get("selector") and spec.get("type") != "ExternalName"
            selector = selectors.from_labels(spec["selector"]) if has_pods else None
            self.select((metadata["namespace"], SERVICE, metadata["name"]), selector, time_ns)
        elif self.endpoints is not None:
            for uid in self._ready_endpoints.observe(obj, is_removed):
                self.recheck(uid, time_ns)

    def set_reachable(self, node: str, is_reachable: bool, time_ns: int) -> None:
        """Record that a node has stopped or is cut off, or that it is back, and update the counts of its Pods."""
        was_reachable = node not in self.unreachable
        if is_reachable != was_reachable:
            if is_reachable:
                self.unreachable.discard(node)
            else:
                self.unreachable.add(node)
            by_node, _, _ = self.ensure_indexes()
            for tracked in by_node.get(node, {}).values():
                self.update_serving(tracked, time_ns)

    def select(self, key: Key, selector: selectors.Selector | None, time_ns: int) -> None:
        """Make the group ``key`` count the Pods that ``selector`` matches in its namespace. If that is None, the group is emptied."""
        old_selector = self.selectors.selectors.get(key)
        if selector == old_selector:
            return
        old_members = () if old_selector is None else self._matching(key[0], old_selector)
        self.selectors.remove(key)
        group = self.group(key)
        for tracked in old_members:
            tracked.groups = tuple(each for each in tracked.groups if each is not group)
        group.desired = group.replicas = group.ready = 0
        if selector is not None:
            self.selectors.set(key, selector, [key[0]])
            group.desired = 1
            for tracked in self._matching(key[0], selector):
                tracked.groups += (group,)
                group.replicas += 1
                group.ready += tracked.serves
        for tracked in old_members:  # it may have waited for an endpoint of this Service
            self.update_serving(tracked, time_ns)
        group.record_counts(time_ns)

    def _matching(self, namespace: str, selector: selectors.Selector) -> list[TrackedPod]:
        if not self.tracked_pods:
            return []
        _, by_label, _ = self.ensure_indexes()
        # Only the Pods with the selector's rarest required label can match.
        candidates = min((by_label.get(pair, {}) for pair in selector.pairs), key=len, default=self.tracked_pods)
        in_namespace = (tracked for tracked in candidates.values() if tracked.pod["metadata"]["namespace"] == namespace)
        return [tracked for tracked in in_namespace if selector.matches(labels_of(tracked.pod))]

    def ensure_indexes(self) -> tuple[PodsByValue, ...]:
        """Return the Pod indexes (by node, label pair and workload). They are built on first use, since most runs never need them."""
        if not self.indexes:
            self.indexes = {}, {}, {}
            for tracked in self.tracked_pods.values():
                self.index(tracked)
        return self.indexes

    def index(self, tracked: TrackedPod) -> None:
        """Add a Pod to the indexes."""
        for index, value in self._index_entries(tracked):
            index.setdefault(value, {})[tracked.pod["metadata"]["uid"]] = tracked

    def unindex(self, tracked: TrackedPod) -> None:
        """Remove a Pod from the indexes."""
        for index, value in self._index_entries(tracked):
            del index[value][tracked.pod["metadata"]["uid"]]
            if not index[value]:
                del index[value]

    def _index_entries(self, tracked: TrackedPod) -> Iterator[tuple[PodsByValue, object]]:
        """Yield each (index, key) under which a Pod is listed."""
        by_node, by_label, by_workload = self.indexes
        yield by_workload, workload_of(tracked.pod)
        yield by_node, tracked.pod["spec"]["nodeName"]
        yield from ((by_label, pair) for pair in labels_of(tracked.pod).items())


class ReadyEndpoints:
    """The uids of the Pods that have a ready endpoint in some EndpointSlice. kube-proxy sends traffic to no others."""

    def __init__(self) -> None:
        # The slice's uid -> its endpoints by ``id``. A write shares the unchanged endpoints, so only the others need to be read.
        self._by_slice: dict[str, dict[int, Object]] = {}
        self.counts: dict[str, int] = {}  # a Pod's uid -> how many ready endpoints it has

    def observe(self, slice_: Object, is_removed: bool) -> list[str]:
        """Take in a write of a slice, and return the uids of the Pods whose ready endpoint is new or has changed, sorted."""
        endpoints = () if is_removed else slice_.get("endpoints") or ()
        before, after = self._by_slice.pop(slice_["metadata"]["uid"], {}), dict(zip(map(id, endpoints), endpoints))
        if after:
            self._by_slice[slice_["metadata"]["uid"]] = after
        counts, added = self.counts, []
        for key in before.keys() ^ after.keys():
            endpoint = after.get(key) or before.get(key) or {}
            uid = (endpoint.get("targetRef") or {}).get("uid")
            if not uid or (endpoint.get("conditions") or {}).get("ready") is False:
                continue
            if key in after:
                counts[uid] = counts.get(uid, 0) + 1
                added.append(uid)
            elif counts[uid] > 1:
                counts[uid] -= 1
            else:
                del counts[uid]
        return sorted(added)
