"""Resolve the field paths of CEL rules and selectable fields against a schema: ``.spec.color``, ``.metadata.labels['a.b']``.

Upstream: apiextensions-apiserver/pkg/apiserver/schema/cel/validation.go (ValidFieldPath).
"""

import re
from collections.abc import Iterator
from typing import Any

from kubesim.types import Object

_TOKEN = re.compile(r"'(?:[^'\\]|\\.)*'|[.\[\]]|[^.\[\]]+", re.DOTALL)
_NO_SUCH_FIELD = "does not refer to a valid field"


def resolve_path(schema: Object, path: str, brackets: bool = True) -> tuple[tuple[str, ...], Any]:
    """Resolve a path in a schema. Return the path's field names and the schema at its end. Raises ValueError with upstream's message.

    ``brackets`` allows the notation ``['name']``.
    """
    names: tuple[str, ...] = ()
    current: Any = schema
    tokens = iter(_TOKEN.findall(path))
    for token in tokens:
        if token not in (".", "["):
            raise ValueError(f"expected [ or . but got: {token}")
        if token == "[" and not brackets:
            raise ValueError("array notation is not allowed")
        name = _next_token(tokens)
        if token == "[":
            if len(name) < 2 or name[0] != "'" or name[-1] != "'":
                raise ValueError(f"expected single quoted string but got {name}")
            name = name[1:-1].replace("\\'", "'")
        current = _child_schema(current, name)
        names += (name,)
        if token == "[":
            end = _next_token(tokens)
            if end != "]":
                raise ValueError(f"expected ] but got {end}")
    return names, current


def _next_token(tokens: Iterator[str]) -> str:
    token = next(tokens, None)
    if token is None:
        raise ValueError("unexpected end of JSON path")
    return token


def _child_schema(schema: Any, name: str) -> Any:
    """The schema of a property, or of the values of a map (None when they may be anything)."""
    properties, additional = (schema or {}).get("properties"), (schema or {}).get("additionalProperties")
    if properties:
        if name not in properties:
            raise ValueError(_NO_SUCH_FIELD)
        return properties[name]
    if additional is None:
        raise ValueError(_NO_SUCH_FIELD)
    return additional if isinstance(additional, dict) else None
