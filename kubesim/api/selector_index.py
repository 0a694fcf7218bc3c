"""Which of many selectors match some labels, without asking each of them.

Nearly every selector is about one workload and demands labels with one value each. It is filed under the one that the fewest others are
filed under, and is asked only about objects that have it. So one more Service, budget or affinity term costs the Pods of others nothing.
"""

from collections.abc import Collection, Hashable
from typing import Generic, TypeVar

from kubesim.api.selectors import Labels, Selector

Key = TypeVar("Key", bound=Hashable)
Shelf = tuple[str | None, tuple[str, str] | None]  # a namespace and a label; None: any


class SelectorIndex(Generic[Key]):
    """Selectors by key. ``selectors`` is for reading.

    >>> from kubesim.api.selectors import parse
    >>> index = SelectorIndex()
    >>> index.set("web", parse("app=web"), ["shop"])
    >>> index.set("all", parse("app"), None)
    >>> index.selecting("shop", {"app": "web"}), index.selecting("other", {"app": "web"})
    (('web', 'all'), ('all',))
    """

    __slots__ = ("_places", "_set_count", "_shelves", "selectors")

    def __init__(self) -> None:
        self.selectors: dict[Key, Selector] = {}
        self._places: dict[Key, list[Shelf]] = {}
        self._shelves: dict[Shelf, dict[Key, tuple[int, Selector]]] = {}  # with the number of its ``set``
        self._set_count = 0

    def set(self, key: Key, selector: Selector, namespaces: Collection[str] | None) -> None:
        """Have a selector for the objects of some namespaces (None: of all), in place of the one that the key had."""
        self.remove(key)
        self._set_count += 1
        self.selectors[key] = selector
        places = self._places[key] = []
        for namespace in (None,) if namespaces is None else namespaces:
            shelves: list[Shelf] = [(namespace, pair) for pair in selector.pairs]
            places.append(min(shelves, key=lambda shelf: len(self._shelves.get(shelf, ())), default=(namespace, None)))
            self._shelves.setdefault(places[-1], {})[key] = (self._set_count, selector)

    def remove(self, key: Key) -> None:
        """Forget a selector; an unknown key is ignored."""
        self.selectors.pop(key, None)
        for place in self._places.pop(key, ()):
            del self._shelves[place][key]
            if not self._shelves[place]:
                del self._shelves[place]

    def selecting(self, namespace: str, labels: Labels) -> tuple[Key, ...]:
        """The keys of those that match, in the order in which they were set. O(labels + selectors that are filed under one of them)."""
        shelves = self._shelves
        if not shelves:
            return ()
        found = {
            number: key
            for pair in (None, *labels.items())
            for place in ((namespace, pair), (None, pair))
            if place in shelves
            for key, (number, selector) in shelves[place].items()
            if selector.matches(labels)
        }
        return tuple(map(found.__getitem__, sorted(found)))
