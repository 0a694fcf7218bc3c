"""Schema-aware operations for server-side apply: field sets, comparison, merge and removal.

The schema decides how a value is merged. A list is keyed (``x-kubernetes-list-type: map``), a set, or atomic (replaced as a whole). A map
is granular (merged entry by entry) or atomic. Without a schema, maps are granular and lists are atomic. Callers first add the empty fields
that Go always serializes (see ``api/always.py``), because upstream counts those fields as present.

A ``Field`` is the schema of a value. Its ``code`` is the type: "@" a named struct, "a" a list, "m" a map, "o" any object, "*" anything, and
other letters for scalars (see ``api/schema.py``).

A path is a tuple of *elements*, spelled as in ``managedFields``: ``f:spec`` is a field, ``k:{"name":"c"}`` an item of a keyed list,
``v:"x"`` an item of a set, and ``i:0`` a list item by index.

Upstream: structured-merge-diff/v6/typed.
"""

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

import orjson

from kubesim.api.fields.paths import Path, Paths, field, key_element, shown, value_element
from kubesim.api.patch.go_text import go_text
from kubesim.api.schema import Field, definition
from kubesim.types import Object

ANY = Field("*")
RAW_EXTENSION = "io.k8s.apimachinery.pkg.runtime.RawExtension"
MISSING: Any = object()  # an absent value, as opposed to null
KEY_DEFAULTS = {"protocol": "TCP", "name": ""}  # the defaults that upstream's schema gives to list keys
_NUMBERS = "iln"  # the type codes of int32, int64 and number
_UNTYPED = "xq"  # the type codes of int-or-string and quantity, which accept any scalar
_INVALID_SET_ITEMS: dict[type, str] = {
    dict: "associative list without keys has an element that's a map type",
    list: "not supported: associative list with lists as elements",
    type(None): "associative list without keys has an element that's an explicit null",
}


class Shape(NamedTuple):
    """How a value is merged. ``kind`` is "scalar", "list" or "map"."""

    kind: str
    atomic: bool = True
    fields: Mapping[str, Field] | None = None  # the declared fields, if the map is a struct
    item: Field = ANY  # the schema of a list's items or a map's values
    keys: tuple[str, ...] = ()  # the fields that identify a list's items; empty for a set
    code: str = "s"  # a scalar's type code
    is_open: bool = False  # whether a struct accepts fields that its schema does not declare
    key_defaults: tuple[tuple[str, Any], ...] = ()  # (key field, its default), for list items that omit a key


class Comparison(NamedTuple):
    """The paths at which a new value differs from an old one."""

    added: set[Path]
    modified: set[Path]
    removed: set[Path]


class Invalid(ValueError):
    """A value that does not fit its schema; ``args[0]`` is the list of messages."""

    def __str__(self) -> str:
        messages: list[str] = self.args[0]
        return messages[0] if len(messages) == 1 else "\n  ".join(["errors:", *messages])


def shape_of(schema: Field, value: Any) -> Shape:
    """The shape of a field, deduced from its value if it has no schema."""
    code, map_type = schema.code, schema.map_type
    if code == "@":
        struct = definition(schema.ref)
        if struct is not None and struct.fields:
            return Shape("map", "atomic" in (map_type, struct.map_type), struct.fields, is_open=struct.is_open or struct.is_below_open)
        if schema.ref == RAW_EXTENSION:
            return Shape("scalar", code="*")
        code = struct.code if struct is not None and struct.code != "@" else "*"
    if code == "a":
        keys = schema.list_keys if schema.list_type == "map" else ()
        return Shape("list", schema.list_type not in ("map", "set"), item=schema.item or ANY, keys=keys, key_defaults=schema.key_defaults)
    if code == "m":
        return Shape("map", map_type == "atomic", item=schema.item or ANY)
    if code in "*o":
        if isinstance(value, dict):
            return Shape("map", map_type == "atomic")
        return Shape("list") if isinstance(value, list) else Shape("scalar", code="*")
    return Shape("scalar", code=code)


def _child_schema(shape: Shape, name: str) -> Field:
    return shape.fields.get(name, ANY) if shape.fields is not None else shape.item


