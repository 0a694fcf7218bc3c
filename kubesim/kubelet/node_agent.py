"""``NodeAgent``, the simulated kubelet of one node.

When a Pod is bound to the node, it admits or rejects the Pod, and gives it to a ``PodWorker``, the state machine that runs that Pod. No
real containers run: each Pod has a *behaviour*, a script that says when its containers become ready, exit and so on. Its ``Registrar``
registers the Node and keeps the Lease, and its ``NodeStatus`` keeps the Node's status up to date.

A node can fail in three ways. If it is not ``alive``, it is powered off. If it is not ``connected``, it keeps running its containers, but
cannot reach the apiserver. In both states, Pod events are kept in ``inbox`` and handled when the node is back. During a ``downtime``, the
kubelet of a disconnected node does not run either.

Upstream: pkg/kubelet/kubelet.go (HandlePodAdditions and its siblings).
"""

from __future__ import annotations  # avoids evaluating annotations for every closure

from collections.abc import Callable, Iterable, Sequence

from kubesim.api.reading.documents import value_at
from kubesim.api.resources import EPHEMERAL_STORAGE, amount_of
from kubesim.apiserver.requests import Request
from kubesim.client.contract import LazyLeaseHandle
from kubesim.client.events import EventRecorder
from kubesim.kubelet import resizing
from kubesim.kubelet.admission import NodeResources, Rejection, admit, tolerates
from kubesim.kubelet.contract import Worker
from kubesim.kubelet.downtime import Downtime
from kubesim.kubelet.eviction.monitor import NodeMonitor
from kubesim.kubelet.eviction.pressure import pressure_rejection_message
from kubesim.kubelet.facts import ParsedPodSpec
from kubesim.kubelet.image_names import is_listed
from kubesim.kubelet.interfaces.cni import CniPlugin
from kubesim.kubelet.interfaces.cri import PullOutcome
from kubesim.kubelet.interfaces.simulated import SimulatedImages, SimulatedRuntime
from kubesim.kubelet.models.annotations import DEFAULT_BEHAVIOUR
from kubesim.kubelet.models.contract import PodBehaviour
from kubesim.kubelet.models.default import behaviour_from
from kubesim.kubelet.models.draws import Draws, has_distributions
from kubesim.kubelet.node_status import NodeStatus
from kubesim.kubelet.pod_state import GONE, REBOOT, REJECT, UPDATE
from kubesim.kubelet.pod_worker import PodWorker
from kubesim.kubelet.readmission import rejections_after_reboot
from kubesim.kubelet.registrar import Registrar
from kubesim.kubelet.registration import address_of, lacks_kubelet_status, with_labels_and_taints_of
from kubesim.kubelet.shared import SharedState
from kubesim.kubelet.shutdown import SHUTDOWN_REJECTION, Shutdown
from kubesim.kubelet.static_pods import StaticPodWorker, delete_mirror, is_mirror, static_pod
from kubesim.kubelet.status import HostAddresses
from kubesim.kubelet.worker.context import PodContext
from kubesim.types import Object

TERMINAL = ("Succeeded", "Failed")


