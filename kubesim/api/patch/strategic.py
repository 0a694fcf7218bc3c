"""Strategic merge patch: lists merge by key where the schema says so, and directives steer it.

Upstream: apimachinery/pkg/util/strategicpatch/patch.go. The schema tells the strategy of each field:

=================================  ==================================================================================
directive                          meaning
=================================  ==================================================================================
$patch: replace | delete | merge   of a map or of an item of a merging list
$setElementOrder/<list>            the order of the items afterwards; items only the server knows keep their place
$deleteFromPrimitiveList/<list>    values to take out of a list of scalars
$retainKeys                        the only fields that stay (of a union such as a volume's source)
=================================  ==================================================================================

Merging a map costs O(fields of the patch), merging a list O(items of the object + items of the patch).
"""

from collections.abc import Callable, Sequence
from typing import Any

from kubesim.api.errors import ApiError, bad_request, internal, unprocessable
from kubesim.api.patch.go_text import go_text, json_kind
from kubesim.api.schema import Field, definition
from kubesim.types import Object

DIRECTIVE = "$patch"
RETAIN_KEYS = "$retainKeys"
ORDER_PREFIX = "$setElementOrder"
DELETE_PREFIX = "$deleteFromPrimitiveList"
_LISTS = {ORDER_PREFIX: "setElementOrder", DELETE_PREFIX: "primitive"}
_GO_TYPES = {dict: "map[string]interface {}", list: "[]interface {}", str: "string", bool: "bool", int: "int64", float: "float64"}
_ANY = Field("*")


def apply_strategic_patch(obj: Object, patch: Any, schema_name: str) -> Object:
    """Merge ``patch`` into ``obj``, an object of the definition ``schema_name``.

    Raises:
        ApiError: 400 when the patch is not a map, 500 with upstream's sentence when its directives are wrong.
    """
    if patch is None:
        patch = {}
    if not isinstance(patch, dict):
        raise bad_request(f"json: cannot unmarshal {json_kind(patch)} into Go value of type map[string]interface {{}}")
    return _merge_map(obj, patch, Field("@", ref=schema_name))


def _field_of(at: Field, name: str) -> Field:
    """The schema of a map's field. For unknown fields, lists are replaced and maps are merged."""
    if at.code == "@":
        known = definition(at.ref)
        return known.fields.get(name, _ANY) if known else _ANY
    return at.item if at.code == "m" and at.item is not None else _ANY


def _merge_map(original: Object, patch: Object, at: Field) -> Object:
    """One level: directives of the map itself, ordered lists, then field by field."""
    if DIRECTIVE in patch:
        return _replaced_map(patch)
    rest = dict(patch)
    result = _retain_keys(dict(original), rest)
    _merge_ordered_lists(result, rest, at)
    for key, value in rest.items():
        is_less = key.startswith(DELETE_PREFIX)
        name = _list_name(key, DELETE_PREFIX) if is_less else key
        if value is None:
            result.pop(name, None)
        else:
            _merge_field(result, name, value, _field_of(at, name), is_less)
    return result


def _list_name(key: str, prefix: str) -> str:
    """The list that a directive ``prefix/list`` is about."""
    head, slash, name = key.partition("/")
    if head != prefix or not slash:
        raise bad_request(f"invalid patch format of {_LISTS[prefix]} list")
    return name


def _replaced_map(patch: Object) -> Object:
    directive = patch[DIRECTIVE]
    if directive == "replace":
        return {key: value for key, value in patch.items() if key != DIRECTIVE}
    if directive == "delete":
        return {}
    raise internal(f"unknown patch type: {go_text(directive)} in map: {go_text(patch)}")


def _merge_field(result: Object, key: str, value: Any, at: Field, is_less: bool) -> None:
    """Merge one field. With ``is_less``, ``value`` holds scalars to delete from a list."""
    old = result.get(key)
    if key not in result or json_kind(old) != json_kind(value) or old is None:
        if is_less:
            return
        new, keep = _without_directives(value)
        if keep:
            result[key] = new
        else:
            result.pop(key, None)
    elif isinstance(value, dict):
        if "replace" in at.patch_strategies:
            result[key] = value
        else:
            result[key] = _merge_map(old, value, at)
    elif isinstance(value, list) and ("merge" in at.patch_strategies or is_less):
        result[key] = _merge_list(old, value, at, is_less)
    else:
        result[key] = value


