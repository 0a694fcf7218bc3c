"""Translate managedFields paths for the built-in kinds that are served in two versions: Events and HorizontalPodAutoscalers.

A managedFields entry names its fields in the version that its manager used, but ownership is computed in the stored version.
"""

from kubesim.api.fields.paths import Path, Paths
from kubesim.api.views import EVENT_FIELDS

_SCALE_TARGET_PATH = ("f:spec", "f:scaleTargetRef")
# apiVersion -> (path prefix in that version, path prefix in the stored version) pairs. "f:" marks a field name, as in FieldsV1.
_PREFIXES: dict[str, list[tuple[Path, Path]]] = {
    "events.k8s.io/v1": [((f"f:{served}",), (f"f:{stored}",)) for served, stored in EVENT_FIELDS.items()],
    "autoscaling/v1": [
        (("f:spec", "f:targetCPUUtilizationPercentage"), ("f:spec", "f:metrics")),
        (("f:status", "f:currentCPUUtilizationPercentage"), ("f:status", "f:currentMetrics")),
        *((_SCALE_TARGET_PATH, (*_SCALE_TARGET_PATH, f"f:{name}")) for name in ("apiVersion", "kind", "name")),  # one atomic field in v1
    ],
}


def as_stored(paths: Paths, version: str) -> Paths:
    """Translate paths from the apiVersion ``version`` to the stored version."""
    return _replace_prefixes(paths, _PREFIXES[version]) if version in _PREFIXES else paths


def as_served(paths: Paths, version: str) -> Paths:
    """The inverse of ``as_stored``."""
    return _replace_prefixes(paths, [(stored, served) for served, stored in _PREFIXES[version]]) if version in _PREFIXES else paths


def _replace_prefixes(paths: Paths, prefixes: list[tuple[Path, Path]]) -> Paths:
    found: list[Path] = []
    for path in paths:
        found += [(*new, *path[len(old) :]) for old, new in prefixes if path[: len(old)] == old] or [path]
    return frozenset(found)
