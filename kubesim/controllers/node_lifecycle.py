"""The node lifecycle controller: marks a node Unknown when its heartbeats stop, and taints nodes by their conditions.

A heartbeat is a renewal of the node's Lease or Ready condition. Upstream polls all nodes every 5 s. Here each node is requeued for its own
deadline, aligned to the same 5 s ticks. To save work, a simulated kubelet can mark its Lease as *lazily renewed* with an annotation instead
of writing each renewal; such a node has no deadline.

NoExecute taints are rate-limited per zone: one node per 10 s, fewer when most of the zone is not ready, and none when every zone is down.
In that last case the existing ones are removed too. A zone's nodes wait in line, and only the first has a timer.
The controller also syncs the beta OS and architecture labels.

Upstream: pkg/controller/nodelifecycle/node_lifecycle_controller.go.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import lru_cache
from typing import NamedTuple

from kubesim.api.conditions import conditions_of
from kubesim.api.errors import ApiError
from kubesim.api.memo import IdentityMemo
from kubesim.api.meta import annotations_of, labels_of
from kubesim.api.node_labels import BETA_LABELS
from kubesim.apiserver.requests import Request, patch, update_status
from kubesim.client.informer import reads_fields
from kubesim.client.link import LAZY_RENEWAL_ANNOTATION
from kubesim.client.workqueue import RETRY_NS_MIN
from kubesim.controllers.common.node_zones import MONITOR_PERIOD_NS, Zones
from kubesim.controllers.common.ownership import cached_pods
from kubesim.controllers.common.pods_by_node import PodsByNode
from kubesim.controllers.manager.contract import (
    DONE,
    Action,
    Attempt,
    ControllerBase,
    Mapper,
    RecordEvent,
    RequestBatch,
    Requeue,
    Result,
    View,
    enqueue_own_key,
)
from kubesim.kernel.time import SECOND, format_time, parse_time
from kubesim.types import Object, OrderedSet

LEASES, LEASE_NAMESPACE = "leases.coordination.k8s.io", "kube-node-lease"
GRACE_NS = 50 * SECOND
STARTUP_GRACE_NS = 60 * SECOND
HEALTH_CONDITIONS = ("Ready", "MemoryPressure", "DiskPressure", "PIDPressure")
CACHE_SIZE = 64  # of each cache here; nodes share objects only if they change in the same instant

NOT_READY, UNREACHABLE = "node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"
CONDITION_TAINTS = {
    ("Ready", "False"): NOT_READY,
    ("Ready", "Unknown"): UNREACHABLE,
    ("MemoryPressure", "True"): "node.kubernetes.io/memory-pressure",
    ("DiskPressure", "True"): "node.kubernetes.io/disk-pressure",
    ("NetworkUnavailable", "True"): "node.kubernetes.io/network-unavailable",
    ("PIDPressure", "True"): "node.kubernetes.io/pid-pressure",
}
UNSCHEDULABLE = "node.kubernetes.io/unschedulable"
MANAGED_NO_SCHEDULE = frozenset((*CONDITION_TAINTS.values(), UNSCHEDULABLE))
MANAGED_NO_EXECUTE = frozenset((NOT_READY, UNREACHABLE))


def lease_to_node(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue the node of a Lease in kube-node-lease."""
    lease = new or old
    return (lease["metadata"]["name"],) if lease is not None and lease["metadata"]["namespace"] == LEASE_NAMESPACE else ()


class Health(NamedTuple):
    """A summary of a node's conditions."""

    ready: Object | None  # the Ready condition, if there is one
    status: str  # its status, or ""
    known_conditions: Sequence[str]  # the types in HEALTH_CONDITIONS whose status is not Unknown
    taints: Sequence[str]  # keys of the NoSchedule taints that the conditions require


def _summarize(conditions: Sequence[Object]) -> Health:
    by_type = {condition["type"]: condition for condition in conditions}
    statuses = tuple([(type_, condition.get("status")) for type_, condition in by_type.items()])
    return Health(by_type.get("Ready"), *_read_statuses(statuses))


