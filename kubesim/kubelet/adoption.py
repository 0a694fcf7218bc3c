"""A kubelet that takes over the Pods that already run on its node, for example after a dump of a real cluster was restored.

These Pods are adopted without admission, restart or status update. The caller can mark Pods as frozen: a frozen Pod gets no timers, so it
stays exactly as it was dumped until something changes it. To keep large dumps cheap, the ``PodWorker`` of a frozen Pod is created only when
something first happens on its node.

A ``PodWorker`` runs the state machine of one Pod. ``worker.handle`` takes a message, which is a tuple: (UPDATE, Pod, parsed spec) when the
Pod object has changed, or (RESUME, each container's readiness delay) to set the timers of a state that was rebuilt from the Pod's status.
"""

from collections.abc import Container, Iterable, Sequence
from typing import Any

from kubesim.api.meta import uid_of, with_annotations
from kubesim.api.resizes import effective_pod_spec
from kubesim.kubelet import recovery, resizing
from kubesim.kubelet.interfaces.csi import SOURCES, CsiPlugin
from kubesim.kubelet.models.draws import Draws
from kubesim.kubelet.node_agent import TERMINAL, NodeAgent
from kubesim.kubelet.node_conditions import has_unknown_readiness, reported_pressure
from kubesim.kubelet.pod_state import EXITED, RESUME, RUNNING, UPDATE
from kubesim.kubelet.pod_worker import PodWorker
from kubesim.kubelet.registration import image_name_of
from kubesim.kubelet.saved import restored_exit
from kubesim.kubelet.static_pods import HASH_ANNOTATION, MIRROR_ANNOTATION, StaticPodWorker, is_mirror
from kubesim.kubelet.worker.exits import draw_exit
from kubesim.kubelet.worker.running import run_container
from kubesim.kubelet.worker.scripts import run_quietly
from kubesim.types import Object

# The annotation for a frozen Pod whose remaining run time is unknown. Its containers never finish, and fail if they are stopped.
RUN_FOREVER_ANNOTATION = {"kubesim.dev/run-for": "never"}
_CSI_VOLUME_SOURCES = frozenset(SOURCES)


