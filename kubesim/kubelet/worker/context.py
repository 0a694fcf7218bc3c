"""``PodContext``, the base class of the worker that runs one Pod on a simulated node, and ``PodHost``, its interface to that node.

The other modules of this package are functions that operate on a ``PodContext``. They import it instead of ``PodWorker``, which imports
them. A Pod's "behaviour" is the script that says when its simulated containers exit, what they write and so on.
"""

from abc import abstractmethod
from collections.abc import Callable
from typing import Protocol

from kubesim.client.contract import Link
from kubesim.kubelet.admission import NodeResources
from kubesim.kubelet.contract import Node, Worker
from kubesim.kubelet.eviction.monitor import NodeMonitor
from kubesim.kubelet.facts import ParsedPodSpec
from kubesim.kubelet.interfaces.cri import PullOutcome
from kubesim.kubelet.interfaces.simulated import SimulatedRuntime
from kubesim.kubelet.interfaces.volumes import EmptyDirs, File, locate
from kubesim.kubelet.models.contract import Model, PodBehaviour
from kubesim.kubelet.pod_state import (
    KILL,
    Container,
    Event,
    PodState,
)
from kubesim.kubelet.status import HostAddresses
from kubesim.types import Object

STDOUT = "/dev/stdout"


class PodHost(Node, Protocol):
    """The operations of a node's kubelet that its Pod workers use. ``NodeAgent`` implements them."""

    user: str  # the kubelet's user name at the apiserver
    link: Link  # the API client
    host: HostAddresses  # the node's IP addresses
    model: Model  # decides the behaviour of Pods
    runtime: SimulatedRuntime
    resources: NodeResources
    monitor: NodeMonitor | None
    resizes: dict[str, "PodContext"]  # by uid, the Pods whose in-place resize is deferred

    def ensure_monitor(self) -> NodeMonitor:
        """The eviction monitor, created on first use."""

    def resolve_behaviour(self, pod: Object) -> PodBehaviour:
        """Look up how a Pod behaves."""

    def pull(self, image: str, error: str = "") -> PullOutcome:
        """Start pulling an image, which ``error`` fails."""

    def await_image(self, image: str, function: Callable[[], None]) -> None:
        """Call ``function`` once the image is present."""

    def tear_down(self, worker: Worker) -> None:
        """Release the sandbox and resources of a Pod that has ended."""

    def forget(self, worker: Worker) -> None:
        """Drop the worker of a Pod that is gone."""


