"""The taint eviction controller: deletes Pods from nodes with NoExecute taints, at once or after ``tolerationSeconds``.

``node_to_pods`` and ``pod_to_key`` map an informer event to the keys to reconcile. Their decorators only tell the informer which events it
can skip. ``view`` gives access to the informer caches.

Upstream: pkg/controller/tainteviction/taint_eviction.go, component-helpers/scheduling/corev1 (GetMatchingTolerations).
"""

from collections.abc import Iterable, Mapping, Sequence

from kubesim.api.tolerations import tolerates
from kubesim.client.informer import only_while_any, reads_fields, triggered_by
from kubesim.controllers.common.pod_disruption import disruption_requests
from kubesim.controllers.common.pods_by_node import PodsByNode
from kubesim.controllers.manager.contract import DONE, Action, ControllerBase, Mapper, RecordEvent, Result, View
from kubesim.controllers.manager.view import PODS_BY_NODE
from kubesim.kernel.time import SECOND
from kubesim.types import Object

FOREVER = None  # a toleration without a time limit


def no_execute_taints(node: Object | None) -> list[Object]:
    taints = ((node.get("spec") or {}).get("taints") or ()) if node is not None else ()
    return [taint for taint in taints if taint["effect"] == "NoExecute"]


@only_while_any("pods")
@reads_fields("spec.taints")
def node_to_pods(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue all Pods of a node whose NoExecute taints changed."""
    if new is None or no_execute_taints(old) == no_execute_taints(new):
        return ()
    return list(view.derived(PodsByNode).on(new["metadata"]["name"]))


@triggered_by(PODS_BY_NODE)
def pod_to_key(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue a Pod on a node with NoExecute taints when the Pod is added, changes its spec or is deleted.

    Also enqueue a deleted Pod whose node no longer exists.
    """
    pod = new or old
    node = view.get("nodes", pod["spec"].get("nodeName", "")) if pod is not None else None
    if pod is None or not (no_execute_taints(node) or (new is None and node is None)):
        return ()
    if old is not None and new is not None and old["spec"] is new["spec"]:
        return ()
    return (f"{pod['metadata']['namespace']}/{pod['metadata']['name']}",)


def tolerated_seconds(pod: Object, taints: Sequence[Object]) -> int | None:
    """Return how long a Pod tolerates these taints: 0 if it does not tolerate one of them, or None for no limit."""
    tolerations = pod["spec"].get("tolerations") or ()
    shortest = FOREVER
    for taint in taints:
        matching = next((toleration for toleration in tolerations if tolerates(toleration, taint)), None)
        if matching is None:
            return 0
        seconds = matching.get("tolerationSeconds")
        if seconds is not None:
            shortest = max(seconds, 0) if shortest is None else min(shortest, max(seconds, 0))
    return shortest


def _tolerates_all(pod: Object, taints: Sequence[Object]) -> bool:
    tolerations = pod["spec"].get("tolerations") or ()
    return all(any(tolerates(toleration, taint) for toleration in tolerations) for taint in taints)


def _event(key: str, prefix: str) -> RecordEvent:
    """Return a TaintManagerEviction Event. As upstream, its Pod reference has no uid."""
    namespace, _, name = key.partition("/")
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": namespace}}
    return RecordEvent(pod, "Normal", "TaintManagerEviction", f"{prefix} Pod {key}")


class TaintEvictionController(ControllerBase):
    """Reconciles Pods by ``namespace/name``."""

    name = "taint-eviction-controller"
    service_account = "node-controller"
    resource = "pods"
    watches: Mapping[str, Mapper] = {"pods": pod_to_key, "nodes": node_to_pods}
    derived_views = (PodsByNode,)

    def __init__(self) -> None:
        self._scheduled_evictions: dict[str, tuple[str, int]] = {}  # Pod key -> (uid, scheduled eviction time)

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Evict the Pod, or schedule or cancel its eviction. A scheduled time does not change while all taints remain tolerated."""
        pod = view.get("pods", key)
        scheduled = self._scheduled_evictions.get(key)  # (uid, eviction time), or None
        if pod is None:
            return Result(self._cancel(key, now_ns))
        metadata = pod["metadata"]
        if scheduled is not None and scheduled[0] != metadata["uid"]:
            return Result(self._cancel(key, now_ns), requeue_after_ns=1)  # a new Pod with the same name: reconcile it again
        taints = no_execute_taints(view.get("nodes", pod["spec"].get("nodeName", "")))
        seconds = tolerated_seconds(pod, taints) if taints else FOREVER
        if seconds is None:
            return Result(self._cancel(key, now_ns))
        if scheduled is None and metadata.get("deletionTimestamp"):
            return DONE
        events: list[Action] = []
        # As upstream, even a toleration of 0 seconds leaves a running timer alone.
        if seconds or (scheduled is not None and _tolerates_all(pod, taints)):
            _, due_ns = self._scheduled_evictions.setdefault(key, (metadata["uid"], now_ns + seconds * SECOND))
            if now_ns < due_ns:
                return Result(requeue_after_ns=due_ns - now_ns)
        else:
            events = self._cancel(key, now_ns)
        events.append(_event(key, "Marking for deletion"))
        message = "Taint manager: deleting due to NoExecute taint"
        return Result([*events, *disruption_requests(pod, "DeletionByTaintManager", message, now_ns)])

    def _cancel(self, key: str, now_ns: int) -> list[Action]:
        """Cancel a Pod's scheduled eviction. Record an Event if it was still pending, even if the Pod is gone."""
        _, due_ns = self._scheduled_evictions.pop(key, ("", 0))
        return [_event(key, "Cancelling deletion of")] if now_ns < due_ns else []


CONTROLLER = TaintEvictionController
