"""Validation of status conditions of the standard type, metav1.Condition.

Upstream: ValidateConditions in apimachinery/pkg/apis/meta/v1/validation.
"""

import re
from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import duplicate_errors, enum_errors, missing_fields_errors, syntax_errors
from kubesim.api.kinds.parts.copy_on_write import get_in
from kubesim.api.kinds.parts.metadata import metadata_update_errors
from kubesim.types import Object

REASON_SIZE_MAX, MESSAGE_SIZE_MAX = 1024, 32 * 1024
_REASON = "[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?"
_REASON_MESSAGE = (
    "a condition reason must start with alphabetic character, optionally followed by a string of alphanumeric characters or '_,:', "
    "and must end with an alphanumeric character or '_' (e.g. 'my_name',  or 'MY_NAME',  or 'MyName',  or 'ReasonA,ReasonB',  or "
    f"'ReasonA:ReasonB', regex used for validation is '{_REASON}')"
)


def condition_list_errors(conditions: Sequence[Object], path: str) -> list[FieldError]:
    """Validate all conditions of an object."""
    errs: list[FieldError] = []
    seen: set[str] = set()
    for index, condition in enumerate(conditions):
        type_ = condition.get("type", "")
        errs += duplicate_errors(type_, f"{path}[{index}].type", seen)
        errs += _condition_errors(condition, f"{path}[{index}]")
    return errs


def status_conditions_errors(new: Object, old: Object) -> list[FieldError]:
    """Validate a status update of a kind whose status has only its conditions to check."""
    return metadata_update_errors(new, old) + condition_list_errors(get_in(new, "status", "conditions") or (), "status.conditions")


def _condition_errors(condition: Object, path: str) -> list[FieldError]:
    reason = condition.get("reason") or ""
    generation = condition.get("observedGeneration") or 0
    errs = syntax_errors(condition.get("type", ""), f"{path}.type", names.check_qualified_name)
    errs += enum_errors(condition.get("status", ""), f"{path}.status", ("False", "True", "Unknown"))
    if generation < 0:
        errs.append(field.invalid(f"{path}.observedGeneration", generation, "must be greater than or equal to zero"))
    errs += missing_fields_errors(condition, path, "lastTransitionTime")
    if not reason:
        errs.append(field.required(f"{path}.reason"))
    elif not re.fullmatch(_REASON, reason):
        errs.append(field.invalid(f"{path}.reason", reason, _REASON_MESSAGE))
    if len(reason) > REASON_SIZE_MAX:
        errs.append(field.too_long(f"{path}.reason", REASON_SIZE_MAX))
    if len(condition.get("message") or "") > MESSAGE_SIZE_MAX:
        errs.append(field.too_long(f"{path}.message", MESSAGE_SIZE_MAX))
    return errs
