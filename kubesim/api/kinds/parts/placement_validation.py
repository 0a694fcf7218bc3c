"""Validation of where a Pod may run: affinity, tolerations, topology spread, scheduling gates.

Upstream: validateAffinity, ValidateTolerations, validateTopologySpreadConstraints in pkg/apis/core/validation/validation.go.
"""

from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import (
    duplicate_errors,
    each_item_errors,
    enum_errors,
    enum_field_errors,
    items_with_paths,
    missing_fields_errors,
    syntax_errors,
)
from kubesim.api.kinds.parts.label_keys import label_key_errors
from kubesim.api.kinds.parts.label_selector import expression_errors, label_selector_errors
from kubesim.types import Object

EFFECTS = ("NoSchedule", "PreferNoSchedule", "NoExecute")
_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
_PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
_WEIGHT_MESSAGE = "must be in the range 1-100"
_WHEN_UNSATISFIABLE = ("DoNotSchedule", "ScheduleAnyway")
_NODE_INCLUSION_POLICIES = ("Honor", "Ignore")


def affinity_errors(affinity: Object | None, path: str) -> list[FieldError]:
    """Validate node affinity, Pod affinity and Pod anti-affinity."""
    if not affinity:
        return []
    errs: list[FieldError] = []
    if node := affinity.get("nodeAffinity"):
        errs += _node_affinity_errors(node, f"{path}.nodeAffinity")
    for name in ("podAffinity", "podAntiAffinity"):
        if pod := affinity.get(name):
            errs += _pod_affinity_errors(pod, f"{path}.{name}")
    return errs


def _node_affinity_errors(affinity: Object, path: str) -> list[FieldError]:
    errs: list[FieldError] = []
    required = affinity.get(_REQUIRED)
    if required is not None:
        errs += node_selector_errors(required, f"{path}.{_REQUIRED}")
    for term, at in items_with_paths(affinity.get(_PREFERRED), f"{path}.{_PREFERRED}"):
        if not 1 <= term.get("weight", 0) <= 100:
            errs.append(field.invalid(f"{at}.weight", term.get("weight", 0), _WEIGHT_MESSAGE))
        errs += _node_term_errors(term.get("preference") or {}, f"{at}.preference", is_required=False)
    return errs


def node_selector_errors(selector: Object, path: str) -> list[FieldError]:
    """Validate a NodeSelector, which must have at least one term."""
    terms = selector.get("nodeSelectorTerms") or ()
    if not terms:
        return [field.required(f"{path}.nodeSelectorTerms", "must have at least one node selector term")]
    return each_item_errors(terms, f"{path}.nodeSelectorTerms", _node_term_errors)


def _node_term_errors(term: Object, path: str, *, is_required: bool = True) -> list[FieldError]:
    """Validate a node selector term. Invalid label values are errors in a required term, but not in a preferred one."""
    errs: list[FieldError] = []
    for expression, at in items_with_paths(term.get("matchExpressions"), f"{path}.matchExpressions"):
        errs += _node_expression_errors(expression, at)
        if is_required:
            errs += each_item_errors(expression.get("values"), f"{at}.values", syntax_errors, names.check_label_value)
    return errs + each_item_errors(term.get("matchFields"), f"{path}.matchFields", _node_field_errors)


def _node_expression_errors(expression: Object, path: str) -> list[FieldError]:
    """Validate an expression of a node selector, which has the operators of a label selector, and Gt and Lt."""
    if expression.get("operator") not in ("Gt", "Lt"):
        return expression_errors(expression, path, allow_invalid_values=True)
    errs = []
    if len(expression.get("values") or ()) != 1:
        errs.append(field.required(f"{path}.values", "must be specified single value when `operator` is 'Lt' or 'Gt'"))
    return errs + syntax_errors(expression.get("key", ""), f"{path}.key", names.check_qualified_name)


def _node_field_errors(expression: Object, path: str) -> list[FieldError]:
    operator, values = expression.get("operator", ""), expression.get("values") or ()
    errs: list[FieldError] = []
    if operator not in ("In", "NotIn"):
        errs.append(field.invalid(f"{path}.operator", operator, "not a valid selector operator"))
    elif len(values) != 1:
        errs.append(field.required(f"{path}.values", "must be only one value when `operator` is 'In' or 'NotIn' for node field selector"))
    if expression.get("key") != "metadata.name":
        errs.append(field.invalid(f"{path}.key", expression.get("key", ""), "not a valid field selector key"))
        return errs
    return errs + each_item_errors(values, f"{path}.values", syntax_errors, names.check_dns_subdomain)


