"""A kubelet that takes over the Pods already on its node, as after restoring a dump: without admission, restart or status write.

A held Pod stays exactly as it was dumped until something changes it. To keep large dumps cheap, the workers of held Pods are created only
when something first happens on their node.
"""

from collections.abc import Container, Iterable
from typing import Any

from kubesim.api.meta import uid_of, with_annotations
from kubesim.api.resizes import held_spec
from kubesim.kubelet import recovery
from kubesim.kubelet.interfaces.csi import SOURCES, CsiPlugin
from kubesim.kubelet.node_agent import TERMINAL, NodeAgent
from kubesim.kubelet.pod_state import RESUME, RUNNING, UPDATE
from kubesim.kubelet.pod_worker import PodWorker
from kubesim.kubelet.static_pods import HASH, MIRROR, StaticPodWorker, is_mirror
from kubesim.kubelet.worker.running import run_container
from kubesim.types import Object

# For a held Pod whose remaining run time is unknown: it never finishes, and fails if it is stopped.
ENDLESS = {"kubesim.dev/run-for": "never"}
_SOURCES = frozenset(SOURCES)


class AdoptingAgent(NodeAgent):
    """The agent of a node that had Pods before its kubelet started."""

    __slots__ = ("_held",)

    def adopt(self, pods: Iterable[Object], held: Container[str] = ()) -> None:
        """Take over the Pods that are bound to the node. Those whose uid is in ``held`` stay as they are until they are changed."""
        self._held: list[Object] = []
        del self.workers  # see __getattr__
        resumed: list[Object] = []
        new: list[Object] = []
        for pod in pods:
            status, is_held = pod["status"], uid_of(pod) in held
            if status.get("phase") in TERMINAL:
                new += [] if is_held else [pod]
            elif is_held or "startTime" in status or is_mirror(pod):
                (self._held if is_held else resumed).append(pod)
                self._adopt_volumes(pod)
            else:
                new.append(pod)
        for worker in [self._adopt(pod, is_held=False) for pod in resumed]:
            self._resume(worker)
        for pod in new:
            self.observe(uid_of(pod), pod)

    def __getattr__(self, name: str) -> Any:
        """Adopt the images and the held Pods at the first use of ``workers``."""
        if name != "workers":
            raise AttributeError(name)
        self.workers = {}
        for image in self.node["status"].get("images", ()):
            if image.get("names"):
                name = image["names"][-1].removeprefix("docker.io/").removeprefix("library/")  # as Pods usually write it
                self.images.preload(name, image.get("sizeBytes", 0))
        held, self._held = self._held, []
        for pod in held:
            self._adopt(pod, is_held=True)
        return self.workers

    def _adopt(self, pod: Object, is_held: bool) -> PodWorker:
        workers, facts = self.workers, self.kubelets.facts.of(pod["spec"])
        worker: PodWorker
        if is_mirror(pod):
            source = _static_source(pod)
            worker = StaticPodWorker(self, source, facts, self.adopt_behaviour(source), self.mirrors)
            worker.pod, worker.api_uid = pod, uid_of(pod)
            self.mirrors[worker.api_uid] = self.static[worker.namespace, worker.name] = worker
        else:
            is_endless = is_held and facts.restart_policy != "Always"
            worker = PodWorker(self, pod, facts, self.adopt_behaviour(with_annotations(pod, ENDLESS) if is_endless else pod))
        workers[worker.uid] = worker
        recovery.recover(worker.state, pod, self.kernel.now_ns, is_held)
        worker.taken = self.kubelets.facts.of(held_spec(pod, counts_spec=False))
        self.resources.take(worker.taken)
        self.network.reserve(worker.uid, worker.state.ip)
        for container in worker.state.containers:
            if container.attempt:
                self.images.preload(container.facts.image, 0)
        return worker

    def _adopt_volumes(self, pod: Object) -> None:
        for volume in pod["spec"].get("volumes", ()):
            for source in _SOURCES.intersection(volume):
                plugin = self.kubelets.config.volume_plugins.get(source)
                if isinstance(plugin, CsiPlugin) and "podIP" in pod["status"]:
                    plugin.adopt(pod, volume, self.name)

    def _resume(self, worker: PodWorker) -> None:
        """Set the timers that the previous kubelet would have had: exits, probes, back-offs and termination."""
        if "deletionTimestamp" in worker.pod["metadata"] and not worker.is_static and self.alive:
            worker.handle((UPDATE, worker.pod, worker.state.facts))
        elif self.alive:
            containers = worker.state.containers
            for each in containers:
                if each.status == RUNNING:
                    run_container(worker, each.facts.index, each.attempt, each.started_ns, each.facts.restart == "Always")
            worker.handle((RESUME, [worker.behaviour.of(each.facts.name).ready_after_ns for each in containers]))

    def restore(self) -> None:
        """Power on. Pods that were terminating when they were adopted end now."""
        was_down = not self.alive
        super().restore()
        for worker in list(self.workers.values()) if was_down else ():
            if "deletionTimestamp" in worker.pod["metadata"] and not worker.is_static:
                worker.handle((UPDATE, worker.pod, worker.state.facts))


def _static_source(mirror: Object) -> Object:
    """The static Pod behind a mirror Pod. Its uid is the hash of its manifest."""
    metadata = {key: mirror["metadata"][key] for key in ("name", "namespace", "labels", "annotations") if key in mirror["metadata"]}
    uid = metadata["annotations"][MIRROR]
    metadata |= {"uid": uid, "annotations": {**metadata["annotations"], HASH: uid}}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": mirror["spec"]}
