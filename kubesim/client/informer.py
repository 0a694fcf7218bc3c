"""The informer: a component's cache of one resource, with indexes and event handlers.

The cached objects are shared with the store and must not be modified. A handler gets ``(old, new)``: ``(None, new)`` for an add and
``(old, None)`` for a delete. ``old`` is always the object that this cache held, and a relist is delivered as the differences between the
two states. So a handler can keep exact running totals by subtracting ``old`` and adding ``new``.

A handler, an index function or a *mapper* (a function that maps a change to work queue keys) can declare with ``reads_fields`` which fields
it reads. It is then skipped for other changes. That test is cheap, because a new version of an object shares its unchanged fields with the
old version, so they are compared by identity. *Keyed* handlers also get the object's key, and run before the other handlers.

There is no resync period: the upstream controllers that kubesim models set none.

Upstream: client-go/tools/cache (shared_informer.go, delta_fifo.go, thread_safe_store.go).
"""

from __future__ import annotations  # avoids evaluating annotations for every closure

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import lru_cache
from itertools import filterfalse
from typing import Any, cast

from kubesim._core.apiserver.delivery import TRACKED_FIELDS_MAX, Cache, Index, TrackedFields
from kubesim.api.memo import NAMES_CACHED
from kubesim.api.meta import key_of
from kubesim.apiserver.requests import WatchEvent
from kubesim.client.contract import Link
from kubesim.client.link import DirectLink
from kubesim.types import Object

Handler = Callable[[Object | None, Object | None], Any]
KeyedHandler = Callable[[str, Object | None, Object | None], Any]
IndexFunction = Callable[[Object], Iterable[str]]
SetUp = Callable[["Informer"], object]  # adds handlers or indexes to an informer; see ``InformerFactory.when_needed``

# The bits of ``Informer.changed``, the mask that describes the change being delivered. They must match ``_core/apiserver/delivery.pyx``.
CHANGED = 1  # the object was updated
ADDED = 2
DELETED = 4  # the object was deleted
FIRST_FIELD_BIT = 8  # each field that is declared with ``reads_fields`` gets one bit, starting with this one
# Keyed handlers may set this bit and higher ones to trigger other handlers; see ``triggered_by``.
FIRST_SIGNAL = FIRST_FIELD_BIT << TRACKED_FIELDS_MAX
# By resource, the fields that any of its handlers read. Informers share them, so that two versions of an object are compared only once.
_tracked_fields_of: Callable[[str], TrackedFields] = lru_cache(NAMES_CACHED)(lambda resource: TrackedFields())


def reads_fields[Function: Callable[..., Any]](*paths: str) -> Callable[[Function], Function]:
    """Declare that a function reads only these fields of an object, such as "spec" or "metadata.labels", besides its name and namespace.

    It is then called for each add and delete, but for an update only if one of the fields is no longer the identical Python object.

    Two forms narrow this further. With "status.phase=Succeeded|Failed", an update counts only if the phase enters or leaves these values.
    With "status.conditions.Ready=True", it counts only if that condition gains or loses this status.
    """

    def decorate(function: Function) -> Function:
        function.reads_fields = paths  # type: ignore[attr-defined]
        return function

    return decorate


def requires_spec_field[Function: Callable[..., Any]](field: str) -> Callable[[Function], Function]:
    """Declare that a function ignores objects whose ``spec`` lacks this field. For an index, no update may add or remove the field."""

    def decorate(function: Function) -> Function:
        function.requires_spec_field = field  # type: ignore[attr-defined]
        return function

    return decorate


def only_while_any[Function: Callable[..., Any]](resource: str) -> Callable[[Function], Function]:
    """Declare that a mapper returns no keys while ``resource`` has no objects, so that it can be skipped then."""

    def decorate(function: Function) -> Function:
        function.only_while_any = resource  # type: ignore[attr-defined]
        return function

    return decorate


