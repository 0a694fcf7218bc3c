"""API discovery for controllers: the built-in kinds plus those of the CRDs in the informer cache.

The garbage collector and the namespace and quota controllers use it where upstream uses the discovery client.

Upstream: client-go/discovery, restmapper; GarbageCollector.Sync and QuotaMonitor.SyncMonitors.
"""

from collections.abc import Callable, Iterable
from functools import lru_cache
from typing import Any, NamedTuple

from kubesim.api import conditions
from kubesim.api.kinds import KINDS
from kubesim.types import Object

DEFINITIONS = "customresourcedefinitions.apiextensions.k8s.io"
BUILT_IN_MAX = 1024


class Known(NamedTuple):
    """A served kind, with its resource name and storage version."""

    resource: str
    group: str
    version: str
    plural: str
    namespaced: bool


def known_of(definition: Object | None) -> Known | None:
    """Return the kind of an established CRD, else None."""
    if definition is None or not conditions.is_true(definition, "Established"):
        return None
    spec = definition["spec"]
    stored = next(version["name"] for version in spec["versions"] if version.get("storage"))
    plural, group = spec["names"]["plural"], spec["group"]
    return Known(f"{plural}.{group}", group, stored, plural, spec["scope"] == "Namespaced")


@lru_cache(BUILT_IN_MAX)  # called for the owner of every new object
def _built_in(api_version: str, kind: str) -> Known | None:
    found = KINDS.find_gvk(api_version, kind)
    return None if found is None else Known(found.resource, found.group, found.version, found.plural, found.namespaced)


class Discovery:
    """The served kinds. ``custom`` maps resource to custom kind in arrival order; ``on_new`` callbacks run once per new resource."""

    __slots__ = ("_by_type", "_told", "custom", "on_new")

    def __init__(self, caches: Any) -> None:
        self.custom: dict[str, Known] = {}
        self.on_new: list[Callable[[str], object]] = []
        self._told: dict[str, None] = {}
        self._by_type: dict[tuple[str, str], Known] = {}
        caches.informer(DEFINITIONS).add_keyed_handler(self._on_change)

    def find(self, api_version: str, kind: str) -> Known | None:
        """The kind of an ``apiVersion`` and ``kind``, in any served version; None for one that is not served. O(1)."""
        return _built_in(api_version, kind) or self._by_type.get((api_version, kind))

    def namespaced(self) -> Iterable[Known]:
        """The custom kinds that live in namespaces."""
        return [known for known in self.custom.values() if known.namespaced]

    def _on_change(self, key: str, old: Object | None, new: Object | None) -> None:
        before, after = known_of(old), known_of(new)
        if before is not None:
            self.custom.pop(before.resource, None)
            for type_ in [type_ for type_, known in self._by_type.items() if known.resource == before.resource]:
                del self._by_type[type_]
        if after is not None and new is not None:
            self.custom[after.resource] = after
            for version in new["spec"]["versions"]:
                if version.get("served"):
                    self._by_type[f"{after.group}/{version['name']}", new["spec"]["names"]["kind"]] = after
            if after.resource not in self._told:
                self._told[after.resource] = None
                for function in self.on_new:
                    function(after.resource)
