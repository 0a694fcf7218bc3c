"""The scheduler's cache of the API objects, other than nodes and Pods, that its plugins read.

These are namespaces, Services, controllers, storage, devices, PodDisruptionBudgets and PodGroups, and the resources that custom plugins
watch. Each resource has a version counter, so that the plugins' caches can detect stale results. As in kube-scheduler's AssumeCache, a
plugin can *assume* a change to an object before it has written that change to the apiserver.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from typing import Any

import orjson

from kubesim.api.release import DEFAULT_RELEASE, Release
from kubesim.api.selector_index import SelectorIndex
from kubesim.api.selectors import Selector, from_labels, from_object
from kubesim.scheduler.state.extended_resources import classes_by_resource, pod_uid_of
from kubesim.types import Object

Groups = dict[Hashable, dict[str, Object]]  # the result of a grouping function -> object key -> object
NO_OBJECTS: dict[str, Object] = {}
# A Pod's *signature* is the key under which plugins cache their results for it. It depends on these resources, because default topology
# spread constraints and namespace selectors read them.
SIGNATURE_RESOURCES = ("namespaces", "services", "replicationcontrollers", "replicasets", "statefulsets")
STORAGE_RESOURCES = (
    "persistentvolumes",
    "persistentvolumeclaims",
    "storageclasses",
    "csinodes",
    "csidrivers",
    "csistoragecapacities",
    "volumeattachments",
)
DEVICE_RESOURCES = ("deviceclasses", "resourceslices", "resourceclaims", "devicetaintrules")
RESOURCES = (*SIGNATURE_RESOURCES, *STORAGE_RESOURCES, *DEVICE_RESOURCES, "poddisruptionbudgets", "podgroups")
CLUSTER_SCOPED = frozenset((
    "namespaces", "persistentvolumes", "storageclasses", "csinodes", "csidrivers", "volumeattachments", "deviceclasses", "resourceslices",
    "devicetaintrules",
))  # fmt: skip
SELECTOR_PARSERS: dict[str, Callable[[Any], Selector]] = {"services": from_labels, "poddisruptionbudgets": from_object}
NAMESPACE_LABEL = "kubernetes.io/metadata.name"
Observer = Callable[[Object | None, Object | None], None]  # called with (old, new)


def claims_key(claims: Iterable[Object]) -> bytes:
    """Return a key that is equal for claims that ask for the same devices."""
    return orjson.dumps([(claim.get("spec") or {}).get("devices") for claim in claims], default=repr)


class Objects:
    """Objects by resource and "namespace/name" (or name); every operation is O(1)."""

    def __init__(self, release: Release = DEFAULT_RELEASE) -> None:
        self._kubernetes_release = release
        self.has_exact_namespace_selectors = release.has("ExactNamespaceSelectors")
        self.empty_selectors_select_all = release.has("EmptySelectorsSelectAll")
        self.checks_installed_drivers = release.has("VolumeLimitScaling")
        self._serves_extended_resources = release.has("DRAExtendedResource")
        self.device_classes: dict[str, str] = {}  # by the extended resource that each serves
        self._by_resource: dict[str, dict[str, Object]] = {}
        self._version: dict[str, int] = {}
        self._assumed: dict[tuple[str, str], list[Object]] = {}  # (resource, key) -> the original object, then each assumed state
        self._ranks: dict[tuple[str, str], int] = {}  # (resource, key) -> the object's position in the order of addition
        self._added_count = 0
        self._groups: dict[str, dict[Callable[[Object], Hashable], Groups]] = {}  # by resource, then by grouping function
        self.observers: dict[str, list[Observer]] = {}  # by resource
        # The Pod selectors of Services and PodDisruptionBudgets, by resource and object key.
        self.selectors: dict[str, SelectorIndex[str]] = {resource: SelectorIndex() for resource in SELECTOR_PARSERS}
        self.signature_version = 0  # grows when a Pod's signature may have changed
        # Two tables of the resources that custom plugins watch. Their values are the names under which the objects are stored here.
        self.watched_by_plugins: dict[str, str] = {}  # by the apiserver's name
        self.stored_names: dict[str, str] = {}  # by any name

    def watch(self, resource: str, api_name: str, other_names: Iterable[str]) -> None:
        """Accept the objects of a resource that a custom plugin watches. ``api_name`` is "" if no apiserver can serve it."""
        if api_name:
            self.watched_by_plugins[api_name] = resource
        self.stored_names[resource] = resource
        for name in other_names:
            if name not in RESOURCES:
                self.stored_names.setdefault(name, resource)

    def stored_name_for(self, resource: str, obj: Object) -> str:
        """Return the name under which to store an object. Its API group decides between resources with one plural, such as "podgroups"."""
        if not self.stored_names:
            return self.stored_name_of(resource)
        group = str(obj.get("apiVersion")).partition("/")[0]
        return self.watched_by_plugins.get(f"{resource}.{group}") or self.stored_name_of(resource)

    def stored_name_of(self, name: str) -> str:
        """Return the name under which a resource is stored. A built-in one may go by any of its names, such as "DeviceClass" or "pvc"."""
        if name in RESOURCES or name in self.stored_names:
            return self.stored_names.get(name, name)
        from kubesim.api.kinds import kinds_of  # slow to import, and an engine needs it for nothing else

        kind = kinds_of(self._kubernetes_release).find(name)
        if kind is None:
            return name
        return kind.plural if kind.plural in RESOURCES else self.watched_by_plugins.get(kind.resource, name)

    def set(self, resource: str, obj: Object) -> None:
        """Add an object or replace it. Raises ValueError for a resource that no plugin looks at."""
        if resource not in RESOURCES and resource not in self.stored_names.values():
            expected = f"one of {', '.join(RESOURCES)}, or one in the `watched_api_resources` of a plugin"
            raise ValueError(f"resource {resource!r}: expected {expected}")
        by_key = self._by_resource.setdefault(resource, {})
        key = key_of(resource, obj)
        selector = _selector_of(resource, obj, self.empty_selectors_select_all)  # first, so that a malformed one changes nothing
        before = by_key.get(key)
        by_key[key] = obj
        if before is None:
            self._added_count += 1
            self._ranks[resource, key] = self._added_count
        self._index(resource, key, before, obj, selector)
        if before is None or _relevant_part(resource, before) != _relevant_part(resource, obj):
            self._bump_version(resource)

    def assume(self, resource: str, obj: Object) -> None:
        """Store an object ahead of its write, until the watch delivers a newer state or ``restore`` is called.

        An object can be assumed several times, for example a claim that several Pods share. It returns to its original state when all of
        these assumptions have been undone.
        """
        key = key_of(resource, obj)
        current = self.get(resource, key)
        if current is not None:
            if not self.is_assumed(resource, current):
                self._assumed[resource, key] = [current]
            self._assumed[resource, key].append(obj)
        self.set(resource, obj)

    def is_assumed(self, resource: str, obj: Object) -> bool:
        """Return whether this very object is the latest assumption for its key."""
        states = self._assumed.get((resource, key_of(resource, obj)))
        return states is not None and states[-1] is obj

    def original(self, resource: str, obj: Object) -> Object:
        """Return an object without the changes that are assumed for it."""
        return self._assumed[resource, key_of(resource, obj)][0] if self.is_assumed(resource, obj) else obj

    def set_original(self, resource: str, obj: Object) -> None:
        """Replace the state to which an assumed object returns, and keep the assumption."""
        self._assumed[resource, key_of(resource, obj)][0] = obj

    def restore(self, resource: str, obj: Object) -> None:
        """Undo one ``assume``, unless the watch has delivered a newer state."""
        key = key_of(resource, obj)
        states = self._assumed.get((resource, key), [])
        # Search from the latest assumption backwards. Index 0 is the original object, and is skipped.
        position = next((index for index in range(len(states) - 1, 0, -1) if states[index] is obj), None)
        if position is None:
            return
        is_current = self.get(resource, key) is states[-1]
        del states[position]
        if len(states) == 1:
            del self._assumed[resource, key]
        if is_current:
            self.set(resource, states[-1])

    def remove(self, resource: str, obj: Object) -> None:
        """Remove an object; an unknown one is ignored."""
        key = key_of(resource, obj)
        before = self._by_resource.get(resource, {}).pop(key, None)
        if before is not None:
            del self._ranks[resource, key]
            self._index(resource, key, before, None)
            self._bump_version(resource)

    def _index(self, resource: str, key: str, old: Object | None, new: Object | None, selector: Any = None) -> None:
        """Update the groups and the selector index for a changed object, and notify the observers."""
        for group_of, groups in self._groups.get(resource, {}).items():
            if old is not None and (new is None or group_of(old) != group_of(new)):
                del groups[group_of(old)][key]
                if not groups[group_of(old)]:
                    del groups[group_of(old)]
            if new is not None:
                groups.setdefault(group_of(new), {})[key] = new
        if resource == "deviceclasses" and self._serves_extended_resources:
            self.device_classes = classes_by_resource(self.all(resource))
        if resource in SELECTOR_PARSERS:
            self.selectors[resource].remove(key)
            if selector is not None:
                self.selectors[resource].set(key, selector, (key.partition("/")[0],))
        for observe in self.observers.get(resource, ()):
            observe(old, new)

    def _bump_version(self, resource: str) -> None:
        self._version[resource] = self._version.get(resource, 0) + 1
        if resource in SIGNATURE_RESOURCES:
            self.signature_version += 1

    def get(self, resource: str, key: str) -> Object | None:
        """The object of a key, or None."""
        return self._by_resource.get(resource, NO_OBJECTS).get(key)

    def find(self, resource: str, key: str) -> Object | None:
        """Like ``get``, but "default/NAME" also finds an object without a namespace, if only custom plugins watch its resource.

        An engine has no CRD that says whether such a resource is namespaced, and its user may have left the namespace out.
        """
        by_key = self._by_resource.get(resource, NO_OBJECTS)
        obj = by_key.get(key)
        if obj is not None or resource in RESOURCES:
            return obj
        return by_key.get(str(key).removeprefix("default/"))

    def all(self, resource: str) -> Iterator[Object]:
        """Return every object of a resource, in the order in which they were added."""
        return iter(self._by_resource.get(resource, NO_OBJECTS).values())

    def rank(self, resource: str, obj: Object) -> int:
        """Return a number that sorts objects as ``all`` does. Unlike the order within a group, it survives ``assume`` and ``restore``."""
        return self._ranks[resource, key_of(resource, obj)]

    def grouped(self, resource: str, group_of: Callable[[Object], Hashable]) -> Mapping[Hashable, Mapping[str, Object]]:
        """Return a resource's objects grouped by a key function. O(objects) the first time, then updated incrementally."""
        groups_by_function = self._groups.setdefault(resource, {})
        if group_of not in groups_by_function:
            groups = groups_by_function[group_of] = {}
            for key, obj in self._by_resource.get(resource, NO_OBJECTS).items():
                groups.setdefault(group_of(obj), {})[key] = obj
        return groups_by_function[group_of]

    def version(self, resource: str) -> int:
        """Return a number that grows with each change of the resource."""
        return self._version.get(resource, 0)

    def device_classes_for(self, requests: Mapping[str, int]) -> dict[str, str]:
        """Return the DeviceClass of each requested resource that devices can serve."""
        if self.device_classes.keys().isdisjoint(requests):
            return {}
        return {name: self.device_classes[name] for name in sorted(requests) if requests[name] and name in self.device_classes}

    def extended_resource_claims(self, pod_uid: str) -> list[Object]:
        """Return the claims that the scheduler has made for a Pod's extended resources."""
        return list(self.grouped("resourceclaims", pod_uid_of).get(pod_uid, NO_OBJECTS).values())

    def namespace_labels(self, name: str) -> dict[str, str]:
        """Return a namespace's labels, or an empty dict if the namespace is unknown."""
        namespace = self.get("namespaces", name)
        return (namespace["metadata"].get("labels") or {}) if namespace is not None else {}


def _relevant_part(resource: str, obj: Object) -> Any:
    """Return the part of an object whose change invalidates caches. A Service's status, for example, does not."""
    if resource == "namespaces":
        return obj["metadata"].get("labels") or {}
    return (obj.get("spec") or {}).get("selector") if resource in SIGNATURE_RESOURCES else obj


def key_of(resource: str, obj: Object) -> str:
    """Return an object's key: ``namespace/name``, or only the name for a cluster-scoped resource."""
    metadata = obj["metadata"]
    name: str = metadata["name"]
    if resource in CLUSTER_SCOPED:
        return name
    if namespace := metadata.get("namespace"):
        return f"{namespace}/{name}"
    # The scope of a resource that only a custom plugin watches is unknown, so its objects decide.
    return f"default/{name}" if resource in RESOURCES else name


def _selector_of(resource: str, obj: Object, empty_selects_all: bool) -> Any:
    """Return the parsed Pod selector of a Service or a PodDisruptionBudget, or None."""
    selector = (obj.get("spec") or {}).get("selector")
    is_set = selector or (empty_selects_all and selector is not None and resource == "poddisruptionbudgets")
    return SELECTOR_PARSERS[resource](selector) if is_set and resource in SELECTOR_PARSERS else None
