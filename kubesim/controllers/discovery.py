"""API discovery for controllers: the built-in kinds plus those of the CRDs in the informer cache.

The garbage collector and the namespace and quota controllers use it where upstream uses the discovery client.

Upstream: client-go/discovery, restmapper; GarbageCollector.Sync and QuotaMonitor.SyncMonitors.
"""

from collections.abc import Callable, Iterable, Mapping
from functools import lru_cache
from typing import Any, NamedTuple

from kubesim.api import conditions
from kubesim.api.kinds import KindRegistry, kinds_of
from kubesim.api.memo import RELEASES_CACHED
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


@lru_cache(RELEASES_CACHED)
def _built_in(kinds: KindRegistry) -> dict[tuple[str, str], ServedKind]:
    """Return the kinds by (apiVersion, kind)."""
    return {
        (each.api_version, each.kind): ServedKind(each.resource, each.group, each.version, each.plural, each.namespaced) for each in kinds
    }


class Discovery:
    """Looks up the kinds that the apiserver serves. ``caches`` provides the informer of CRDs.

    Attributes:
        built_in: The kinds of the release.
        custom: The kinds of established CRDs by resource name, in order of arrival.
        on_new: Callbacks that are called once with the name of each new custom resource.
    """

    def __init__(self, caches: Any) -> None:
        self.built_in = kinds_of(caches.release)
        self.custom: dict[str, ServedKind] = {}
        self.on_new: list[Callable[[str], object]] = []
        self._announced: OrderedSet = {}  # the resources for which the ``on_new`` callbacks have run
        self._by_type = dict(_built_in(self.built_in))  # by (apiVersion, kind)
        caches.informer(DEFINITIONS).add_keyed_handler(self._on_change)

    def find(self, api_version: str, kind: str) -> ServedKind | None:
        """Return the kind with this ``apiVersion`` (any served version) and ``kind``, or None if it is not served. O(1)."""
        return self._by_type.get((api_version, kind))

    def find_in_group(self, group: str, kind: str) -> ServedKind | None:
        """Return the kind with this name in an API group, whatever its versions, or None. O(kinds)."""
        matching = (served for (_, name), served in self._by_type.items() if (served.group, name) == (group, kind))
        return next(matching, None)

    def namespaced(self) -> Iterable[ServedKind]:
        """The custom kinds that live in namespaces."""
        return [served for served in self.custom.values() if served.namespaced]

    def _on_change(self, key: str, old: Object | None, new: Object | None) -> None:
        before, after = served_kind_of(old), served_kind_of(new)
        if before is not None:
            self.custom.pop(before.resource, None)
            for type_ in [type_ for type_, served in self._by_type.items() if served == before]:
                del self._by_type[type_]
        if after is not None and new is not None:
            self.custom[after.resource] = after
            for version in new["spec"]["versions"]:
                if version.get("served"):
                    self._by_type.setdefault((f"{after.group}/{version['name']}", new["spec"]["names"]["kind"]), after)
            if after.resource not in self._announced:
                self._announced[after.resource] = None
                for function in self.on_new:
                    function(after.resource)
