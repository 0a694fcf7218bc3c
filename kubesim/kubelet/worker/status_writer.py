"""The part of the simulated kubelet's per-Pod worker that writes to the API: it sends status updates, and deletes the terminated Pod.

The fields come from ``PodContext``. ``node`` is the kubelet and ``node.link`` its API client, which passes the resulting object or an
``ApiError`` to a callback. ``state.dirty`` means that the status has changed since it was last sent; ``queue_status`` schedules ``write``.
``state.gone`` means that the API object no longer exists, and ``state.rejected`` that the kubelet has refused to admit the Pod. ``api_uid``
is the uid of the API object, which differs from ``uid`` only for a static Pod, whose API object is its mirror Pod.

The subclass ``PodWorker`` calls ``_reconcile`` and ``_delete``. It also implements ``observe``, which handles a newer version of the Pod.

Upstream: pkg/kubelet/status/status_manager.go.
"""

from typing import Any

from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import NO_OPTIONS, Request, get
from kubesim.kernel.time import SECOND
from kubesim.kubelet.pod_state import Call
from kubesim.kubelet.status import render, unready_containers
from kubesim.kubelet.worker.context import PodContext
from kubesim.types import Object

WRITE_RETRY_NS = SECOND
SYNC_PERIOD_NS = 10 * SECOND  # how often upstream's kubelet sends again what the apiserver has refused


class StatusWriter(PodContext):
    """Batches simultaneous changes into one status update, with one request in flight. After a conflict it gets the Pod and retries."""

    __slots__ = ()

    def write(self) -> None:
        """Send the status. If an update is in flight, this is called again after its response."""
        self.is_status_queued = False
        state, node = self.state, self.node
        if state.dirty and node.connected and not self.is_status_in_flight:
            status = render(state, self.pod, node.host, node.kernel.now_ns)
            if "status" in self.pod and self.pod["status"].get("phase") in ("Succeeded", "Failed"):  # another client may have ended it
                status = {**status, "phase": self.pod["status"]["phase"]}
            self.is_status_in_flight = True
            body = {**self.pod, "status": status}
            request = Request("update", "pods", self.namespace, self.name, body, "status", NO_OPTIONS, node.user)
            node.link.send(request.trusted(), self._on_written)
        if self.is_status_in_flight or state.dirty or self.api_uid in node.kubelets.unready_pods:
            self._share_readiness()

    def _share_readiness(self) -> None:
        """Tell observers whether the Pod is ready, since the API lags behind."""
        kubelets, uid = self.node.kubelets, self.api_uid
        is_unready = self.state.done or bool(unready_containers(self.state))
        if is_unready != (uid in kubelets.unready_pods) and not self.state.gone:
            kubelets.unready_pods ^= {uid}
            for listener in kubelets.readiness_listeners:
                listener(uid)

    def _on_written(self, outcome: Any) -> None:
        self.is_status_in_flight = False
        if isinstance(outcome, ApiError):
            self._write_failed(outcome)
            return
        self.pod = outcome
        self.status_error = ""
        if self.state.dirty:
            self.queue_status()
        elif self.is_delete_pending:
            self._send_delete()

    def _write_failed(self, error: ApiError) -> None:
        if error.reason == "NotFound" or self.state.gone:
            self.state.dirty = False
            return
        is_denied = " denied " in error.message  # by a webhook or a policy, which may choose any code
        if error.code in (400, 422) and not is_denied:
            raise AssertionError(f"the apiserver refuses the status of Pod {self.namespace}/{self.name}: {error}")
        self.state.dirty = True
        self.status_error = error.message
        if error.reason == "Conflict":
            self.is_status_in_flight = True
            request = get("pods", self.namespace, self.name)
            request.user = self.node.user
            self.node.link.send(request, self._on_read_again)
        else:
            self.node.kernel.after(SYNC_PERIOD_NS if is_denied else WRITE_RETRY_NS, self._retry_status)

    def _on_read_again(self, outcome: Any) -> None:
        self.is_status_in_flight = False
        if isinstance(outcome, ApiError):
            if outcome.reason != "NotFound":
                self.node.kernel.after(WRITE_RETRY_NS, self._retry_status)
        elif outcome["metadata"]["uid"] == self.api_uid:
            if int(outcome["metadata"]["resourceVersion"]) > int(self.pod["metadata"]["resourceVersion"]):
                self.observe(outcome)
            self.queue_status()

    def _retry_status(self) -> None:
        if self.node.alive:  # otherwise ``reconnect`` sends it after the reboot
            self.queue_status()

    def _reconcile(self, new: Object) -> None:
        """Mark the status as dirty if another component has changed the kubelet's conditions (needsReconcile in status_manager.go)."""
        kubelet_conditions = self.state.conditions
        if kubelet_conditions is None or self.state.rejected:
            return
        stored = {condition["type"]: condition["status"] for condition in (new.get("status") or {}).get("conditions") or ()}
        if any(stored.get(condition["type"]) != condition["status"] for condition in kubelet_conditions):
            self.state.dirty = True

    def _delete(self, call: Call) -> None:
        """Delete the Pod from the API once its final status is written. ``call``, the state machine's command, has no data for this."""
        self.is_delete_pending = True
        if not self._is_status_stored():
            return
        metadata = self.pod["metadata"]
        if metadata.get("deletionGracePeriodSeconds") == 0 and not metadata.get("finalizers"):
            self.node.kubelets.queue(self._retry_delete)  # the next watch event is nearly always its removal
        else:
            self._send_delete()

    def _is_status_stored(self) -> bool:
        return not self.state.dirty and not self.is_status_in_flight

    def _send_delete(self) -> None:
        """Send the delete, unless it is held back: then ``reconnect`` or the response to the status update sends it."""
        if not self.node.connected or not self._is_status_stored():
            return
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}}
        self.node.link.send(Request("delete", "pods", self.namespace, self.name, options=options, user=self.node.user), self._on_deleted)

    def _on_deleted(self, outcome: Object | ApiError) -> None:
        if isinstance(outcome, ApiError) and outcome.reason not in ("NotFound", "Conflict"):  # a conflict means another Pod of this name
            self.node.kernel.after(SYNC_PERIOD_NS, self._retry_delete)

    def _retry_delete(self) -> None:
        if self.node.alive and not self.state.gone:
            self._send_delete()

    def reconnect(self) -> None:
        """Send the status update or the delete that was held back while the apiserver was unreachable."""
        if self.state.dirty:
            self.queue_status()
        elif self.is_delete_pending:
            self._send_delete()
