"""MutatingAdmissionPolicy. Upstream: pkg/apis/admissionregistration/validation and its defaults."""

from collections.abc import Sequence

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, Kind
from kubesim.api.kinds.parts.admission_policies import PARAMETER_KIND, environment_of, operation_errors, policy_errors
from kubesim.api.kinds.parts.admission_rules import REINVOCATION_POLICIES, default_policy_spec
from kubesim.api.kinds.parts.cells import size
from kubesim.api.kinds.parts.checks import choice_errors
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.metadata import metadata_update_errors
from kubesim.api.kinds.parts.policy_expressions import APPLIED, PATCHES, Environment, mutation_errors
from kubesim.api.kinds.parts.shape import changed_spec, fill
from kubesim.types import Object

_PATCHES = {"ApplyConfiguration": ("applyConfiguration", APPLIED), "JSONPatch": ("jsonPatch", PATCHES)}


def _default(policy: Object) -> Object:
    return changed_spec(policy, lambda spec: default_policy_spec(fill(spec, {"reinvocationPolicy": "Never"})))


def _validate(policy: Object) -> Sequence[FieldError]:
    spec, environment = policy.get("spec") or {}, environment_of(policy)
    wrong = policy_errors(policy, environment)
    wrong += operation_errors(spec.get("matchConstraints"), "spec.matchConstraints")
    if not spec.get("mutations"):
        wrong.append(field.required("spec.mutations", "mutations must contain at least one item"))
    for index, mutation in enumerate(spec.get("mutations") or ()):
        wrong += _mutation_errors(mutation, environment, f"spec.mutations[{index}]")
    return wrong + choice_errors(spec.get("reinvocationPolicy"), "spec.reinvocationPolicy", REINVOCATION_POLICIES, is_required=True)


def _mutation_errors(mutation: Object, environment: Environment, path: str) -> list[FieldError]:
    type_ = mutation.get("patchType", "")
    if type_ not in _PATCHES:
        return choice_errors(type_, f"{path}.patchType", tuple(_PATCHES), is_required=True)
    name, result = _PATCHES[type_]
    if mutation.get(name) is None:
        wrong = [field.required(f"{path}.{name}", f"must be specified when patchType is {type_}")]
    else:
        wrong = mutation_errors(mutation[name].get("expression") or "", environment, f"{path}.{name}.expression", result)
    for other, _ in _PATCHES.values():
        if other != name and mutation.get(other) is not None:
            wrong.append(field.invalid(f"{path}.{other}", f"{{{other}}}", f"must not be specified when patchType is {type_}"))
    return wrong


KIND = Kind(
    update_order="MS",
    group="admissionregistration.k8s.io",
    version="v1",
    kind="MutatingAdmissionPolicy",
    plural="mutatingadmissionpolicies",
    namespaced=False,
    categories=("api-extensions",),
    schema="io.k8s.api.admissionregistration.v1.MutatingAdmissionPolicy",
    default=_default,
    validate=_validate,
    validate_update=metadata_update_errors,
    columns=(NAME, Column("Mutations", "integer", size("spec", "mutations")), PARAMETER_KIND, AGE),
    allow_unconditional_update=False,
)
