"""Type stubs for the binary heap of the scheduler's active and back-off queues. The .pyx file of the same name has the documentation."""

from kubesim._core.scheduler.waiting import QueuedPod

class PodHeap:
    def pods(self) -> list[QueuedPod]: ...