def element_of(shape: Shape, item: Any) -> str:
    """Return the path element for an item of a keyed list or a set. Raise ValueError if the item cannot be identified."""
    if not shape.keys:
        if isinstance(item, (dict, list)) or item is None:
            raise ValueError(next(why for type_, why in _INVALID_SET_ITEMS.items() if isinstance(item, type_)))
        return value_element(item)
    if item is None:
        raise ValueError("associative list with keys may not have a null element")
    if not isinstance(item, dict):
        raise ValueError("associative list with keys may not have non-map elements")
    keys = dict(shape.key_defaults) | {name: item[name] for name in shape.keys if item.get(name) is not None}
    for name in shape.keys:
        if name not in keys and name in KEY_DEFAULTS and (name != "name" or "name" in _keys_with_default(shape)):
            keys[name] = KEY_DEFAULTS[name]
    if not keys:
        names = "[" + " ".join(f'"{name}"' for name in shape.keys) + "]"
        why = f"an element that omits all key fields {names} (and doesn't have default values for any key fields)"
        raise ValueError(f"associative list with keys has {why}")
    return key_element(keys)


def _keys_with_default(shape: Shape) -> tuple[str, ...]:
    """Return ("name",) if the list's items are LocalObjectReferences, the only type whose key ``name`` defaults to ""."""
    return ("name",) if shape.item.ref.endswith("core.v1.LocalObjectReference") else ()


# -- the fields of a value ---------------------------------------------------------------------------------------------------------


def field_set(value: Any, schema: Field) -> Paths:
    """Every field of a value: leaves, items of lists, entries of maps."""
    found: set[Path] = set()
    _collect_paths(value, schema, (), found)
    return frozenset(found)


def _collect_paths(value: Any, schema: Field, path: Path, found: set[Path]) -> None:
    shape = shape_of(schema, value)
    if shape.kind == "scalar" or shape.atomic:
        found.add(path)
    elif shape.kind == "list":
        for element, items in _group_by_element(shape, value).items():
            if len(items) == 1:  # items with duplicate keys contribute no nested fields
                _collect_paths(items[0], shape.item, (*path, element), found)
            found.add((*path, element))
    else:
        for name, item in (value or {}).items():
            child_path = (*path, field(name))
            _collect_paths(item, _child_schema(shape, name), child_path, found)
            if item is None or item == {} or shape.fields is None or name not in shape.fields:
                found.add(child_path)


def _items(shape: Shape, value: Any) -> Iterator[tuple[str, Any]]:
    if value is not None and not isinstance(value, list):
        raise Invalid(["expected list"])
    for item in value or ():
        yield element_of(shape, item), item


# -- two values --------------------------------------------------------------------------------------------------------------------


def compare(old: Any, new: Any, schema: Field) -> Comparison:
    """The paths at which ``new`` differs from ``old``. O(fields of both); parts that are the same object cost nothing."""
    result = Comparison(set(), set(), set())
    _compare(old, new, schema, (), result)
    return result


def _compare(old: Any, new: Any, schema: Field, path: Path, result: Comparison) -> None:
    if old is new:
        return
    if schema.code in "*o" and schema.map_type != "atomic" and _changes_type(old, new):
        result.modified.add(path)
        old, new = (each if isinstance(each, dict) else {} for each in (old, new))
    shape = shape_of(schema, new if new is not MISSING and new is not None else old)
    if shape.kind == "scalar" or shape.atomic or (_is_empty(old) and _is_empty(new)):
        if old is MISSING:
            result.added.add(path)
        elif new is MISSING:
            result.removed.add(path)
        elif not equal(old, new):
            result.modified.add(path)
        return
    if shape.kind == "list":
        _compare_lists(shape, old, new, path, result)
    else:
        before, after = _as_map(old), _as_map(new)
        for name in {**before, **after}:
            _compare(before.get(name, MISSING), after.get(name, MISSING), _child_schema(shape, name), (*path, field(name)), result)
    if old is MISSING:
        result.added.add(path)
    elif new is MISSING:
        result.removed.add(path)


def _changes_type(old: Any, new: Any) -> bool:
    """Whether a value without a schema becomes a map, or stops being one."""
    return isinstance(old, dict) != isinstance(new, dict) and all(each is not MISSING and each is not None for each in (old, new))


def _compare_lists(shape: Shape, old: Any, new: Any, path: Path, result: Comparison) -> None:
    before, after = _group_by_element(shape, old), _group_by_element(shape, new)
    for element in {**before, **after}:
        old_items, new_items = before.get(element, []), after.get(element, [])
        child_path = (*path, element)
        old_item, new_item = old_items[0] if old_items else MISSING, new_items[0] if new_items else MISSING
        if len(old_items) <= 1 and len(new_items) <= 1:
            _compare(old_item, new_item, shape.item, child_path, result)
        elif len(old_items) > 1 and len(new_items) > 1:
            if not equal(old_items, new_items):
                result.modified.add(child_path)
        elif len(old_items) > 1:  # items with duplicate keys are treated as one atomic value, which is removed here and added below
            if new_items:
                _compare(MISSING, new_item, shape.item, child_path, result)
            result.removed.add(child_path)
        else:
            if old_items:
                _compare(old_item, MISSING, shape.item, child_path, result)
            result.added.add(child_path)


