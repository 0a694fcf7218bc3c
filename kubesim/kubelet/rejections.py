"""Detect a controller that creates Pods as fast as a kubelet rejects them, as it does when a template names a node that is too small."""

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from kubesim.api.memo import make_room
from kubesim.api.meta import controller_of
from kubesim.kernel.loop import Kernel
from kubesim.types import Object

OWNERS_MAX = 4096
WITHOUT_BACKOFF = ("ReplicaSet", "ReplicationController", "StatefulSet")


class Rejections:
    """Counts the rejected Pods of each controller while a run is ``limited``."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self._limit = 0
        self._counts: Counter[str] = Counter()
        self.diagnosis = ""
        self.latest: dict[str, str] = {}  # the reason by controller; some controllers delete a rejected Pod at once

    @contextmanager
    def limited(self, limit: int) -> Iterator[None]:
        """Stop the kernel and set ``diagnosis`` when a controller has had ``limit`` Pods rejected inside this block."""
        self._limit = limit
        try:
            yield
        finally:
            self._limit = 0
            self._counts.clear()
            self.diagnosis = ""

    def count(self, pod: Object, reason: str, is_freeing: Callable[[], bool]) -> None:
        """Count a rejection. The loop may still end by itself while the node ``is_freeing`` the resources of other Pods."""
        owner = controller_of(pod)
        if owner is None:
            return
        name = f"{owner['kind']} {pod['metadata']['namespace']}/{owner['name']}"
        make_room(self.latest, OWNERS_MAX)
        self.latest[name] = reason
        if not self._limit or owner["kind"] not in WITHOUT_BACKOFF:
            return
        self._counts[owner["uid"]] += 1
        count = self._counts[owner["uid"]]
        if count % self._limit == 0 and not is_freeing():
            self._limit = 0
            node = pod["spec"]["nodeName"]
            self.diagnosis = f"{name} creates Pods without end: the kubelet of {node} has rejected {count} of them ({reason})"
            self._kernel.stop()
