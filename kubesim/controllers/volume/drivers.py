"""What the simulated drivers keep in mind: how full they are, what they are busy with, and by which labels nodes differ.

The first and the last are derived views, kept by difference.
"""

from typing import Any

from kubesim.api import quantity
from kubesim.api.storage_driver import StorageDriver
from kubesim.client.informer import looks_at
from kubesim.controllers.volume import PROVISIONED_BY, VOLUMES, annotations_of
from kubesim.types import Object

Slot = tuple[str, str]  # a driver, and a segment of its topology: the value of its label, "" without one


def segment_of(volume: Object) -> str:
    """The segment in which a provisioned volume lies, by its node affinity."""
    terms = ((volume["spec"].get("nodeAffinity") or {}).get("required") or {}).get("nodeSelectorTerms") or ()
    return str(terms[0]["matchExpressions"][0]["values"][0]) if terms and terms[0].get("matchExpressions") else ""


class Provisioned:
    """The bytes that the drivers have given out, by slot. O(1) per change and question."""

    def __init__(self, caches: Any) -> None:
        self._bytes: dict[Slot, int] = {}
        self._by_volume: dict[str, tuple[Slot, int]] = {}
        caches.informer(VOLUMES).add_keyed_handler(self._on_volume)

    def free_bytes(self, name: str, driver: StorageDriver, segment: str) -> int | None:
        """What is left in a segment; None: there is no end."""
        return None if driver.capacity_bytes is None else max(driver.capacity_bytes - self._bytes.get((name, segment), 0), 0)

    def note(self, volume: Object | None, name: str) -> None:
        """A volume takes its space from the moment at which its driver makes it, before the caches show it; None gives it back."""
        known = self._by_volume.pop(name, None)
        if known is not None:
            self._bytes[known[0]] -= known[1]
        if volume is not None and PROVISIONED_BY in annotations_of(volume):
            slot = annotations_of(volume)[PROVISIONED_BY], segment_of(volume)
            size = quantity.value(volume["spec"]["capacity"]["storage"])
            self._by_volume[name] = slot, size
            self._bytes[slot] = self._bytes.get(slot, 0) + size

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