def _group_by_element(shape: Shape, value: Any) -> dict[str, list[Any]]:
    found: dict[str, list[Any]] = {}
    for element, item in _items(shape, None if value is MISSING else value):
        found.setdefault(element, []).append(item)
    return found


def _as_map(value: Any) -> Object:
    if value is MISSING or value is None:
        return {}
    if not isinstance(value, dict):
        raise Invalid(["expected map"])
    return value


def _is_empty(value: Any) -> bool:
    return value is MISSING or value is None or (isinstance(value, (dict, list)) and not value)


def equal(left: Any, right: Any) -> bool:
    """Return whether two JSON values are equal. Unlike with ``==``, True differs from 1."""
    if left is right:
        return True
    if left != right:
        return False
    if isinstance(left, dict):
        return all(equal(item, right[key]) for key, item in left.items())
    return all(map(equal, left, right)) if isinstance(left, list) else isinstance(left, bool) is isinstance(right, bool)


# -- merge -------------------------------------------------------------------------------------------------------------------------


def merge(live: Any, applied: Any, schema: Field) -> Any:
    """Merge ``applied`` into ``live``. Lists follow the order of ``applied``, interleaved with the items that only ``live`` has."""
    if applied is MISSING:
        return live
    if live is MISSING or _changes_type(live, applied):
        live = None
    shape = shape_of(schema, applied if applied is not None else live)
    if shape.kind == "scalar" or shape.atomic or (_is_empty(live) and _is_empty(applied)):
        return applied
    if shape.kind == "list":
        return _merge_lists(shape, live or [], applied or [])
    merged = dict(live or {})
    for name, value in (applied or {}).items():
        merged[name] = merge(merged.get(name, MISSING), value, _child_schema(shape, name))
    return merged


def _merge_lists(shape: Shape, live: list[Any], applied: list[Any]) -> list[Any]:
    """Merge two keyed lists or sets. Where their orders conflict, the order of ``applied`` wins."""
    live_elements = [element_of(shape, item) for item in live]
    applied_elements = [element_of(shape, item) for item in applied]
    live_items = {element: item for element, item in zip(live_elements, live) if live_elements.count(element) == 1}
    applied_items = dict(zip(applied_elements, applied))
    shared = [element for element in applied_elements if element in set(live_elements)]
    merged: list[Any] = []
    merged_elements: set[str] = set()
    live_index = applied_index = next_shared = 0  # positions in ``live``, ``applied`` and ``shared``
    while live_index < len(live_elements) or applied_index < len(applied_elements):
        if live_index < len(live_elements) and applied_index < len(applied_elements):
            element = live_elements[live_index]
            if element == applied_elements[applied_index]:
                merged_elements.add(element)
                merged.append(merge(live_items.get(element, MISSING), applied_items[element], shape.item))
                live_index, applied_index, next_shared = live_index + 1, applied_index + 1, next_shared + 1
                continue
            if element in applied_items and next_shared < len(shared) and shared[next_shared] != element:
                live_index += 1  # in both lists, but ``applied`` places it later
                continue
        if live_index < len(live_elements):
            element = live_elements[live_index]
            if element not in applied_items:
                merged.append(live[live_index])
                live_index += 1
                continue
            if element in merged_elements:
                live_index += 1
        if applied_index < len(applied_elements):
            element = applied_elements[applied_index]
            merged_elements.add(element)
            merged.append(merge(live_items.get(element, MISSING), applied_items[element], shape.item))
            applied_index += 1
            if next_shared < len(shared) and shared[next_shared] == element:
                next_shared += 1
    return merged


# -- removal -----------------------------------------------------------------------------------------------------------------------


def remove(value: Any, paths: Paths, schema: Field) -> Any:
    """``value`` without the fields at ``paths``. A map or list that becomes empty is kept (since v1.36)."""
    return _remove(value, _trie(paths), schema)


def _trie(paths: Paths) -> Object:
    """Arrange paths as nested dicts keyed by element. The key "" marks the end of a path."""
    root: Object = {}
    for path in paths:
        node = root
        for element in path:
            node = node.setdefault(element, {})
        node[""] = True
    return root


