from kubesim._core.scheduler.waiting import QueuedPod

class PodHeap:
    def pods(self) -> list[QueuedPod]: ...