def triggered_by[Function: Callable[..., Any]](signal: int) -> Callable[[Function], Function]:
    """Declare that a handler is called only for changes whose mask, ``Informer.changed``, has a bit of ``signal``.

    ``signal`` is a bit such as ``DELETED``, or a custom bit from ``FIRST_SIGNAL`` on that a keyed handler sets.
    This declaration overrides ``reads_fields``.
    """

    def decorate(function: Function) -> Function:
        function.triggered_by = signal  # type: ignore[attr-defined]
        return function

    return decorate


class Informer(Cache):
    """A cache of one resource, optionally restricted by namespace and selectors.

    ``link`` is the component's API client. Tests may pass None, and call ``on_list`` and ``on_events`` directly.

    Attributes:
        objects: The objects by key, in the order in which they were first seen.
        revision: The revision that the cache has reached.
        synced: Whether the first list has arrived.
        changed: During a handler call, a bit mask that gives the type of the change and the fields that it affects.
    """

    def __init__(
        self, link: Link | None, resource: str, *, namespace: str = "", label_selector: str = "", field_selector: str = ""
    ) -> None:
        # Each field that a handler reads has one bit, which is the same in all informers of the resource.
        super().__init__(TrackedFields() if link is None else _tracked_fields_of(resource))
        self.resource = resource
        self.synced = False
        self._link = link
        self._selection = {"namespace": namespace, "label_selector": label_selector, "field_selector": field_selector}
        self._started = False
        self.on_synced: Callable[[], None] | None = None  # called after the first list

    def start(self) -> None:
        """List and watch from now on; a second call does nothing."""
        if self._link is not None and not self._started:
            self._started = True
            self._link.subscribe(self.resource, self, **self._selection)

    def field_bit(self, name: str) -> int:
        """Return the bit of ``changed`` that is set when a field, such as "spec" or "metadata.labels", has changed."""
        return self.tracked_fields.bit(name)

    def add_index(self, name: str, values_of: IndexFunction) -> None:
        """Add an index. ``values_of(obj)`` returns a short tuple or list of strings. Objects that are cached already are indexed in O(N).

        Adding the same function under the same name again does nothing. Raises ValueError for another function.
        """
        existing = self.indexes.get(name)
        if existing is not None:
            if existing.values_of is not values_of:
                raise ValueError(f"informer of {self.resource}: index {name!r} exists with another function")
            return
        index = self.indexes[name] = Index(values_of)
        self.add_keyed_handler(index)

    def indexed(self, name: str, value: str) -> Mapping[str, Object]:
        """The objects that have ``value`` in the index ``name``, by key, in insertion order. O(result)."""
        return self.indexes[name].select(value, self.objects)

    def indexed_count(self, name: str, value: str) -> int:
        """How many objects ``indexed`` would give. O(1)."""
        return len(self.indexes[name].buckets.get(value, ()))

    def on_list(self, items: Sequence[Object], revision: int) -> None:
        """Replace the cached objects. Handlers get the differences: first the deletes, then the adds and updates in list order."""
        self.revision = revision
        new_objects = {key_of(obj): obj for obj in items}
        for key in [key for key in self.objects if key not in new_objects]:
            self._apply(key, None)
        for key, obj in new_objects.items():
            old = self.objects.get(key)
            if old is not obj and old != obj:  # a change of its CRD can change an object and not its resourceVersion
                self._replace(key, old, obj)
        if not self.synced:
            self.synced = True
            if self.on_synced is not None:
                self.on_synced()

    def on_event(self, event: WatchEvent) -> None:
        """Apply one event of any kind. This is the general path for the events that the compiled ``deliver`` does not handle."""
        self.revision = event.revision
        if event.type == "BOOKMARK":
            return
        key = key_of(event.obj)
        old = self.objects.get(key)
        if event.type == "DELETED":
            if old is not None:
                self._apply(key, None)
        else:
            self._replace(key, old, event.obj)

    def _replace(self, key: str, old: Object | None, new: Object) -> None:
        """Store a new version of an object. If its uid differs, handlers see a delete and an add."""
        if old is not None and old["metadata"].get("uid") != new["metadata"].get("uid"):
            self._apply(key, None)
        self._apply(key, new)

    def _apply(self, key: str, new: Object | None) -> None:
        """Store ``new`` under ``key``, or remove the key if ``new`` is None, and call the handlers."""
        old = self.objects.pop(key, None) if new is None else self.objects.get(key)
        if new is not None:
            self.objects[key] = new
        self.changed = self.tracked_fields.changed(old, new)
        self.call_handlers(key, old, new)


