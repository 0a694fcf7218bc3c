"""Defaulting and null pruning of custom resources, applied between decoding and validation.

Upstream: apiextensions-apiserver/pkg/apiserver/schema/defaulting (algorithm.go, prunenulls.go).
"""

from copy import deepcopy
from typing import Any

from kubesim.types import Object


def default(value: Any, schema: Object) -> Any:
    """Apply schema defaults and drop nulls in non-nullable fields. Returns the same object if nothing changes."""
    if isinstance(value, dict):
        return _default_object(value, schema)
    if isinstance(value, list) and isinstance(schema.get("items"), dict):
        items = schema["items"]
        new = [default(_replace_null(item, items), items) for item in value]
        return value if all(new_item is old_item for new_item, old_item in zip(new, value)) else new
    return value


def _default_object(value: Object, schema: Object) -> Object:
    properties, additional = schema.get("properties") or {}, schema.get("additionalProperties")
    new: Object = {}
    for key, item in value.items():
        item_schema = properties.get(key, additional if isinstance(additional, dict) else None)
        if item_schema is None:
            new[key] = item
        elif item is None and not item_schema.get("nullable") and "default" not in item_schema and key in properties:
            continue  # drop a null that is not allowed and has no default
        else:
            new[key] = default(_replace_null(item, item_schema), item_schema)
    for key, item_schema in properties.items():
        if key not in new and item_schema.get("default") is not None:
            new[key] = default(deepcopy(item_schema["default"]), item_schema)
    return value if len(new) == len(value) and all(new[key] is value.get(key) for key in new) else new


def _replace_null(item: Any, item_schema: Object) -> Any:
    """Return a copy of the schema's default if ``item`` is null and the schema is not nullable. Otherwise return ``item``."""
    if item is None and not item_schema.get("nullable") and item_schema.get("default") is not None:
        return deepcopy(item_schema["default"])
    return item
