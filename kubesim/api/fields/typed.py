"""The operations on JSON values that server-side apply is built from: list a value's fields, compare, merge, remove fields, and validate.

Each operation walks a value together with its schema (a ``Field``). At each level, ``shape_of`` says how to treat the value. An *atomic*
list or map is one indivisible value. Otherwise a map is handled entry by entry, and a list item by item, where an item is identified by its
key fields (a keyed list) or by its value (a set). Without a schema, only lists are atomic.

Fields are named by paths, as in ``managedFields``. The image of container "c" is ``("f:spec", "f:containers", 'k:{"name":"c"}',
"f:image")``. Each string is a path *element*: ``f:`` selects a field, ``k:`` an item by its keys, ``v:`` an item of a set, and ``i:`` an
item by index.

Callers first add the empty fields that Go always serializes (see ``api/always.py``), because upstream counts those fields as present.

Upstream: structured-merge-diff/v6/typed.
"""

from collections import deque
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

import orjson

from kubesim.api.fields.paths import Path, Paths, field, key_element, shown, value_element
from kubesim.api.patch.go_text import go_text
from kubesim.api.schema import Field, definition
from kubesim.types import Object

# The values of ``Field.code``, which is the type of a field as one character.
_STRUCT = "@"  # a named definition; ``Field.ref`` is its name
_LIST = "a"
_MAP = "m"
_BOOLEAN = "b"
_ANYTHING = "*"
_SCHEMALESS_CODES = "*o"  # anything, or any object
_NUMBER_CODES = "iln"  # int32, int64 and number
_ANY_SCALAR_CODES = "xq"  # int-or-string and quantity, which accept any scalar

ANY = Field(_ANYTHING)
RAW_EXTENSION = "io.k8s.apimachinery.pkg.runtime.RawExtension"
MISSING: Any = object()  # an absent value, as opposed to null
KEY_DEFAULTS = {"protocol": "TCP", "name": ""}  # the defaults that upstream's schema gives to list keys
_END_OF_PATH = ""  # the key that marks the end of a path in a trie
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
    """Return how to merge a value. The schema decides, or the value's own type if the schema allows anything."""
    code = schema.code
    is_atomic_map = schema.map_type == "atomic"
    if code == _STRUCT:
        struct = definition(schema.ref)
        if struct is not None and struct.fields:
            is_open = struct.is_open or struct.has_open_ancestor
            return Shape("map", is_atomic_map or struct.map_type == "atomic", struct.fields, is_open=is_open)
        if schema.ref == RAW_EXTENSION:
            return Shape("scalar", code=_ANYTHING)
        # A definition without fields is an alias for another type, or else it accepts anything.
        code = struct.code if struct is not None and struct.code != _STRUCT else _ANYTHING
    if code == _LIST:
        is_atomic_list = schema.list_type not in ("map", "set")
        keys = schema.list_keys if schema.list_type == "map" else ()
        return Shape("list", is_atomic_list, item=schema.item or ANY, keys=keys, key_defaults=schema.key_defaults)
    if code == _MAP:
        return Shape("map", is_atomic_map, item=schema.item or ANY)
    if code in _SCHEMALESS_CODES:
        if isinstance(value, dict):
            return Shape("map", is_atomic_map)
        return Shape("list") if isinstance(value, list) else Shape("scalar", code=_ANYTHING)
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
        if name not in keys and _has_built_in_default(shape, name):
            keys[name] = KEY_DEFAULTS[name]
    if not keys:
        names = "[" + " ".join(f'"{name}"' for name in shape.keys) + "]"
        why = f"an element that omits all key fields {names} (and doesn't have default values for any key fields)"
        raise ValueError(f"associative list with keys has {why}")
    return key_element(keys)


def _has_built_in_default(shape: Shape, key_name: str) -> bool:
    """Return whether ``KEY_DEFAULTS`` applies to this key field. ``name`` has a default only in a LocalObjectReference."""
    if key_name == "name":
        return shape.item.ref.endswith("core.v1.LocalObjectReference")
    return key_name in KEY_DEFAULTS


# -- the fields of a value ---------------------------------------------------------------------------------------------------------


def field_set(value: Any, schema: Field) -> Paths:
    """Return the paths of a value's leaves, list items and map entries."""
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
            # A struct's declared field is represented by the paths below it, unless it is empty. A map entry always has its own path.
            is_map_entry = shape.fields is None or name not in shape.fields
            if is_map_entry or item is None or item == {}:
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
    if schema.code in _SCHEMALESS_CODES and schema.map_type != "atomic" and _changes_type(old, new):
        result.modified.add(path)
        # Go on with {} for the side that is not a map, so that the entries of the other side count as added or removed.
        old = old if isinstance(old, dict) else {}
        new = new if isinstance(new, dict) else {}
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
    """Return whether both values are present and not null, and exactly one of them is a map."""
    if old is MISSING or old is None or new is MISSING or new is None:
        return False
    return isinstance(old, dict) != isinstance(new, dict)


