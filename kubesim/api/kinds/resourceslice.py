"""The ResourceSlice kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/apis/resource/validation/validation.go.
"""

import re
from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.go.go_dump import as_struct
from kubesim.api.kinds.contract import WITHOUT_INVALID_METADATA, Column, Strategy
from kubesim.api.kinds.parts.cells import field_cell
from kubesim.api.kinds.parts.checks import (
    driver_name_errors,
    duplicate_key_errors,
    each_item_errors,
    enum_field_errors,
    present_field_errors,
    required_field_errors,
    syntax_errors,
)
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import get_in, map_field_items, map_spec, text_at, with_defaults
from kubesim.api.kinds.parts.device_rules import EFFECTS, list_item_errors, pool_name_errors, qualified_name_errors
from kubesim.api.kinds.parts.metadata import metadata_errors, update_with_immutable
from kubesim.api.kinds.parts.placement_validation import node_selector_errors
from kubesim.types import Object

DEVICES_MAX = 128
ATTRIBUTES_AND_CAPACITIES_MAX = 32
ATTRIBUTE_VALUES_MAX = 48
TAINTS_MAX = 16
VALUE_SIZE_MAX = 64
_LIST_TYPES = frozenset(("bools", "ints", "strings", "versions"))
_NODE_SELECTION_FIELDS = ("nodeName", "nodeSelector", "allNodes", "perDeviceNodeSelection")
_NUMBER, _PRERELEASE_ID = r"(0|[1-9]\d*)", r"(0|[1-9]\d*|\d*[a-zA-Z-][0-9a-zA-Z-]*)"
_SEMVER = re.compile(
    rf"{_NUMBER}\.{_NUMBER}\.{_NUMBER}(-{_PRERELEASE_ID}(\.{_PRERELEASE_ID})*)?(\+[0-9a-zA-Z-]+(\.[0-9a-zA-Z-]+)*)?\Z", re.ASCII
)


def _with_times_added(slice_: Object, old: Object, now: str) -> Object:
    """Default the ``timeAdded`` of each taint. One that its device had in the ``old`` slice keeps its time."""

    def identity(device: Object, taint: Object) -> tuple[object, ...]:
        return device.get("name"), taint.get("key"), taint.get("value"), taint.get("effect")

    old_devices = get_in(old, "spec", "devices") or ()
    times = {identity(device, taint): taint.get("timeAdded") for device in old_devices for taint in device.get("taints") or ()}

    def stamped(device: Object) -> Object:
        return map_field_items(
            device, "taints", lambda taint: with_defaults(taint, {"timeAdded": times.get(identity(device, taint)) or now})
        )

    return map_spec(slice_, lambda spec: map_field_items(spec, "devices", stamped))


def _validate(slice_: Object) -> Sequence[FieldError]:
    spec = slice_.get("spec") or {}
    errs = metadata_errors(slice_, namespaced=False)
    errs += driver_name_errors(spec.get("driver", ""), "spec.driver")
    pool = spec.get("pool") or {}
    errs += pool_name_errors(pool.get("name"), "spec.pool.name")
    if pool.get("resourceSliceCount", 0) <= 0:
        errs.append(field.invalid("spec.pool.resourceSliceCount", pool.get("resourceSliceCount", 0), "must be greater than zero"))
    if pool.get("generation", 0) < 0:
        errs.append(field.invalid("spec.pool.generation", pool["generation"], "must be greater than or equal to zero"))
    errs += _node_selection_errors(spec)
    devices = spec.get("devices") or ()
    size_max = DEVICES_MAX // 2 if any(map(_has_advanced_feature, devices)) else DEVICES_MAX
    errs += list_item_errors(devices, "spec.devices", _device_errors, size_max)
    return errs + duplicate_key_errors([device.get("name", "") for device in devices], "spec.devices")


def _has_advanced_feature(device: Object) -> bool:
    has_list = any(not _LIST_TYPES.isdisjoint(value) for value in (device.get("attributes") or {}).values())
    return bool(has_list or device.get("taints") or device.get("consumesCounters"))


