"""Store and watch Nodes and their Leases in a *direct replay*, which runs a trace of jobs without an apiserver.

This is needed only if faults or an autoscaler change the nodes. The timing is that of a watch in a simulated cluster. A write changes
``stored`` at once. It is sent together with the changes of Pods (see ``PodWatch``), and one watch latency later it reaches ``seen`` and the
handlers.
"""

from collections.abc import Callable, Iterable

from kubesim._core.replay.watch import PodWatch
from kubesim.api.meta import key_of, with_metadata
from kubesim.kernel.loop import Kernel
from kubesim.types import Object

Handler = Callable[[Object | None, Object | None], object]  # (old, new); None before a creation and after a deletion


class WatchedObjects:
    """The objects of one resource, as stored and as the watch has delivered them. Changes travel in batches, as in ``PodWatch``."""

    def __init__(self, api: "NodeApi", objects: Iterable[Object]) -> None:
        self._api = api
        self.stored = {key_of(obj): with_metadata(obj, resourceVersion="0") for obj in objects}
        self.seen = dict(self.stored)
        self.on_write: list[Callable[[str, Object | None], object]] = []  # called with the key and the new object
        self.handlers: list[Handler] = []  # called when the watch delivers a change
        self._unsent: list[tuple[str, Object | None]] = []
        self._in_transit: list[tuple[str, Object | None]] = []

    def write(self, obj: Object) -> None:
        """Create or replace an object, unless it is unchanged."""
        key = key_of(obj)
        old = self.stored.get(key)
        if obj != old:
            version = 0 if old is None else int(old["metadata"]["resourceVersion"]) + 1
            self.stored[key] = with_metadata(obj, resourceVersion=str(version))
            self._publish(key, self.stored[key])

    def delete(self, key: str) -> None:
        """Delete an object."""
        del self.stored[key]
        self._publish(key, None)

    def _publish(self, key: str, new: Object | None) -> None:
        self._unsent.append((key, new))
        self._api.notify(self)
        for callback in self.on_write:
            callback(key, new)

    def send(self, kernel: Kernel, latency_ns: int) -> None:
        """Add the new changes to the batch in transit, or start one."""
        if not self._in_transit:
            kernel.after(latency_ns, self._deliver)
        self._in_transit += self._unsent
        self._unsent = []

    def _deliver(self) -> None:
        batch, self._in_transit = self._in_transit, []
        for key, new in batch:
            old = self.seen.pop(key, None)
            if new is not None:
                self.seen[key] = new
            for handler in self.handlers:
                handler(old, new)


class NodeApi:
    """Has the ``nodes`` and their ``leases``, and sends their changes at the moment when ``pod_watch`` sends those of Pods."""

    def __init__(self, kernel: Kernel, pod_watch: PodWatch, latency_ns: int, nodes: Iterable[Object], leases: Iterable[Object]) -> None:
        self.kernel = kernel
        self._pod_watch = pod_watch
        self.latency_ns = latency_ns
        self.nodes = WatchedObjects(self, nodes)
        self.leases = WatchedObjects(self, leases)
        self._changed: dict[WatchedObjects, None] = {}  # an ordered set

    def notify(self, objects: WatchedObjects) -> None:
        """Note that a resource has changes to send."""
        self._changed[objects] = None
        self._pod_watch.when_sending(self._send)

    def _send(self) -> None:
        changed, self._changed = self._changed, {}
        for objects in changed:
            objects.send(self.kernel, self.latency_ns)