def _compare_lists(shape: Shape, old: Any, new: Any, path: Path, result: Comparison) -> None:
    """Compare two lists item by item. Several items with the same key (duplicates) are treated as one atomic value."""
    before, after = _group_by_element(shape, old), _group_by_element(shape, new)
    for element in {**before, **after}:
        old_items, new_items = before.get(element, []), after.get(element, [])
        child_path = (*path, element)
        old_item = old_items[0] if old_items else MISSING
        new_item = new_items[0] if new_items else MISSING
        had_duplicates, has_duplicates = len(old_items) > 1, len(new_items) > 1
        if had_duplicates and has_duplicates:
            if not equal(old_items, new_items):
                result.modified.add(child_path)
        elif had_duplicates:  # the duplicates count as removed, and a single item that replaces them as added
            if new_items:
                _compare(MISSING, new_item, shape.item, child_path, result)
            result.removed.add(child_path)
        elif has_duplicates:  # the reverse
            if old_items:
                _compare(old_item, MISSING, shape.item, child_path, result)
            result.added.add(child_path)
        else:
            _compare(old_item, new_item, shape.item, child_path, result)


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
    if isinstance(left, list):
        return all(map(equal, left, right))
    return isinstance(left, bool) is isinstance(right, bool)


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
    """Merge two keyed lists or sets, by walking through both at once.

    Items that only ``live`` has keep their relative order, and the others follow the order of ``applied``. For example, live [a, x, b] and
    applied [b, a] give [x, b, a].
    """
    live_elements = [element_of(shape, item) for item in live]
    applied_elements = [element_of(shape, item) for item in applied]
    live_items = {element: item for element, item in zip(live_elements, live) if live_elements.count(element) == 1}  # no duplicates
    applied_items = dict(zip(applied_elements, applied))
    shared = deque(element for element in applied_elements if element in live_elements)  # in both lists, and still to be merged
    merged: list[Any] = []
    merged_elements: set[str] = set()
    live_index = applied_index = 0
    while live_index < len(live) or applied_index < len(applied):
        has_applied_left = applied_index < len(applied)
        # First, the next live item is copied, skipped or left for a later iteration.
        if live_index < len(live):
            element = live_elements[live_index]
            if element not in applied_items:  # only ``live`` has it
                merged.append(live[live_index])
                live_index += 1
                continue
            if has_applied_left and element == applied_elements[applied_index]:  # it is next in both lists, and is merged below
                live_index += 1
            elif has_applied_left and shared and shared[0] != element:  # ``applied`` has it at another position
                live_index += 1
                continue
            elif element in merged_elements:
                live_index += 1
        # Then the next applied item is merged with its live counterpart, if there is one.
        if has_applied_left:
            element = applied_elements[applied_index]
            merged_elements.add(element)
            merged.append(merge(live_items.get(element, MISSING), applied_items[element], shape.item))
            applied_index += 1
            if shared and shared[0] == element:
                shared.popleft()
    return merged


# -- removal -----------------------------------------------------------------------------------------------------------------------


def remove(value: Any, paths: Paths, schema: Field) -> Any:
    """Return ``value`` without the fields at ``paths``. As in Kubernetes since v1.36, a map or list that becomes empty is kept."""
    return _remove(value, _trie(paths), schema)


def _trie(paths: Paths) -> Object:
    """Arrange paths as a trie: nested dicts keyed by path element."""
    root: Object = {}
    for path in paths:
        node = root
        for element in path:
            node = node.setdefault(element, {})
        node[_END_OF_PATH] = True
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
            elif _END_OF_PATH not in subtrie:  # only something inside the item is removed
                items.append(_remove(item, subtrie, shape.item))
        return items
    kept: Object = {}
    for name, item in value.items():
        subtrie = unwanted.get(field(name))
        if subtrie is None:
            kept[name] = item
        elif _END_OF_PATH not in subtrie:
            kept[name] = _remove(item, subtrie, _child_schema(shape, name))
    return kept


def with_named_fields(paths: Paths, schema: Field) -> Paths:
    """Return ``paths`` plus each of their ancestors that is a declared field of a struct, such as ``spec`` for ``spec.replicas``."""
    found = set(paths)
    for path in paths:
        current = schema
        for depth, element in enumerate(path):
            is_field = element.startswith("f:")
            shape = shape_of(current, {} if is_field else [])  # the empty value only says whether to expect a map or a list
            if is_field:
                name = element.removeprefix("f:")
                is_ancestor = depth + 1 < len(path)
                if is_ancestor and shape.fields is not None and name in shape.fields:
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
    """Return upstream's error message if a value does not have the scalar type ``code``, and "" if it does."""
    if code == _ANYTHING:
        return ""
    if code in _ANY_SCALAR_CODES:
        return f"expected any scalar, got {_go_value(value)}" if isinstance(value, (dict, list)) else ""
    if code in _NUMBER_CODES:
        is_number = isinstance(value, (int, float)) and not isinstance(value, bool)
        return "" if is_number else f"expected numeric (int or float), got {_go_type(value)}"
    if code == _BOOLEAN:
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
