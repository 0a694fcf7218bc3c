"""API discovery for controllers: the built-in kinds plus those of the CRDs in the informer cache.

The garbage collector and the namespace and quota controllers use it where upstream uses the discovery client.

Upstream: client-go/discovery, restmapper; GarbageCollector.Sync and QuotaMonitor.SyncMonitors.
"""

from collections.abc import Callable, Iterable, Mapping
from functools import lru_cache
from typing import Any, NamedTuple

from kubesim.api import conditions
from kubesim.api.kinds import kinds_of
from kubesim.api.kinds.registry import served_resources
from kubesim.api.memo import RELEASES_CACHED
from kubesim.api.release import Release
from kubesim.types import Object, OrderedSet

DEFINITIONS = "customresourcedefinitions.apiextensions.k8s.io"
SCALABLE_RESOURCES = {  # the built-in kinds with a scale subresource
    "Deployment": "deployments.apps",
    "ReplicaSet": "replicasets.apps",
    "ReplicationController": "replicationcontrollers",
    "StatefulSet": "statefulsets.apps",
}


class ServedKind(NamedTuple):
    """A served kind, with its resource name and storage version."""

    resource: str
    group: str
    version: str
    plural: str
    namespaced: bool
    scale_paths: Mapping[str, str] | None = None  # the scale subresource of a custom kind, as its CRD declares it

    @property
    def is_scalable(self) -> bool:
        """Whether it has a scale subresource."""
        return self.scale_paths is not None or self.resource in SCALABLE_RESOURCES.values()


def served_kind_of(definition: Object | None) -> ServedKind | None:
    """Return the kind of an established CRD, else None."""
    if definition is None or not conditions.is_true(definition, "Established"):
        return None
    spec = definition["spec"]
    storage_version = next(version for version in spec["versions"] if version.get("storage"))
    scale_paths = (storage_version.get("subresources") or {}).get("scale")
    plural, group = spec["names"]["plural"], spec["group"]
    return ServedKind(f"{plural}.{group}", group, storage_version["name"], plural, spec["scope"] == "Namespaced", scale_paths)


Types = Mapping[tuple[str, str], ServedKind]  # by (apiVersion, kind), with an entry for each served version


@lru_cache(RELEASES_CACHED)
def built_in_types(release: Release) -> Types:
    kinds = {each.resource: each for each in kinds_of(release)}
    served = {name: ServedKind(name, each.group, each.version, each.plural, each.namespaced) for name, each in kinds.items()}
    types = {(each.api_version, each.kind): served[name] for name, each in kinds.items()}
    for row in served_resources(release):  # further versions, such as autoscaling/v1
        if kind := served.get(f"{row['plural']}.{row['group']}"):
            types[f"{row['group']}/{row['version']}", row["kind"]] = kind
    return types


def custom_types(definition: Object | None) -> dict[tuple[str, str], ServedKind]:
    """Return the types that a CRD serves, which are none until it is established."""
    served = served_kind_of(definition)
    if definition is None or served is None:
        return {}
    spec = definition["spec"]
    return {(f"{served.group}/{each['name']}", spec["names"]["kind"]): served for each in spec["versions"] if each.get("served")}


def find_owner_kind(types: Types, reference: Object) -> ServedKind | None:
    """Resolve the group, version and kind of an owner reference, as upstream's REST mapper does. It knows each kind in lower case too."""
    api_version, kind = reference["apiVersion"].removeprefix("/"), reference["kind"]  # "/v1" names the core group too
    served = types.get((api_version, kind))
    if served is None and kind.islower():
        served = next((each for (version, name), each in types.items() if (version, name.lower()) == (api_version, kind)), None)
    return served


class Discovery:
    """Looks up the kinds that the apiserver serves. ``caches`` provides the informer of CRDs.

    Attributes:
        built_in: The kinds of the release.
        custom: The kinds of established CRDs by resource name, in order of arrival.
        types: The built-in and the custom types that are served now.
        last_custom_types: By resource name, the types that its CRD serves, or served until its deletion.
        on_new: Callbacks that are called once with the name of each new custom resource.
    """

    def __init__(self, caches: Any) -> None:
        self.built_in = kinds_of(caches.release)
        self.custom: dict[str, ServedKind] = {}
        self.on_new: list[Callable[[str], object]] = []
        self._announced: OrderedSet = {}  # the resources for which the ``on_new`` callbacks have run
        self.types = dict(built_in_types(caches.release))
        self.last_custom_types: dict[str, Types] = {}
        caches.informer(DEFINITIONS).add_keyed_handler(self._on_change)

    def find(self, api_version: str, kind: str) -> ServedKind | None:
        """Return the kind with this ``apiVersion`` (any served version) and ``kind``, or None if it is not served. O(1)."""
        return self.types.get((api_version, kind))

    def find_in_group(self, group: str, kind: str) -> ServedKind | None:
        """Return the kind with this name in an API group, whatever its versions, or None. O(kinds)."""
        matching = (served for (_, name), served in self.types.items() if (served.group, name) == (group, kind))
        return next(matching, None)

    def namespaced(self) -> Iterable[ServedKind]:
        """The custom kinds that live in namespaces."""
        return [served for served in self.custom.values() if served.namespaced]

    def _on_change(self, key: str, old: Object | None, new: Object | None) -> None:
        before, after = served_kind_of(old), served_kind_of(new)
        if before is not None:
            self.custom.pop(before.resource, None)
            for type_ in [type_ for type_, served in self.types.items() if served == before]:
                del self.types[type_]
        if after is not None:
            self.custom[after.resource] = after
            types = self.last_custom_types[after.resource] = custom_types(new)
            for type_ in types:
                self.types.setdefault(type_, after)
            if after.resource not in self._announced:
                self._announced[after.resource] = None
                for function in self.on_new:
                    function(after.resource)
