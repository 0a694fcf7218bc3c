"""Limits that keep every accepted object storable, servable and readable again."""

from typing import Any

import orjson

from kubesim.api.errors import bad_request, too_large
from kubesim.api.plain import DEPTH_MAX
from kubesim.types import Object

BODY_BYTES_MAX = 3 * 1024 * 1024
FIELDS_DEPTH_MAX = DEPTH_MAX + 8  # managedFields mirror the object, a few levels further down
TOO_DEEP = f"exceeded max depth: limit is {DEPTH_MAX}"


def check_size(obj: Object, old: Object | None) -> None:
    """Refuse an object that has no JSON form (400), or that has grown beyond what a client could write back (413)."""
    try:
        size = len(orjson.dumps(obj))
    except orjson.JSONEncodeError as error:
        raise bad_request(f"the object cannot be stored: {error}") from None
    if size > BODY_BYTES_MAX and size > len(orjson.dumps(old)):
        raise too_large(f"the object has {size} bytes with its defaults and managedFields; limit is {BODY_BYTES_MAX}")


def is_too_deep(value: Any) -> bool:
    """Whether maps and lists are nested more than DEPTH_MAX deep. O(values), without recursion."""
    if not _is_deeper(value, DEPTH_MAX):
        return False
    if _is_deeper(value, FIELDS_DEPTH_MAX) or not isinstance(value, dict) or not isinstance(value.get("metadata"), dict):
        return True
    return _is_deeper({**value, "metadata": {**value["metadata"], "managedFields": None}}, DEPTH_MAX)


def _is_deeper(value: Any, depth_max: int) -> bool:
    level: list[Any] = [[value]]
    for _ in range(depth_max + 1):
        level = [item for each in level for item in (each.values() if isinstance(each, dict) else each) if isinstance(item, (dict, list))]
        if not level:
            return False
    return True
