"""Evaluate CEL's field, key and index access: ``a.b``, ``a[b]`` and their optional forms ``a.?b`` and ``a[?b]``.

``Optional`` is CEL's optional type, not Python's. Its tuple ``values`` has one item or none, and ``NONE`` is the empty optional.
"""

from collections.abc import Mapping
from typing import Any

from kubesim.api.cel.authorizer import AccessCheck, Authorizer
from kubesim.api.cel.errors import CelError
from kubesim.api.cel.values import NONE, Optional, equal


def member(value: Any, key: Any) -> Any:
    """Return a field, a map's value or a list's item. Raise CelError if it is missing, or if the types do not allow the access."""
    if type(value) is dict and type(key) is str:
        if key in value:
            return value[key]
        raise CelError(f"no such key: {key}")
    if isinstance(value, Optional):
        return optional_member(value, key)
    if isinstance(value, Mapping):
        found = _find(value, key)
        if found is NONE:
            raise CelError(f"no such key: {key}")
        return found.values[0]
    if isinstance(value, list):
        index = int(key) if isinstance(key, float) and key.is_integer() else key
        if not isinstance(index, int) or isinstance(index, bool):
            raise CelError("no such overload")
        if not 0 <= index < len(value):
            raise CelError(f"index out of bounds: {index}")
        return value[index]
    if isinstance(value, Authorizer) and key == "requestResource":
        return AccessCheck(value, value.resource)
    raise CelError("no such overload")


def optional_member(value: Any, key: Any) -> Optional:
    """Like ``member``, but returns an optional: NONE if the key or index is missing."""
    if isinstance(value, Optional):
        return optional_member(value.values[0], key) if value.values else NONE
    if isinstance(value, Mapping):
        return _find(value, key)
    if isinstance(value, list):
        return Optional((value[key],)) if isinstance(key, int) and 0 <= key < len(value) else NONE
    raise CelError("no such overload")


def _find(value: Mapping[Any, Any], key: Any) -> Optional:
    """Look up a map key. Python treats 1, 1.0 and True as one key, but in CEL a bool is distinct."""
    if isinstance(key, list | dict) or key not in value:
        return NONE
    if isinstance(key, bool) or key in (0, 1):
        return next((Optional((found,)) for map_key, found in value.items() if equal(map_key, key)), NONE)
    return Optional((value[key],))
