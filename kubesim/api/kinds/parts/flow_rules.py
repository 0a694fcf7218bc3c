"""Validation of FlowSchema rules: subjects, resource rules and non-resource rules.

Upstream: pkg/apis/flowcontrol/validation/validation.go.
"""

from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import required_text_errors, text_errors
from kubesim.api.kinds.parts.shape import get_in
from kubesim.types import Object

VERBS = ("create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch")
_SUBJECTS = {"ServiceAccount": "serviceAccount", "User": "user", "Group": "group"}
_NAMESPACE = "each member of this list must be '*' or a DNS-1123 label; "


def flow_rule_errors(rule: Object, path: str) -> list[FieldError]:
    """Validate the subjects, resource rules and non-resource rules of one rule."""
    subjects, resources, others = (rule.get(name) or () for name in ("subjects", "resourceRules", "nonResourceRules"))
    wrong = [error for index, subject in enumerate(subjects) for error in _subject_errors(subject, f"{path}.subjects[{index}]")]
    if not subjects:
        wrong.append(field.required(f"{path}.subjects", "subjects must contain at least one value"))
    if not resources and not others:
        wrong.append(field.required(path, "at least one of resourceRules and nonResourceRules has to be non-empty"))
    for index, resource in enumerate(resources):
        wrong += _resource_errors(resource, f"{path}.resourceRules[{index}]")
    for index, other in enumerate(others):
        wrong += _url_rule_errors(other, f"{path}.nonResourceRules[{index}]")
    return wrong


def condition_type_errors(new: Object, old: Object) -> list[FieldError]:
    """Each status condition must have a unique, non-empty type."""
    types = [condition.get("type") or "" for condition in get_in(new, "status", "conditions") or ()]
    wrong: list[FieldError] = []
    for index, type_ in enumerate(types):
        at = f"status.conditions[{index}].type"
        wrong += [field.duplicate(at, type_)] if type_ in types[:index] else []
        wrong += [] if type_ else [field.required(at)]
    return wrong


def _subject_errors(subject: Object, path: str) -> list[FieldError]:
    kind = subject.get("kind", "")
    if kind not in _SUBJECTS:
        return [field.not_supported(f"{path}.kind", kind, sorted(_SUBJECTS))]
    name, given = _SUBJECTS[kind], subject.get(_SUBJECTS[kind])
    at = f"{path}.{name}"
    if given is None:
        wrong = [field.required(at, f"{name} is required when subject kind is '{kind}'")]
    elif kind != "ServiceAccount":
        wrong = [] if given.get("name") else [field.required(f"{at}.name")]
    else:
        wrong = [] if given.get("name") == "*" else required_text_errors(given.get("name"), f"{at}.name", names.check_dns_subdomain)
        if given.get("namespace"):
            wrong += text_errors(given["namespace"], f"{at}.namespace", names.check_dns_label)
        else:
            wrong.append(field.required(f"{at}.namespace", "must specify namespace for service account"))
    for other, part in _SUBJECTS.items():
        if other != kind and subject.get(part) is not None:
            wrong.append(field.forbidden(f"{path}.{part}", f"{part} is forbidden when subject kind is not '{other}'"))
    return wrong


def _list_errors(values: Sequence[str], path: str, when_empty: str, what: str) -> list[FieldError]:
    """The list must not be empty, and a wildcard must be its only entry."""
    if not values:
        return [field.required(path, when_empty)]
    return [field.invalid(path, values, f"if '*' is present, must not specify other {what}")] if "*" in values and len(values) > 1 else []


def _verb_errors(rule: Object, path: str) -> list[FieldError]:
    verbs = rule.get("verbs") or []
    wrong = _list_errors(verbs, f"{path}.verbs", "verbs must contain at least one value", "verbs")
    if "*" not in verbs and any(verb not in VERBS for verb in verbs):
        wrong.append(field.not_supported(f"{path}.verbs", verbs, VERBS))
    return wrong


def _resource_errors(rule: Object, path: str) -> list[FieldError]:
    wrong = _verb_errors(rule, path)
    missing = "resource rules must supply at least one"
    wrong += _list_errors(rule.get("apiGroups") or [], f"{path}.apiGroups", f"{missing} api group", "api groups")
    wrong += _list_errors(rule.get("resources") or [], f"{path}.resources", f"{missing} resource", "resources")
    namespaces, at = rule.get("namespaces") or [], f"{path}.namespaces"
    if namespaces or not rule.get("clusterScope"):
        why = "resource rules that are not cluster scoped must supply at least one namespace"
        wrong += _list_errors(namespaces, at, why, "namespaces")
    for index, name in enumerate(namespaces if "*" not in namespaces else ()):
        wrong += [field.invalid(f"{at}[{index}]", name, _NAMESPACE + message) for message in names.check_dns_label(name)]
    return wrong


def _url_rule_errors(rule: Object, path: str) -> list[FieldError]:
    urls, at = rule.get("nonResourceURLs") or [], f"{path}.nonResourceURLs"
    wrong = _verb_errors(rule, path) + _list_errors(urls, at, "nonResourceURLs must contain at least one value", "non-resource URLs")
    for index, url in enumerate(urls if "*" not in urls else ()):
        if problem := _url_problem(url):
            wrong.append(field.invalid(f"{at}[{index}]", url, problem))
    return wrong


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
