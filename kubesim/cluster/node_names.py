"""The names of the numbered nodes that ``Cluster.add_nodes`` adds."""

import re
from bisect import bisect_left, insort
from collections.abc import Iterable
from itertools import count
from string import digits

from kubesim.api.meta import name_of, with_labels, with_metadata
from kubesim.api.node_labels import HOSTNAME
from kubesim.types import Object


class NumberedNames:
    """An index of the store: the names that end in a number, by what precedes it."""

    def __init__(self) -> None:
        self._by_stem: dict[str, list[tuple[int, str]]] = {}  # sorted (number, name) pairs

    def update(self, key: bytes, obj: Object | None) -> None:
        """Add a name, or remove it if ``obj`` is None."""
        name = key.decode().rpartition("/")[2]
        stem = name.rstrip(digits)
        if stem == name:
            return
        entry, entries = (int(name.removeprefix(stem)), name), self._by_stem.setdefault(stem, [])
        position = bisect_left(entries, entry)
        if entries[position : position + 1] == [entry]:
            del entries[position]
        if obj is not None:
            insort(entries, entry)

    def highest_among(self, prefix: str) -> list[str]:
        """Return some names, among which is the one with the highest number after ``prefix``."""
        stem = prefix.rstrip(digits)
        entries = self._by_stem.get(stem, [])
        return [name for _, name in (entries[-1:] if stem == prefix else entries)]


def renumbered(nodes: list[Object], stored: NumberedNames, added: Iterable[str]) -> list[Object]:
    """Rename a group of numbered nodes so that their numbers continue after the highest in use with the same prefix."""
    digit_count = len(str(len(nodes)))  # the numbers in the new names are padded to this width
    prefix = name_of(nodes[0])[:-digit_count]
    taken = (*stored.highest_among(prefix), *added)
    used_numbers = [found[1] for name in taken if (found := re.fullmatch(f"{re.escape(prefix)}([0-9]+)", name))]
    if not used_numbers:
        return nodes
    highest = max(used_numbers, key=int)
    names = (f"{prefix}{number:0{len(highest)}}" for number in count(int(highest) + 1))
    return [with_labels(with_metadata(node, name=name), {HOSTNAME: name}) for node, name in zip(nodes, names)]
