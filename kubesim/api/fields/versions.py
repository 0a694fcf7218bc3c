"""Field paths of the built-in kinds that are served in two versions.

A managedFields entry names its fields in the version that its manager used; ownership is computed in the stored version.
"""

from kubesim.api.fields.paths import Path, Paths
from kubesim.api.views import EVENT_FIELDS

_TARGET = ("f:spec", "f:scaleTargetRef")
# apiVersion -> pairs of a path prefix in that version and the stored prefix
_PREFIXES: dict[str, list[tuple[Path, Path]]] = {
    "events.k8s.io/v1": [((f"f:{served}",), (f"f:{stored}",)) for served, stored in EVENT_FIELDS.items()],
    "autoscaling/v1": [
        (("f:spec", "f:targetCPUUtilizationPercentage"), ("f:spec", "f:metrics")),
        (("f:status", "f:currentCPUUtilizationPercentage"), ("f:status", "f:currentMetrics")),
        *((_TARGET, (*_TARGET, f"f:{name}")) for name in ("apiVersion", "kind", "name")),  # atomic in v1 only
    ],
}


def as_stored(paths: Paths, version: str) -> Paths:
    """The paths of an entry of this apiVersion, in the stored version."""
    return _replaced(paths, _PREFIXES[version]) if version in _PREFIXES else paths


def as_served(paths: Paths, version: str) -> Paths:
    """The inverse of ``as_stored``."""
    return _replaced(paths, [(stored, served) for served, stored in _PREFIXES[version]]) if version in _PREFIXES else paths


def _replaced(paths: Paths, prefixes: list[tuple[Path, Path]]) -> Paths:
    found: list[Path] = []
    for path in paths:
        found += [(*new, *path[len(old) :]) for old, new in prefixes if path[: len(old)] == old] or [path]
    return frozenset(found)
