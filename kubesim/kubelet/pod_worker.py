"""The worker of one Pod on a simulated node. It feeds events to the Pod's state machine and carries out the calls that it returns.

Events and calls are tuples, which ``pod_state.py`` lists. The modules in ``worker/`` implement most calls. A Pod's "behaviour" is the
script that says when its simulated containers exit, how much memory they use and so on. ``parsed`` is the parsed spec of a Pod or
container, and a "sync" creates the Pod's sandbox if needed and starts containers.

Upstream: pkg/kubelet/pod_workers.go.
"""

from collections.abc import Callable

from kubesim.api.meta import annotations_of, labels_of
from kubesim.kernel.loop import PRIORITY_BACKGROUND, PRIORITY_NORMAL
from kubesim.kubelet import resizing
from kubesim.kubelet.interfaces.simulated import KILLED_EXIT_CODE
from kubesim.kubelet.models.contract import ContainerBehaviour, PodBehaviour
from kubesim.kubelet.pod_machine import step
from kubesim.kubelet.pod_state import (
    REPROBE,
    RUNNING,
    START,
    UPDATE,
    WAKE,
    Call,
    Container,
    Event,
)
from kubesim.kubelet.worker import exits, mounting, retries, running, starting, usage
from kubesim.kubelet.worker.status_writer import StatusWriter
from kubesim.types import Object


