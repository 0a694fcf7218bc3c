"""The ValidatingAdmissionPolicy kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/apis/admissionregistration/validation and its defaults.
"""

from collections.abc import Sequence

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import WITHOUT_CHANGES, Column, Strategy
from kubesim.api.kinds.parts.admission_policies import PARAMETER_KIND, environment_of, policy_errors
from kubesim.api.kinds.parts.admission_rules import default_policy_spec
from kubesim.api.kinds.parts.cells import length_cell
from kubesim.api.kinds.parts.checks import items_with_paths
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.condition_list import condition_list_errors
from kubesim.api.kinds.parts.copy_on_write import get_in, keep_all_but_status_and_reset_metadata, keep_status, on_spec, without_status
from kubesim.api.kinds.parts.metadata import metadata_update_errors
from kubesim.api.kinds.parts.policy_expressions import annotation_errors, validation_errors
from kubesim.types import Object

ANNOTATIONS_MAX = 20
_EMPTY_POLICY_MESSAGE = "validations or auditAnnotations must contain at least one item"


def _validate(policy: Object) -> Sequence[FieldError]:
    spec = policy.get("spec") or {}
    environment = environment_of(policy)  # the CEL environment in which its expressions are checked
    errs = policy_errors(policy, environment)
    validations, annotations = spec.get("validations") or (), spec.get("auditAnnotations") or ()
    if not validations and not annotations:
        return [*errs, *(field.required(f"spec.{name}", _EMPTY_POLICY_MESSAGE) for name in ("validations", "auditAnnotations"))]
    for index, validation in enumerate(validations):
        errs += validation_errors(validation, environment, f"spec.validations[{index}]")
    if len(annotations) > ANNOTATIONS_MAX:
        errs.append(field.invalid("spec.auditAnnotations", annotations, f"must not have more than {ANNOTATIONS_MAX} auditAnnotations"))
    keys = [annotation.get("key") for annotation in annotations]
    for index, annotation in enumerate(annotations):
        at = f"spec.auditAnnotations[{index}]"
        errs += annotation_errors(annotation, policy["metadata"].get("name", ""), environment, at)
        if keys[index] in keys[:index]:
            errs.append(field.duplicate(f"{at}.key", keys[index]))
    return errs


def _validate_status(new: Object, old: Object) -> Sequence[FieldError]:
    status = new.get("status") or {}
    errs = metadata_update_errors(new, old)
    warnings = get_in(status, "typeChecking", "expressionWarnings")
    for warning, path in items_with_paths(warnings, "status.typeChecking.expressionWarnings"):
        errs += [field.required(f"{path}.{name}") for name in ("warning", "fieldRef") if not warning.get(name, "").strip()]
    return errs + condition_list_errors(status.get("conditions") or (), "status.conditions")


STRATEGY = Strategy(
    update_error_order=WITHOUT_CHANGES,
    prepare_create=without_status,
    prepare_update=keep_status,
    prepare_status=keep_all_but_status_and_reset_metadata,
    validate_status=_validate_status,
    default=on_spec(default_policy_spec),
    validate=_validate,
    columns=(NAME, Column("Validations", length_cell("spec", "validations"), "integer"), PARAMETER_KIND, AGE),
    allow_unconditional_update=False,
)