class PodContext:
    """The data of one Pod's worker.

    Attributes:
        pod: The newest version of the Pod, from the informer or from the response to the worker's own write.
        state: The Pod's state machine, which also has its status. ``state.dirty`` is true while the status has unreported changes.
        sync_id: Identifies the current attempt to start containers. Incrementing it cancels the pending steps of that attempt.
        is_static: Whether this is a static Pod, which the kubelet runs without an API object and represents by a mirror Pod.
        allocated: The parsed spec whose requests the node has allocated; None before admission and after termination.

        empty_dirs: The simulated files in the Pod's emptyDir volumes; None until one is used.
        stdout: By container name, the simulated standard output; None until one is used.
    """

    __slots__ = (
        "allocated",
        "api_uid",
        "behaviour",
        "empty_dirs",
        "file_closers",
        "is_delete_pending",
        "is_static",
        "is_status_in_flight",
        "is_status_queued",
        "mount_attempts",
        "mount_wait_messages",
        "name",
        "namespace",
        "node",
        "oom_timer",
        "pod",
        "resize_timer",
        "state",
        "status_error",
        "stdout",
        "sync_id",
        "traffic_memory",
        "uid",
    )  # fmt: skip

    def __init__(self, node: PodHost, pod: Object, parsed: ParsedPodSpec, behaviour: PodBehaviour) -> None:
        metadata = pod["metadata"]
        self.node = node
        self.pod = pod
        self.uid: str = metadata["uid"]
        self.api_uid = self.uid  # the uid of the API object, which for a static Pod is its mirror Pod
        self.name: str = metadata["name"]
        self.namespace: str = metadata["namespace"]
        self.behaviour = behaviour
        self.state = PodState(pod, parsed, node.kubelets.resizes_pod_resources)
        self.sync_id = 0
        self.oom_timer = self.resize_timer = 0  # the kernel's handles of the next OOM kill, and of the next try to apply a resize
        self.is_status_queued = self.is_status_in_flight = self.is_static = False
        self.status_error = ""  # why the last status update has failed
        self.is_delete_pending = False  # whether to delete the API object once the final status is written
        self.allocated: ParsedPodSpec | None = None
        self.mount_attempts = 0
        self.mount_wait_messages: tuple[str, ...] = ()  # one for each thing that the Pod's volumes wait for
        self.empty_dirs: EmptyDirs | None = None
        self.stdout: dict[str, File] | None = None
        # By container index, the functions that stop the container's periodic writes to files. Each takes the time of the stop.
        self.file_closers: dict[int, list[Callable[[int], None]]] | None = None
        self.traffic_memory = ("", 0)  # (container name, bytes): extra memory that one container uses because of simulated traffic

    def traffic_memory_bytes(self, container: str) -> int:
        """Return the extra memory that a container uses because of simulated traffic."""
        return self.traffic_memory[1] if self.traffic_memory[0] == container else 0

    @abstractmethod
    def handle(self, event: Event) -> None:
        """Feed an input to the Pod's state machine. ``event`` is a tuple such as ``(KILL, ...)``, not a Kubernetes Event."""

    @abstractmethod
    def kill_for_memory(self, index: int) -> None:
        """OOM-kill a container."""

    @abstractmethod
    def usage_changed(self) -> None:
        """Compare the memory usage with the limits again, because either has changed."""

    @abstractmethod
    def observe(self, new: Object) -> None:
        """Handle a newer version of the Pod."""

    @abstractmethod
    def write(self) -> None:
        """Send the Pod's status."""

    def queue_status(self) -> None:
        """If the status has changed, queue an update. It is sent at the current virtual time, after the other work that is due."""
        if not self.is_status_queued and self.state.dirty:
            self.is_status_queued = True
            self.node.kubelets.queue(self.write)  # ``kubelets`` is the state that all kubelets of the cluster share

    def record(self, type_: str, reason: str, message: str, index: int | None = None) -> None:
        """Record a Kubernetes Event about the Pod, or about its container ``index``. It is dropped while the apiserver is unreachable."""
        if self.node.connected:
            field_path = "" if index is None else self.state.parsed.containers[index].field_path
            self.node.recorder.event(self.pod, type_, reason, message, field_path)

    def evict(self, message: str, grace_ns: int, disruption: str) -> None:
        """Evict the Pod. ``disruption`` is the message of its DisruptionTarget condition, or "" for none."""
        self.record("Warning", "Evicted", message)
        self.handle((KILL, "Evicted", message, grace_ns, disruption))

    def close_files(self, index: int, time_ns: int) -> None:
        """Stop the periodic writes of a container that has exited."""
        if self.file_closers is not None:
            for close in self.file_closers.pop(index, ()):
                close(time_ns)

    def container(self, name: str) -> Container:
        """Return the state of a container. Raises ValueError if there is none of this name."""
        found = next((each for each in self.state.containers if each.parsed.name == name), None)
        if found is None:
            raise ValueError(f"Pod {self.namespace}/{self.name} has no container {name!r}")
        return found

    def file(self, container: str, path: str) -> File:
        """A file as a container sees it: in an emptyDir, or its own standard output. Raises ValueError for any other path."""
        if path == STDOUT:
            if self.stdout is None:
                self.stdout = {}
            return self.stdout.setdefault(container, File())
        location = locate(self.container(container).parsed.spec, path, self.state.parsed.empty_dirs)
        if location is None:
            raise ValueError(f"{path!r} is in no emptyDir that container {container!r} of Pod {self.namespace}/{self.name} mounts")
        if self.empty_dirs is None:
            self.empty_dirs = EmptyDirs()
        return self.empty_dirs.file(*location)
