"""The Pod garbage collector.

It deletes Pods bound to deleted nodes, terminal Pods above the threshold, and terminating Pods that no kubelet will finish: unscheduled
ones, and those on a node that is not ready and has the ``out-of-service`` taint.

A node must be missing for 40 s, confirmed by an uncached GET, before its Pods are failed and deleted. Upstream polls every 20 s. Here the
work runs at the same 20 s ticks, but only if an event has enqueued it.

Upstream: pkg/controller/podgc/gc_controller.go.
"""

from collections.abc import Iterable, Mapping, Sequence

from kubesim.api.conditions import is_true
from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import delete, get
from kubesim.client.informer import reads_fields, triggered_by
from kubesim.controllers.common.ownership import cached_pods
from kubesim.controllers.common.pod_disruption import disruption_requests
from kubesim.controllers.common.pods_by_node import TERMINAL_PODS_MAX, PodsByNode
from kubesim.controllers.manager.contract import DONE, Action, Attempt, ControllerBase, Mapper, RequestBatch, Requeue, Result, View
from kubesim.controllers.manager.view import PODS_BY_NODE
from kubesim.kernel.time import SECOND
from kubesim.types import Object

PERIOD_NS = 20 * SECOND
QUARANTINE_NS = 40 * SECOND
TERMINAL_PODS_KEY = "ended"  # the work queue key for deleting surplus terminal (Succeeded or Failed) Pods
OUT_OF_SERVICE = "node.kubernetes.io/out-of-service"


def is_out_of_service(node: Object | None) -> bool:
    """Whether a node is not ready and has the out-of-service taint."""
    if node is None or not node["spec"].get("taints"):
        return False
    return any(taint["key"] == OUT_OF_SERVICE for taint in node["spec"]["taints"]) and not is_true(node, "Ready")