class AdoptingAgent(NodeAgent):
    """The kubelet of a node that had Pods before the kubelet started."""

    __slots__ = ("_frozen_pods", "_has_exact_images", "_is_simulated")

    def adopt(
        self, pods: Iterable[Object], frozen_uids: Container[str] = (), is_simulated: bool = False, saved_draws: Object | None = None
    ) -> None:
        """Take over the Pods that are bound to the node. Those in ``frozen_uids`` stay as they are until they are changed.

        ``is_simulated`` means that the former kubelet was a simulated one too, and that the node does not come from a dump.
        ``saved_draws`` has what that kubelet had drawn, in the form of ``saved.py``.
        """
        self._is_simulated = is_simulated
        self._frozen_pods: list[Object] = []
        del self.workers  # so that the first access to it calls ``__getattr__``, which adopts the frozen Pods
        resumed: list[Object] = []  # Pods that continue in the state that their status reports
        new: list[Object] = []  # Pods that are handled as if they had just been bound to the node
        for pod in pods:
            status, is_frozen = pod["status"], uid_of(pod) in frozen_uids
            if saved_draws and (seed := saved_draws.get(uid_of(pod), {}).get("seed")) is not None:
                self.draws[uid_of(pod)] = Draws(seed)
            # A terminating mirror Pod was left by a removed node of this name. No static Pod is behind it, so the kubelet deletes it.
            is_left_over = is_mirror(pod) and "deletionTimestamp" in pod["metadata"] and not (is_frozen or is_simulated)
            if status.get("phase") in TERMINAL or is_left_over:
                if not is_frozen:
                    new.append(pod)
            elif is_frozen or "startTime" in status or is_mirror(pod):
                if is_frozen:
                    self._frozen_pods.append(pod)
                else:
                    resumed.append(pod)
                self._adopt_volumes(pod)
            else:
                new.append(pod)
        for worker in [self._adopt_pod(pod, is_frozen=False) for pod in resumed]:
            self._resume(worker, saved_draws.get(worker.uid, {}) if saved_draws else {})
        for pod in new:
            self.observe(uid_of(pod), pod)  # handle it like a watch event

    def __getattr__(self, name: str) -> Any:
        """Create ``workers`` on first access, and adopt the node's images and frozen Pods at that point."""
        if name != "workers":
            raise AttributeError(name)
        self.workers = {}
        self._adopt_listed_images()
        frozen_pods, self._frozen_pods = self._frozen_pods, []
        for pod in frozen_pods:
            self._adopt_pod(pod, is_frozen=True)
        return self.workers

    def started_workers(self) -> Iterable[PodWorker]:
        """Return the workers, without creating those of the frozen Pods."""
        try:
            workers: dict[str, PodWorker] = object.__getattribute__(self, "workers")  # this does not fall back on ``__getattr__``
        except AttributeError:
            return ()
        return workers.values()

    def _adopt_pod(self, pod: Object, is_frozen: bool) -> PodWorker:
        """Create a Pod's worker, restore its state from the Pod's status, and reserve its resources and IP address."""
        workers = self.workers
        specs = self.kubelets.spec_cache
        resumes_resize = self._is_simulated and not is_frozen
        if resumes_resize:
            parsed, allocated = resizing.reported_specs(pod, specs)
        else:  # the Pod occupies the resources that its status reports, and a resize waits until its spec changes again
            parsed = specs.of(pod["spec"])
            allocated = specs.of(effective_pod_spec(pod, counts_spec=False))
        worker: PodWorker
        if is_mirror(pod):
            source = _static_source(pod)
            worker = StaticPodWorker(self, source, parsed, self.resolve_behaviour(source), self.mirrors)
            worker.pod, worker.api_uid = pod, uid_of(pod)
            self.mirrors[worker.api_uid] = self.static[worker.namespace, worker.name] = worker
        else:
            is_endless = is_frozen and parsed.restart_policy != "Always"
            behaviour = self.resolve_behaviour(with_annotations(pod, RUN_FOREVER_ANNOTATION) if is_endless else pod)
            worker = PodWorker(self, pod, parsed, behaviour)
        workers[worker.uid] = worker
        recovery.recover(worker.state, pod, self.kernel.now_ns, is_frozen)
        worker.allocated = allocated
        self.resources.allocate(allocated)
        if resumes_resize:
            resizing.adopt_conditions(worker)
        self.network.reserve(worker.uid, worker.state.ip)
        for container in worker.state.containers:
            if container.attempt:  # it has been started before, so its image is on the node
                self._adopt_image(container.parsed.image)
                if container.parsed.command is not None:  # for its log and its files; its status shows how it has gone so far
                    container.command_run = run_quietly(worker, container, container.parsed.command)
        return worker

    def _adopt_listed_images(self) -> None:
        self._has_exact_images = self._is_simulated  # whether a simulated kubelet has written the whole list
        listed = self.node["status"].get("images", ())
        if listed:
            self.status.adopt_images(listed)
        for image in listed:
            if image.get("names"):
                name = image_name_of(image) if self._is_simulated else None
                if name is None:
                    self._has_exact_images = False
                    name = image["names"][-1].removeprefix("docker.io/").removeprefix("library/")  # as Pods usually write it
                self.images.preload(name, image.get("sizeBytes", 0))

    def _adopt_image(self, image: str) -> None:
        """Record the image of a container. The Node's status may not list it yet, or not under this name."""
        if not self._has_exact_images:
            self.images.preload(image, size_bytes=0)
        elif not self.images.has_image(image, self.kernel.now_ns):
            self.images.preload(image, self.model.image(image).size_bytes)
            self.images_changed(self.kernel.now_ns)

    def _adopt_volumes(self, pod: Object) -> None:
        for volume in pod["spec"].get("volumes", ()):
            for source in _CSI_VOLUME_SOURCES.intersection(volume):
                plugin = self.kubelets.config.volume_plugins.get(source)
                if isinstance(plugin, CsiPlugin) and "podIP" in pod["status"]:
                    plugin.adopt(pod, volume, self.name)

    def _resume(self, worker: PodWorker, saved: Object) -> None:
        """Set the timers that the previous kubelet would have had: exits, probes, back-offs, resizes and termination."""
        if "deletionTimestamp" in worker.pod["metadata"] and not worker.is_static and self.alive:
            update = (UPDATE, worker.pod, worker.state.parsed)
            if self._is_simulated and all(each.status == EXITED for each in worker.state.containers):
                self.kernel.soon(worker.handle, update)  # only a fault has kept such a Pod, and the saved faults resume first
            else:
                worker.handle(update)
        elif self.alive:
            containers = worker.state.containers
            for each in containers:
                if each.status == RUNNING:
                    self._resume_container(worker, each.parsed.index, saved)
            worker.handle((RESUME, [worker.behaviour.of(each.parsed.name).ready_after_ns for each in containers]))
            if self._is_simulated:
                resizing.resume(worker)

    def _resume_container(self, worker: PodWorker, index: int, saved: Object) -> None:
        """Let a running container go on until its saved exit. Without one, draw a run time that has not passed yet."""
        container = worker.state.containers[index]
        behaviour, keeps_running = worker.behaviour.of(container.parsed.name), container.parsed.restart == "Always"
        lasted_ns = self.kernel.now_ns - container.started_ns
        planned, old = restored_exit(saved, container, behaviour) or (draw_exit(worker, container, keeps_running, lasted_ns), behaviour)
        run_container(worker, index, container.attempt, container.started_ns, keeps_running, planned)
        if old is not behaviour:
            worker.follow_exit(container, old)

    def adopt_status(self, stored: Object) -> None:
        """Keep the status that the ``stored`` Node has, instead of registering again, and go on renewing the Lease."""
        self.node = {**stored, "status": {**stored["status"], "nodeInfo": self.node["status"]["nodeInfo"]}}
        self.status.is_first_stored = True
        self.resume_lease()
        if self._is_simulated:
            self.adopt_pressure(reported_pressure(stored["status"]))
            plugin = self.kubelets.config.volume_plugins.get("persistentVolumeClaim")
            self.status.resume(plugin.volumes_in_use(self.name) if isinstance(plugin, CsiPlugin) else None)
        if self.alive and has_unknown_readiness(stored["status"]["conditions"]):  # it was saved while its heartbeats were missed
            self._report_ready()

    def adopt_pressure(self, conditions: Sequence[str]) -> None:
        """Take over the pressure conditions that a former kubelet has set, so that they end once their cause is gone."""
        if conditions and self.alive:
            _ = self.workers  # on this first use, the images are adopted, which take up the disk too
            self.ensure_monitor().resume(conditions)

    def _report_ready(self) -> None:
        """Correct the status of the node and of its Pods, which the node lifecycle controller has marked as not ready."""
        if self.connected:  # otherwise ``reconnect`` does so, and sends the Pods' statuses
            self.registrar.register_again()
        for worker in self.workers.values():
            worker.state.dirty = True
            worker.queue_status()

    def restore(self) -> None:
        """Power the node on again. If it was down, terminate the Pods that are marked for deletion."""
        was_down = not self.alive
        super().restore()
        if not was_down:
            return
        for worker in list(self.workers.values()):
            if "deletionTimestamp" in worker.pod["metadata"] and not worker.is_static:
                worker.handle((UPDATE, worker.pod, worker.state.parsed))


def _static_source(mirror: Object) -> Object:
    """Reconstruct the static Pod that a mirror Pod represents. Its uid is the hash of its manifest."""
    metadata = {key: mirror["metadata"][key] for key in ("name", "namespace", "labels", "annotations") if key in mirror["metadata"]}
    uid = metadata["annotations"][MIRROR_ANNOTATION]
    metadata |= {"uid": uid, "annotations": {**metadata["annotations"], HASH_ANNOTATION: uid}}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": mirror["spec"]}
