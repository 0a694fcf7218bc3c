"""Sets of field paths for server-side apply, and their conversion to and from FieldsV1, the format of ``managedFields``.

A path is a tuple of elements, spelled as in FieldsV1: ``f:spec`` is a field, ``k:{"name":"c"}`` a list item by its keys, ``v:"x"`` a set
item by its value, and ``i:0`` a list item by its index. FieldsV1 nests the elements as a tree. An inner node whose path is itself in the
set has the extra key ``.``.
"""

from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Any

import orjson

from kubesim.api.limits import FIELDS_DEPTH_MAX
from kubesim.types import Object

Path = tuple[str, ...]
Paths = frozenset[Path]
CONVERSION_CACHE_SIZE = 1024  # size of the conversion caches
NOTHING: Paths = frozenset()
_RANKS = {"f": 0, "k": 1, "v": 2, "i": 3}  # the sort order of the kinds of path element
_UNKNOWN_RANK = len(_RANKS)  # any other element sorts last


@lru_cache(CONVERSION_CACHE_SIZE)
def to_fields(paths: Paths) -> Object:
    """Convert a set of paths to FieldsV1. The result is cached and shared, so do not modify it. O(paths x depth)."""
    root: Object = {}
    for path in sorted(paths, key=_sort_key):
        node = root
        for element in path:
            node = node.setdefault(element, {})
        node["."] = {}
    return _without_lone_dots(root)


def _sort_key(path: Path) -> tuple[tuple[int, str], ...]:
    return tuple((_RANKS.get(element[:1], _UNKNOWN_RANK), element) for element in path)


def set_order(path: Path) -> tuple[tuple[int, int, str], ...]:
    """The sort key for the order in which upstream iterates a set of paths: at each level, paths that end there come first."""
    last = len(path) - 1
    return tuple((int(depth != last), _RANKS.get(element[:1], _UNKNOWN_RANK), element) for depth, element in enumerate(path))


def _without_lone_dots(node: Object) -> Object:
    """Return the tree without the ``.`` keys of its leaves, since FieldsV1 writes a leaf as an empty map."""
    if len(node) == 1 and "." in node:
        return {}
    return {key: _without_lone_dots(value) if key != "." else {} for key, value in node.items()}


def from_fields(fields: Any) -> Paths:
    """Parse FieldsV1 into a set. Raises ValueError if it is malformed."""
    found: list[Path] = []
    _collect(fields, (), found)
    return frozenset(found)


def _collect(node: Any, path: Path, found: list[Path]) -> None:
    if not isinstance(node, Mapping) or len(path) > FIELDS_DEPTH_MAX:
        raise ValueError(f"fieldsV1 at {'.'.join(path) or 'its root'}: expected a map of path elements")
    if path and (not node or "." in node):
        found.append(path)
    for element, child in node.items():
        if element == ".":
            continue
        if element[:2] not in ("f:", "k:", "v:", "i:"):
            raise ValueError(f"fieldsV1: {element!r}: expected a path element that starts with f:, k:, v: or i:")
        _collect(child, (*path, element), found)


def field(name: str) -> str:
    """Return the path element for a field."""
    return f"f:{name}"


def key_element(keys: Mapping[str, Any]) -> str:
    """Return the path element for a list item with these keys. The keys are sorted."""
    return "k:" + orjson.dumps(dict(keys), option=orjson.OPT_SORT_KEYS).decode()


def value_element(value: Any) -> str:
    """Return the path element for an item of a set."""
    return "v:" + orjson.dumps(value, option=orjson.OPT_SORT_KEYS).decode()


def shown(path: Path) -> str:
    """Format a path for an error message, such as ``.spec.containers[name="c"].image``."""
    return "".join(_format_element(element) for element in path)


def _format_element(element: str) -> str:
    kind, text = element[:2], element[2:]
    if kind == "f:":
        return f".{text}"
    if kind == "k:":
        keys = orjson.loads(text)
        return "[" + ",".join(f"{name}={orjson.dumps(keys[name]).decode()}" for name in sorted(keys)) + "]"
    return f"[={text}]" if kind == "v:" else f"[{text}]"


def without(paths: Paths, prefixes: Iterable[Path]) -> Paths:
    """The paths that are not at or under any of ``prefixes``."""
    unwanted = frozenset(prefixes)
    for length in {len(prefix) for prefix in unwanted}:
        paths = frozenset([path for path in paths if path[:length] not in unwanted])
    return paths