@reads_fields("spec.taints")  # an update calls this only if the taints have changed
def node_to_key(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Return the work queue key for a node that was added, deleted or marked out of service. ``PodGarbageCollector`` lists the keys."""
    if old is not None and new is not None:
        return (f"service {new['metadata']['name']}",) if is_out_of_service(new) else ()
    name = (new or old or {})["metadata"]["name"]
    return (f"node {name}",)


@triggered_by(PODS_BY_NODE)  # called only for the few Pod events that ``PodsByNode``, the index of Pods by node, flags as relevant
def pod_to_key(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Return the work queue keys for a changed Pod.

    There is work if its node is missing or out of service, if it is terminating without a node, or if too many Pods are terminal.
    """
    if new is None:
        return ()
    metadata = new["metadata"]
    node_name = new["spec"].get("nodeName")
    is_terminating = metadata.get("deletionTimestamp")
    keys = []
    if node_name:
        node = view.get("nodes", node_name)
        if node is None and (old is None or not old["spec"].get("nodeName")):
            keys.append(f"node {node_name}")
        if is_terminating and is_out_of_service(node):
            keys.append(f"service {node_name}")
    elif is_terminating:
        keys.append(f"pod {metadata['namespace']}/{metadata['name']}")
    if len(view.derived(PodsByNode).terminal_pod_keys) > TERMINAL_PODS_MAX:
        keys.append(TERMINAL_PODS_KEY)
    return keys


class PodGarbageCollector(ControllerBase):
    """Reconciles four forms of key.

    - "node <name>": the Pods of a node that may be missing;
    - "service <name>": the terminating Pods of an out-of-service node;
    - "pod <key>": a Pod that is terminating and was never scheduled;
    - "ended": the terminal Pods above the threshold.
    """

    name = "pod-garbage-collector-controller"
    service_account = "pod-garbage-collector"
    resource = ""
    watches: Mapping[str, Mapper] = {"pods": pod_to_key, "nodes": node_to_key}
    derived_views = (PodsByNode,)

    def __init__(self) -> None:
        self._missing_since_ns: dict[str, int] = {}  # node -> the tick at which it was first missing

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Wait for the next 20 s tick, or the end of a missing node's quarantine, then delete the Pods."""
        task, _, name = key.partition(" ")
        if task == "node" and (view.get("nodes", name) is not None or not list(view.derived(PodsByNode).on(name))):
            self._missing_since_ns.pop(name, None)
            return DONE
        if task == "pod" and view.get("pods", name) is None:  # a forced deletion shows it as terminating first
            return DONE
        wait_ns = -now_ns % PERIOD_NS  # until the next tick
        if task == "node":
            wait_ns = self._missing_since_ns.setdefault(name, now_ns + wait_ns) + QUARANTINE_NS - now_ns
        if wait_ns > 0:
            return Result(requeue_after_ns=wait_ns)
        if task == "node":
            return Result([self._collect_orphaned(name, view, now_ns)])
        if task == "service":
            return Result(_collect_out_of_service(name, view, now_ns))
        return Result(_collect_terminal(view) if task == TERMINAL_PODS_KEY else _collect_unscheduled(name, view, now_ns))

    def _collect_orphaned(self, node: str, view: View, now_ns: int) -> Action:
        """GET the node and, if it is NotFound, fail and delete its Pods."""

        def on_not_found(error: ApiError) -> Sequence[Action]:
            if error.reason != "NotFound":
                return ()
            self._missing_since_ns.pop(node, None)  # if more Pods are bound to this node later, the quarantine starts again
            pods = cached_pods(view, view.derived(PodsByNode).on(node))
            message = "PodGC: node no longer exists"
            return [Attempt(disruption_requests(pod, "DeletionByPodGC", message, now_ns, fail=True, gracePeriodSeconds=0)) for pod in pods]

        def on_found(_: Object) -> Sequence[Action]:
            self._missing_since_ns.pop(node, None)
            return [Requeue(PERIOD_NS)]

        return RequestBatch([get("nodes", "", node)], on_found, on_not_found, expected=("NotFound",))


def _deletion_order(pod: Object) -> tuple[bool, str, str]:
    """Sort key: evicted Pods first, then the oldest."""
    return pod["status"].get("reason") != "Evicted", pod["metadata"].get("creationTimestamp", ""), pod["metadata"]["name"]


def _collect_terminal(view: View) -> list[Action]:
    """Delete the terminal Pods above the threshold: evicted ones first, then the oldest."""
    pods = cached_pods(view, view.derived(PodsByNode).terminal_pod_keys)
    chosen = sorted(pods, key=_deletion_order)[: max(len(pods) - TERMINAL_PODS_MAX, 0)]
    deletes = [delete("pods", pod["metadata"]["namespace"], pod["metadata"]["name"], gracePeriodSeconds=0) for pod in chosen]
    return [RequestBatch(deletes, slow_start=False)]


def _collect_unscheduled(key: str, view: View, now_ns: int) -> list[Action]:
    """Fail and force-delete a terminating Pod that was never scheduled."""
    pod = view.get("pods", key)
    if pod is None or pod["spec"].get("nodeName") or not pod["metadata"].get("deletionTimestamp"):
        return []
    return [*disruption_requests(pod, reason="", message="", now_ns=now_ns, fail=True, gracePeriodSeconds=0)]


def _collect_out_of_service(node: str, view: View, now_ns: int) -> list[Action]:
    """Fail and force-delete the terminating Pods of an out-of-service node."""
    if not is_out_of_service(view.get("nodes", node)):
        return []
    pods = cached_pods(view, view.derived(PodsByNode).on(node))
    terminating = [pod for pod in pods if pod["metadata"].get("deletionTimestamp")]
    return [
        Attempt(disruption_requests(pod, reason="", message="", now_ns=now_ns, fail=True, gracePeriodSeconds=0))
        for pod in sorted(terminating, key=_deletion_order)
    ]


CONTROLLER = PodGarbageCollector
