"""Run a cluster's node lifecycle, taint eviction and Pod garbage collection controllers in a *direct replay*, which has no apiserver.

These controllers decide when a failed node is marked NotReady, is tainted, and loses its Pods. Reusing them gives a direct replay the same
timing as a simulated cluster. A controller is a ``reconcile`` function that reads objects through a *view* and returns actions. This module
supplies the rest: ``DirectControllers`` is the view and carries out the requests, and a ``ControllerWorker`` runs each work queue.

An ``Attempt`` is the store's record of one Pod. Its number serves as the Pod's key, name and uid. The Pod's object is built only when a
controller asks for it, so Pods on healthy nodes cost nothing.
"""

from collections.abc import Iterable, Sequence
from functools import partial
from typing import Any, cast

from kubesim._core.kernel.event_queue import PRIORITY_BACKGROUND
from kubesim._core.replay.attempts import Attempt
from kubesim._core.replay.kubelets import DirectKubelets
from kubesim._core.replay.node_api import ControllerWorker, NodeApi
from kubesim._core.replay.store import DirectPodStore
from kubesim.api.errors import not_found
from kubesim.api.meta import name_of
from kubesim.api.patch.merge import apply_merge_patch
from kubesim.apiserver.requests import Request
from kubesim.controllers.manager import contract
from kubesim.controllers.manager.runner import BUSY_NS
from kubesim.controllers.node_lifecycle import LEASES, NodeLifecycleController
from kubesim.controllers.pod_gc import PodGarbageCollector
from kubesim.controllers.taint_eviction import TaintEvictionController, no_execute_taints
from kubesim.results.attempts import State
from kubesim.types import Object

READY_STATUS = {"conditions": [{"type": "Ready", "status": "True"}]}


class DirectControllers:
    """Starts the three controllers. It is their ``View`` (``get``, ``list``, ``derived``) and their index ``PodsByNode`` (``on``)."""

    def __init__(self, api: NodeApi, store: DirectPodStore, kubelets: DirectKubelets) -> None:
        self._api = api
        self._store = store
        self._kubelets = kubelets
        self._tainted: set[str] = set()  # the nodes that are tainted or deleted, or were until a moment ago
        view = cast("contract.View", self)
        controller = NodeLifecycleController()
        new_worker = partial(ControllerWorker, api.kernel, view=self, requeue_type=contract.Requeue, busy_ns=BUSY_NS)
        lifecycle = new_worker(controller)
        controller.use_queue(lifecycle.queue.add)
        self._eviction = new_worker(TaintEvictionController())
        self._collector = new_worker(PodGarbageCollector())
        for name in api.nodes.seen:  # the controller counts the healthy nodes of each zone
            controller.reconcile(name, view, api.kernel.now_ns)
        api.leases.handlers.append(partial(lifecycle.enqueue, LEASES))
        api.nodes.handlers.extend([partial(lifecycle.enqueue, "nodes"), self._on_node])
        kubelets.on_pod = self._on_pod

    def _on_node(self, old: Object | None, new: Object | None) -> None:
        """Handle a change of taints. ``_on_pod`` is called only for the Pods on nodes that are tainted or deleted."""
        if old is not None and new is not None and old["spec"] is new["spec"]:
            return
        self._eviction.enqueue("nodes", old, new)
        name = name_of(new or old or {})
        if _loses_pods(new):
            self._tainted.add(name)
            self._kubelets.set_tainted(name, True)
        elif name in self._tainted:
            # The end of a Pod may still be in transit. If the controller missed it, the timer of its eviction would prolong the run.
            self._api.kernel.after(self._api.latency_ns, self._forget_taints, name, priority=PRIORITY_BACKGROUND)
        if new is None:
            self._collector.enqueue("nodes", old, new)

    def _forget_taints(self, node_name: str) -> None:
        if not _loses_pods(self._api.nodes.seen.get(node_name)):
            self._tainted.discard(node_name)
            self._kubelets.set_tainted(node_name, False)

    def _on_pod(self, attempt: Attempt) -> None:
        """Queue a Pod that was bound to, or has ended on, a tainted or deleted node."""
        self._eviction.queue.add(str(attempt.number))
        if attempt.info.node_name not in self._api.nodes.seen:
            # This is the garbage collector's key for all Pods of a node that may be missing.
            self._collector.queue.add(f"node {attempt.info.node_name}")

    def get(self, resource: str, key: str) -> Object | None:
        """Return an object as the watch has delivered it."""
        if resource != "pods":
            return (self._api.nodes if resource == "nodes" else self._api.leases).seen.get(key)
        try:
            return self._pod_object(self._store.log.attempt(key))
        except KeyError:
            return None

    def list(self, resource: str) -> Iterable[Object]:
        """Return the Nodes as the watch has delivered them. These controllers list nothing else."""
        assert resource == "nodes"
        return self._api.nodes.seen.values()

    def _pod_object(self, attempt: Attempt) -> Object:
        uid = str(attempt.number)
        spec = {"nodeName": attempt.info.node_name, "tolerations": attempt.info.facts.spec["tolerations"]}
        status = READY_STATUS if self._store.is_ready(attempt) else {}
        return {"metadata": {"namespace": "", "name": uid, "uid": uid}, "spec": spec, "status": status}

    def derived(self, build: Any) -> "DirectControllers":
        """Return the index of Pods by node, which is this object. ``build``, which would create that index in a cluster, is not used."""
        return self

    def on(self, node: str) -> Sequence[str]:
        """Return the keys of the Pods on a node, as far as the watch has delivered their bindings."""
        return [str(attempt.number) for attempt in self._store.log.on_node(node) if attempt.is_seen_bound]

    def send(self, request: Request) -> bool:
        """Carry out a request. Return False for a conflict, or if the Node is gone."""
        if request.resource == "pods":
            attempt = self._store.log.attempt(request.name)
            if request.verb == "delete":  # the Pod counts as evicted by a taint if its Node exists, and otherwise as orphaned
                self._store.end(attempt, State.TAINTED if attempt.info.node_name in self._api.nodes.seen else State.ORPHANED)
            elif request.verb == "update":  # a patch only sets the condition that precedes the deletion
                self._store.mark_unready(attempt)
            return True
        stored = self._api.nodes.stored.get(request.name)
        # The request is for a Node. As in an apiserver, a resourceVersion in it must be the current one.
        if stored is None or request.obj["metadata"].get("resourceVersion") not in (None, stored["metadata"]["resourceVersion"]):
            return False
        self._api.nodes.write(request.name, request.obj if request.verb == "update" else apply_merge_patch(stored, request.obj))
        return True

    def inner_actions(self, action: contract.Action) -> Iterable[contract.Action]:
        """Return the actions inside a ``RequestBatch`` or a ``contract.Attempt`` (actions with error handling, not a Pod's attempt).

        Their error handling is dropped, since no write of a Pod fails here. The exception is the GET with which the garbage collector
        confirms that a Node is gone: it always gets NotFound. Events are dropped too.
        """
        if not isinstance(action, contract.RequestBatch):
            return action.actions if isinstance(action, contract.Attempt) else ()
        if action.expected and action.on_failure:  # that GET
            return action.on_failure(not_found("nodes", action.requests[0].name))
        return action.requests


def _loses_pods(node: Object | None) -> bool:
    return node is None or bool(no_execute_taints(node))
