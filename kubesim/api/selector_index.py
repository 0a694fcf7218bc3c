"""An index that finds the selectors matching a set of labels without testing them all.

Most selectors require exact label values. Each is indexed under its least used label pair and tested only against objects that have that
pair. An additional Service, PodDisruptionBudget or affinity term therefore costs unrelated Pods nothing.
"""

from collections.abc import Collection, Hashable, Sequence
from typing import Generic, TypeVar

from kubesim.api.selectors import Labels, Selector

Key = TypeVar("Key", bound=Hashable)
Pair = tuple[str, str] | None  # a (key, value) that a selector requires; None if it requires no exact value


class SelectorIndex(Generic[Key]):
    """Selectors by key. Treat ``selectors`` as read-only.

    >>> from kubesim.api.selectors import parse
    >>> index = SelectorIndex()
    >>> index.set("web", parse("app=web"), ["shop"])
    >>> index.set("all", parse("app"), None)
    >>> index.selecting("shop", {"app": "web"}), index.selecting("other", {"app": "web"})
    (('web', 'all'), ('all',))
    """

    __slots__ = ("_buckets", "_locations", "_set_count", "selectors")

    def __init__(self) -> None:
        self.selectors: dict[Key, Selector] = {}
        self._locations: dict[Key, tuple[tuple[str | None, Pair, int], ...]] = {}  # where each key is in ``_buckets``
        self._buckets: dict[str | None, dict[Pair, dict[int, Key]]] = {}  # by namespace (None: any), label pair and insertion number
        self._set_count = 0  # the last insertion number

    def set(self, key: Key, selector: Selector, namespaces: Collection[str] | None) -> None:
        """Add or replace the selector for a key, limited to some namespaces (None: all)."""
        self.remove(key)
        self._set_count += 1
        self.selectors[key] = selector
        pairs: Sequence[Pair] = selector.pairs or (None,)
        locations = []
        for namespace in (None,) if namespaces is None else namespaces:
            buckets = self._buckets.setdefault(namespace, {})
            pair = pairs[0] if pairs[0] not in buckets else min(pairs, key=lambda each: len(buckets.get(each, ())))
            buckets.setdefault(pair, {})[self._set_count] = key
            locations.append((namespace, pair, self._set_count))
        self._locations[key] = tuple(locations)

    def remove(self, key: Key) -> None:
        """Remove the selector for a key. An unknown key is ignored."""
        self.selectors.pop(key, None)
        for namespace, pair, number in self._locations.pop(key, ()):
            buckets = self._buckets[namespace]
            del buckets[pair][number]
            if not buckets[pair]:
                del buckets[pair]
            if not buckets:
                del self._buckets[namespace]

    def selecting(self, namespace: str, labels: Labels) -> tuple[Key, ...]:
        """The keys of the matching selectors, in insertion order. O(labels + selectors indexed under those labels)."""
        candidates = self.candidates(namespace, labels)
        found = []
        for number in sorted(candidates) if len(candidates) > 1 else candidates:
            if self.selectors[candidates[number]].matches(labels):
                found.append(candidates[number])
        return tuple(found)

    def candidates(self, namespace: str, labels: Labels) -> dict[int, Key]:
        """The keys of the selectors that may match, by insertion number."""
        found: dict[int, Key] = {}
        for buckets in (self._buckets.get(namespace), self._buckets.get(None)):
            if buckets:
                for pair in (None, *labels.items()):
                    if bucket := buckets.get(pair):
                        found |= bucket
        return found
