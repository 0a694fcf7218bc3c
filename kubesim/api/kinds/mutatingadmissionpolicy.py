"""The MutatingAdmissionPolicy kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/apis/admissionregistration/validation and its defaults.
"""

from collections.abc import Sequence

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import WITHOUT_CHANGES, Column, Strategy
from kubesim.api.kinds.parts.admission_policies import PARAMETER_KIND, environment_of, operation_errors, policy_errors
from kubesim.api.kinds.parts.admission_rules import REINVOCATION_POLICIES, default_policy_spec
from kubesim.api.kinds.parts.cells import length_cell
from kubesim.api.kinds.parts.checks import enum_errors, enum_field_errors, missing_fields_errors
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import map_spec, with_defaults
from kubesim.api.kinds.parts.policy_expressions import APPLY_CONFIGURATION_TYPE, JSON_PATCH_LIST_TYPE, Environment, mutation_errors
from kubesim.types import Object

# patchType -> (the field that holds the expression, the CEL type that the expression must have)
_PATCH_TYPES = {"ApplyConfiguration": ("applyConfiguration", APPLY_CONFIGURATION_TYPE), "JSONPatch": ("jsonPatch", JSON_PATCH_LIST_TYPE)}


def _default(policy: Object) -> Object:
    return map_spec(policy, lambda spec: default_policy_spec(with_defaults(spec, {"reinvocationPolicy": "Never"})))


def _validate(policy: Object) -> Sequence[FieldError]:
    spec = policy.get("spec") or {}
    environment = environment_of(policy)  # the CEL environment in which the policy's expressions are checked
    errs = policy_errors(policy, environment)
    errs += operation_errors(spec.get("matchConstraints"), "spec.matchConstraints")  # a mutating policy supports only some operations
    errs += missing_fields_errors(spec, "spec", "mutations", detail="mutations must contain at least one item")
    for index, mutation in enumerate(spec.get("mutations") or ()):
        errs += _mutation_entry_errors(mutation, environment, f"spec.mutations[{index}]")
    return errs + enum_field_errors(spec, "spec", "reinvocationPolicy", REINVOCATION_POLICIES, is_required=True)


def _mutation_entry_errors(mutation: Object, environment: Environment, path: str) -> list[FieldError]:
    """Validate an entry of ``spec.mutations``. The imported ``mutation_errors`` checks only its CEL expression."""
    type_ = mutation.get("patchType", "")
    if type_ not in _PATCH_TYPES:
        return enum_errors(type_, f"{path}.patchType", tuple(_PATCH_TYPES), is_required=True)
    name, result_type = _PATCH_TYPES[type_]
    if mutation.get(name) is None:
        errs = [field.required(f"{path}.{name}", f"must be specified when patchType is {type_}")]
    else:
        errs = mutation_errors(mutation[name].get("expression") or "", environment, f"{path}.{name}.expression", result_type)
    for other, _ in _PATCH_TYPES.values():
        if other != name and mutation.get(other) is not None:
            error_value = f"{{{other}}}"  # the field's name in braces, such as "{jsonPatch}"
            errs.append(field.invalid(f"{path}.{other}", error_value, f"must not be specified when patchType is {type_}"))
    return errs


STRATEGY = Strategy(
    update_error_order=WITHOUT_CHANGES,
    default=_default,
    validate=_validate,
    columns=(NAME, Column("Mutations", length_cell("spec", "mutations"), "integer"), PARAMETER_KIND, AGE),
    allow_unconditional_update=False,
)
