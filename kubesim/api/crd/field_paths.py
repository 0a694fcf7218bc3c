"""Resolve the field paths of CEL rules and selectable fields against a schema: ``.spec.color``, ``.metadata.labels['a.b']``.

Upstream: apiextensions-apiserver/pkg/apiserver/schema/cel/validation.go (ValidFieldPath).
"""

import re
from collections.abc import Iterator
from typing import Any

from kubesim.types import Object

_TOKEN = re.compile(r"'(?:[^'\\]|\\.)*'|[.\[\]]|[^.\[\]]+", re.DOTALL)
_NOWHERE = "does not refer to a valid field"


def follow(given: Object, path: str, brackets: bool = True) -> tuple[tuple[str, ...], Any]:
    """Return the segments of a path and the schema at its end. Raises ValueError with upstream's message."""
    names: tuple[str, ...] = ()
    at: Any = given
    tokens = iter(_TOKEN.findall(path))
    for token in tokens:
        if token not in (".", "["):
            raise ValueError(f"expected [ or . but got: {token}")
        if token == "[" and not brackets:
            raise ValueError("array notation is not allowed")
        name = _next(tokens)
        if token == "[":
            if len(name) < 2 or name[0] != "'" or name[-1] != "'":
                raise ValueError(f"expected single quoted string but got {name}")
            name = name[1:-1].replace("\\'", "'")
        at = _inside(at, name)
        names += (name,)
        if token == "[" and (end := _next(tokens)) != "]":
            raise ValueError(f"expected ] but got {end}")
    return names, at


def _next(tokens: Iterator[str]) -> str:
    token = next(tokens, None)
    if token is None:
        raise ValueError("unexpected end of JSON path")
    return token


def _inside(given: Any, name: str) -> Any:
    """The schema of a property, or of the values of a map (None when they may be anything)."""
    properties, more = (given or {}).get("properties"), (given or {}).get("additionalProperties")
    if properties:
        if name not in properties:
            raise ValueError(_NOWHERE)
        return properties[name]
    if more is None:
        raise ValueError(_NOWHERE)
    return more if isinstance(more, dict) else None
