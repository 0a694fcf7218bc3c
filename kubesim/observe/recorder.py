"""Record the history of every Pod and node for ``Cluster.results()``. The apiserver's audit hook calls the recorder after each write.

For speed, a write only stores timestamps and a reference to the stored object. Everything else is derived when the Pod ends or the results
are read. The recorder sends no request and schedules no event, so it cannot affect the simulation.
"""

import json
import zlib
from collections.abc import Callable, Iterable
from dataclasses import dataclass, fields
from operator import attrgetter
from typing import Any, NamedTuple

from kubesim._core.support.tally import WriteObserver, is_removal
from kubesim.apiserver.requests import Request
from kubesim.observe.pod_outcome import FINISHED, PodOutcome, outcome_of
from kubesim.observe.summary import condition_is_true
from kubesim.types import Object

ARCHIVE_BATCH_SIZE = 256  # the records of removed Pods are compressed in batches of this size


@dataclass(slots=True)
class PodRecord:
    """The history of one Pod. ``state`` is the stored Pod object until the Pod ends, and its much smaller ``PodOutcome`` afterwards."""

    state: Any
    created_ns: int
    initial: bool = False  # bound before recording began
    bound_ns: int | None = None
    ready_ns: int | None = None
    ended_ns: int | None = None
    unbound_status: Object | None = None  # the Pod's last status before it was bound, which shows why it waited
    resizes: tuple[tuple[int, Object], ...] = ()  # (time of the resize, the Pod before it)
    number: int = 0  # position in order of creation

    def outcome(self) -> PodOutcome:
        """Return what is known about the Pod now."""
        return self.state if self.ended_ns is not None else outcome_of(self.state, self.unbound_status, ended=False)


_values_of = attrgetter(*(field.name for field in fields(PodRecord)))  # converts a PodRecord to the tuple of its fields


class NodeState(NamedTuple):
    """The state of a node from ``time_ns`` on. ``node`` is None once the node is removed."""

    time_ns: int
    node: Object | None
    ready: bool


class Recorder(WriteObserver):
    """Observes the apiserver's writes, and keeps a record per Pod (by uid, in order of creation) and the states of each node (by name).

    ``objects(resource)`` returns the stored objects of a resource.
    """

    def __init__(self, start_ns: int, objects: Callable[[str], Iterable[Object]]) -> None:
        self.resources = frozenset(("pods", "nodes"))  # other writes do not call ``on_write``
        self.start_ns = start_ns
        self.pods: dict[str, PodRecord] = {}
        self.nodes: dict[str, list[NodeState]] = {}
        self.on_pod_end: list[Callable[[PodOutcome], object]] = []
        self._objects = objects
        self._removed: dict[str, None] = {}  # the uids of removed Pods that are still in ``pods``, oldest first
        self._archives: list[bytes] = []  # compressed batches of the records of Pods that were removed earlier
        self.resync(start_ns)
        for record in self.pods.values():
            record.initial = record.bound_ns is not None or record.ended_ns is not None

    def records(self) -> list[PodRecord]:
        """Return the record of every Pod, in order of creation."""
        rows = (row for archive in self._archives for row in json.loads(zlib.decompress(archive)))
        archived = (PodRecord(PodOutcome(*outcome), *times) for outcome, *times in rows)
        return sorted((*archived, *self.pods.values()), key=attrgetter("number"))

    def _archive(self, uid: str) -> None:
        """Mark a Pod as removed, and compress the oldest batch of removed Pods once there are two batches.

        The newer batch stays in ``pods``, because another apiserver may still audit an earlier write to one of its Pods.
        """
        self._removed[uid] = None
        if len(self._removed) == 2 * ARCHIVE_BATCH_SIZE:
            uids = list(self._removed)
            rows = [_values_of(self.pods.pop(each)) for each in uids[:ARCHIVE_BATCH_SIZE]]
            self._archives.append(zlib.compress(json.dumps(rows).encode(), 1))
            self._removed = dict.fromkeys(uids[ARCHIVE_BATCH_SIZE:])

    def resync(self, now_ns: int) -> None:
        """Catch up with the store, for objects that predate the recorder and for writes whose apiserver crashed before auditing them."""
        for node in self._objects("nodes"):
            self._node_written(now_ns, node)
        stored = {pod["metadata"]["uid"]: pod for pod in self._objects("pods")}
        for pod in stored.values():
            self._pod_written(now_ns, pod)
        for uid, record in self.pods.items():
            if record.ended_ns is None and uid not in stored:
                self._end(now_ns, record)

    def on_write(self, time_ns: int, request: Request, obj: Object, revision: int) -> None:
        """Record one write."""
        resource = request.resource
        if resource == "pods":
            removed = is_removal(request, obj, revision)
            self._pod_written(time_ns, obj, removed, request.subresource == "resize")
            if removed:
                self._archive(obj["metadata"]["uid"])
        elif resource == "nodes" and is_removal(request, obj, revision):
            self.nodes.get(obj["metadata"]["name"], []).append(NodeState(time_ns, None, False))
        elif resource == "nodes":
            self._node_written(time_ns, obj)

    def _pod_written(self, time_ns: int, pod: Object, removed: bool = False, resized: bool = False) -> None:
        uid, status = pod["metadata"]["uid"], pod.get("status") or {}
        record = self.pods.get(uid)
        if record is None:
            record = self.pods[uid] = PodRecord(pod, time_ns, number=len(self.pods) + ARCHIVE_BATCH_SIZE * len(self._archives))
        elif record.ended_ns is not None:
            return
        if record.bound_ns is not None:
            if resized:
                record.resizes += ((time_ns, record.state),)
        elif pod["spec"].get("nodeName"):
            record.bound_ns = time_ns
        elif "conditions" in status:
            record.unbound_status = status
        record.state = pod
        phase = status.get("phase")
        if removed or phase in FINISHED:
            self._end(time_ns, record)
        elif phase == "Running" and record.ready_ns is None and condition_is_true(pod, "Ready"):
            record.ready_ns = time_ns

    def _end(self, time_ns: int, record: PodRecord) -> None:
        record.state = outcome_of(record.state, record.unbound_status, ended=True)
        record.ended_ns, record.unbound_status = time_ns, None
        for listener in self.on_pod_end:
            listener(record.state)

    def _node_written(self, time_ns: int, node: Object) -> None:
        states = self.nodes.setdefault(node["metadata"]["name"], [])
        ready = condition_is_true(node, "Ready")
        if (
            not states
            or states[-1].node is None
            or states[-1].ready != ready
            or recorded_node_fields(states[-1].node) != recorded_node_fields(node)
        ):
            states.append(NodeState(time_ns, node, ready))


def recorded_node_fields(node: Object) -> tuple[Any, ...]:
    """Return the node fields that results use: allocatable, labels and annotations."""
    metadata = node["metadata"]
    return (node.get("status") or {}).get("allocatable"), metadata.get("labels"), metadata.get("annotations")
