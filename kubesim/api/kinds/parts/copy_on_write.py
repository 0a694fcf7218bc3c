"""Copy-on-write helpers for nested JSON dicts, used by the defaulting and prepare functions of all kinds.

No function modifies its argument. A result shares the unchanged parts, and if nothing changes, the argument itself is returned. Callers
rely on that identity to detect changes, and defaulting an object twice copies nothing.
"""

from collections.abc import Callable, Mapping
from typing import Any

from kubesim._core.api import revised
from kubesim.api.meta import without_keys
from kubesim.types import Object

Transform = Callable[[Any], Any]
keep_all_but_status = revised.keep_all_but_status  # (new, old): returns ``old`` with the status and metadata of ``new``
_METADATA_RESET_ON_STATUS_UPDATE = ("labels", "annotations", "finalizers", "ownerReferences")


def with_defaults(values: Object, defaults: Mapping[str, Any]) -> Object:
    """Return ``values`` with each missing or null field set from ``defaults``."""
    defaulted = values
    for name in defaults:
        if values.get(name) is None:
            if defaulted is values:
                defaulted = {**values}
            defaulted[name] = defaults[name]
    return defaulted


def with_key(values: Object, name: str, value: Any) -> Object:
    """Return ``values`` with the field ``name`` set. Nothing is copied if it already holds this object or an equal scalar."""
    old = values.get(name)
    if old is value or (not isinstance(value, (dict, list)) and old == value and name in values):
        return values
    return {**values, name: value}


def map_field(values: Object, name: str, transform: Transform) -> Object:
    """Return ``values`` with ``transform`` applied to the field ``name``, unless that field is missing or null."""
    old = values.get(name)
    if old is None:
        return values
    new = transform(old)
    return values if new is old else {**values, name: new}


def map_field_items(values: Object, name: str, transform: Transform) -> Object:
    """Return ``values`` with ``transform`` applied to each item of the list, or each value of the map, in the field ``name``."""
    old = values.get(name)
    if not old:
        return values
    new = map_items(old, transform)
    return values if new is old else {**values, name: new}


def with_field_defaults(values: Object, name: str, defaults: Object) -> Object:
    """Return ``values`` with ``defaults`` applied to the dict in the field ``name``, unless that field is missing or null."""
    return map_field(values, name, lambda nested: with_defaults(nested, defaults))


def with_item_defaults(values: Object, name: str, defaults: Object) -> Object:
    """Return ``values`` with ``defaults`` applied to each item of the list in the field ``name``."""
    return map_field_items(values, name, lambda item: with_defaults(item, defaults))


def map_items(items: Any, transform: Transform) -> Any:
    """Return the list or map with ``transform`` applied to each item or value."""
    result = items
    for key, item in items.items() if isinstance(items, dict) else enumerate(items):
        if (new := transform(item)) is not item:
            if result is items:
                result = dict(items) if isinstance(items, dict) else list(items)
            result[key] = new
    return result


def without_key(values: Object, name: str) -> Object:
    """Return ``values`` without the field ``name``."""
    return without_keys(values, name) if name in values else values


def get_in(obj: Any, *path: str) -> Any:
    """Return the value at a path of dict keys, or None if any key on the path is missing."""
    for name in path:
        if obj is None:
            return None
        obj = obj.get(name)
    return obj


def text_at(*path: str) -> Callable[[Object], str]:
    """Build a function that returns the string at a path, or "", as for a field selector."""
    return lambda obj: get_in(obj, *path) or ""


def map_spec(obj: Object, transform: Transform) -> Object:
    """Return the object with ``transform`` applied to its spec. A missing spec counts as empty."""
    spec = obj.get("spec")
    if spec is None:
        return {**obj, "spec": transform({})}
    new = transform(spec)
    return obj if new is spec else {**obj, "spec": new}


def on_spec(transform: Transform) -> Transform:
    """Build a function that applies ``transform`` to the spec of an object, like ``map_spec``."""
    return lambda obj: map_spec(obj, transform)


def initial_status(status: Object) -> Transform:
    """Build a ``prepare_create`` function that gives each new object its own copy of ``status``, which has only scalar values."""
    return lambda obj: {**obj, "status": dict(status)}


def keep_status(new: Object, old: Object) -> Object:
    """Return ``new`` with the status of ``old``, because an update of the main resource cannot change the status."""
    status = old.get("status")
    if new.get("status") is status:
        return new
    if status is None:
        return without_status(new)
    return {**new, "status": status}


def keep_all_but_status_and_reset_metadata(new: Object, old: Object) -> Object:
    """Like ``keep_all_but_status``, but also keep the labels, annotations, finalizers and owner references of ``old``.

    Upstream does this for newer kinds (ResetObjectMetaForStatus).
    """
    metadata = without_keys(new["metadata"], *_METADATA_RESET_ON_STATUS_UPDATE)
    metadata |= {key: old["metadata"][key] for key in _METADATA_RESET_ON_STATUS_UPDATE if key in old["metadata"]}
    return keep_all_but_status({**new, "metadata": metadata}, old)


def status_update_with_default_phase(phase: str) -> Callable[[Object, Object], Object]:
    """Build a ``prepare_status`` function that works like ``keep_all_but_status`` and defaults ``status.phase`` to ``phase``."""

    def prepare(new: Object, old: Object) -> Object:
        status = new.get("status") or {}
        return keep_all_but_status(new if status.get("phase") else {**new, "status": {**status, "phase": phase}}, old)

    return prepare


def empty_status(obj: Object) -> Object:
    """Return the object with ``status: {}``, as for a newly created workload."""
    return obj if obj.get("status") == {} else {**obj, "status": {}}


def without_status(obj: Object) -> Object:
    return without_key(obj, "status")
