"""Split a Pod spec into its per-Pod fields and the part shared with other Pods of its template.

Many caches in kubesim are keyed by the id() of a Pod's spec. That works well for a ReplicaSet, whose Pods share one spec dict. But a
StatefulSet sets the hostname, a DaemonSet the affinity and the scheduler the node name, so each such Pod has a separate spec dict.
``shared_part`` leaves those fields out and returns the same dict for all Pods of a template, so that the caches work for them too.
"""

from typing import Any

from kubesim.api.memo import IdentityMemo, evict_if_full, module_cache
from kubesim.types import Object

PER_POD_FIELDS = ("affinity", "hostname", "nodeName", "subdomain")
SHARED_PARTS_MAX = 4096

# Keyed by the names of the shared fields and the id() of their values. Each entry keeps its values alive so that the ids are not reused.
_shared_parts: dict[tuple[Any, ...], Object] = module_cache()


def _shared_part(spec: Object) -> Object:
    if spec.keys().isdisjoint(PER_POD_FIELDS):
        return spec
    shared_fields = {name: value for name, value in spec.items() if name not in PER_POD_FIELDS}
    key = (*shared_fields, *map(id, shared_fields.values()))
    cached = _shared_parts.get(key)
    if cached is None:
        evict_if_full(_shared_parts, SHARED_PARTS_MAX)  # evicts entries if the cache is full
        cached = _shared_parts[key] = shared_fields
    return cached


# Returns a spec without its per-Pod fields, or the spec itself if it has none. Cached by the identity of the spec.
shared_part: IdentityMemo[Object] = IdentityMemo(_shared_part)


def with_per_pod_fields(part: Object, spec: Object) -> Object:
    """Return a full spec made of ``part``, a shared part that the caller may have transformed, and the per-Pod fields of ``spec``."""
    full_spec = {**part, **{name: spec[name] for name in PER_POD_FIELDS if name in spec}}
    shared_part.remember(full_spec, part)  # from now on, shared_part(full_spec) returns ``part``
    return full_spec