def _without_directives(value: Any) -> tuple[Any, bool]:
    """Strip nulls and directive maps from a newly added value. Gives False if the value is itself a directive map."""
    if isinstance(value, dict):
        if DIRECTIVE in value:
            return None, False
        pairs = {key: _without_directives(item) for key, item in value.items() if item is not None}
        return {key: new for key, (new, keep) in pairs.items() if keep}, True
    if isinstance(value, list):
        return [new for new, keep in map(_without_directives, value) if keep], True
    return value, True


def _retain_keys(result: Object, patch: Object) -> Object:
    """Take away the fields that $retainKeys does not name; every field that the patch sets must be named."""
    if RETAIN_KEYS not in patch:
        return result
    retained = patch.pop(RETAIN_KEYS)
    set_here = [key for key, value in patch.items() if value is not None and not key.startswith(tuple(_LISTS))]
    if not isinstance(retained, list) or any(key not in retained for key in set_here):
        raise bad_request("invalid patch format of retainKeys")
    return {key: value for key, value in result.items() if key in retained}


def _merge_ordered_lists(result: Object, patch: Object, at: Field) -> None:
    """Merge and reorder each list that has a $setElementOrder. The field-by-field merge then skips it."""
    for directive in [key for key in patch if key.startswith(ORDER_PREFIX)]:
        order = _as_list(patch.pop(directive))
        name = _list_name(directive, ORDER_PREFIX)
        original, change = _as_list(result.get(name, [])), _as_list(patch.get(name, []))
        known = definition(at.ref)
        if known is not None and known.fields and name not in known.fields:
            raise internal(f'unable to find api field in struct {at.ref.rpartition(".")[2]} for the json field "{name}"')
        inner = _field_of(at, name)
        _check_order(change, order, inner.merge_key)
        if name not in result and name not in patch:
            continue
        if not original and not change:
            raise internal("no elements in any of the given slices")
        if name not in patch:
            merged = original
        elif name not in result:
            merged = _without_directives(change)[0]
        else:
            merged = _merge_list(original, change, inner)
        patch.pop(name, None)
        result[name] = _in_order(merged, order, _server_order(original, change, merged, inner.merge_key), inner.merge_key)


def _as_list(value: Any) -> list[Any]:
    if not isinstance(value, list):
        raise internal(f"expected a []interface {{}}, but received a {_GO_TYPES.get(type(value), '%!s(<nil>)')}")
    return value


def _server_order(original: list[Any], change: list[Any], merged: list[Any], merge_key: str) -> list[Any]:
    """The order of the live items that upstream sees after the merge.

    Upstream deletes in place and appends to the same slice, so each new item overwrites a deleted item's slot in the original list.
    """
    identity = _identity(merge_key)
    gone = {identity(item) for item in change if isinstance(item, dict) and item.get(DIRECTIVE) == "delete"}
    left = [item for item in original if identity(item) not in gone]
    known = {identity(item) for item in original}
    new = [item for item in merged if identity(item) not in known]
    return left + new[: len(original) - len(left)]


def _check_order(change: Sequence[Any], order: Sequence[Any], merge_key: str) -> None:
    """The patch's items must appear in the $setElementOrder list, in the same order. An empty list imposes no order."""
    if not order or not change:
        return
    kept = [item for item in change if not (isinstance(item, dict) and item.get(DIRECTIVE) == "delete")]
    position = 0
    for item in kept:
        is_directive = isinstance(item, dict) and DIRECTIVE in item
        is_found = is_directive and position < len(order)
        while not is_found and position < len(order):
            is_found = _key_of(item, merge_key) == _key_of(order[position], merge_key)
            position += 1
        if not is_found:
            shown = f"The order in patch list:\n{go_text(list(change))}\n doesn't match $setElementOrder list:\n{go_text(list(order))}\n"
            raise internal(shown)


def _key_of(item: Any, merge_key: str) -> Any:
    """The merge key's value in a patch item, which must have one."""
    if not merge_key:
        return item
    if not isinstance(item, dict):
        raise internal(f"expected a map[string]interface {{}}, but received a {_GO_TYPES.get(type(item), '%!s(<nil>)')}")
    if merge_key not in item:
        raise _no_merge_key(item, merge_key)
    return item[merge_key]


