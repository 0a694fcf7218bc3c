"""The PodDisruptionBudget kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/registry/policy/poddisruptionbudget/strategy.go, ValidatePodDisruptionBudgetSpec.
"""

from collections.abc import Sequence
from typing import Any

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, ErrorGroup, Strategy
from kubesim.api.kinds.parts.cells import count_cell
from kubesim.api.kinds.parts.checks import enum_field_errors, negative_fields_errors
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.condition_list import condition_list_errors
from kubesim.api.kinds.parts.copy_on_write import get_in, initial_status, keep_all_but_status, keep_status, with_defaults
from kubesim.api.kinds.parts.counts import int_or_percent_errors, over_100_percent_errors
from kubesim.api.kinds.parts.label_selector import label_selector_errors
from kubesim.api.kinds.parts.metadata import metadata_errors, metadata_update_errors
from kubesim.types import Object

_STATUS_COUNT_FIELDS = ("disruptionsAllowed", "currentHealthy", "desiredHealthy", "expectedPods")


def _validate(budget: Object) -> Sequence[FieldError]:
    spec = budget.get("spec") or {}
    min_available, max_unavailable = spec.get("minAvailable"), spec.get("maxUnavailable")
    errs = metadata_errors(budget, check=names.check_path_segment, allows_bare_finalizers=True)
    if min_available is not None and max_unavailable is not None:
        policy = spec.get("unhealthyPodEvictionPolicy")
        error_value = {  # the spec under its Go field names, as upstream prints it
            "MinAvailable": min_available,
            "Selector": spec.get("selector"),
            "MaxUnavailable": max_unavailable,
            "UnhealthyPodEvictionPolicy": policy,
        }
        errs.append(field.invalid("spec", error_value, "minAvailable and maxUnavailable cannot be both set"))
    for name, value in (("minAvailable", min_available), ("maxUnavailable", max_unavailable)):
        if value is not None:
            errs += int_or_percent_errors(value, f"spec.{name}") + over_100_percent_errors(value, f"spec.{name}")
    errs += label_selector_errors(spec.get("selector"), "spec.selector")
    policies = ("AlwaysAllow", "IfHealthyBudget")
    return errs + enum_field_errors(spec, "spec", "unhealthyPodEvictionPolicy", policies)


def _validate_status(new: Object, old: Object) -> Sequence[FieldError]:
    status = new.get("status") or {}
    errs = metadata_update_errors(new, old) + condition_list_errors(status.get("conditions") or (), "status.conditions")
    return errs + negative_fields_errors(status, "status", *_STATUS_COUNT_FIELDS)


def _int_or_percent_cell(name: str) -> Any:
    def cell(budget: Object, now_ns: int) -> str:
        value = get_in(budget, "spec", name)
        return "N/A" if value is None else str(value)

    return cell


STRATEGY = Strategy(
    # The groups of errors that upstream reports for an invalid update.
    update_error_order=(ErrorGroup.INVALID_FIELDS,),
    default=lambda budget: with_defaults(budget, {"spec": {}}),
    prepare_create=initial_status(dict.fromkeys(_STATUS_COUNT_FIELDS, 0)),
    prepare_update=keep_status,
    prepare_status=keep_all_but_status,
    validate=_validate,
    validate_status=_validate_status,
    allow_unconditional_update=False,
    columns=(
        NAME,
        Column("Min Available", _int_or_percent_cell("minAvailable")),
        Column("Max Unavailable", _int_or_percent_cell("maxUnavailable")),
        Column("Allowed Disruptions", count_cell("status", "disruptionsAllowed"), "integer"),
        AGE,
    ),
)
