"""Defaults, validation and printer columns shared by validating and mutating admission policies and by their bindings.

Upstream: pkg/apis/admissionregistration/validation.
"""

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column
from kubesim.api.kinds.parts.admission_rules import FAILURE_POLICIES, default_match, match_errors
from kubesim.api.kinds.parts.cells import field_cell
from kubesim.api.kinds.parts.checks import (
    enum_errors,
    enum_field_errors,
    joined_syntax_errors,
    missing_fields_errors,
    present_field_errors,
    required_field_errors,
    syntax_errors,
)
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import get_in, map_field
from kubesim.api.kinds.parts.label_selector import label_selector_errors
from kubesim.api.kinds.parts.metadata import metadata_errors
from kubesim.api.kinds.parts.policy_expressions import Environment, condition_errors, variable_errors
from kubesim.api.selectors import as_go_prints
from kubesim.types import Object

UNSET = "<unset>"
MUTATING_OPERATIONS = ("*", "CONNECT", "CREATE", "UPDATE")


def policy_errors(policy: Object, environment: Environment) -> list[FieldError]:
    """Validate the fields common to both policy kinds, and add the policy's variables to ``environment``."""
    spec = policy.get("spec") or {}
    errs = metadata_errors(policy, namespaced=False, allows_bare_finalizers=True)
    errs += enum_field_errors(spec, "spec", "failurePolicy", FAILURE_POLICIES)
    errs += present_field_errors(spec, "spec", "paramKind", _parameter_kind_errors)
    if spec.get("matchConstraints") is None:
        errs.append(field.required("spec.matchConstraints"))
    else:
        errs += match_errors(spec["matchConstraints"], "spec.matchConstraints")
        errs += missing_fields_errors(spec["matchConstraints"], "spec.matchConstraints", "resourceRules")
    conditions = spec.get("matchConditions") or ()
    errs += condition_errors(conditions, "spec.matchConditions", has_params=spec.get("paramKind") is not None)
    for index, variable in enumerate(spec.get("variables") or ()):
        errs += variable_errors(variable, environment, f"spec.variables[{index}]")
    return errs


def environment_of(policy: Object) -> Environment:
    """Return the CEL type environment in which a policy's expressions are checked."""
    spec = policy.get("spec") or {}
    return Environment(has_params=spec.get("paramKind") is not None, has_variables=bool(spec.get("variables")))


def _parameter_kind_errors(kind: Object, path: str) -> list[FieldError]:
    errs: list[FieldError] = []
    api_version = kind.get("apiVersion", "")
    name = kind.get("kind", "")
    at = f"{path}.apiVersion"
    group, _, version = api_version.rpartition("/")
    if not api_version:
        errs.append(field.required(at))
    elif "/" in group:
        errs.append(field.invalid(at, api_version, f"unexpected GroupVersion string: {api_version}"))
    else:
        if group:
            errs += joined_syntax_errors(group, at, names.check_dns_subdomain)
        if not version:
            errs.append(field.invalid(at, api_version, "version must be specified"))
        else:
            errs += joined_syntax_errors(version, at, names.check_dns_1035_label)
    if not name:
        errs.append(field.required(f"{path}.kind"))
    elif problems := names.check_dns_1035_label(name.lower()):
        errs.append(field.invalid(f"{path}.kind", name, f"may have mixed case, but should otherwise match: {','.join(problems)}"))
    return errs


def operation_errors(match: Object | None, path: str) -> list[FieldError]:
    """Return errors for rule operations that a mutating policy does not support."""
    rules = (match or {}).get("resourceRules") or ()
    operations = [operation for rule in rules for operation in rule.get("operations") or ()]
    return [
        field.not_supported(f"{path}.resourceRules.operations", operation, MUTATING_OPERATIONS)
        for operation in operations
        if operation not in MUTATING_OPERATIONS
    ]


def _kind_cell(policy: Object, now_ns: int) -> str:
    kind = get_in(policy, "spec", "paramKind")
    return f"{kind.get('apiVersion', '')}/{kind.get('kind', '')}" if kind else UNSET


PARAMETER_KIND = Column("ParamKind", _kind_cell)


def default_binding(binding: Object) -> Object:
    """Default a binding's ``matchResources``, if it has any."""
    return map_field(binding, "spec", lambda spec: map_field(spec, "matchResources", default_match))


def binding_errors(binding: Object) -> list[FieldError]:
    """Validate a binding, except for its ``validationActions``."""
    spec = binding.get("spec") or {}
    errs = metadata_errors(binding, namespaced=False, allows_bare_finalizers=True)
    errs += required_field_errors(spec, "spec", "policyName", names.check_dns_subdomain)
    errs += present_field_errors(spec, "spec", "paramRef", _reference_errors)
    return errs + present_field_errors(spec, "spec", "matchResources", match_errors)


def _reference_errors(reference: Object, path: str) -> list[FieldError]:
    name = reference.get("name", "")
    selector = reference.get("selector")
    action = reference.get("parameterNotFoundAction")
    errs = syntax_errors(name, f"{path}.name", names.check_path_segment)
    exclusive_message = "name and selector are mutually exclusive"
    if name and selector is not None:
        errs.append(field.forbidden(f"{path}.name", exclusive_message))
    errs += label_selector_errors(selector, f"{path}.selector")
    if name and selector is not None:
        errs.append(field.forbidden(f"{path}.selector", exclusive_message))
    if not name and selector is None:
        errs.append(field.required(path, "one of name or selector must be specified"))
    return errs + enum_errors(action, f"{path}.parameterNotFoundAction", ("Deny", "Allow"), is_required=True)


def _parameter_cell(binding: Object, now_ns: int) -> str:
    reference = get_in(binding, "spec", "paramRef") or {}
    if reference.get("name"):
        return f"{reference.get('namespace') or '*'}/{reference['name']}"
    return UNSET if reference.get("selector") is None else as_go_prints(reference["selector"])


BINDING_COLUMNS = (
    NAME,
    Column("PolicyName", field_cell("spec", "policyName")),
    Column("ParamRef", _parameter_cell),
    AGE,
)