class PodWorker(StatusWriter):
    """One Pod on one node, from its arrival until both the object and the containers are gone.

    The base classes hold the Pod's state and write to the API; ``_reconcile`` and ``_delete`` are inherited from them.
    """

    __slots__ = ()

    def handle(self, event: Event) -> None:
        """Pass an event to the state machine, and make the calls that it returns."""
        state = self.state
        for call in step(state, event, self.node.kernel.now_ns):
            _CALLS[call[0]](self, call)
        self.queue_status()

    def start(self) -> None:
        """Start an admitted Pod."""
        self.handle((START,))

    def observe(self, new: Object) -> None:
        """Handle a version of the Pod from the informer, unless it is older than the known one."""
        old = self.pod
        if new is old or int(new["metadata"]["resourceVersion"]) <= int(old["metadata"]["resourceVersion"]):
            return
        self.pod = new
        metadata = new["metadata"]
        parsed = self.state.parsed if new["spec"] is old["spec"] else resizing.effective_spec(self, new["spec"])
        if metadata.get("annotations") != old["metadata"].get("annotations") or self._may_behave_differently(old):
            self.refresh_behaviour()
            starting.retry_sub_paths(self)
        elif metadata.get("labels") is not old["metadata"].get("labels"):
            starting.retry_sub_paths(self)
        if new.get("status") is not old.get("status"):
            self._reconcile(new)  # write the status again if another component has changed the kubelet's conditions
        self.handle((UPDATE, new, parsed))

    def _may_behave_differently(self, old: Object) -> bool:
        """Whether the Behaviors may give the Pod other settings than they gave its ``old`` version."""
        behaviors, new = self.node.kubelets.behaviors, self.pod
        if behaviors is None:
            return False
        if new["spec"] != old["spec"]:  # a Behavior may select by image
            return True
        if labels_of(new) == labels_of(old):
            return False
        return annotations_of(behaviors.annotated(new)) != annotations_of(behaviors.annotated(old))

    def refresh_behaviour(self) -> None:
        """Determine the Pod's behaviour again, and apply it to the running containers."""
        before = self.behaviour
        self.behaviour = self.node.resolve_behaviour(self.pod)
        ports_have_changed = self._ports_in(before) != self._ports_in(self.behaviour)
        for container in self.state.containers:
            if container.status == RUNNING:
                self._follow_behaviour(container, before.of(container.parsed.name))
                if ports_have_changed:  # its probes may reach any container of the Pod
                    running.suspend_probes(self, container)
        self.usage_changed()
        self.node.kubelets.usage_changed(self.pod)
        self.handle((REPROBE,))  # probes may now give other results, so run them again
        self.expect_retry()

    def _ports_in(self, behaviour: PodBehaviour) -> list[object]:
        behaviours = (behaviour.of(each.parsed.name) for each in self.state.containers)
        return [(each.listens, each.listens_after_ns) for each in behaviours]

    def _follow_behaviour(self, container: Container, old: ContainerBehaviour) -> None:
        """Replace the timers that a running container has from its ``old`` behaviour."""
        new = self.behaviour.of(container.parsed.name)
        usage.track_usage(self, container)
        self.follow_exit(container, old)
        if old.ready_after_ns != new.ready_after_ns:
            running.reschedule_ready(self, container)
        if (old.ready_after_ns, old.live_for_ns) != (new.ready_after_ns, new.live_for_ns):
            running.suspend_probes(self, container)

    def follow_exit(self, container: Container, old: ContainerBehaviour) -> None:
        """Reschedule the exit that a running container has from its ``old`` behaviour, if that has changed."""
        keeps_running = container.parsed.restart == "Always"
        if planned := exits.edited_exit(self, container, old, keeps_running):
            running.schedule_exit(self, container.parsed.index, container.attempt, container.started_ns, keeps_running, planned)

    def add_memory(self, name: str, amount_bytes: int) -> None:
        """Add ``amount_bytes`` to the memory usage of the container ``name``, replacing any amount that was added before.

        This is how the simulated traffic to a workload raises the memory usage of its Pods.
        """
        if amount_bytes != self.traffic_memory_bytes(name):
            self.traffic_memory = (name, amount_bytes)
            for container in self.state.containers:
                if container.status == RUNNING and self.node.alive:
                    usage.track_usage(self, container)
            self.usage_changed()

    def usage_changed(self) -> None:
        """Compare the memory usage with the limits again, because either has changed."""
        if self.node.alive:
            usage.schedule_oom_kill(self)
            resizing.retry_apply(self)

    def expect_retry(self) -> None:
        """Keep the cluster from counting as idle before the Pod's next retry, because the cause of its failure may be gone."""
        retries.cause_changed(self)

    def end_container(self, index: int, code: int) -> None:
        """Make a container exit now with this code."""
        reason = "Completed" if code == 0 else "Error"
        running.exit_container(self, index, self.state.containers[index].attempt, code, reason, self.node.kernel.now_ns)

    def kill_for_memory(self, index: int) -> None:
        """OOM-kill a container."""
        running.exit_container(self, index, self.state.containers[index].attempt, KILLED_EXIT_CODE, "OOMKilled", self.node.kernel.now_ns)

    def _set_timer(self, call: Call) -> None:
        _, time_ns, is_background = call
        # The cluster counts as idle when only background timers remain. A retry that may succeed must therefore get an ordinary timer.
        is_background = is_background and (time_ns >= self.state.deadline_ns or not retries.should_await_retry(self))
        self.node.kernel.at(time_ns, self._wake, priority=PRIORITY_BACKGROUND if is_background else PRIORITY_NORMAL)

    def _wake(self) -> None:
        if self.node.is_kubelet_running or (self.node.alive and self.state.terminating):  # a grace period ends in any case
            self.handle((WAKE,))

    def _record(self, call: Call) -> None:
        _, type_, reason, message, index = call
        self.record(type_, reason, message, index)

    def _abort_sync(self, call: Call) -> None:
        self.sync_id += 1  # the pending steps of the sync see the new id and stop

    def _teardown(self, call: Call) -> None:
        self.mount_wait_messages = ()
        self.node.tear_down(self)

    def _forget(self, call: Call) -> None:
        self.node.forget(self)


# Indexed by the call constants of pod_state.py.
_CALLS: tuple[Callable[[PodWorker, Call], None], ...] = (
    mounting.mount, starting.sync_pod, running.stop_container, PodWorker._set_timer, running.schedule_probe, running.schedule_ready,
    PodWorker._record, PodWorker._abort_sync, PodWorker._teardown, PodWorker._delete, PodWorker._forget, running.start_pre_stop,
)  # fmt: skip