@lru_cache(CACHE_SIZE)
def _read_statuses(pairs: tuple[tuple[str, str | None], ...]) -> tuple[str, Sequence[str], Sequence[str]]:
    """Return the fields of ``Health`` from ``status`` on, for these pairs of a condition's type and its status."""
    statuses = dict(pairs)
    known_conditions = [type_ for type_ in HEALTH_CONDITIONS if statuses.get(type_) != "Unknown"]
    taints = [taint for (type_, status), taint in CONDITION_TAINTS.items() if statuses.get(type_) == status]
    return statuses.get("Ready") or "", known_conditions, taints


_health: IdentityMemo[Health] = IdentityMemo(_summarize, CACHE_SIZE)  # nodes that register in one instant share their conditions


def health_of(node: Object) -> Health:
    """Return the summary of a node's conditions."""
    return _health(conditions_of(node))


def heartbeat_deadline_ns(node: Object, lease: Object | None) -> int | None:
    """Return when the node becomes Unknown without another heartbeat, or None while its Lease is renewed lazily.

    As upstream, a heartbeat is noticed only at the next 5 s tick. The deadline is the first tick more than 50 s after that one.
    """
    if lease is not None and annotations_of(lease).get(LAZY_RENEWAL_ANNOTATION):
        return None
    ready = health_of(node).ready
    if ready is None and lease is None:
        return _next_tick(parse_time(node["metadata"]["creationTimestamp"]) + STARTUP_GRACE_NS)
    heartbeat_ns = parse_time((ready or {}).get("lastHeartbeatTime") or node["metadata"]["creationTimestamp"])
    if lease is not None and (lease.get("spec") or {}).get("renewTime"):
        heartbeat_ns = max(heartbeat_ns, parse_time(lease["spec"]["renewTime"]))
    return _next_tick(_next_tick(heartbeat_ns) + GRACE_NS)


