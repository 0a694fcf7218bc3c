"""What the simulated drivers keep in mind: how full they are, what they are busy with, and by which labels nodes differ.

The first and the last are derived views, kept by difference.
"""

from collections import Counter
from typing import Any

from kubesim.api import quantity
from kubesim.api.storage_driver import SHARED_BY, TOTAL, StorageDriver
from kubesim.client.informer import looks_at
from kubesim.controllers.volume import PROVISIONED_BY, VOLUMES, annotations_of
from kubesim.types import Object

Slot = tuple[str, str]  # a driver, and a segment of its topology: the value of its label, "" without one


def segment_of(volume: Object) -> str:
    """The segment in which a provisioned volume lies, by its node affinity."""
    terms = ((volume["spec"].get("nodeAffinity") or {}).get("required") or {}).get("nodeSelectorTerms") or ()
    values = (value for term in terms[:1] for each in term.get("matchExpressions", ()) for value in each.get("values", ()))
    return str(next(values, ""))


def segments_of(capacity: Object) -> set[str]:
    """The segments that a CSIStorageCapacity names; none if it serves all nodes."""
    return set(((capacity.get("nodeTopology") or {}).get("matchLabels") or {}).values())


class Usage:
    """The bytes that the drivers have given out, by driver and by class in each segment. O(1) per change and question."""

    def __init__(self) -> None:
        self._bytes: Counter[Slot] = Counter()
        self._class_bytes: Counter[tuple[str, str | None]] = Counter()  # None for all segments together
        self._by_volume: dict[str, tuple[Slot, str, int]] = {}

    def free_bytes(self, name: str, driver: StorageDriver, segment: str) -> int | None:
        """What is left in a segment; None: there is no end."""
        return None if driver.capacity_bytes is None else max(driver.capacity_bytes - self._bytes[name, segment], 0)

    def taken_of(self, capacity: Object) -> int:
        """What the volumes in a given CSIStorageCapacity take."""
        classes = str(annotations_of(capacity).get(SHARED_BY, capacity["storageClassName"])).split(",")
        return sum(self._class_bytes[name, segment] for name in classes for segment in segments_of(capacity) or (None,))

    def left_of(self, capacity: Object) -> int:
        """What a given CSIStorageCapacity has left."""
        return max(quantity.value(annotations_of(capacity)[TOTAL]) - self.taken_of(capacity), 0)

    def note(self, volume: Object | None, name: str) -> None:
        """A volume takes its space from the moment at which its driver makes it, before the caches show it; None gives it back."""
        if name in self._by_volume:
            slot, storage_class, size = self._by_volume.pop(name)
            self._count(slot, storage_class, -size)
        if volume is not None and PROVISIONED_BY in annotations_of(volume):
            spec, slot = volume["spec"], (annotations_of(volume)[PROVISIONED_BY], segment_of(volume))
            self._by_volume[name] = slot, spec.get("storageClassName", ""), quantity.value(spec.get("capacity", {}).get("storage", "0"))
            self._count(*self._by_volume[name])

    def _count(self, slot: Slot, storage_class: str, size: int) -> None:
        self._bytes[slot] += size
        self._class_bytes[storage_class, slot[1]] += size
        self._class_bytes[storage_class, None] += size


class Provisioned(Usage):
    """The usage of the volumes in the caches."""

    def __init__(self, caches: Any) -> None:
        super().__init__()
        caches.informer(VOLUMES).add_keyed_handler(self._on_volume)

    @looks_at("spec.capacity")
    def _on_volume(self, key: str, old: Object | None, new: Object | None) -> None:
        self.note(new, key)


class Segments:
    """The values of each node label, with how many nodes have them."""

    def __init__(self, caches: Any) -> None:
        self._counts: dict[str, dict[str, int]] = {}
        caches.informer("nodes").add_keyed_handler(self._on_node)

    def of(self, driver: StorageDriver) -> list[str]:
        """The segments of a driver's topology; one without a name when it has none."""
        return sorted(self._counts.get(driver.topology_key, ())) if driver.topology_key else [""]

    def counts(self) -> dict[str, int]:
        """How many values each label has."""
        return {label: len(values) for label, values in self._counts.items()}

    @looks_at("metadata.labels")
    def _on_node(self, key: str, old: Object | None, new: Object | None) -> None:
        for node, step in ((old, -1), (new, 1)):
            for label, value in ((node or {"metadata": {}})["metadata"].get("labels") or {}).items():
                values = self._counts.setdefault(label, {})
                values[value] = values.get(value, 0) + step
                if not values[value]:
                    del values[value]


class Operations:
    """What a driver is busy with: each operation takes its time once."""

    def __init__(self) -> None:
        self._due_ns: dict[str, int] = {}

    def has(self, key: str) -> bool:
        """Whether an operation is under way."""
        return key in self._due_ns

    def left_ns(self, key: str, now_ns: int, span_ns: int) -> int:
        """How long an operation still takes, from its first question on; 0 when it is done, and then it is forgotten."""
        due_ns = self._due_ns.setdefault(key, now_ns + span_ns)
        if due_ns > now_ns:
            return due_ns - now_ns
        del self._due_ns[key]
        return 0

    def drop(self, key: str) -> None:
        """Nobody wants it any more."""
        self._due_ns.pop(key, None)
