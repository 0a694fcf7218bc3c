"""What validating and mutating admission policies share, and their bindings. Upstream: pkg/apis/admissionregistration/validation."""


from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column
from kubesim.api.kinds.parts.admission_rules import FAILURE_POLICIES, default_match, match_errors
from kubesim.api.kinds.parts.cells import at
from kubesim.api.kinds.parts.checks import choice_errors, required_text_errors, text_errors
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.label_selector import label_selector_errors
from kubesim.api.kinds.parts.metadata import metadata_errors
from kubesim.api.kinds.parts.policy_expressions import Environment, condition_errors, variable_errors
from kubesim.api.kinds.parts.shape import change, get_in
from kubesim.api.selectors import as_go_prints
from kubesim.types import Object

UNSET = "<unset>"
MUTABLE = ("*", "CONNECT", "CREATE", "UPDATE")


def policy_errors(policy: Object, environment: Environment) -> list[FieldError]:
    """Validate the fields common to both policy kinds, and add the policy's variables to ``environment``."""
    spec = policy.get("spec") or {}
    wrong = metadata_errors(policy, namespaced=False)
    wrong += choice_errors(spec.get("failurePolicy"), "spec.failurePolicy", FAILURE_POLICIES)
    if spec.get("paramKind") is not None:
        wrong += _parameter_kind_errors(spec["paramKind"], "spec.paramKind")
    if spec.get("matchConstraints") is None:
        wrong.append(field.required("spec.matchConstraints"))
    else:
        wrong += match_errors(spec["matchConstraints"], "spec.matchConstraints")
        if not spec["matchConstraints"].get("resourceRules"):
            wrong.append(field.required("spec.matchConstraints.resourceRules"))
    conditions = spec.get("matchConditions") or ()
    wrong += condition_errors(conditions, "spec.matchConditions", has_params=spec.get("paramKind") is not None)
    for index, variable in enumerate(spec.get("variables") or ()):
        wrong += variable_errors(variable, environment, f"spec.variables[{index}]")
    return wrong


def environment_of(policy: Object) -> Environment:
    """The CEL environment of a policy's expressions."""
    spec = policy.get("spec") or {}
    return Environment(spec.get("paramKind") is not None, has_variables=bool(spec.get("variables")))


def _parameter_kind_errors(kind: Object, path: str) -> list[FieldError]:
    wrong: list[FieldError] = []
    text, name, at = kind.get("apiVersion", ""), kind.get("kind", ""), f"{path}.apiVersion"
    group, _, version = text.rpartition("/")
    if not text:
        wrong.append(field.required(at))
    elif "/" in group:
        wrong.append(field.invalid(at, text, f"unexpected GroupVersion string: {text}"))
    else:
        if group and (problems := names.check_dns_subdomain(group)):
            wrong.append(field.invalid(at, group, ",".join(problems)))
        if not version:
            wrong.append(field.invalid(at, text, "version must be specified"))
        elif problems := names.check_dns_1035_label(version):
            wrong.append(field.invalid(at, version, ",".join(problems)))
    if not name:
        wrong.append(field.required(f"{path}.kind"))
    elif problems := names.check_dns_1035_label(name.lower()):
        wrong.append(field.invalid(f"{path}.kind", name, f"may have mixed case, but should otherwise match: {','.join(problems)}"))
    return wrong


def operation_errors(match: Object | None, path: str) -> list[FieldError]:
    """Errors for rule operations that a mutating policy does not support."""
    rules = (match or {}).get("resourceRules") or ()
    operations = [operation for rule in rules for operation in rule.get("operations") or ()]
    return [
        field.not_supported(f"{path}.resourceRules.operations", operation, MUTABLE) for operation in operations if operation not in MUTABLE
    ]


def _kind_cell(policy: Object, now_ns: int) -> str:
    kind = get_in(policy, "spec", "paramKind")
    return f"{kind.get('apiVersion', '')}/{kind.get('kind', '')}" if kind else UNSET


PARAMETER_KIND = Column("ParamKind", "string", _kind_cell)


def default_binding(binding: Object) -> Object:
    """Default a binding's ``matchResources``, if it has any."""
    return change(binding, "spec", lambda spec: change(spec, "matchResources", default_match))


def binding_errors(binding: Object) -> list[FieldError]:
    """Validate a binding, except for its ``validationActions``."""
    spec = binding.get("spec") or {}
    wrong = metadata_errors(binding, namespaced=False)
    wrong += required_text_errors(spec.get("policyName"), "spec.policyName", names.check_dns_subdomain)
    if spec.get("paramRef") is not None:
        wrong += _reference_errors(spec["paramRef"], "spec.paramRef")
    return wrong if spec.get("matchResources") is None else wrong + match_errors(spec["matchResources"], "spec.matchResources")


def _reference_errors(reference: Object, path: str) -> list[FieldError]:
    name, selector, action = reference.get("name", ""), reference.get("selector"), reference.get("parameterNotFoundAction")
    wrong = text_errors(name, f"{path}.name", names.check_path_segment)
    both = "name and selector are mutually exclusive"
    if name and selector is not None:
        wrong.append(field.forbidden(f"{path}.name", both))
    wrong += label_selector_errors(selector, f"{path}.selector")
    if name and selector is not None:
        wrong.append(field.forbidden(f"{path}.selector", both))
    if not name and selector is None:
        wrong.append(field.required(path, "one of name or selector must be specified"))
    return wrong + choice_errors(action, f"{path}.parameterNotFoundAction", ("Deny", "Allow"), is_required=True)


def _parameter_cell(binding: Object, now_ns: int) -> str:
    reference = get_in(binding, "spec", "paramRef") or {}
    if reference.get("name"):
        return f"{reference.get('namespace') or '*'}/{reference['name']}"
    return UNSET if reference.get("selector") is None else as_go_prints(reference["selector"])


BINDING_COLUMNS = (NAME, Column("PolicyName", "string", at("spec", "policyName")), Column("ParamRef", "string", _parameter_cell), AGE)
