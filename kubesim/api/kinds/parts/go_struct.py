"""Render values as upstream prints internal structs in errors: all fields under their Go names, with null for nil.

A ``StructLayout`` lists the fields of a Go struct in declaration order.
"""

from typing import Any, NamedTuple

import orjson

from kubesim.types import Object


class GoField(NamedTuple):
    """One field of a Go struct."""

    name: str  # in JSON
    go_name: str
    zero: Any = ""  # the value to print if the field is absent
    inner: "tuple[GoField, ...] | None" = None  # the layout of a nested struct, or of the items of a list


StructLayout = tuple[GoField, ...]


def go_values(value: Any, layout: StructLayout) -> Any:
    """Convert a JSON value to dicts and lists that use the Go field names, with zero values for absent fields."""
    if isinstance(value, list):
        return [go_values(item, layout) for item in value]
    if not isinstance(value, dict):
        return value
    struct: Object = {}
    for name, go_name, zero, inner in layout:
        item = value.get(name)
        if item is None:  # a ``zero`` of {} marks a struct that is not a pointer: Go prints all its fields even if it is absent
            item = go_values({}, inner) if inner is not None and zero == {} else zero
        elif inner is not None:
            item = go_values(item, inner)
        struct[go_name] = item
    return struct


def go_struct_json(value: Any, layout: StructLayout) -> str:
    """Return the result of ``go_values`` as a JSON string."""
    return orjson.dumps(go_values(value, layout)).decode()
