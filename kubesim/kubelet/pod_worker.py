"""The worker of one Pod: feeds events to its state machine and dispatches the resulting calls to ``worker/``.

Upstream: pkg/kubelet/pod_workers.go.
"""

from collections.abc import Callable

from kubesim.kernel.loop import PRIORITY_NORMAL, PRIORITY_STANDING
from kubesim.kernel.time import format_time
from kubesim.kubelet import resizing
from kubesim.kubelet.interfaces.simulated import KILLED
from kubesim.kubelet.models.contract import ContainerBehaviour
from kubesim.kubelet.pod_machine import step
from kubesim.kubelet.pod_state import (
    POKE,
    RUNNING,
    START,
    SYNC_POD,
    UPDATE,
    WAKE,
    Call,
    Event,
)
from kubesim.kubelet.worker import mounting, retries, running, starting
from kubesim.kubelet.worker.status_writer import StatusWriter
from kubesim.types import Object


class PodWorker(StatusWriter):
    """One Pod on one node, from its arrival until both the object and the containers are gone."""

    __slots__ = ()

    def handle(self, event: Event) -> None:
        """Pass an event to the state machine, and make the calls that it returns."""
        state = self.state
        for call in step(state, event, self.node.kernel.now_ns):
            _CALLS[call[0]](self, call)
        self.queue_status()

    def start(self) -> None:
        """Start an admitted Pod. A Pod with nothing to wait for takes a fast path that has the same effect as the START event."""
        state, facts = self.state, self.state.facts
        if not facts.is_usual:
            self.handle((START,))
            return
        state.started_ns = self.node.kernel.now_ns
        state.started = format_time(state.started_ns)
        state.mounted = state.syncing = state.dirty = self.queued = True
        starting.sync_pod(self, (SYNC_POD, True, facts.all_indexes))
        self.node.kubelets.queue(self.write)

    def observe(self, new: Object) -> None:
        """Handle a version of the Pod from the informer, unless it is older than the known one."""
        old = self.pod
        if new is old or int(new["metadata"]["resourceVersion"]) <= int(old["metadata"]["resourceVersion"]):
            return
        self.pod = new
        metadata = new["metadata"]
        facts = self.state.facts if new["spec"] is old["spec"] else resizing.facts_of(self, new["spec"])
        if metadata.get("annotations") != old["metadata"].get("annotations"):
            self.reconsider()
        if new.get("status") is not old.get("status"):
            self._reconcile(new)
        self.handle((UPDATE, new, facts))

    def reconsider(self) -> None:
        """Determine the Pod's behaviour again, and apply it to the running containers."""
        before, self.behaviour = self.behaviour, self.node.adopt_behaviour(self.pod)
        for container in self.state.containers:
            if container.status == RUNNING:
                facts = container.facts
                running.track_usage(self, facts.index, container.attempt, container.started_ns)
                if _ends_differently(before.of(facts.name), self.behaviour.of(facts.name)):
                    running.plan_exit(self, facts.index, container.attempt, container.started_ns, facts.restart == "Always")
        for listener in self.node.kubelets.on_usage:
            listener(self.pod)
        self.handle((POKE,))
        self.await_retry()

    def add_memory(self, name: str, amount_bytes: int) -> None:
        """Let a container use this much beyond what its behaviour says, in place of an earlier amount."""
        if amount_bytes != self.added_bytes(name):
            self.added_memory = (name, amount_bytes)
            for container in self.state.containers:
                if container.status == RUNNING and self.node.alive:
                    running.track_usage(self, container.facts.index, container.attempt, container.started_ns)

    def await_retry(self) -> None:
        """Make convergence wait for the Pod's next retry, because the cause of its failure may be gone."""
        retries.cause_changed(self)

    def end_container(self, index: int, code: int) -> None:
        """Let a container exit now, with this code."""
        reason = "Completed" if code == 0 else "Error"
        running.exit_container(self, index, self.state.containers[index].attempt, code, reason, self.node.kernel.now_ns)

    def kill_for_memory(self, index: int) -> None:
        """OOM-kill a container."""
        running.exit_container(self, index, self.state.containers[index].attempt, KILLED, "OOMKilled", self.node.kernel.now_ns)

    def _timer(self, call: Call) -> None:
        _, time_ns, is_standing = call
        is_standing = is_standing and (time_ns >= self.state.deadline_ns or not retries.is_awaited(self))
        self.node.kernel.at(time_ns, self._wake, priority=PRIORITY_STANDING if is_standing else PRIORITY_NORMAL)

    def _wake(self) -> None:
        if self.node.alive:
            self.handle((WAKE,))

    def _record(self, call: Call) -> None:
        _, type_, reason, message, index = call
        self.record(type_, reason, message, index)

    def _abort_sync(self, call: Call) -> None:
        self.sync_id += 1

    def _teardown(self, call: Call) -> None:
        self.waits = ()
        self.node.tear_down(self)

    def _forget(self, call: Call) -> None:
        self.node.forget(self)


def _ends_differently(old: ContainerBehaviour, new: ContainerBehaviour) -> bool:
    """Whether a running container needs a new end. One that loses its ``run-for`` keeps the end that it has."""
    runs_differently = (old.run_for_ns, old.exit_codes) != (new.run_for_ns, new.exit_codes)
    return old.crashes != new.crashes or (new.run_for_ns is not None and runs_differently)


_CALLS: tuple[Callable[[PodWorker, Call], None], ...] = (
    mounting.mount, starting.sync_pod, running.stop_container, PodWorker._timer, running.schedule_probe, running.schedule_ready,
    PodWorker._record, PodWorker._abort_sync, PodWorker._teardown, PodWorker._delete, PodWorker._forget,
)  # fmt: skip
