"""Render values as upstream prints internal structs in errors: all fields under their Go names, with null for nil.

A ``StructLayout`` lists the fields of a Go struct in declaration order.
"""

from typing import Any, NamedTuple

from kubesim.types import Object


class GoField(NamedTuple):
    """One field of a Go struct."""

    name: str  # in JSON
    zero: Any = None  # the value to print if the field is absent
    inner: "tuple[GoField, ...] | None" = None  # the layout of a nested struct, or of the items of a list
    go_name: str = ""  # if it is not the JSON name with a capital


StructLayout = tuple[GoField, ...]


def go_values(value: Any, layout: StructLayout) -> Any:
    """Convert a JSON value to dicts and lists that use the Go field names, with zero values for absent fields."""
    if isinstance(value, list):
        return [go_values(item, layout) for item in value]
    if not isinstance(value, dict):
        return value
    struct: Object = {}
    for name, zero, inner, go_name in layout:
        item = value.get(name)
        if item is None:  # a ``zero`` of {} marks a struct that is not a pointer: Go prints all its fields even if it is absent
            item = go_values({}, inner) if inner is not None and zero == {} else zero
        elif inner is not None:
            item = go_values(item, inner)
        struct[go_name or name[0].upper() + name[1:]] = item
    return struct
