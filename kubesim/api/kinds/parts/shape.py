"""Copy-on-write helpers for nested dicts. Unchanged parts are shared, and an unchanged dict is returned as it is.

Callers rely on that identity: ``fill(d, x) is d`` means that nothing was missing, so defaulting twice copies nothing.
"""

from collections.abc import Callable, Mapping
from typing import Any

from kubesim._core.support import revised
from kubesim.types import Object

Transform = Callable[[Any], Any]
keep_all_but_status = revised.keep_all_but_status
_NOT_THROUGH_STATUS = ("labels", "annotations", "finalizers", "ownerReferences")


def fill(values: Object, defaults: Mapping[str, Any]) -> Object:
    """``values`` with defaults where a field is missing or null; the same dict when nothing is."""
    filled = values
    for name in defaults:
        if values.get(name) is None:
            if filled is values:
                filled = {**values}
            filled[name] = defaults[name]
    return filled


def put(values: Object, name: str, value: Any) -> Object:
    """``values`` with ``name`` set; the same dict when it is that very object (or an equal scalar) already."""
    old = values.get(name)
    if old is value or (not isinstance(value, (dict, list)) and old == value and name in values):
        return values
    return {**values, name: value}


def change(values: Object, name: str, transform: Transform) -> Object:
    """``values`` with the field run through ``transform``, if it is there and not null."""
    old = values.get(name)
    if old is None:
        return values
    new = transform(old)
    return values if new is old else {**values, name: new}


def change_each(values: Object, name: str, transform: Transform) -> Object:
    """``values`` with every item of the list (or value of the map) at ``name`` run through ``transform``."""
    old = values.get(name)
    if not old:
        return values
    new = each(old, transform)
    return values if new is old else {**values, name: new}


def each(items: Any, transform: Transform) -> Any:
    """A list or a map with every item transformed; the same one when none changed."""
    result = items
    for key, item in items.items() if isinstance(items, dict) else enumerate(items):
        if (new := transform(item)) is not item:
            if result is items:
                result = dict(items) if isinstance(items, dict) else list(items)
            result[key] = new
    return result


def without(values: Object, name: str) -> Object:
    """``values`` without a field; the same dict when it has none."""
    return {key: value for key, value in values.items() if key != name} if name in values else values


def get_in(obj: Any, *path: str) -> Any:
    """The value at a path of dict keys, None where something on the way is missing."""
    for name in path:
        if obj is None:
            return None
        obj = obj.get(name)
    return obj


def changed_spec(obj: Object, transform: Transform) -> Object:
    """The object with its spec run through ``transform``; a missing spec counts as empty."""
    spec = obj.get("spec")
    if spec is None:
        return {**obj, "spec": transform({})}
    new = transform(spec)
    return obj if new is spec else {**obj, "spec": new}


def keep_status(new: Object, old: Object) -> Object:
    """``new`` with the status of ``old``: what an update of the main resource does."""
    status = old.get("status")
    if new.get("status") is status:
        return new
    if status is None:
        return {key: value for key, value in new.items() if key != "status"}
    return {**new, "status": status}


def keep_all_but_bare_status(new: Object, old: Object) -> Object:
    """``old`` with the status of ``new``, labels and annotations too from ``old``: ResetObjectMetaForStatus of newer kinds."""
    metadata = {key: value for key, value in new["metadata"].items() if key not in _NOT_THROUGH_STATUS}
    metadata |= {key: old["metadata"][key] for key in _NOT_THROUGH_STATUS if key in old["metadata"]}
    return keep_all_but_status({**new, "metadata": metadata}, old)


def keeping_phase(phase: str) -> Callable[[Object, Object], Object]:
    """``keep_all_but_status`` for a kind whose status has a default phase."""

    def prepare(new: Object, old: Object) -> Object:
        status = new.get("status") or {}
        return keep_all_but_status(new if status.get("phase") else {**new, "status": {**status, "phase": phase}}, old)

    return prepare


def empty_status(obj: Object) -> Object:
    """The object with ``status: {}``, as for a newly created workload."""
    return obj if obj.get("status") == {} else {**obj, "status": {}}


def without_status(obj: Object) -> Object:
    """The object without a status."""
    return {key: value for key, value in obj.items() if key != "status"} if "status" in obj else obj
