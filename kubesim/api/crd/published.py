"""Convert the OpenAPI schema of a built-in kind to a structural schema, from which ``declared`` derives CEL types.

A recursive reference becomes an object without fields. Quantities have no published type, so type-checked expressions cannot reference
them.

Upstream: apiserver/pkg/cel/openapi/resolver (definitions.go, refs.go).
"""

from functools import cache

from kubesim.api import schema
from kubesim.types import Object

OBJECT: Object = {"type": "object"}
METADATA = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"
_SCALARS: dict[str, Object] = {
    "s": {"type": "string"}, "y": {"type": "string", "format": "byte"}, "t": {"type": "string", "format": "date-time"},
    "u": {"type": "string", "format": "date-time"}, "i": {"type": "integer"}, "l": {"type": "integer"}, "b": {"type": "boolean"},
    "n": {"type": "number"}, "x": {"x-kubernetes-int-or-string": True}, "o": OBJECT, "q": {}, "*": {},
}  # fmt: skip


@cache
def structural(name: str) -> Object:
    """The schema of a definition ("io.k8s.api.core.v1.Pod") with all references inlined."""
    return _definition(name, frozenset())


def _definition(name: str, above: frozenset[str]) -> Object:
    known = schema.definition(name)
    if known is None or name in above:
        return OBJECT
    if not known.fields:
        return _SCALARS.get(known.code, OBJECT)
    return {"type": "object", "properties": {key: _field(field, above | {name}) for key, field in known.fields.items()}}


def _field(field: schema.Field, above: frozenset[str]) -> Object:
    if field.code == "@":
        return _definition(field.ref, above)
    if field.item is None:
        return _SCALARS[field.code]
    inner = _field(field.item, above)
    return {"type": "array", "items": inner} if field.code == "a" else {"type": "object", "additionalProperties": inner}