class NodeAgent:
    """A node of a simulated cluster, kubelet and runtime included."""

    __slots__ = (
        "alive", "awaited_images", "connected", "downtime", "draws", "host", "images", "inbox", "kernel", "kubelets", "link", "mirrors",
        "model", "monitor", "name", "network", "node", "recorder", "registered_ns", "registrar", "resizes", "resources", "runtime",
        "shutdown", "static", "status", "stream", "user", "workers",
    )  # fmt: skip

    def __init__(self, kubelets: SharedState, node: Object) -> None:
        self.kubelets = kubelets  # the configuration and state that all kubelets of the cluster share
        self.kernel = kubelets.kernel  # the simulation's event loop and clock
        self.link = kubelets.link  # the API client
        self.model = kubelets.model  # decides the behaviour of Pods
        self.node = node  # the latest known version of the Node object
        self.name: str = node["metadata"]["name"]
        self.user = f"system:node:{self.name}"
        self.stream = kubelets.kernel.rng(f"kubelet/{self.name}")  # for the latencies of this node's operations
        self.resources = NodeResources(node)
        self.host = HostAddresses(address_of(node))
        self.network = CniPlugin(node["spec"]["podCIDR"])
        serialize = kubelets.config.serialize_image_pulls
        self.images = SimulatedImages(self.model, self.stream, kubelets.image_refs, serialize, kubelets.image_errors)
        self.runtime = SimulatedRuntime(self.model, self.stream, self.network, self.host.ip)
        self.recorder = EventRecorder(kubelets.link, "kubelet", self.name)  # records Kubernetes Events
        self.workers: dict[str, PodWorker] = {}  # by Pod uid
        self.inbox: dict[str, Object | None] = {}  # Pod uid -> the latest version that the node has missed, or None if the Pod was deleted
        self.awaited_images: dict[str, list[Callable[[], None]]] = {}  # image -> the callbacks to run once it is present
        self.resizes: dict[str, PodContext] = {}  # the Pods whose in-place resize is deferred, by uid
        self.draws: dict[str, Draws] = {}  # by uid, for the Pods whose behaviour has distributions
        self.alive = self.connected = True
        self.downtime: Downtime | None = None
        self.registrar = Registrar(self)
        self.status = NodeStatus(self, node["status"])
        self.registered_ns = self.kernel.now_ns
        self.static: dict[tuple[str, str], StaticPodWorker] = {}  # the workers of static Pods, by (namespace, name)
        self.mirrors: dict[str, StaticPodWorker] = {}  # the same workers, by the uid of their mirror Pod
        self.shutdown: Shutdown | None = None  # the graceful node shutdown in progress
        self.monitor: NodeMonitor | None = None  # the eviction manager; created once anything uses memory or disk

    @property
    def is_online(self) -> bool:
        """Whether the kubelet runs, and can reach the apiserver."""
        return self.alive and self.connected

    @property
    def is_kubelet_running(self) -> bool:
        """Whether the node has power, and its kubelet has neither crashed nor is frozen."""
        return self.alive and self.downtime is None

    @property
    def lease(self) -> LazyLeaseHandle | None:
        """The Lease that the kubelet renews, if it does."""
        return self.registrar.lease

    # Pods

    def started_workers(self) -> Iterable[PodWorker]:
        """Return the workers, without creating those of a dump's Pods."""
        return self.workers.values()

    def observe(self, uid: str, new: Object | None) -> None:
        """Handle a watch event for a Pod of this node. ``new`` is None if it was deleted."""
        if not (self.alive and self.connected):
            self.inbox[uid] = new
            return
        worker = self.workers.get(uid)
        if worker is not None:
            if new is None:
                self._release(worker)  # as upstream, admission ignores a Pod that has left the API, even while its containers stop
                worker.handle((GONE,))  # a worker's events are tuples of a type and its arguments
            else:
                worker.observe(new)
        elif uid in self.mirrors:
            self.mirrors[uid].observe_mirror(new)
        elif new is not None:
            self._add_pod(uid, new)

    def _add_pod(self, uid: str, pod: Object) -> None:
        """Admit or reject a Pod that was bound to this node. A finished Pod is ignored."""
        metadata, spec = pod["metadata"], pod["spec"]
        if "annotations" in metadata and is_mirror(pod):
            static = self.static.get((metadata["namespace"], metadata["name"]))
            if static is None:
                delete_mirror(self, pod)
            else:
                static.adopt_mirror(pod)
            return
        is_deleted = "deletionTimestamp" in metadata
        if (pod.get("status") or {}).get("phase") in TERMINAL and not is_deleted:
            return
        if self.kubelets.stages_run_pods():  # the cluster has Stage objects of the kwok simulator, which set the Pods' status instead
            return
        parsed = self.kubelets.spec_cache.of(spec)
        behaviour = self.resolve_behaviour(pod)
        worker = self.workers[uid] = PodWorker(self, pod, parsed, behaviour)
        for problem in behaviour.problems:
            worker.record("Warning", "InvalidBehaviour", problem)
        if is_deleted:  # skip admission; the worker only has to terminate the Pod
            worker.handle((UPDATE, pod, parsed))
            return
        self._admit(worker, parsed, spec)

    def _admit(self, worker: PodWorker, parsed: ParsedPodSpec, spec: Object) -> None:
        """Allocate the Pod's resources and start it. Reject it if the node is under pressure, does not fit it, or is shutting down."""
        rejection = None if self.monitor is None else self._pressure_rejection(self.monitor.conditions, parsed, worker)
        if rejection is None:
            rejection = admit(parsed, spec, self.resources, worker.pod)
        if rejection is None and self.shutdown is not None:
            rejection = SHUTDOWN_REJECTION
        if rejection is not None:
            reason, message = rejection
            worker.handle((REJECT, reason, message))
            # Stop the simulation if a controller keeps recreating rejected Pods, unless terminating Pods may yet free resources.
            self.kubelets.rejections.count(worker.pod, f"{reason}: {message}", self._has_terminating_pods)
            return
        self.resources.allocate(parsed)
        worker.allocated = parsed
        worker.start()
        if self.monitor is not None:
            self.monitor.on_pod_admitted()
        if self.resizes:  # their messages name what is in use
            resizing.retry_deferred_resizes(self)

    def _has_terminating_pods(self) -> bool:
        return any(each.state.terminating and not each.state.done for each in self.workers.values())

    def add_static(self, pod: Object) -> None:
        """Run a static Pod. Raises ValueError if it is invalid, or the node has it already."""
        completed_pod = static_pod(pod, self.name, self.kernel.now_ns)
        metadata, spec = completed_pod["metadata"], completed_pod["spec"]
        key = (metadata["namespace"], metadata["name"])
        if key in self.static:
            raise ValueError(f"static Pod {key[1]!r}: node {self.name!r} has it already")
        parsed = self.kubelets.spec_cache.of(spec)
        worker = StaticPodWorker(self, completed_pod, parsed, self.resolve_behaviour(completed_pod), self.mirrors)
        self.workers[worker.uid] = self.static[key] = worker
        self._admit(worker, parsed, spec)
        if self.downtime is not None:
            self.downtime.hold(worker)

    def _pressure_rejection(self, conditions: tuple[str, ...], parsed: ParsedPodSpec, worker: PodWorker) -> Rejection | None:
        """Return the (reason, message) if the node's pressure ``conditions``, such as MemoryPressure, keep the Pod out."""
        if not conditions:
            return None
        spec = worker.pod["spec"]
        tolerates_memory = tolerates(spec, {"key": "node.kubernetes.io/memory-pressure", "effect": "NoSchedule"})
        message = pressure_rejection_message(conditions, parsed.qos, spec.get("priority") or 0, worker.is_static, tolerates_memory)
        return ("Evicted", message) if message else None

    def ensure_monitor(self) -> NodeMonitor:
        """The node's eviction monitor, created on first use."""
        if self.monitor is None:
            self.monitor = NodeMonitor(self)
        return self.monitor

    def event(self, type_: str, reason: str, message: str) -> None:
        """Record an event about the node, if the apiserver can be reached."""
        if self.connected:
            self.recorder.event(self.node, type_, reason, message)

    def resolve_behaviour(self, pod: Object) -> PodBehaviour:
        """Determine how a Pod's simulated containers will behave, and pass that to the container runtime."""
        if self.kubelets.behaviors is not None:
            pod = self.kubelets.behaviors.annotated(pod)  # adds the settings of matching Behavior objects (a kubesim CRD) as annotations
        behaviour = behaviour_from(self.model, pod)
        if not behaviour.is_default and has_distributions(behaviour):
            draws = self.draws.setdefault(pod["metadata"]["uid"], Draws(self.kernel.series.seed))
            behaviour = draws.sample(behaviour, pod)
        for override in self.kubelets.behaviour_overrides:  # injected faults
            behaviour = override(pod, behaviour)
        if self.runtime.behaviours or not behaviour.is_default:  # otherwise there is nothing to set or to clear
            self.runtime.set_behaviour(pod["metadata"]["uid"], behaviour)
        return behaviour

    def tear_down(self, worker: Worker) -> None:
        """Release the sandbox and resources of a Pod that has ended."""
        if self.network.is_full:  # this frees an IP address, so Pods that found none may succeed at their next retry
            for other in self.workers.values():
                if not other.state.sandbox:
                    other.expect_retry()  # the cluster does not count as idle before that retry
        self.runtime.stop_pod_sandbox(worker.uid)
        for container in worker.state.parsed.containers:
            self.images.mark_used(container.image, self.kernel.now_ns)
        if self.monitor is not None:
            self.monitor.on_pod_terminated(worker)
        if self.shutdown is not None:
            self.shutdown.on_pod_terminated(worker)
        self._release(worker)

    def _release(self, worker: Worker) -> None:
        if worker.allocated is not None:
            self.resources.release(worker.allocated)
            worker.allocated = None
            if self.resizes:
                self.resizes.pop(worker.uid, None)
                resizing.retry_deferred_resizes(self)

    def forget(self, worker: Worker) -> None:
        """Drop the worker of a Pod that was deleted and has terminated."""
        self.workers.pop(worker.uid, None)
        self.resizes.pop(worker.uid, None)
        self.draws.pop(worker.uid, None)
        self.kubelets.unready_pods.discard(worker.uid)
        self.kubelets.written.drop(worker.uid)
        self.runtime.set_behaviour(worker.uid, DEFAULT_BEHAVIOUR)

    # Images

    def pull(self, image: str, error: str = "") -> PullOutcome:
        """Start pulling an image, which ``error`` fails. The first node status update after the pull will list it."""
        existing = self.kubelets.existing_images
        if existing and not is_listed(image, existing):
            error = f'failed to resolve reference "{image}": {image}: not found'
        outcome = self.images.pull_image(image, self.kernel.now_ns, error)
        if self.images.changed:
            _error, _size_bytes, queued_ns, duration_ns = outcome
            done_ns = self.kernel.now_ns + queued_ns + duration_ns
            if image in self.awaited_images:
                self.kernel.at(done_ns, self._image_arrived, image)
            self.images_changed(done_ns)
            if self.monitor is not None:
                self.monitor.reschedule()
            elif self.images.total_bytes > self._monitor_threshold_bytes():
                self.ensure_monitor().reschedule()
        return outcome

    def images_changed(self, done_ns: int) -> None:
        """Report the node's images in its first regular status update after the time ``done_ns``."""
        self.images.changed = False
        self.status.images_changed(done_ns)

    def await_image(self, image: str, function: Callable[[], None]) -> None:
        """Call ``function`` once the image is present, which may be now."""
        self.awaited_images.setdefault(image, []).append(function)
        self._image_arrived(image)

    def _image_arrived(self, image: str) -> None:
        if self.images.has_image(image, self.kernel.now_ns):
            for function in self.awaited_images.pop(image, ()):
                function()

    def _monitor_threshold_bytes(self) -> int:
        """The total image size above which the node needs an eviction monitor: half of image GC's low threshold."""
        capacity = (self.node["status"].get("capacity") or {}).get(EPHEMERAL_STORAGE)
        if capacity is None:
            return 1 << 62  # never reached
        gc_threshold_bytes = amount_of(EPHEMERAL_STORAGE, capacity) * self.kubelets.config.image_gc_low_percent // 100
        return gc_threshold_bytes // 2

    # The Node object

    def observe_node(self, node: Object) -> None:
        """Apply a new version of the Node object: its labels, taints and allocatable resources."""
        if node is not self.node:
            old_status = self.node.get("status") or {}
            status = node.get("status") or {}
            self.node = node
            self.resources.update(node)
            if status is not old_status:
                self.status.stored_changed(old_status, status)
                if self.monitor is not None and status.get("capacity") != old_status.get("capacity"):
                    self.monitor.reschedule()
            if self.resizes:
                resizing.retry_deferred_resizes(self)

    def conditions_changed(self, types: Sequence[str]) -> None:
        """Report the node's conditions of these types now."""
        self.status.conditions_changed(types)

    def report_shutdown(self) -> None:
        """Report the node as not ready, until it has booted again."""
        self.status.is_shutting_down = True
        self.conditions_changed(["Ready"])

    # Faults

    def stop_lease(self) -> None:
        """Stop renewing the Lease until ``resume_lease``, even across a reboot. The kubelet otherwise keeps working."""
        self.registrar.is_lease_stopped = True
        self.registrar.end_lease()

    def resume_lease(self) -> None:
        """Undo ``stop_lease``."""
        self.registrar.is_lease_stopped = False
        self.registrar.start_lease()

    def stop_kubelet(self, has_crashed: bool) -> None:
        """Freeze or kill the kubelet's process until ``resume_kubelet``. The caller also disconnects the node."""
        if not self.alive:
            return
        if self.monitor is not None:
            self.monitor.before_downtime()
        self.downtime = self.downtime or Downtime(self.workers.values())
        if has_crashed:
            self.downtime.forget_failures()
            if self.monitor is not None:
                self.monitor.forget_checks()

    def resume_kubelet(self) -> None:
        """Undo ``stop_kubelet``."""
        if (downtime := self.downtime) is not None:
            self.downtime = None
            downtime.end()
            if self.monitor is not None:
                self.monitor.after_downtime()

    def slow_down(self, factor: int) -> None:
        """Multiply the durations of sandbox creation, image pulls and container starts by ``factor``, as a slow disk would."""
        self.runtime.slowness = self.images.slowness = factor

    # Power and connectivity

    def shut_down(self) -> None:
        """Shut down gracefully if a shutdown grace period is configured, and otherwise power off at once."""
        periods = self.kubelets.shutdown_periods
        if not periods or self.downtime is not None:  # it is the kubelet that delays a shutdown
            self.fail()
        elif self.alive and self.shutdown is None:
            self.shutdown = Shutdown(self, periods)

    def fail(self) -> None:
        """Power off: the kubelet and all containers stop at once."""
        if not self.alive:
            return
        self.alive = False
        self.downtime = None  # a boot starts a new kubelet
        if self.shutdown is not None:
            self.shutdown.cancel()
        self.shutdown = None
        self.status.is_shutting_down = False
        self.registrar.end_lease()
        now_ns = self.kernel.now_ns
        self.images.abort_pulls(now_ns)
        if self.monitor is not None:
            self.monitor.reset()
        for worker in self.workers.values():
            worker.sync_id += 1  # cancels a Pod sync in progress
            self.kernel.cancel(worker.oom_timer)
            for container_index in range(len(worker.state.containers)):
                worker.close_files(container_index, now_ns)  # stops the container's periodic writes
        self.kubelets.reachability_changed(self.name)

    def await_apiserver(self, function: Callable[[], None]) -> None:
        """Call ``function`` once the apiserver has answered a request, which may be now."""
        self.link.send(Request("get", "nodes", "", self.name, user=self.user), lambda outcome: function())

    def restore(self) -> None:
        """Power on: register again, terminate the Pods that were deleted meanwhile, and restart those that are admitted again."""
        if self.alive:
            return
        self.alive = self.connected = True
        self.network.reset()
        self.awaited_images.clear()
        self._read_missed_node_changes()
        rejections = rejections_after_reboot(self.node, self.workers.values(), self.inbox)
        self.registrar.register_again()
        boot_id = value_at(self.node, "status.nodeInfo.bootID") or ""
        self.recorder.event(self.node, "Warning", "Rebooted", f"Node {self.name} has been rebooted, boot id: {boot_id}")
        self.recorder.event(self.node, "Normal", "NodeReady", f"Node {self.name} status is now: NodeReady")
        inbox, self.inbox = self.inbox, {}
        for uid, worker in list(self.workers.items()):
            latest_pod = inbox.pop(uid, worker.pod)
            if latest_pod is None:  # it was deleted while the node was off
                worker.state.gone = True
                worker.handle((REBOOT,))
                worker.handle((GONE,))
            elif uid in rejections:
                self.resizes.pop(uid, None)
                worker.pod = latest_pod
                worker.handle((REJECT, *rejections[uid]))
            else:
                if latest_pod is not worker.pod:
                    worker.observe(latest_pod)
                worker.handle((REBOOT,))
            worker.reconnect()
        self._handle_inbox(inbox)  # what remains are the events of Pods without a worker
        resizing.retry_deferred_resizes(self)
        for worker in list(self.workers.values()):
            resizing.resume(worker)
        if self.monitor is not None:
            self.monitor.reschedule()
        self.kubelets.reachability_changed(self.name)

    def disconnect(self) -> None:
        """Cut the node off from the apiserver. Its Pods keep running."""
        if self.alive and self.connected:
            self.connected = False
            self.registrar.end_lease()

    def reconnect(self) -> None:
        """Restore the connection to the apiserver: send the held-back statuses, and handle the missed Pod events."""
        if not self.alive or self.connected:
            return
        self.connected = True
        self._read_missed_node_changes()
        self.registrar.register_again()
        inbox, self.inbox = self.inbox, {}
        for worker in list(self.workers.values()):
            worker.reconnect()
        self._handle_inbox(inbox)
        # The node's capacity may have changed meanwhile.
        resizing.retry_deferred_resizes(self)
        if self.monitor is not None:
            self.monitor.reschedule()

    def _read_missed_node_changes(self) -> None:
        """Take over the labels, the taints and the status that the Node has now. Registration would otherwise bring back the old ones."""
        stored = self.kubelets.objects.peek("nodes", "", self.name)
        known = self.node["metadata"]
        if stored is None or stored["metadata"]["uid"] != known.get("uid"):
            return
        node = with_labels_and_taints_of(stored, self.node)
        is_newer = int(stored["metadata"]["resourceVersion"]) > int(known["resourceVersion"])  # a replica of etcd may lag
        if is_newer and not lacks_kubelet_status(stored):
            self.status.catch_up(node["status"], stored["status"])
            node = {**node, "status": stored["status"]}
        self.node = node
        self.resources.update(node)

    def _handle_inbox(self, inbox: dict[str, Object | None]) -> None:
        for uid, pod in sorted(inbox.items(), key=lambda item: item[1] is not None):  # as upstream, deletions free their resources first
            self.observe(uid, pod)

    def stop(self) -> None:
        """Power off for good, because the node is removed."""
        self.fail()
        self.workers.clear()
