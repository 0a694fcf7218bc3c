"""Convert the OpenAPI schema of a built-in kind to a structural schema, the self-contained form that CRDs use.

``declared.py`` derives CEL types from the result, in order to type-check CEL expressions. A recursive reference becomes an object without
fields. A resource quantity gets no type, as upstream, so a type-checked expression cannot refer to one.

Upstream: apiserver/pkg/cel/openapi/resolver (definitions.go, refs.go).
"""

from functools import cache

from kubesim.api import schema
from kubesim.types import Object

OBJECT: Object = {"type": "object"}
METADATA = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"
# The schema for each type code of ``kubesim.api.schema``: s string, y bytes, t time, u time with microseconds, i int32, l int64, b boolean,
# n number, x int or string, o any object, q quantity, * anything.
_SCALARS: dict[str, Object] = {
    "s": {"type": "string"}, "y": {"type": "string", "format": "byte"}, "t": {"type": "string", "format": "date-time"},
    "u": {"type": "string", "format": "date-time"}, "i": {"type": "integer"}, "l": {"type": "integer"}, "b": {"type": "boolean"},
    "n": {"type": "number"}, "x": {"x-kubernetes-int-or-string": True}, "o": OBJECT, "q": {}, "*": {},
}  # fmt: skip


@cache
def structural(name: str) -> Object:
    """The schema of a definition ("io.k8s.api.core.v1.Pod") with all references inlined."""
    return _definition_schema(name, frozenset())


def _definition_schema(name: str, ancestors: frozenset[str]) -> Object:
    definition = schema.definition(name)
    if definition is None or name in ancestors:
        return OBJECT
    if not definition.fields:
        return _SCALARS.get(definition.code, OBJECT)
    return {"type": "object", "properties": {key: _field_schema(field, ancestors | {name}) for key, field in definition.fields.items()}}


def _field_schema(field: schema.Field, ancestors: frozenset[str]) -> Object:
    if field.code == "@":  # a reference to a named definition
        return _definition_schema(field.ref, ancestors)
    if field.item is None:
        return _SCALARS[field.code]
    item_schema = _field_schema(field.item, ancestors)
    is_list = field.code == "a"  # otherwise it is a map
    return {"type": "array", "items": item_schema} if is_list else {"type": "object", "additionalProperties": item_schema}
