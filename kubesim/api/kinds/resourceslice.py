"""ResourceSlice. Upstream: pkg/apis/resource/validation/validation.go."""

import re
from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.go_dump import as_struct
from kubesim.api.kinds.contract import Column, Kind
from kubesim.api.kinds.parts.cells import at
from kubesim.api.kinds.parts.checks import choice_errors, driver_name_errors, required_text_errors, text_errors
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.device_rules import EFFECTS, each_errors, qualified_name_errors, repetition_errors
from kubesim.api.kinds.parts.metadata import immutable_errors, metadata_errors, metadata_update_errors
from kubesim.api.kinds.parts.placement_validation import node_selector_errors
from kubesim.api.kinds.parts.shape import get_in
from kubesim.types import Object

DEVICES_MAX, PROPERTIES_MAX, TAINTS_MAX, VALUE_SIZE_MAX = 128, 32, 16, 64
_PLACES = ("nodeName", "nodeSelector", "allNodes", "perDeviceNodeSelection")
_NUMBER, _WORD = r"(0|[1-9]\d*)", r"(0|[1-9]\d*|\d*[a-zA-Z-][0-9a-zA-Z-]*)"
_VERSION = re.compile(rf"{_NUMBER}\.{_NUMBER}\.{_NUMBER}(-{_WORD}(\.{_WORD})*)?(\+[0-9a-zA-Z-]+(\.[0-9a-zA-Z-]+)*)?\Z", re.ASCII)


def _validate(slice_: Object) -> Sequence[FieldError]:
    spec = slice_.get("spec") or {}
    wrong = metadata_errors(slice_, namespaced=False)
    wrong += driver_name_errors(spec.get("driver", ""), "spec.driver")
    pool = spec.get("pool") or {}
    if not pool.get("name"):
        wrong.append(field.required("spec.pool.name"))
    for part in pool["name"].split("/") if pool.get("name") else ():
        wrong += text_errors(part, "spec.pool.name", names.check_dns_subdomain)
    if pool.get("resourceSliceCount", 0) <= 0:
        wrong.append(field.invalid("spec.pool.resourceSliceCount", pool.get("resourceSliceCount", 0), "must be greater than zero"))
    if pool.get("generation", 0) < 0:
        wrong.append(field.invalid("spec.pool.generation", pool["generation"], "must be greater than or equal to zero"))
    wrong += _place_errors(spec)
    devices = spec.get("devices") or ()
    size_max = DEVICES_MAX // 2 if any(device.get("taints") or device.get("consumesCounters") for device in devices) else DEVICES_MAX
    wrong += each_errors(devices, "spec.devices", _device_errors, size_max)
    return wrong + repetition_errors([device.get("name", "") for device in devices], "spec.devices")


def _place_errors(spec: Object) -> list[FieldError]:
    """Exactly one of the four node selection fields must be set."""
    wrong: list[FieldError] = []
    if spec.get("nodeName") == "":
        wrong.append(field.invalid("spec.nodeName", "", "must be either unset or set to a non-empty string"))
    elif spec.get("nodeName"):
        wrong += text_errors(spec["nodeName"], "spec.nodeName", names.check_dns_subdomain)
    if spec.get("nodeSelector") is not None:
        wrong += node_selector_errors(spec["nodeSelector"], "spec.nodeSelector")
        terms = spec["nodeSelector"].get("nodeSelectorTerms") or []
        if len(terms) != 1:
            wrong.append(field.invalid("spec.nodeSelector.nodeSelectorTerms", terms, "must have exactly one node selector term"))
    for name in ("allNodes", "perDeviceNodeSelection"):
        if spec.get(name) is False:
            wrong.append(field.invalid(f"spec.{name}", False, "must be either unset or set to true"))
    given = [f"`{name}`" for name in _PLACES if spec.get(name) or (name == "nodeSelector" and spec.get(name) is not None)]
    one = f"exactly one of {', '.join(f'`{name}`' for name in _PLACES)} is required"
    if not given:
        wrong.append(field.required("spec", one))
    elif len(given) > 1:
        wrong.append(field.invalid("spec", f"{{{', '.join(given)}}}", f"{one}, but multiple fields are set"))
    return wrong


def _device_errors(device: Object, path: str) -> list[FieldError]:
    wrong = required_text_errors(device.get("name", ""), f"{path}.name", names.check_dns_label)
    attributes, capacity = device.get("attributes") or {}, device.get("capacity") or {}
    if len(attributes) + len(capacity) > PROPERTIES_MAX:
        detail = f"the total number of attributes and capacities must not exceed {PROPERTIES_MAX}"
        wrong.append(field.invalid(path, len(attributes) + len(capacity), detail))
    for name, value in sorted(attributes.items()):
        at_ = f"{path}.attributes[{name}]"
        wrong += qualified_name_errors(name, at_)
        if isinstance(value.get("string"), str) and len(value["string"]) > VALUE_SIZE_MAX:
            wrong.append(field.too_long(f"{at_}.string", VALUE_SIZE_MAX))
        if isinstance(value.get("version"), str) and not _VERSION.match(value["version"]):
            wrong.append(field.invalid(f"{at_}.version", value["version"], "must be a string compatible with semver.org spec 2.0.0"))
        if len([part for part in value.values() if part is not None]) != 1:
            shown = as_struct(value, "io.k8s.api.resource.v1.DeviceAttribute") if value else ""
            wrong.append(field.invalid(at_, shown, "exactly one value must be specified"))
    for name, value in sorted(capacity.items()):
        wrong += qualified_name_errors(name, f"{path}.capacity[{name}]")
        if value.get("requestPolicy") is not None and not device.get("allowMultipleAllocations"):
            wrong.append(field.forbidden(f"{path}.capacity[{name}].requestPolicy", "allowMultipleAllocations must be true"))
    return wrong + each_errors(device.get("taints") or (), f"{path}.taints", _taint_errors, TAINTS_MAX)


def _taint_errors(taint: Object, path: str) -> list[FieldError]:
    wrong = text_errors(taint.get("key", ""), f"{path}.key", names.check_qualified_name)
    wrong += text_errors(taint.get("value") or "", f"{path}.value", names.check_label_value)
    return wrong + choice_errors(taint.get("effect"), f"{path}.effect", EFFECTS, is_required=True)


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    wrong = metadata_update_errors(new, old)
    for path in (("driver",), ("pool", "name"), ("nodeName",)):
        after, before = get_in(new, "spec", *path), get_in(old, "spec", *path)
        wrong += immutable_errors(after, before, ".".join(("spec", *path)))
    return wrong


KIND = Kind(
    update_order="mSu",
    group="resource.k8s.io",
    version="v1",
    kind="ResourceSlice",
    plural="resourceslices",
    namespaced=False,
    schema="io.k8s.api.resource.v1.ResourceSlice",
    validate=_validate,
    validate_update=_validate_update,
    columns=(
        NAME,
        Column("Node", "string", at("spec", "nodeName")),
        Column("Driver", "string", at("spec", "driver")),
        Column("Pool", "string", at("spec", "pool", "name")),
        AGE,
    ),
    selectable_fields={
        "spec.nodeName": lambda slice_: get_in(slice_, "spec", "nodeName") or "",
        "spec.driver": lambda slice_: get_in(slice_, "spec", "driver") or "",
    },
)
