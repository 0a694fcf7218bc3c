"""The controllers' read-only view of the cluster: shared informer caches, their indexes, and derived views.

A derived view, such as ``OwnedPods``, is an index with aggregates. It is built once per manager, updated incrementally from informer
events, and can be rebuilt from the caches at any time.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from functools import partial
from typing import Any, TypeVar

from kubesim.api.meta import labels_of
from kubesim.api.selectors import Selector
from kubesim.client.informer import FIRST_SIGNAL, Informer, SetUp, looks_at
from kubesim.types import Object

# Flags that a derived view sets on an informer event to trigger the mappers declared with ``told_by``.
PODS_BY_NODE, OWNER_GRAPH, SERVICE_ENDPOINTS, BUDGET_MEMBERS, DAEMON_NODES = (FIRST_SIGNAL << place for place in range(5))
# One flag per kind of Pod owner, so that a Pod event triggers only its own controller's mapper.
OWNED_PODS = {
    kind: FIRST_SIGNAL << place
    for place, kind in enumerate(("DaemonSet", "Job", "ReplicaSet", "ReplicationController", "StatefulSet"), start=5)
}

Derived = TypeVar("Derived")


@looks_at()
def _namespace_of(obj: Object) -> tuple[str]:
    return (obj["metadata"].get("namespace", ""),)


@looks_at("metadata.labels")
def _places_of(obj: Object) -> list[str]:
    """Index function: the object's namespace, and "<namespace> <key>=<value>" for each label."""
    namespace = obj["metadata"].get("namespace", "")
    return [namespace, *[f"{namespace} {key}={value}" for key, value in labels_of(obj).items()]]


class _Asked(dict[str, Informer]):
    """Informers by resource, created on first access."""

    def __init__(self, informer: Callable[[str], Informer]) -> None:
        self._informer = informer

    def __missing__(self, resource: str) -> Informer:
        informer = self[resource] = self._informer(resource)
        return informer


class Caches:
    """The caches of one component. ``informer`` gives the shared informer of a resource; ``when_needed`` is its factory's."""

    __slots__ = ("_derived", "_informers", "cached", "informer", "when_needed")

    def __init__(self, informer: Callable[[str], Informer], when_needed: Callable[[Iterable[str], SetUp], None] | None = None) -> None:
        self.informer = informer
        self.when_needed = when_needed or self._now
        self._derived: dict[Callable[..., Any], Any] = {}
        self._informers = _Asked(informer)
        self.cached = self._informers.__getitem__  # as ``informer``, for hot paths

    def _now(self, resources: Iterable[str], set_up: SetUp) -> None:
        for resource in resources:
            set_up(self.informer(resource))

    def get(self, resource: str, key: str) -> Object | None:
        """The object at ``namespace/name`` (or ``name``), or None. O(1)."""
        return self._informers[resource].objects.get(key)

    def list(self, resource: str, namespace: str = "") -> Collection[Object]:
        """All objects of a resource, in one namespace if given, in the order they were first seen."""
        informer = self._informers[resource]
        if not namespace or not informer.objects:
            return informer.objects.values()
        informer.add_index("namespace", _namespace_of)
        return informer.indexed("namespace", namespace).values()

    def selected(self, resource: str, namespace: str, selector: Selector) -> Mapping[str, Object]:
        """The objects of a namespace whose labels match, by key. O(objects with the rarest of the labels that it demands)."""
        informer = self._informers[resource]
        informer.add_index("labels", _places_of)
        places = [f"{namespace} {key}={value}" for key, value in selector.pairs]
        rarest = min(places, key=partial(informer.indexed_count, "labels"), default=namespace)
        return {key: obj for key, obj in informer.indexed("labels", rarest).items() if selector.matches(labels_of(obj))}

    def indexed(self, resource: str, index: str, value: str) -> Mapping[str, Object]:
        """The objects whose index function gave ``value``, by key, in the order they were first seen. O(result)."""
        return self._informers[resource].indexed(index, value)

    def derived(self, build: Callable[["Caches"], Derived]) -> Derived:
        """The one derived view that ``build`` makes of these caches; built when first asked for. O(1) afterwards."""
        known = self._derived.get(build)
        if known is None:
            known = self._derived[build] = build(self)
        return known

    def built(self, build: Callable[["Caches"], Derived]) -> Derived | None:
        """Return the derived view of ``build`` if it has been built, else None. O(1)."""
        return self._derived.get(build)
