"""The DeviceTaintRule kind, which taints the devices that it selects. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/apis/resource/validation/validation.go, pkg/registry/resource/devicetaintrule/strategy.go.
"""

from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Strategy
from kubesim.api.kinds.parts.checks import driver_name_errors, required_field_errors
from kubesim.api.kinds.parts.columns import NAME_AND_AGE
from kubesim.api.kinds.parts.condition_list import status_conditions_errors
from kubesim.api.kinds.parts.copy_on_write import (
    get_in,
    keep_all_but_status_and_reset_metadata,
    keep_status,
    map_spec,
    with_field_defaults,
    without_status,
)
from kubesim.api.kinds.parts.device_rules import pool_name_errors
from kubesim.api.kinds.parts.metadata import metadata_errors
from kubesim.api.kinds.resourceslice import taint_errors
from kubesim.api.meta import with_field
from kubesim.types import Object


def _with_time_added(rule: Object, time: str | None) -> Object:
    return map_spec(rule, lambda spec: with_field_defaults(spec, "taint", {"timeAdded": time}))


def _prepare_create(rule: Object) -> Object:
    return without_status(_with_time_added(rule, rule["metadata"].get("creationTimestamp")))


def _stamp_update(new: Object, old: Object, now: str) -> Object:
    """Keep ``timeAdded``, unless the effect changes. Tolerations then begin now, even if the client sends the old time back."""
    old_taint = get_in(old, "spec", "taint") or {}
    new = _with_time_added(new, old_taint.get("timeAdded") or now)
    taint = get_in(new, "spec", "taint")
    if taint and taint.get("effect") != old_taint.get("effect") and taint["timeAdded"] == old_taint.get("timeAdded"):
        return with_field(new, ("spec", "taint", "timeAdded"), now)
    return new


def _validate(rule: Object) -> Sequence[FieldError]:
    errs = metadata_errors(rule, namespaced=False)
    selector = get_in(rule, "spec", "deviceSelector") or {}
    if "driver" in selector:
        errs += driver_name_errors(selector["driver"], "spec.deviceSelector.driver")
    if "pool" in selector:
        errs += pool_name_errors(selector["pool"], "spec.deviceSelector.pool")
    if "device" in selector:
        errs += required_field_errors(selector, "spec.deviceSelector", "device", names.check_dns_label)
    if selector.get("all") is False:
        errs.append(field.invalid("spec.deviceSelector.all", False, "must not be equal to false"))
    if "all" in selector:
        errs += [field.forbidden(f"spec.deviceSelector.{name}", "may not be set when all is set") for name in selector if name != "all"]
    return errs + taint_errors(get_in(rule, "spec", "taint") or {}, "spec.taint")


STRATEGY = Strategy(
    prepare_create=_prepare_create,
    prepare_update=keep_status,
    stamp_update=_stamp_update,
    prepare_status=keep_all_but_status_and_reset_metadata,
    validate=_validate,
    validate_status=status_conditions_errors,
    columns=NAME_AND_AGE,
    allow_unconditional_update=False,
)
