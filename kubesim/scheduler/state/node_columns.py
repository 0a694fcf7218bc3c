"""The parts of the scheduler's node table other than resources: labels, host ports in use, PersistentVolumeClaims in use, and images.

``_N`` arrays have one entry per row. A ``Counts`` holds a number for each row; its ``size`` is 0 when all of them are 0. A label column is
built when its key is first used, so a label that no selector names costs nothing.
"""

from collections.abc import Mapping
from typing import Any

import numpy as np

from kubesim._core.scheduler.counts import Counts
from kubesim.scheduler.state.arrays import grown, read_only_view
from kubesim.scheduler.state.intern import Interner
from kubesim.scheduler.state.pod_facts import ANY_ADDRESS, PortKey

ABSENT = 0  # the entry of ``LabelColumn.ids_N`` for a node that lacks the label


class LabelColumn:
    """The values of one label key. ``ids_N`` (int32) has each row's index into ``values``; index 0 means that the label is absent."""

    __slots__ = ("_writable_N", "ids_N", "key", "values")

    def __init__(self, key: str, labels_by_row: list[Mapping[str, str]], capacity: int) -> None:
        self.key = key
        values = [labels.get(key) for labels in labels_by_row]
        self.values: Interner[str | None] = Interner([None, *values])
        self._writable_N = np.array(self.values.find_all(values), np.int32)
        self.grow(capacity)

    def grow(self, capacity: int) -> None:
        """Enlarge the column to ``capacity`` rows."""
        self._writable_N = grown(self._writable_N, capacity)
        self.ids_N = read_only_view(self._writable_N)

    def set(self, row: int, labels: Mapping[str, str]) -> None:
        """Store a row's value of this label."""
        self._writable_N[row] = self.values.intern(labels.get(self.key))


class LabelColumns:
    """The label columns that have been used, by key."""

    __slots__ = ("_columns",)

    def __init__(self) -> None:
        self._columns: dict[str, LabelColumn] = {}

    def column(self, key: str, labels_by_row: list[Mapping[str, str]], capacity: int) -> LabelColumn:
        """The column of a key; O(N) when it is new, else O(1)."""
        column = self._columns.get(key)
        if column is None:
            column = self._columns[key] = LabelColumn(key, labels_by_row, capacity)
        return column

    def set(self, row: int, labels: Mapping[str, str]) -> None:
        """Put a row's labels into every column; O(columns)."""
        for column in self._columns.values():
            column.set(row, labels)

    def grow(self, capacity: int) -> None:
        """Enlarge every column to ``capacity`` rows."""
        for column in self._columns.values():
            column.grow(capacity)

    def check(self, labels_by_row: list[Mapping[str, str]]) -> None:
        """Verify every column against the labels. Raises AssertionError."""
        for key, column in self._columns.items():
            for row, labels in enumerate(labels_by_row):
                assert column.values[column.ids_N[row]] == labels.get(key), (key, row)


class PortTable:
    """Host ports in use: (protocol, port) -> address -> Pods per row."""

    __slots__ = ("_in_use",)

    def __init__(self) -> None:
        self._in_use: dict[tuple[str, int], dict[str, Counts]] = {}

    def add(self, row: int, ports: tuple[PortKey, ...], sign: int = 1) -> None:
        """Count a Pod's host ports on a row, or release them with ``sign=-1``."""
        for address, protocol, port in ports:
            addresses = self._in_use.setdefault((protocol, port), {})
            addresses.setdefault(address, Counts()).add(row, sign)
            if not addresses[address].size:
                del addresses[address]

    def conflicts(self, ports: tuple[PortKey, ...]) -> list[Counts]:
        """Return the per-row Pod counts of each host port in use that conflicts with one of ``ports``."""
        return [
            counts
            for address, protocol, port in ports
            for other, counts in self._in_use.get((protocol, port), {}).items()
            if addresses_overlap(address, other)
        ]

    def as_dict(self, row_count: int) -> dict[int, dict[PortKey, int]]:
        """Return row -> port -> number of Pods, for the consistency check of the node table."""
        found: dict[int, dict[PortKey, int]] = {}
        for (protocol, port), addresses in self._in_use.items():
            for address, counts in addresses.items():
                for row in np.flatnonzero(counts.dense(row_count)).tolist():
                    found.setdefault(row, {})[address, protocol, port] = counts.at(row)
        return found


def addresses_overlap(address: str, other: str) -> bool:
    """Whether two addresses cannot share a port: 0.0.0.0 collides with all; "::" is an ordinary address."""
    return address == other or ANY_ADDRESS in (address, other)


class ClaimTable:
    """How many Pods use each claim ("namespace/name")."""

    __slots__ = ("_count",)

    def __init__(self) -> None:
        self._count: dict[str, int] = {}

    def add(self, namespace: str, names: tuple[str, ...], sign: int = 1) -> None:
        """Count a Pod's claims, or release them with ``sign=-1``."""
        for name in names:
            key = f"{namespace}/{name}"
            count = self._count.get(key, 0) + sign
            if count:
                self._count[key] = count
            else:
                del self._count[key]

    def count(self, key: str) -> int:
        """Return how many volumes of bound Pods refer to a claim."""
        return self._count.get(key, 0)


class Image:
    """One image name in the cluster: its size in bytes (that of the first node to have it) and the rows that have it."""

    __slots__ = ("rows", "size", "version")

    def __init__(self, size: int, version: int) -> None:
        self.size = size
        self.rows = Counts()
        self.version = version  # changes with size or rows; never reused, even if the image is removed and added again


class ImageTable:
    """The container images in the cluster by name, and the images (name -> size in bytes) of each row."""

    __slots__ = ("_by_row", "_images", "_version")

    def __init__(self) -> None:
        self._images: dict[str, Image] = {}
        self._by_row: dict[int, dict[str, int]] = {}
        self._version = 0

    def get(self, name: str) -> Image | None:
        """The image of this (normalized) name, or None."""
        return self._images.get(name)

    def version(self, name: str) -> int:
        """Return a number that changes whenever the image's size or nodes do."""
        image = self._images.get(name)
        return image.version if image is not None else 0

    def set(self, row: int, images: list[dict[str, Any]] | None) -> None:
        """Replace a row's images by those of ``status.images``."""
        new: dict[str, int] = {}
        for entry in images or ():
            size_bytes = entry.get("sizeBytes") or 0
            for name in entry.get("names") or ():
                new[name] = size_bytes
        old = self._by_row.get(row, {})
        if new == old:
            return
        for name in old:
            # If this is the only node with the image and the size has changed, remove the image, so that it is added with the new size.
            if name not in new or (old[name] != new[name] and self._images[name].rows.size == 1):
                self._remove(row, name)
        for name, size in new.items():
            image = self._images.get(name)
            if image is None:
                image = self._images[name] = Image(size, 0)
            if not image.rows.at(row):
                image.rows.add(row, 1)
                self._bump_version(image)
        if new:
            self._by_row[row] = new
        else:
            self._by_row.pop(row, None)

    def _remove(self, row: int, name: str) -> None:
        image = self._images[name]
        image.rows.add(row, -1)
        self._bump_version(image)
        if not image.rows.size:
            del self._images[name]

    def _bump_version(self, image: Image) -> None:
        self._version += 1
        image.version = self._version

    def check(self) -> None:
        """Verify both directions of the table. Raises AssertionError."""
        for name, image in self._images.items():
            assert 0 < image.rows.size == sum(name in names for names in self._by_row.values()), name
        for row, names in self._by_row.items():
            assert all(self._images[name].rows.at(row) for name in names), row
