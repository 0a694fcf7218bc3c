"""Validation of FlowSchema rules: subjects, resource rules and non-resource rules.

Upstream: pkg/apis/flowcontrol/validation/validation.go.
"""

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import (
    each_item_errors,
    required_field_errors,
    wildcard_list_errors,
)
from kubesim.api.kinds.parts.copy_on_write import get_in
from kubesim.types import Object

VERBS = ("create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch")
_SUBJECT_FIELD_BY_KIND = {"ServiceAccount": "serviceAccount", "User": "user", "Group": "group"}
_NAMESPACE_MESSAGE_PREFIX = "each member of this list must be '*' or a DNS-1123 label; "


def flow_rule_errors(rule: Object, path: str) -> list[FieldError]:
    """Validate the subjects, resource rules and non-resource rules of one rule."""
    subjects, resources, url_rules = (rule.get(name) or () for name in ("subjects", "resourceRules", "nonResourceRules"))
    errs = each_item_errors(subjects, f"{path}.subjects", _subject_errors)
    if not subjects:
        errs.append(field.required(f"{path}.subjects", "subjects must contain at least one value"))
    if not resources and not url_rules:
        errs.append(field.required(path, "at least one of resourceRules and nonResourceRules has to be non-empty"))
    errs += each_item_errors(resources, f"{path}.resourceRules", _resource_errors)
    return errs + each_item_errors(url_rules, f"{path}.nonResourceRules", _url_rule_errors)


def condition_type_errors(new: Object, old: Object) -> list[FieldError]:
    """Validate that each status condition has a unique, non-empty type."""
    types = [condition.get("type") or "" for condition in get_in(new, "status", "conditions") or ()]
    errs: list[FieldError] = []
    for index, type_ in enumerate(types):
        at = f"status.conditions[{index}].type"
        if type_ in types[:index]:
            errs.append(field.duplicate(at, type_))
        if not type_:
            errs.append(field.required(at))
    return errs


def _subject_errors(subject: Object, path: str) -> list[FieldError]:
    kind = subject.get("kind", "")
    if kind not in _SUBJECT_FIELD_BY_KIND:
        return [field.not_supported(f"{path}.kind", kind, sorted(_SUBJECT_FIELD_BY_KIND))]
    name, details = _SUBJECT_FIELD_BY_KIND[kind], subject.get(_SUBJECT_FIELD_BY_KIND[kind])
    at = f"{path}.{name}"
    if details is None:
        errs = [field.required(at, f"{name} is required when subject kind is '{kind}'")]
    elif kind != "ServiceAccount":
        errs = [] if details.get("name") else [field.required(f"{at}.name")]
    else:
        errs = [] if details.get("name") == "*" else required_field_errors(details, at, "name", names.check_dns_subdomain)
        errs += required_field_errors(details, at, "namespace", names.check_dns_label, "must specify namespace for service account")
    for other_kind, other_field in _SUBJECT_FIELD_BY_KIND.items():
        if other_kind != kind and subject.get(other_field) is not None:
            errs.append(field.forbidden(f"{path}.{other_field}", f"{other_field} is forbidden when subject kind is not '{other_kind}'"))
    return errs


def _verb_errors(rule: Object, path: str) -> list[FieldError]:
    verbs = rule.get("verbs") or []
    errs = wildcard_list_errors(verbs, f"{path}.verbs", "verbs", "verbs must contain at least one value")
    if "*" not in verbs and any(verb not in VERBS for verb in verbs):
        errs.append(field.not_supported(f"{path}.verbs", verbs, VERBS))
    return errs


def _resource_errors(rule: Object, path: str) -> list[FieldError]:
    errs = _verb_errors(rule, path)
    missing = "resource rules must supply at least one"
    errs += wildcard_list_errors(rule.get("apiGroups") or [], f"{path}.apiGroups", "api groups", f"{missing} api group")
    errs += wildcard_list_errors(rule.get("resources") or [], f"{path}.resources", "resources", f"{missing} resource")
    namespaces = rule.get("namespaces") or []
    at = f"{path}.namespaces"
    if namespaces or not rule.get("clusterScope"):
        detail = "resource rules that are not cluster scoped must supply at least one namespace"
        errs += wildcard_list_errors(namespaces, at, "namespaces", detail)
    if "*" in namespaces:
        return errs
    for index, name in enumerate(namespaces):
        errs += [field.invalid(f"{at}[{index}]", name, _NAMESPACE_MESSAGE_PREFIX + message) for message in names.check_dns_label(name)]
    return errs


def _url_rule_errors(rule: Object, path: str) -> list[FieldError]:
    urls = rule.get("nonResourceURLs") or []
    at = f"{path}.nonResourceURLs"
    errs = _verb_errors(rule, path) + wildcard_list_errors(urls, at, "non-resource URLs", "nonResourceURLs must contain at least one value")
    if "*" in urls:
        return errs
    for index, url in enumerate(urls):
        if problem := _url_problem(url):
            errs.append(field.invalid(f"{at}[{index}]", url, problem))
    return errs


def _url_problem(url: str) -> str:
    if not url:
        return "must not be empty"
    if not url.startswith("/"):
        return "must start with slash"
    if " " in url:
        return "must not contain white-space"
    if "//" in url:
        return "must not contain double slash"
    return "wildcard can only do suffix matching" if "*" in url.removesuffix("/*") else ""