def _next_tick(time_ns: int) -> int:
    """Return the first monitor tick after ``time_ns``."""
    return (time_ns // MONITOR_PERIOD_NS + 1) * MONITOR_PERIOD_NS


class NodeLifecycleController(ControllerBase):
    """Reconciles Nodes by name."""

    name = "node-lifecycle-controller"
    service_account = "node-controller"
    component = "node-controller"  # the source of its Events
    resource = "nodes"
    derived_views = (PodsByNode,)  # the indexes that it reads through ``view.derived``
    back_off_ns = (RETRY_NS_MIN, MONITOR_PERIOD_NS)  # upstream looks at every node in every period

    def __init__(self) -> None:
        self._zones = Zones()
        self._has_counted_all = False  # whether ``_zones`` has also the nodes that still wait for their first reconcile
        self._first_deadline_ns: int | None = None  # as upstream, a new controller gives every node a whole grace period
        self._ready: dict[str, str] = {}  # node -> last observed status of Ready
        self._unmarked: set[str] = set()  # nodes that are not Ready, with a Pod that could not be marked unready
        self._last_seen: dict[str, Object] = {}  # node -> last observed object
        self._halted: OrderedSet = {}  # the first nodes in line in zones where evictions have stopped; any node event enqueues them
        self._tainted: OrderedSet = {}  # nodes with a NoExecute taint, which they lose when the last ready node fails
        self.watches: Mapping[str, Mapper] = {"nodes": self._node_to_keys, LEASES: lease_to_node}

    def use_queue(self, enqueue: Callable[[str], object]) -> None:
        """Have a node reconciled when it becomes the first in its zone's line."""
        self._zones.on_turn = enqueue

    @reads_fields("metadata.labels", "spec", "status.conditions")  # the informer skips updates that change none of these fields
    def _node_to_keys(self, view: View, old: Object | None, new: Object | None) -> Iterable[str]:
        halted, self._halted = self._halted, {}
        return (*enqueue_own_key(view, old, new), *halted, *(self._tainted if self._zones.ready_count <= 1 else ()))

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Mark a node Unknown after its deadline, mark its Pods unready, and sync its taints and beta labels."""
        node = view.get("nodes", key)
        self._tainted.pop(key, None)
        if node is None:
            self._zones.forget(key)
            self._ready.pop(key, None)
            self._unmarked.discard(key)
            last_seen = self._last_seen.pop(key, None)
            text = f"Node {key} event: Removing Node {key} from Controller"
            return DONE if last_seen is None else Result([RecordEvent(last_seen, "Normal", "RemovingNode", text)])
        self._last_seen[key] = node
        health = health_of(node)
        status = health.status
        deadline_ns = heartbeat_deadline_ns(node, view.get(LEASES, f"{LEASE_NAMESPACE}/{key}")) if health.known_conditions else None
        if self._first_deadline_ns is None:
            self._first_deadline_ns = _next_tick(now_ns + GRACE_NS)
        if deadline_ns is not None:
            deadline_ns = max(deadline_ns, self._first_deadline_ns)
            if now_ns >= deadline_ns:
                return Result([_mark_unknown_request(node, health.known_conditions, now_ns)])
        actions = self._on_ready_status(key, node, status, view, now_ns)
        self._zones.update_node(key, node, status == "True")
        if status != "True" and not self._has_counted_all:
            self._count_all(view)
        taints, wait_ns = self._desired_taints(key, node, health, now_ns)
        labels = beta_label_updates(node)
        if taints is not None:
            actions.append(Attempt([_taint_request(node, taints)]) if labels else _taint_request(node, taints))
        if labels:
            actions.append(patch("nodes", "", key, {"metadata": {"labels": labels}}, "strategic"))
        # While evictions are stopped, retry on a background timer, which does not keep the simulation from becoming idle.
        if deadline_ns is None and wait_ns is not None and self._zones.is_halted(key):
            self._halted[key] = None
            return Result([*actions, Requeue(wait_ns, is_background=True)])
        if deadline_ns is not None:
            wait_ns = deadline_ns - now_ns if wait_ns is None else min(wait_ns, deadline_ns - now_ns)
        return Result(actions, wait_ns)

    def _count_all(self, view: View) -> None:
        """As upstream, a new controller knows the health of every zone before it decides on the first NoExecute taint."""
        self._has_counted_all = True
        for node in view.list("nodes"):
            name = node["metadata"]["name"]
            if name not in self._ready:  # a node that was reconciled counts as it was then, until its next reconcile
                self._zones.update_node(name, node, health_of(node).status == "True")

    def _on_ready_status(self, key: str, node: Object, status: str, view: View, now_ns: int) -> list[Action]:
        """Record an Event for a new node. When a Ready node turns Unknown, record an Event and mark its Pods unready.

        As upstream, the Pods stay ready if the kubelet itself reports that its node is not.
        """
        old_status = self._ready.get(key)
        self._ready[key] = status
        actions: list[Action] = []
        must_mark = key in self._unmarked
        self._unmarked.discard(key)
        if old_status is None:
            actions.append(RecordEvent(node, "Normal", "RegisteredNode", f"Node {key} event: Registered Node {key} in Controller"))
            must_mark = status == "Unknown"  # the previous controller may have stopped before it marked the Pods
        elif (old_status, status) == ("True", "Unknown"):
            actions.append(RecordEvent(node, "Normal", "NodeNotReady", f"Node {key} status is now: NodeNotReady"))
            must_mark = True
        if status == "True" or not must_mark:
            return actions
        requests = []
        for pod in cached_pods(view, view.derived(PodsByNode).on(key)):
            request = _mark_unready_request(pod, now_ns)
            if request is not None:
                requests.append(request)
                actions.append(RecordEvent(pod, "Warning", "NodeNotReady", "Node is not ready"))

        def after(error: ApiError | None) -> Sequence[Action]:
            if error is not None:
                self._unmarked.add(key)
            return ()

        return [Attempt([RequestBatch(requests, expected=("NotFound",), slow_start=False)], after), *actions] if requests else actions

    def _desired_taints(self, key: str, node: Object, health: Health, now_ns: int) -> tuple[list[Object] | None, int | None]:
        """Return the node's desired taints (None if unchanged), and the delay before retrying a rate-limited NoExecute taint."""
        spec = node.get("spec") or {}
        current = spec.get("taints") or []
        if not health.taints and not spec.get("unschedulable"):  # a healthy node
            self._zones.leave_line(key)
            kept = _unmanaged_taints(current) if current else current
            return (None if len(kept) == len(current) else kept), None
        desired: dict[tuple[str, str], None] = {(taint, "NoSchedule"): None for taint in health.taints}
        if spec.get("unschedulable"):
            desired[UNSCHEDULABLE, "NoSchedule"] = None
        no_execute = CONDITION_TAINTS.get(("Ready", health.status))
        wait_ns = None
        present = {(taint["key"], taint["effect"]) for taint in current}
        has_no_execute = (UNREACHABLE, "NoExecute") in present or (NOT_READY, "NoExecute") in present
        must_wait = no_execute is not None and (not has_no_execute or self._zones.has_lost_all())
        if must_wait and self._zones.join_line(key):
            wait_ns = self._zones.wait_ns(key, now_ns)
            must_wait = wait_ns is not None
        if not must_wait:
            self._zones.leave_line(key)
            if no_execute is not None:
                desired[no_execute, "NoExecute"] = self._tainted[key] = None
        if present == desired.keys():
            return None, wait_ns
        kept = [taint for taint in current if (taint["key"], taint["effect"]) in desired or not _is_managed_taint(taint)]
        time = format_time(now_ns)
        added = [{"key": taint, "effect": effect, "timeAdded": time} for taint, effect in desired if (taint, effect) not in present]
        return (None if not added and len(kept) == len(current) else [*kept, *added]), wait_ns


def beta_label_updates(node: Object) -> dict[str, str]:
    """Return the beta OS and architecture labels that are missing or differ from the stable ones."""
    labels = labels_of(node)
    return {old: labels[new] for new, old in BETA_LABELS.items() if new in labels and labels.get(old) != labels[new]}


def _is_managed_taint(taint: Object) -> bool:
    managed_keys = {"NoSchedule": MANAGED_NO_SCHEDULE, "NoExecute": MANAGED_NO_EXECUTE}.get(taint["effect"], ())
    return taint["key"] in managed_keys


def _without_managed_taints(taints: Sequence[Object]) -> list[Object]:
    return [taint for taint in taints if not _is_managed_taint(taint)]


# Memoized by the identity of the list, because new nodes share one list of taints.
_unmanaged_taints: IdentityMemo[list[Object]] = IdentityMemo(_without_managed_taints, CACHE_SIZE)


def _mark_unknown_request(node: Object, condition_types: Sequence[str], now_ns: int) -> Request:
    """Return the status update that sets the node's health conditions to Unknown."""
    now = format_time(now_ns)
    conditions = []
    for condition in conditions_of(node):
        if condition["type"] in condition_types:
            message = "Kubelet stopped posting node status."
            condition = {**condition, "status": "Unknown", "lastTransitionTime": now, "reason": "NodeStatusUnknown", "message": message}
        conditions.append(condition)
    present_types = {condition["type"] for condition in conditions}
    created = node["metadata"]["creationTimestamp"]
    for type_ in condition_types:
        if type_ not in present_types:
            new = {"type": type_, "status": "Unknown", "lastHeartbeatTime": created, "lastTransitionTime": now}
            conditions.append({**new, "reason": "NodeStatusNeverUpdated", "message": "Kubelet never posted node status."})
    return update_status("nodes", node, {**(node.get("status") or {}), "conditions": conditions})


def _mark_unready_request(pod: Object, now_ns: int) -> Request | None:
    """Return the status update that sets a Pod's Ready condition to False, or None if it is not True."""
    conditions = conditions_of(pod)
    for index, condition in enumerate(conditions):
        if condition["type"] == "Ready" and condition["status"] == "True":
            changed = {**condition, "status": "False", "lastTransitionTime": format_time(now_ns)}
            status = {**pod["status"], "conditions": [*conditions[:index], changed, *conditions[index + 1 :]]}
            return update_status("pods", pod, status).trusted()
    return None


def _taint_request(node: Object, taints: list[Object]) -> Request:
    metadata = node["metadata"]
    body = {"metadata": {"resourceVersion": metadata["resourceVersion"]}, "spec": {"taints": taints or None}}
    return patch("nodes", "", metadata["name"], body).trusted()


CONTROLLER = NodeLifecycleController
