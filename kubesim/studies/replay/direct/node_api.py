"""The Nodes and Leases of a direct replay with faults. ``NodeApi`` stands in for the apiserver and the watches of these two resources."""

from collections.abc import Callable, Iterable

from kubesim._core.replay.watch import PodWatch
from kubesim.api.meta import key_of
from kubesim.kernel.loop import Kernel
from kubesim.types import Object

Handler = Callable[[Object, Object], object]  # (old, new)


class WatchedObjects:
    """The objects of one resource, as stored and as the watch has delivered them. Changes travel in batches, as in ``PodWatch``."""

    def __init__(self, api: "NodeApi", objects: Iterable[Object]) -> None:
        self._api = api
        self.stored = {key_of(obj): _with_version(obj, 0) for obj in objects}
        self.seen = dict(self.stored)
        self.on_write: list[Callable[[Object], object]] = []
        self.handlers: list[Handler] = []  # of the watch
        self._unsent: list[Object] = []
        self._in_transit: list[Object] = []

    def write(self, obj: Object) -> None:
        """Replace an object, unless it is unchanged."""
        old = self.stored[key_of(obj)]
        if obj != old:
            self.stored[key_of(obj)] = new = _with_version(obj, int(old["metadata"]["resourceVersion"]) + 1)
            self._unsent.append(new)
            self._api.notify(self)
            for callback in self.on_write:
                callback(new)

    def send(self, kernel: Kernel, latency_ns: int) -> None:
        """Add the new changes to the batch in transit, or start one."""
        if not self._in_transit:
            kernel.after(latency_ns, self._deliver)
        self._in_transit += self._unsent
        self._unsent = []

    def _deliver(self) -> None:
        batch, self._in_transit = self._in_transit, []
        for new in batch:
            old, self.seen[key_of(new)] = self.seen[key_of(new)], new
            for handler in self.handlers:
                handler(old, new)


class NodeApi:
    """Has the ``nodes`` and their ``leases``, and sends their changes at the moment when ``pod_watch`` sends those of Pods."""

    def __init__(self, kernel: Kernel, pod_watch: PodWatch, latency_ns: int, nodes: Iterable[Object], leases: Iterable[Object]) -> None:
        self.kernel, self._pod_watch, self._latency_ns = kernel, pod_watch, latency_ns
        self.nodes, self.leases = WatchedObjects(self, nodes), WatchedObjects(self, leases)
        self._changed: dict[WatchedObjects, None] = {}  # an ordered set

    def notify(self, objects: WatchedObjects) -> None:
        """Note that a resource has changes to send."""
        self._changed[objects] = None
        self._pod_watch.when_sending(self._send)

    def _send(self) -> None:
        changed, self._changed = self._changed, {}
        for objects in changed:
            objects.send(self.kernel, self._latency_ns)


def _with_version(obj: Object, version: int) -> Object:
    return {**obj, "metadata": {**obj["metadata"], "resourceVersion": str(version)}}