def _remove(value: Any, unwanted: Object, schema: Field) -> Any:
    shape = shape_of(schema, value)
    if shape.kind == "scalar" or shape.atomic or not value:
        return value
    if shape.kind == "list":
        items = []
        for element, item in _items(shape, value):
            subtrie = unwanted.get(element)
            if subtrie is None:
                items.append(item)
            elif "" not in subtrie:
                items.append(_remove(item, subtrie, shape.item))
        return items
    kept: Object = {}
    for name, item in value.items():
        subtrie = unwanted.get(field(name))
        if subtrie is None:
            kept[name] = item
        elif "" not in subtrie:
            kept[name] = _remove(item, subtrie, _child_schema(shape, name))
    return kept


def with_named_fields(paths: Paths, schema: Field) -> Paths:
    """Extend a set with every struct field that is an ancestor of one of its paths."""
    found = set(paths)
    for path in paths:
        current = schema
        for depth, element in enumerate(path):
            shape = shape_of(current, {} if element[:2] == "f:" else [])
            if element[:2] == "f:":
                name = element[2:]
                if depth + 1 < len(path) and shape.fields is not None and name in shape.fields:
                    found.add(path[: depth + 1])
                current = _child_schema(shape, name)
            else:
                current = shape.item
    return frozenset(found)


# -- validation --


def check(value: Any, schema: Field) -> None:
    """Raise Invalid if a value does not fit its schema: unknown fields, wrong types, or list items with missing or duplicate keys."""
    messages = list(_check(value, schema, ()))
    if messages:
        raise Invalid(messages)


def _check(value: Any, schema: Field, path: Path) -> Iterator[str]:
    if value is None:
        return
    shape = shape_of(schema, value)
    where = f"{shown(path)}: " if path else ""
    if shape.kind == "scalar":
        why = _scalar_error(shape.code, value)
        if why:
            yield where + why
    elif shape.kind == "list":
        yield from _check_list(value, shape, path, where)
    elif not isinstance(value, dict):
        yield f"{where}expected map, got {_go_value(value)}"
    else:
        for name, item in value.items():
            child_path = (*path, field(str(name)))
            if shape.fields is not None and name not in shape.fields and not shape.is_open:
                yield f"{shown(child_path)}: field not declared in schema"
                return  # upstream also skips the rest of this map
            yield from _check(item, _child_schema(shape, name), child_path)


def _check_list(value: Any, shape: Shape, path: Path, where: str) -> Iterator[str]:
    if not isinstance(value, list):
        yield f"{where}expected list, got {_go_value(value)}"
        return
    seen: set[str] = set()
    for index, item in enumerate(value):
        element = f"i:{index}"
        if not shape.atomic:
            try:
                element = element_of(shape, item)
            except ValueError as error:
                yield f"{where}element {index}: {error}"
                return
            if element in seen:
                yield f"{where}duplicate entries for key {shown((element,))}"
            seen.add(element)
        yield from _check(item, shape.item, (*path, element))


def _scalar_error(code: str, value: Any) -> str:
    if code == "*":
        return ""
    if code in _UNTYPED:
        return f"expected any scalar, got {_go_value(value)}" if isinstance(value, (dict, list)) else ""
    if code in _NUMBERS:
        is_number = isinstance(value, (int, float)) and not isinstance(value, bool)
        return "" if is_number else f"expected numeric (int or float), got {_go_type(value)}"
    if code == "b":
        return "" if isinstance(value, bool) else f"expected boolean, got {_go_value(value)}"
    return "" if isinstance(value, str) else f"expected string, got &value.valueUnstructured{{Value:{_go_syntax(value)}}}"


def _go_type(value: Any) -> str:
    if isinstance(value, bool):
        return "bool"
    if isinstance(value, int):
        return "int64"
    if isinstance(value, float):
        return "float64"
    if isinstance(value, str):
        return "string"
    return "[]interface {}" if isinstance(value, list) else "map[string]interface {}"


def _go_syntax(value: Any) -> str:
    """Format a value as Go's ``%#v`` does."""
    if isinstance(value, dict):
        inner = ", ".join(f"{orjson.dumps(key).decode()}:{_go_syntax(value[key])}" for key in sorted(value))
        return f"map[string]interface {{}}{{{inner}}}"
    if isinstance(value, list):
        return f"[]interface {{}}{{{', '.join(map(_go_syntax, value))}}}"
    return orjson.dumps(value).decode() if value is not None else "interface {}(nil)"


def _go_value(value: Any) -> str:
    return f"&{{{go_text(value)}}}"
