"""A node's simulated memory and disk usage over time, from which the eviction manager computes exactly when a threshold is reached.

A container's usage is a ``Curve``: a piecewise linear function of the time since its start. Containers without a curve use nothing and are
not tracked. The node's usage is the sum of all curves, plus its images and the ``reserved`` amounts that the system or a fault uses.
Images, writable layers and emptyDir volumes share one file system.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from kubesim.api import quantity
from kubesim.api.curve import Curve, first_at_least
from kubesim.kubelet.contract import Worker
from kubesim.types import Object

MEMORY, DISK = "memory", "ephemeral-storage"
PAGE_BYTES = 4096  # usage is rounded down to whole pages


def capacity_of(node: Object, resource: str) -> int:
    """Return a Node's capacity of a resource; 0 if its status has none."""
    text = (node["status"].get("capacity") or {}).get(resource)
    return 0 if text is None else quantity.value(text)


@dataclass(slots=True, eq=False)
class TrackedContainer:
    """A running container with usage curves: ``curves`` by resource, and ``volumes`` by the name of an emptyDir.

    ``worker`` is the kubelet's worker for its Pod, and ``index`` is its position among the Pod's containers.
    """

    worker: Worker
    index: int
    started_ns: int
    curves: dict[str, Curve]
    volumes: dict[str, Curve]

    def used(self, resource: str, time_ns: int) -> int:
        """Return the bytes of a resource that the container uses at a time, not counting its volumes."""
        curve = self.curves.get(resource)
        return 0 if curve is None else curve.at(time_ns - self.started_ns) // PAGE_BYTES * PAGE_BYTES

    def in_volumes(self, time_ns: int) -> int:
        """Return the bytes that the container has written to emptyDir volumes by a time."""
        return sum(curve.at(time_ns - self.started_ns) // PAGE_BYTES * PAGE_BYTES for curve in self.volumes.values())

    def curves_for(self, resource: str) -> Iterator[Curve]:
        """Yield the container's curves for a resource. For the disk, that includes the curves of its volumes."""
        if resource in self.curves:
            yield self.curves[resource]
        if resource == DISK:
            yield from self.volumes.values()


class NodeUsage:
    """The usage of one node. ``running`` has the tracked containers by (Pod uid, container index), in the order of their starts."""

    def __init__(self) -> None:
        self.running: dict[tuple[str, int], TrackedContainer] = {}
        self.reserved = {MEMORY: 0, DISK: 0}
        self.images_bytes = 0

    def total(self, resource: str, time_ns: int) -> int:
        """Return the bytes of a resource that the whole node uses at a time. O(tracked containers)."""
        used = self.reserved[resource] + sum(each.used(resource, time_ns) for each in self.running.values())
        if resource == DISK:
            used += self.images_bytes + sum(each.in_volumes(time_ns) for each in self.running.values())
        return used

    def time_of_reaching(self, resource: str, from_ns: int, level: int) -> int:
        """Return the first time, from ``from_ns`` on, at which the node uses at least ``level`` bytes, or NEVER_NS if it never does."""
        return first_at_least(lambda time_ns: self.total(resource, time_ns), self.breaks(resource, from_ns), from_ns, level)

    def breaks(self, resource: str, from_ns: int) -> list[int]:
        """Return the sorted times after ``from_ns`` at which the slope of any curve changes."""
        times = {
            each.started_ns + offset_ns
            for each in self.running.values()
            for curve in each.curves_for(resource)
            for offset_ns in curve.breakpoints_after(from_ns - each.started_ns)
        }
        return sorted(times)

    def is_changing(self, time_ns: int) -> bool:
        """Whether any usage curve still changes after a time."""
        return any(
            curve.changes_after(max(time_ns - each.started_ns, 0))
            for each in self.running.values()
            for resource in (MEMORY, DISK)
            for curve in each.curves_for(resource)
        )

    def of_pod(self, uid: str) -> list[TrackedContainer]:
        """Return the tracked containers of one Pod. O(tracked containers)."""
        return [each for each in self.running.values() if each.worker.uid == uid]
