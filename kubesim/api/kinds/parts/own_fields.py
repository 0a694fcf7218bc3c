"""What each Pod of an owner has for itself: a StatefulSet gives it a host name, a DaemonSet an affinity, the scheduler a node.

The spec of such a Pod is a dict of its own, and yet nothing but these fields is new in it. ``shared_part`` is the rest, one dict for all
Pods of the template, so that what is remembered of a spec by its identity holds for them as for the Pods of a ReplicaSet.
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


shared_part: IdentityMemo[Object] = IdentityMemo(_shared_part)  # a Pod's spec without the fields of its own; itself when it has none


def joined(part: Object, spec: Object) -> Object:
    """What has become of a shared part, with the own fields of a spec."""
    whole = {**part, **{name: spec[name] for name in OWN_FIELDS if name in spec}}
    shared_part.remember(whole, part)
    return whole
