"""What a waiting Pod needs of a node besides free resources, such as a device or access to a volume.

A *need* says what is wanted and not by whom: "one more disk of this driver", and not "the claim data-7". So the Pods of a long queue have
equal needs, and share a class, although each has its own claims. If such a claim changes, only its Pod is retried (watches.py).
"""

from collections.abc import Hashable, Iterable
from dataclasses import dataclass, field
from typing import ClassVar

import numpy as np
from numpy.typing import NDArray

from kubesim._core.scheduler.gang_room import UNLIMITED
from kubesim.scheduler.state import Bools, NodeTable, Objects

Room = NDArray[np.uint8]  # for each row, an upper bound of how many more Pods it can serve, or UNLIMITED
ObjectKey = tuple[str, str]  # (resource, key)
ANY_NUMBER = np.uint8(UNLIMITED)


def room_where(open_N: Bools) -> Room:
    """Return unlimited room on the open rows, and none on the others."""
    return open_N * ANY_NUMBER


class Need:
    """One need. Those of one type with equal ``traits`` have the same room."""

    resources: ClassVar[tuple[str, ...]] = ()  # the room depends on the nodes, and on the objects of these resources
    reads_pods: ClassVar[bool] = False  # whether it also depends on the placed Pods that have volumes

    def __init__(self, table: NodeTable, objects: Objects, *traits: Hashable) -> None:
        self.key = (type(self), *traits)
        self._table, self._objects = table, objects
        self._version: tuple[int, ...] = ()
        self._room_N: Room | None = None

    def room(self) -> Room | None:
        """Return the room on each row, or None if the Pods must be retried to find out."""
        table = self._table
        pods_version = table.pod_log.end if self.reads_pods else 0
        version = (table.node_log.end, table.row_count, pods_version, *self._object_versions())
        if version != self._version:
            self._version, self._room_N = version, self._find_room()
        return self._room_N

    def _object_versions(self) -> Iterable[int]:
        return map(self._objects.version, self.resources)

    def _find_room(self) -> Room | None:
        raise NotImplementedError


@dataclass(slots=True)
class Needs:
    """The needs of one Pod."""

    items: list[Need] = field(default_factory=list)
    sources: list[ObjectKey] = field(default_factory=list)  # the needs hold until one of these changes
    is_complete: bool = True  # False if the Pod has a further need that no ``Need`` describes

    def __add__(self, other: "Needs") -> "Needs":
        return Needs(self.items + other.items, self.sources + other.sources, self.is_complete and other.is_complete)