class InformerFactory:
    """The shared informers of one component: one for each combination of resource, namespace and selectors.

    After ``start()``, a new informer starts at once. Most resources of a cluster stay empty, so an informer that was requested only through
    ``when_needed`` is *deferred*: it is created when the resource gets its first object. That needs the in-process API client,
    ``DirectLink``. With any other client, all informers are created by ``start()``.
    """

    def __init__(self, link: Link) -> None:
        self.link = link
        self.can_defer = isinstance(link, DirectLink)
        self._informers: dict[tuple[str, str, str, str], Informer] = {}
        self._unfiltered: dict[str, Informer] = {}  # the informers without namespace or selector, by resource
        self._set_ups: defaultdict[str, list[SetUp]] = defaultdict(list)  # by resource: callbacks that wait for its informer
        self._deferred: set[str] = set()  # resources whose watch is deferred; only tested for membership, so its order is irrelevant
        self._started = False
        self._sync_callbacks: list[Callable[[], object]] = []

    def revision_of(self, resource: str) -> int:
        """Return the revision that the cache of a whole resource has reached, or 0 if there is no such cache."""
        return self._unfiltered[resource].revision if resource in self._unfiltered else 0

    def informer(self, resource: str, *, namespace: str = "", label_selector: str = "", field_selector: str = "") -> Informer:
        """The shared informer of a resource (``plural`` or ``plural.group``) and selection."""
        selection = (resource, namespace, label_selector, field_selector)
        informer = self._informers.get(selection)
        if informer is None:
            informer = self._informers[selection] = Informer(
                self.link, resource, namespace=namespace, label_selector=label_selector, field_selector=field_selector
            )
            informer.on_synced = self._on_synced
            is_unfiltered = not (namespace or label_selector or field_selector)
            if is_unfiltered:
                self._unfiltered[resource] = informer
                for set_up in self._set_ups.pop(resource, ()):
                    set_up(informer)
            if is_unfiltered and resource in self._deferred:
                informer._started = True
                cast(DirectLink, self.link).subscribe_deferred(resource, informer)
            elif self._started:
                informer.start()
        return informer

    def when_needed(self, resources: Iterable[str], set_up: SetUp) -> None:
        """Call ``set_up(informer)`` for each resource, now or when its informer is created. The calls for one resource keep their order."""
        unfiltered, set_ups = self._unfiltered, self._set_ups
        for resource in resources:
            if resource in unfiltered:
                set_up(unfiltered[resource])
                continue
            set_ups[resource].append(set_up)
            if self._started and resource not in self._deferred:
                self._defer([resource])

    def _defer(self, resources: list[str]) -> None:
        """Defer the informers of those ``resources`` that are empty, if the client supports it, and create the others."""
        deferred = cast(DirectLink, self.link).defer(resources, self.informer) if self.can_defer else ()
        self._deferred.update(deferred)
        for resource in filterfalse(self._deferred.__contains__, resources):
            self.informer(resource)

    def start(self) -> None:
        """Start all informers, in the order in which they were requested."""
        # Creating an informer runs its set-up callbacks, which may request further resources. So repeat until none is left.
        while pending_resources := list(filterfalse(self._deferred.__contains__, self._set_ups)):
            self._defer(pending_resources)
        self._started = True
        for informer in list(self._informers.values()):
            informer.start()

    @property
    def synced(self) -> bool:
        """Whether every informer has had its first list."""
        return all(informer.synced for informer in self._informers.values())

    def when_synced(self, function: Callable[[], object]) -> None:
        """Call ``function()`` once all informers have synced, which may be now."""
        if self.synced:
            function()
        else:
            self._sync_callbacks.append(function)

    def _on_synced(self) -> None:
        if self._sync_callbacks and self.synced:
            callbacks, self._sync_callbacks = self._sync_callbacks, []
            for function in callbacks:
                function()