def _node_selection_errors(spec: Object) -> list[FieldError]:
    """Validate that exactly one of the four node selection fields is set."""
    errs: list[FieldError] = []
    if spec.get("nodeName") == "":
        errs.append(field.invalid("spec.nodeName", "", "must be either unset or set to a non-empty string"))
    elif spec.get("nodeName"):
        errs += syntax_errors(spec["nodeName"], "spec.nodeName", names.check_dns_subdomain)
    if spec.get("nodeSelector") is not None:
        errs += node_selector_errors(spec["nodeSelector"], "spec.nodeSelector")
        terms = spec["nodeSelector"].get("nodeSelectorTerms") or []
        if len(terms) != 1:
            errs.append(field.invalid("spec.nodeSelector.nodeSelectorTerms", terms, "must have exactly one node selector term"))
    for name in ("allNodes", "perDeviceNodeSelection"):
        if spec.get(name) is False:
            errs.append(field.invalid(f"spec.{name}", False, "must be either unset or set to true"))
    fields_set = [
        f"`{name}`" for name in _NODE_SELECTION_FIELDS if spec.get(name) or (name == "nodeSelector" and spec.get(name) is not None)
    ]
    detail = f"exactly one of {', '.join(f'`{name}`' for name in _NODE_SELECTION_FIELDS)} is required"
    if not fields_set:
        errs.append(field.required("spec", detail))
    elif len(fields_set) > 1:
        error_value = "{" + ", ".join(fields_set) + "}"
        errs.append(field.invalid("spec", error_value, f"{detail}, but multiple fields are set"))
    return errs


def _device_errors(device: Object, path: str) -> list[FieldError]:
    errs = required_field_errors(device, path, "name", names.check_dns_label)
    attributes, capacity = device.get("attributes") or {}, device.get("capacity") or {}
    if len(attributes) + len(capacity) > ATTRIBUTES_AND_CAPACITIES_MAX:
        detail = f"the total number of attributes and capacities must not exceed {ATTRIBUTES_AND_CAPACITIES_MAX}"
        errs.append(field.invalid(path, len(attributes) + len(capacity), detail))
    value_count = sum(sum(len(value[kind]) for kind in _LIST_TYPES if value.get(kind)) or 1 for value in attributes.values())
    if value_count > ATTRIBUTE_VALUES_MAX:
        errs.append(field.invalid(path, value_count, f"the total number of attribute values must not exceed {ATTRIBUTE_VALUES_MAX}"))
    for name, value in sorted(attributes.items()):
        at = f"{path}.attributes[{name}]"
        errs += qualified_name_errors(name, at)
        for kind, validate in (("string", _string_errors), ("version", _version_errors)):
            errs += present_field_errors(value, at, kind, validate)
            errs += each_item_errors(value.get(f"{kind}s") or (), f"{at}.{kind}s", validate)
        if len([part for part in value.values() if part is not None]) != 1:
            error_value = as_struct(value, "io.k8s.api.resource.v1.DeviceAttribute") if value else ""
            errs.append(field.invalid(at, error_value, "exactly one value must be specified"))
    for name, value in sorted(capacity.items()):
        errs += qualified_name_errors(name, f"{path}.capacity[{name}]")
        if value.get("requestPolicy") is not None and not device.get("allowMultipleAllocations"):
            errs.append(field.forbidden(f"{path}.capacity[{name}].requestPolicy", "allowMultipleAllocations must be true"))
    return errs + list_item_errors(device.get("taints") or (), f"{path}.taints", taint_errors, TAINTS_MAX)


def _string_errors(text: str, path: str) -> list[FieldError]:
    return [field.too_long(path, VALUE_SIZE_MAX)] if len(text) > VALUE_SIZE_MAX else []


def _version_errors(text: str, path: str) -> list[FieldError]:
    return [] if _SEMVER.match(text) else [field.invalid(path, text, "must be a string compatible with semver.org spec 2.0.0")]


def taint_errors(taint: Object, path: str) -> list[FieldError]:
    """Validate a taint of a device."""
    errs = syntax_errors(taint.get("key", ""), f"{path}.key", names.check_qualified_name)
    errs += syntax_errors(taint.get("value") or "", f"{path}.value", names.check_label_value)
    return errs + enum_field_errors(taint, path, "effect", EFFECTS, is_required=True)


STRATEGY = Strategy(
    prepare_create=lambda slice_: _with_times_added(slice_, {}, slice_["metadata"].get("creationTimestamp")),
    stamp_update=_with_times_added,
    update_error_order=WITHOUT_INVALID_METADATA,
    validate=_validate,
    validate_update=update_with_immutable("spec.driver", "spec.pool.name", "spec.nodeName"),
    columns=(
        NAME,
        Column("Node", field_cell("spec", "nodeName")),
        Column("Driver", field_cell("spec", "driver")),
        Column("Pool", field_cell("spec", "pool", "name")),
        AGE,
    ),
    selectable_fields={
        "spec.nodeName": text_at("spec", "nodeName"),
        "spec.driver": text_at("spec", "driver"),
    },
)
