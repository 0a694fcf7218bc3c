"""Split a Pod spec into its per-Pod fields and the part shared with other Pods of its template.

A StatefulSet sets the hostname, a DaemonSet the affinity and the scheduler the node name, so each such Pod has a separate spec dict.
``shared_part`` returns one dict with the remaining fields for all Pods of a template. Caches keyed by spec identity then work as they do
for a ReplicaSet's Pods.
"""

from typing import Any

from kubesim.api.memo import IdentityMemo, make_room, module_cache
from kubesim.types import Object

OWN_FIELDS = ("affinity", "hostname", "nodeName", "subdomain")
PARTS_MAX = 4096

_by_parts: dict[tuple[Any, ...], Object] = module_cache()  # names and ids of the parts -> those parts, which it keeps alive


def _shared_part(spec: Object) -> Object:
    if spec.keys().isdisjoint(OWN_FIELDS):
        return spec
    rest = {name: part for name, part in spec.items() if name not in OWN_FIELDS}
    key = (*rest, *map(id, rest.values()))
    found = _by_parts.get(key)
    if found is None:
        make_room(_by_parts, PARTS_MAX)
        found = _by_parts[key] = rest
    return found


shared_part: IdentityMemo[Object] = IdentityMemo(_shared_part)  # a spec without its per-Pod fields; the spec itself if it has none


def joined(part: Object, spec: Object) -> Object:
    """Combine a transformed shared part with the per-Pod fields of a spec."""
    whole = {**part, **{name: spec[name] for name in OWN_FIELDS if name in spec}}
    shared_part.remember(whole, part)
    return whole
