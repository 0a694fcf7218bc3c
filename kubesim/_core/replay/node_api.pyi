from collections.abc import Callable
from typing import Any

from kubesim._core.client.workqueue import WorkQueue
from kubesim._core.kernel.event_queue import EventQueue
from kubesim._core.replay.watch import PodWatch
from kubesim.types import Object

class WatchedObjects:
    stored: dict[str, Object]
    seen: dict[str, Object]
    on_write: list[Callable[[str, Object | None], object]]
    handlers: list[Callable[[Any, Any], object]]
    def write(self, key: str, obj: Object) -> None: ...
    def delete(self, key: str) -> None: ...

class NodeApi:
    kernel: EventQueue
    latency_ns: int
    nodes: WatchedObjects
    leases: WatchedObjects
    def __init__(
        self, kernel: EventQueue, pod_watch: PodWatch, latency_ns: int, nodes: dict[str, Object], leases: dict[str, Object]
    ) -> None: ...

class ControllerWorker:
    queue: WorkQueue
    def __init__(self, kernel: EventQueue, controller: object, view: object, requeue_type: type, busy_ns: int) -> None: ...
    def enqueue(self, resource: str, old: Object | None, new: Object | None) -> None: ...
