"""The ValidatingAdmissionPolicyBinding kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY``
from here.

Upstream: pkg/apis/admissionregistration/validation/validation.go and its defaults.
"""

from collections.abc import Sequence

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import WITHOUT_CHANGES, Strategy
from kubesim.api.kinds.parts.admission_policies import BINDING_COLUMNS, binding_errors, default_binding
from kubesim.api.kinds.parts.checks import enum_errors
from kubesim.api.kinds.parts.copy_on_write import get_in
from kubesim.types import Object


def _validate(binding: Object) -> Sequence[FieldError]:
    errs = binding_errors(binding)
    actions = get_in(binding, "spec", "validationActions") or []
    for index, action in enumerate(actions):
        errs += enum_errors(action, f"spec.validationActions[{index}]", ("Audit", "Deny", "Warn"))
        if action in actions[:index]:
            errs.append(field.duplicate(f"spec.validationActions[{index}]", action))
    if "Deny" in actions and "Warn" in actions:
        explanation = "repeating the same validation failure information in the API response and headers serves no purpose"
        detail = f"must not contain both Deny and Warn ({explanation})"
        errs.append(field.invalid("spec.validationActions", actions, detail))
    if not actions:
        errs.append(field.required("spec.validationActions", "at least one validation action is required"))
    return errs


STRATEGY = Strategy(
    update_error_order=WITHOUT_CHANGES,
    default=default_binding,
    validate=_validate,
    columns=BINDING_COLUMNS,
    allow_unconditional_update=False,
)
