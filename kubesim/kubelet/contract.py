"""What the node-level managers (eviction, graceful shutdown) see of a node and its Pods."""

from collections.abc import Mapping
from typing import Protocol

from kubesim.client.events import EventRecorder
from kubesim.kernel.loop import Kernel
from kubesim.kubelet.facts import TemplateFacts
from kubesim.kubelet.interfaces.simulated import SimulatedImages
from kubesim.kubelet.pod_state import Event, PodState
from kubesim.kubelet.shared import Shared
from kubesim.types import Object


class Worker(Protocol):
    """A Pod on the node."""

    uid: str
    pod: Object
    state: PodState
    is_static: bool
    taken: TemplateFacts | None  # the resources allocated to it

    def handle(self, event: Event) -> None:
        """Feed an event to the Pod's state machine."""

    def evict(self, message: str, grace_ns: int, disruption: str) -> None:
        """Terminate the Pod as evicted."""

    def kill_for_memory(self, index: int) -> None:
        """OOM-kill a container."""


class Node(Protocol):
    """A node; ``node`` is its API object."""

    name: str
    node: Object
    alive: bool
    connected: bool
    registered_ns: int
    kernel: Kernel
    kubelets: Shared
    images: SimulatedImages
    recorder: EventRecorder

    @property
    def workers(self) -> Mapping[str, Worker]:
        """The Pods by uid."""

    def event(self, type_: str, reason: str, message: str) -> None:
        """Record an Event about the node."""

    def write_conditions(self, changed: dict[str, Object]) -> None:
        """Update node conditions, by type."""

    def images_changed(self, done_ns: int) -> None:
        """Report the images at the next status update."""

    def fail(self) -> None:
        """Power off."""