def _identity(merge_key: str) -> Callable[[Any], Any]:
    """What tells items of a list apart: the merge key of maps, scalars themselves."""
    return lambda item: item.get(merge_key) if merge_key and isinstance(item, dict) else item


def _no_merge_key(item: Any, merge_key: str) -> ApiError:
    return internal(f"map: {go_text(item)} does not contain declared merge key: {merge_key}")


def _merge_list(original: list[Any], patch: list[Any], at: Field, is_less: bool = False) -> list[Any]:
    """Merge a list of maps by key or a list of scalars as a set; the patch's items come in the patch's order."""
    if not original and not patch:
        return original
    _check_types(original, patch)
    if not isinstance((patch or original)[0], dict):
        if is_less:
            return [item for item in original if item not in patch]
        both = list(dict.fromkeys([*original, *patch]))
        return _in_order(both, patch, original, "")
    kept, additions = _apply_item_directives(original, patch, at.merge_key)
    merged = _merge_items(kept, additions, at)
    return _in_order(merged, additions, kept, at.merge_key)


def _type_of(item: Any) -> type:
    """The JSON type of an item. Stored values may be instances of read-only subclasses."""
    return next((type_ for type_ in (dict, list) if isinstance(item, type_)), type(item))


def _check_types(original: list[Any], patch: list[Any]) -> None:
    """All items must be of one type, and no lists."""
    first, *others = (_type_of(item) for item in (*original, *patch))
    if first is list:
        raise unprocessable()
    if any(other is not first for other in others):
        raise internal(f"list element types are not identical: {go_text([original, patch])}")


def _apply_item_directives(original: list[Any], patch: list[Any], merge_key: str) -> tuple[list[Any], list[Any]]:
    """(original without deleted items, patch without directives); a replace empties the original."""
    additions: list[Any] = []
    replace = False
    for item in patch:
        directive = item.get(DIRECTIVE)
        if directive is None:
            additions.append(item)
        elif directive == "delete":
            if merge_key not in item:
                raise _no_merge_key(item, merge_key)
            original = [old for old in original if old.get(merge_key) != item[merge_key]]
        elif directive == "replace":
            replace = True
        elif directive == "merge":
            raise internal("merging lists cannot yet be specified in the patch")
        else:
            raise internal(f"unknown patch type: {go_text(directive)} in map: {go_text(item)}")
    return ([], additions) if replace else (original, additions)


def _merge_items(original: list[Any], additions: list[Any], at: Field) -> list[Any]:
    merge_key, item_type = at.merge_key, at.item or _ANY
    result = list(original)
    positions = {old.get(merge_key): index for index, old in reversed(list(enumerate(result)))}
    for item in additions:
        if merge_key not in item:
            raise _no_merge_key(item, merge_key)
        position = positions.get(item[merge_key])
        if position is None:
            positions[item[merge_key]] = len(result)
            result.append(item)
        else:
            result[position] = _merge_map(result[position], item, item_type)
    return result


def _in_order(items: list[Any], order: Sequence[Any], server_order: Sequence[Any], merge_key: str) -> list[Any]:
    """Interleave the patch's items with the live-only items, keeping the order of each.

    A live-only item precedes a patch item only if the live list had both, in that order.
    """
    identity = _identity(merge_key)
    wanted = {identity(item): index for index, item in reversed(list(enumerate(order)))}
    known = {identity(item): index for index, item in reversed(list(enumerate(server_order)))}
    ours = sorted((item for item in items if identity(item) in wanted), key=lambda item: wanted[identity(item)])
    theirs = _by_place([item for item in items if identity(item) not in wanted], lambda item: known.get(identity(item)))
    woven: list[Any] = []
    left = right = 0
    while left < len(theirs) and right < len(ours):
        mine, yours = known.get(identity(ours[right])), known.get(identity(theirs[left]))
        if mine is not None and yours is not None and yours < mine:
            woven.append(theirs[left])
            left += 1
        else:
            woven.append(ours[right])
            right += 1
    return woven + theirs[left:] + ours[right:]


def _by_place(items: list[Any], place_of: Callable[[Any], int | None]) -> list[Any]:
    """Sort by position with upstream's comparison, which is true whenever an item has no position. O(items) if already sorted."""
    result: list[Any] = []
    for item in items:
        place, index = place_of(item), len(result)
        while index and (place is None or (before := place_of(result[index - 1])) is None or place < before):
            index -= 1
        result.insert(index, item)
    return result
