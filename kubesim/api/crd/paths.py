"""Read and write values at the simple JSONPaths that CRDs use, such as ``.spec.replicas``.

Printer columns, selectable fields and the scale subresource use these paths. This is a subset of k8s.io/client-go/util/jsonpath.
"""

import re
from collections.abc import Sequence
from typing import Any

from kubesim.api.meta import without_keys
from kubesim.types import Object

# One step of a path: .name, [0], ['name'], [?(@.field == "text")] or [*].
_STEP = re.compile(r"\.([^.\[\]]+)|\[(\d+)\]|\['([^']+)'\]|\[\?\(@\.([\w.-]+)\s*==\s*[\"']([^\"']*)[\"']\)\]|\[\*\]")


def steps_of(path: str) -> list[tuple[str, Any]] | None:
    """Parse a path into steps, or return None if its syntax is not supported.

    A step is ("field", name), ("index", n), ("where", (field, text)) for ``[?(@.field == "text")]``, or ("all", None) for ``[*]``.
    """
    text = path.replace("\\.", "\0")  # hide escaped dots from the pattern
    steps: list[tuple[str, Any]] = []
    position = 0
    while position < len(text):
        match = _STEP.match(text, position)
        if match is None:
            return None
        name, index, quoted, where, value = match.groups()
        if name is not None or quoted is not None:
            steps.append(("field", (name if name is not None else quoted).replace("\0", ".")))
        elif index is not None:
            steps.append(("index", int(index)))
        elif where is not None:
            steps.append(("where", (where, value)))
        else:
            steps.append(("all", None))
        position = match.end()
    return steps


def find(obj: Any, path: str) -> list[Any]:
    """All values that match a path."""
    found = [obj]
    for kind, argument in steps_of(path) or [("index", -1)]:  # an empty or unsupported path gets a step that matches nothing
        found = [inner for value in found for inner in _apply_step(value, kind, argument)]
    return found


def _apply_step(value: Any, kind: str, argument: Any) -> Sequence[Any]:
    if kind == "field":
        return (value[argument],) if isinstance(value, dict) and argument in value else ()
    if not isinstance(value, list):
        return ()
    if kind == "index":
        return value[argument : argument + 1] if argument >= 0 else ()
    if kind == "all":
        return value
    name, text = argument
    return [item for item in value if isinstance(item, dict) and str(item.get(name)) == text]


def put(obj: Object, path: str, value: Any) -> Object:
    """Return a copy of an object with ``value`` at a path that has only field names. A value of None removes the field."""
    return _put(obj, path.lstrip(".").split("."), value)


def _put(obj: Object, names: list[str], value: Any) -> Object:
    name, rest = names[0], names[1:]
    if not rest:
        if value is None:
            return without_keys(obj, name)
        return {**obj, name: value}
    inner = obj.get(name)
    return {**obj, name: _put(inner if isinstance(inner, dict) else {}, rest, value)}