def _pod_affinity_errors(affinity: Object, path: str) -> list[FieldError]:
    errs = each_item_errors(affinity.get(_REQUIRED), f"{path}.{_REQUIRED}", _pod_term_errors)
    for weighted, at in items_with_paths(affinity.get(_PREFERRED), f"{path}.{_PREFERRED}"):
        if not 1 <= weighted.get("weight", 0) <= 100:
            errs.append(field.invalid(f"{at}.weight", weighted.get("weight", 0), _WEIGHT_MESSAGE))
        errs += _pod_term_errors(weighted.get("podAffinityTerm") or {}, f"{at}.podAffinityTerm")
    return errs


def _pod_term_errors(term: Object, path: str) -> list[FieldError]:
    errs = label_selector_errors(term.get("labelSelector"), f"{path}.labelSelector")
    errs += label_selector_errors(term.get("namespaceSelector"), f"{path}.namespaceSelector")
    for namespace in term.get("namespaces") or ():
        errs += syntax_errors(namespace, f"{path}.namespace", names.check_dns_label)
    errs += label_key_errors(term, path)
    key = term.get("topologyKey", "")
    if not key:
        errs.append(field.required(f"{path}.topologyKey", "can not be empty"))
    return errs + syntax_errors(key, f"{path}.topologyKey", names.check_qualified_name)


def toleration_errors(tolerations: Sequence[Object], path: str) -> list[FieldError]:
    return each_item_errors(tolerations, path, _toleration_errors)


def _toleration_errors(toleration: Object, path: str) -> list[FieldError]:
    key = toleration.get("key", "")
    operator = toleration.get("operator") or ""
    value = toleration.get("value") or ""
    effect = toleration.get("effect") or ""
    errs = syntax_errors(key, f"{path}.key", names.check_qualified_name) if key else []
    if not key and operator != "Exists":
        detail = 'operator must be Exists when `key` is empty, which means "match all values and all keys"'
        errs.append(field.invalid(f"{path}.operator", operator, detail))
    if toleration.get("tolerationSeconds") is not None and effect != "NoExecute":
        errs.append(field.invalid(f"{path}.effect", effect, "effect must be 'NoExecute' when `tolerationSeconds` is set"))
    if operator in ("Equal", ""):
        errs += syntax_errors(value, f"{path}.operator", names.check_label_value)
    elif operator == "Exists":
        if value:
            errs.append(field.invalid(f"{path}.operator", value, "value must be empty when `operator` is 'Exists'"))
    else:
        errs.append(field.not_supported(f"{path}.operator", operator, ("Equal", "Exists")))
    return errs + enum_errors(effect or None, f"{path}.effect", EFFECTS)


def spread_errors(constraints: Sequence[Object], path: str) -> list[FieldError]:
    """Validate topology spread constraints."""
    errs: list[FieldError] = []
    for index, constraint in enumerate(constraints):
        at = f"{path}[{index}]"
        errs += _constraint_errors(constraint, at)
        pair = (constraint.get("topologyKey"), constraint.get("whenUnsatisfiable"))
        if pair in [(other.get("topologyKey"), other.get("whenUnsatisfiable")) for other in constraints[index + 1 :]]:
            errs.append(field.duplicate(f"{at}.{{topologyKey, whenUnsatisfiable}}", f"{{{pair[0]}, {pair[1]}}}"))
        errs += label_key_errors(constraint, at) + label_selector_errors(constraint.get("labelSelector"), f"{at}.labelSelector")
    return errs


def _constraint_errors(constraint: Object, path: str) -> list[FieldError]:
    errs: list[FieldError] = []
    skew = constraint.get("maxSkew", 0)
    domains = constraint.get("minDomains")
    when = constraint.get("whenUnsatisfiable", "")
    if skew <= 0:
        errs.append(field.invalid(f"{path}.maxSkew", skew, "must be greater than zero"))
    errs += missing_fields_errors(constraint, path, "topologyKey", detail="can not be empty")
    if when not in _WHEN_UNSATISFIABLE:
        errs.append(field.not_supported(f"{path}.whenUnsatisfiable", when, _WHEN_UNSATISFIABLE))
    if domains is not None:
        if domains <= 0:
            errs.append(field.invalid(f"{path}.minDomains", domains, "must be greater than zero"))
        if when != "DoNotSchedule":
            detail = f"can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {when}"
            errs.append(field.invalid(f"{path}.minDomains", domains, detail))
    for name in ("nodeAffinityPolicy", "nodeTaintsPolicy"):
        errs += enum_field_errors(constraint, path, name, _NODE_INCLUSION_POLICIES)
    return errs


def scheduling_gate_errors(gates: Sequence[Object], path: str) -> list[FieldError]:
    """Validate that the scheduling gates have unique, qualified names."""
    errs: list[FieldError] = []
    seen: set[str] = set()
    for index, gate in enumerate(gates):
        name = gate.get("name", "")
        errs += syntax_errors(name, f"{path}[{index}]", names.check_qualified_name)
        errs += duplicate_errors(name, f"{path}[{index}]", seen)
    return errs
