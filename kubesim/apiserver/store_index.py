"""Indexes over the stored objects, for readers that would otherwise scan a whole resource each time.

An index is built when it is first read. Each later read applies the store's changes since the last one, so a write costs nothing.
"""

from collections.abc import Callable, Collection, Hashable, Iterable
from dataclasses import dataclass, field
from typing import Any, Protocol

from kubesim._core.store.revision_store import RevisionStore
from kubesim.api.meta import labels_of, namespace_of
from kubesim.api.selector_index import SelectorIndex
from kubesim.api.selectors import from_object
from kubesim.apiserver.metadata import all_as_read
from kubesim.apiserver.registry import Resource
from kubesim.types import Object

REVISIONS_PER_OBJECT_MAX = 30  # for an index that is further behind than this, the objects are quicker to read than the log


class Index(Protocol):
    """Any structure over the objects of one resource, which it knows by their etcd keys."""

    def update(self, key: bytes, obj: Object | None) -> None:
        """Add or replace an object, or remove it with None. The key may be unknown."""


class TermIndex:
    """Finds objects by the terms that a subclass takes from each."""

    def __init__(self) -> None:
        self._keys: dict[tuple[str, Hashable], set[bytes]] = {}  # by (namespace, term); the namespace "" has those of all
        self._entries: dict[bytes, list[tuple[str, Hashable]]] = {}

    def terms(self, obj: Object) -> Iterable[Hashable]:
        """Return the distinct terms under which an object is found."""
        raise NotImplementedError

    def update(self, key: bytes, obj: Object | None) -> None:
        """Add, replace or remove an object."""
        for entry in self._entries.pop(key, ()):
            self._keys[entry].remove(key)
            if not self._keys[entry]:
                del self._keys[entry]
        if obj is not None:
            self._entries[key] = [(namespace, term) for namespace in {"", namespace_of(obj)} for term in self.terms(obj)]
            for entry in self._entries[key]:
                self._keys.setdefault(entry, set()).add(key)

    def keys(self, namespace: str, term: Hashable) -> Collection[bytes]:
        return self._keys.get((namespace, term), ())


class ByLabel(TermIndex):
    """Objects by each (label, value)."""

    def terms(self, obj: Object) -> Iterable[Hashable]:
        """Return its labels."""
        return labels_of(obj).items()


class ByNode(TermIndex):
    """Pods by the name of their node."""

    def terms(self, obj: Object) -> Iterable[Hashable]:
        """Return its node, or None for a pending Pod."""
        return (obj["spec"].get("nodeName"),)


class ByInvolvedName(TermIndex):
    """Events by the name of their object."""

    def terms(self, obj: Object) -> Iterable[Hashable]:
        """Return the name of the object that it reports on."""
        return (obj.get("involvedObject", {}).get("name"),)


class BySelector:
    """Objects, such as PodDisruptionBudgets, by their ``spec.selector``."""

    def __init__(self) -> None:
        self.selectors: SelectorIndex[bytes] = SelectorIndex()

    def update(self, key: bytes, obj: Object | None) -> None:
        """Add, replace or remove an object."""
        if obj is None:
            self.selectors.remove(key)
        else:
            self.selectors.set(key, from_object((obj.get("spec") or {}).get("selector")), (namespace_of(obj),))


@dataclass(slots=True)
class _Built:
    index: Any
    store: RevisionStore
    revision: int = -1
    keys: set[bytes] = field(default_factory=set)

    def catch_up(self, start: bytes, end: bytes) -> None:
        for key, obj in self._changed_objects(start, end).items():
            self.index.update(key, obj)
            if obj is None:
                self.keys.discard(key)
            else:
                self.keys.add(key)
        self.revision = self.store.revision

    def _changed_objects(self, start: bytes, end: bytes) -> dict[bytes, Any]:
        """Return the objects that have changed since ``revision``, by key. A deleted one is None."""
        store, revision = self.store, self.revision
        has_log = revision >= max(store.compact_revision, 0)
        if has_log and store.revision - revision <= REVISIONS_PER_OBJECT_MAX * (len(self.keys) + 1):
            latest = {change.key: change for change in store.changes(revision) if start <= change.key < end}
            return {key: None if change.is_delete else change.value for key, change in latest.items()}
        records = store.range(start, end).kvs
        deleted_keys = self.keys.difference([record.key for record in records])
        written = {record.key: record.value for record in records if record.mod_revision > revision}
        return dict.fromkeys(sorted(deleted_keys)) | written


class StoreIndexes:
    """The indexes that have been read so far. ``store`` returns the store to read now."""

    def __init__(self, store: Callable[[], RevisionStore]) -> None:
        self._store = store
        self._built: dict[tuple[bytes, type], _Built] = {}

    def of[SomeIndex: Index](self, resource: Resource, kind: type[SomeIndex]) -> SomeIndex:
        """Return the up-to-date index of a kind over a resource."""
        store = self._store()
        start, end = resource.whole_range
        built = self._built.get((start, kind))
        if built is None or built.store is not store or built.revision > store.revision:
            built = self._built[start, kind] = _Built(kind(), store)
        if built.revision < store.revision:
            built.catch_up(start, end)
        index: SomeIndex = built.index
        return index

    def candidates(self, resource: Resource, kind: type[TermIndex], terms: Iterable[Hashable], namespace: str = "") -> list[Object]:
        """Return the objects that have the rarest of some terms, in key order. An empty ``namespace`` means all."""
        index = self.of(resource, kind)
        keys = min((index.keys(namespace if resource.namespaced else "", term) for term in terms), key=len)
        return all_as_read(resource, self.records(keys))

    def records_selecting(self, resource: Resource, pod: Object) -> list[Any]:
        """Return the etcd records of the objects in a Pod's namespace whose ``spec.selector`` matches it, in key order."""
        selectors = self.of(resource, BySelector).selectors
        return self.records(selectors.selecting(namespace_of(pod), labels_of(pod)))

    def records(self, keys: Iterable[bytes]) -> list[Any]:
        """Return the etcd records of those keys that exist, in key order."""
        return [record for record in map(self._store().get, sorted(keys)) if record is not None]
