"""Render API objects for validation errors as kube-apiserver does: as Go structs in indented JSON, or as a unified diff of two structs.

All fields appear under their Go names, in declaration order (``api.go_order``). An absent pointer, slice or map is null; other absent
fields have their zero value. As in upstream's internal PodSpec type, ``hostNetwork`` and similar fields appear in the security context.
Type codes such as "a" (list), "m" (map), "@" (struct) and "*" (any type) are listed in ``schema.py``.
"""

import re
from collections.abc import Iterable
from functools import cache
from typing import Any

import orjson

from kubesim.api.gated_fields import is_unknown
from kubesim.api.go.pointers import always_written_fields, pointers
from kubesim.api.release import DEFAULT_RELEASE
from kubesim.api.schema import Field, definition
from kubesim.types import Object

POD_SPEC = "io.k8s.api.core.v1.PodSpec"
CLAIM_SPEC = "io.k8s.api.core.v1.PersistentVolumeClaimSpec"
VOLUME_SPEC = "io.k8s.api.core.v1.PersistentVolumeSpec"
EPHEMERAL_CONTAINER = "io.k8s.api.core.v1.EphemeralContainer"
_HOST_NAMESPACE_FIELDS = ("hostNetwork", "hostPID", "hostIPC", "shareProcessNamespace", "hostUsers")
_POD_ORDER = (  # the order of the internal type, which differs from v1
    "volumes", "initContainers", "containers", "ephemeralContainers", "restartPolicy", "terminationGracePeriodSeconds",
    "activeDeadlineSeconds", "dnsPolicy", "nodeSelector", "serviceAccountName", "automountServiceAccountToken", "nodeName",
    "securityContext", "imagePullSecrets", "hostname", "subdomain", "setHostnameAsFQDN", "affinity", "schedulerName", "tolerations",
    "hostAliases", "priorityClassName", "priority", "preemptionPolicy", "dnsConfig", "readinessGates", "runtimeClassName", "overhead",
    "enableServiceLinks", "topologySpreadConstraints", "os", "schedulingGates", "resourceClaims", "resources", "hostnameOverride",
    "schedulingGroup",
)  # fmt: skip
# The prefixes of JSON field names for which Go does more than capitalize the first letter, as in dnsPolicy -> DNSPolicy.
_ACRONYM = re.compile(
    "(?:api|aws|csi|dns|fc|fs|gce|grpc|http|ip|iscsi|nfs|os|rbd|tcp|tty|uid|url)(?=[A-Z]|$)|se(?=Linux)|cephfs|scaleIO|storageos"
)
_MIXED_CASE_NAMES = {"cephfs": "CephFS", "scaleIO": "ScaleIO", "storageos": "StorageOS"}
# By type code: string, bytes, int32, int64, number, boolean, int-or-string and quantity.
_ZERO_VALUES = {"s": "", "y": "", "i": 0, "l": 0, "n": 0, "b": False, "x": 0, "q": "0"}


@cache
def go_name(name: str) -> str:
    match = _ACRONYM.match(name)
    if match:
        return _MIXED_CASE_NAMES.get(match[0], match[0].upper()) + name[match.end() :]
    return name[:1].upper() + name[1:]


def _to_go_value(value: Any, field_type: Field) -> Any:
    """Convert a JSON value to the form of its Go struct: Go's field names, and zero values for the absent fields."""
    from kubesim.api.go.go_order import order_of

    if field_type.code == "a":
        return None if value is None else [_to_go_value(item, field_type.item or Field("*")) for item in value]
    if field_type.code == "m":
        return None if value is None else {key: _to_go_value(value[key], field_type.item or Field("*")) for key in sorted(value)}
    struct = definition(field_type.ref) if field_type.code == "@" else None
    if struct is None or not struct.fields or not isinstance(value, dict):
        return value
    names = [name for name in (_POD_ORDER if field_type.ref == POD_SPEC else order_of(field_type.ref)) if name in struct.fields]
    for name, predecessor in (("quobyte", "rbd"), ("fsGroupChangePolicy", "fsGroup")):  # the internal type orders these differently
        if name in names:
            names.remove(name)
            names.insert(names.index(predecessor) + 1, name)
    go_fields: Object = {}
    for name in names:
        member_type = struct.fields[name]
        item = value.get(name)
        if item is None and is_unknown(field_type.ref, name, DEFAULT_RELEASE):  # messages are those of the default version
            continue
        if field_type.ref == POD_SPEC and name == "securityContext":
            host_namespaces = {  # the internal type has these fields of the Pod spec in its security context
                go_name(each): value.get(each, None if each in pointers(POD_SPEC) else False) for each in _HOST_NAMESPACE_FIELDS
            }
            go_fields[go_name(name)] = None if item is None else host_namespaces | _to_go_value(item, member_type)
        elif item is None:
            go_fields[go_name(name)] = _zero_value(field_type.ref, name, member_type)
        else:
            go_fields[go_name(name)] = _to_go_value(item, member_type)
    return go_fields


def _zero_value(owner: str, name: str, field_type: Field) -> Any:
    """Return what Go shows for the absent field ``name`` of the definition ``owner``."""
    if field_type.code == "@":  # a struct that Go always writes is shown with zero values; any other is a nil pointer
        return _to_go_value({}, field_type) if name in always_written_fields(owner) else None
    return None if name in pointers(owner) else _ZERO_VALUES.get(field_type.code)


def as_struct(value: Any, schema: str) -> Any:
    """Convert a value of the OpenAPI definition ``schema`` to the form of its Go struct, for a field error. None stays None."""
    return _to_go_value(value, Field("@", ref=schema))


def _indented_json(value: Any, depth: int) -> str:
    if not value or not isinstance(value, (dict, list)):
        return orjson.dumps(value).decode()
    pad, inner = " " * depth, " " * (depth + 1)
    if isinstance(value, dict):
        parts = [f"{inner}{orjson.dumps(key).decode()}: {_indented_json(item, depth + 1)}" for key, item in value.items()]
        return "{\n" + ",\n".join(parts) + f"\n{pad}}}"
    return "[\n" + ",\n".join(inner + _indented_json(item, depth + 1) for item in value) + f"\n{pad}]"


def diff(old: Any, new: Any, schema: str, keep: Iterable[str] = ()) -> str:
    """Return the unified diff, without a header, of two values of the definition ``schema``. ``keep`` limits it to those fields."""
    before, after = _to_go_value(old, Field("@", ref=schema)), _to_go_value(new, Field("@", ref=schema))
    if names := [go_name(name) for name in keep]:
        before, after = ({name: side[name] for name in side if name in names} for side in (before, after))
    left, right = _indented_json(before, 0).splitlines(), _indented_json(after, 0).splitlines()
    import difflib

    shown = list(difflib.unified_diff(left, right, lineterm=""))[2:]  # without the "---" and "+++" lines
    return "".join(f"{line}\n" for line in shown)
