"""The state of the simulated CSI drivers: used capacity, topology segments and operations in progress.

A *topology segment* is one value of a driver's topology label, such as a zone. A *supplied* CSIStorageCapacity is one that the user
provided, for example in a cluster dump; annotations give its total size and the storage classes that share it. Informer events keep the
used capacity and the segments up to date. ``caches`` is the controller manager's set of informers, and ``@reads_fields`` spares a handler
the updates that leave the named fields unchanged.
"""

from collections import Counter
from typing import Any

from kubesim.api import quantity
from kubesim.api.meta import annotations_of
from kubesim.api.storage_driver import SHARED_BY_ANNOTATION, TOTAL, StorageDriver
from kubesim.api.volume_annotations import PROVISIONED_BY
from kubesim.client.informer import reads_fields
from kubesim.controllers.volume import VOLUMES
from kubesim.types import Object

DriverSegment = tuple[str, str]  # (driver name, topology segment); the segment is "" for a driver without a topology label


def topology_segment_of(volume: Object) -> str:
    """Return the topology segment of a provisioned volume, which is the first value in its node affinity, or "" if it has none."""
    terms = ((volume["spec"].get("nodeAffinity") or {}).get("required") or {}).get("nodeSelectorTerms") or ()
    values = (value for term in terms[:1] for each in term.get("matchExpressions", ()) for value in each.get("values", ()))
    return str(next(values, ""))


def segments_of(capacity: Object) -> set[str]:
    """Return the topology segments that a CSIStorageCapacity applies to. The set is empty if it applies to all nodes."""
    return set(((capacity.get("nodeTopology") or {}).get("matchLabels") or {}).values())


class Usage:
    """Provisioned bytes per topology segment, by driver and by class. O(1) per update and query."""

    def __init__(self) -> None:
        self._bytes: Counter[DriverSegment] = Counter()
        self._class_bytes: Counter[tuple[str, str | None]] = Counter()  # by (class, segment); segment None is the total
        self._by_volume: dict[str, tuple[DriverSegment, str, int]] = {}  # PV name -> (driver and segment, class, bytes)

    def free_bytes(self, name: str, driver: StorageDriver, segment: str) -> int | None:
        """Return a driver's free bytes in a segment, or None if it is unlimited."""
        return None if driver.capacity_bytes is None else max(driver.capacity_bytes - self._bytes[name, segment], 0)

    def used_bytes_of(self, capacity: Object) -> int:
        """Return the bytes that volumes use of a supplied CSIStorageCapacity."""
        classes = str(annotations_of(capacity).get(SHARED_BY_ANNOTATION, capacity["storageClassName"])).split(",")
        segments = segments_of(capacity) or (None,)  # None stands for the total over all segments
        return sum(self._class_bytes[name, segment] for name in classes for segment in segments)

    def free_bytes_of(self, capacity: Object) -> int:
        """Return the free bytes of a supplied CSIStorageCapacity."""
        return max(quantity.value(annotations_of(capacity)[TOTAL]) - self.used_bytes_of(capacity), 0)

    def record_volume(self, volume: Object | None, name: str) -> None:
        """Record the size of the volume ``name``, or release it if ``volume`` is None.

        The provisioner calls this as soon as it creates a volume, before the informer cache has it.
        """
        if name in self._by_volume:
            location, storage_class, size = self._by_volume.pop(name)
            self._add_bytes(location, storage_class, -size)
        if volume is not None and PROVISIONED_BY in annotations_of(volume):
            location = (annotations_of(volume)[PROVISIONED_BY], topology_segment_of(volume))
            storage_class = volume["spec"].get("storageClassName", "")
            size = quantity.value(volume["spec"].get("capacity", {}).get("storage", "0"))
            self._by_volume[name] = (location, storage_class, size)
            self._add_bytes(location, storage_class, size)

    def _add_bytes(self, location: DriverSegment, storage_class: str, size: int) -> None:
        self._bytes[location] += size
        self._class_bytes[storage_class, location[1]] += size
        self._class_bytes[storage_class, None] += size


class ProvisionedStorage(Usage):
    """The storage usage of the PersistentVolumes in the informer cache."""

    def __init__(self, caches: Any) -> None:
        super().__init__()
        caches.informer(VOLUMES).add_keyed_handler(self._on_volume)

    @reads_fields("spec.capacity")
    def _on_volume(self, key: str, old: Object | None, new: Object | None) -> None:
        self.record_volume(new, key)


class TopologySegments:
    """The values of each node label, with the number of nodes that have each. A driver's segments are the values of its label."""

    def __init__(self, caches: Any) -> None:
        self._counts: dict[str, dict[str, int]] = {}  # label -> value -> number of nodes
        caches.informer("nodes").add_keyed_handler(self._on_node)

    def of(self, driver: StorageDriver) -> list[str]:
        """Return a driver's topology segments, or [""] if it has no topology key."""
        return sorted(self._counts.get(driver.topology_key, ())) if driver.topology_key else [""]

    def counts(self) -> dict[str, int]:
        """Return the number of distinct values of each label."""
        return {label: len(values) for label, values in self._counts.items()}

    @reads_fields("metadata.labels")
    def _on_node(self, key: str, old: Object | None, new: Object | None) -> None:
        for node, change in ((old, -1), (new, 1)):
            for label, value in ((node or {"metadata": {}})["metadata"].get("labels") or {}).items():
                values = self._counts.setdefault(label, {})
                values[value] = values.get(value, 0) + change
                if not values[value]:
                    del values[value]


class PendingOperations:
    """Deadlines of the simulated driver operations in progress."""

    def __init__(self) -> None:
        self._due_ns: dict[str, int] = {}

    def has(self, key: str) -> bool:
        """Whether an operation is under way."""
        return key in self._due_ns

    def left_ns(self, key: str, now_ns: int, duration_ns: int) -> int:
        """Return an operation's remaining time, starting it on the first call. Return 0, and forget it, once it is done."""
        due_ns = self._due_ns.setdefault(key, now_ns + duration_ns)
        if due_ns > now_ns:
            return due_ns - now_ns
        del self._due_ns[key]
        return 0

    def keep_done(self, key: str) -> None:
        """Keep a finished operation for the retry of a failed write. A new one would reset that retry's back-off."""
        self._due_ns[key] = 0

    def drop(self, key: str) -> None:
        self._due_ns.pop(key, None)


def tracks_capacity(driver: Object | None) -> bool:
    """Whether a CSIDriver exists and has the scheduler consider its storage capacity."""
    return driver is not None and bool((driver.get("spec") or {}).get("storageCapacity"))
