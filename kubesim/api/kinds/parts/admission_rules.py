"""What webhook configurations and admission policies share: rules of resources, selectors. Upstream: pkg/apis/admissionregistration."""

from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import choice_errors, text_errors
from kubesim.api.kinds.parts.label_selector import label_selector_errors
from kubesim.api.kinds.parts.policy_expressions import condition_errors
from kubesim.api.kinds.parts.shape import change, change_each, fill
from kubesim.api.kinds.parts.webhook_clients import client_errors
from kubesim.types import Object

OPERATIONS = ("*", "CONNECT", "CREATE", "DELETE", "UPDATE")
FAILURE_POLICIES = ("Fail", "Ignore")
MATCH_POLICIES = ("Equivalent", "Exact")
REINVOCATION_POLICIES = ("IfNeeded", "Never")
SCOPES = ("*", "Cluster", "Namespaced")
_SELECTORS: Object = {"namespaceSelector": {}, "objectSelector": {}}


def default_rules(values: Object, name: str) -> Object:
    """Rules apply to every scope unless they say otherwise."""
    return change_each(values, name, lambda rule: fill(rule, {"scope": "*"}))


def default_match(values: Object) -> Object:
    """Default MatchResources (or a webhook) to match everything."""
    filled = fill(values, {"matchPolicy": "Equivalent", **_SELECTORS})
    return default_rules(default_rules(filled, "resourceRules"), "excludeResourceRules")


def default_policy_spec(spec: Object) -> Object:
    """The spec of an admission policy."""
    return change(fill(spec, {"failurePolicy": "Fail"}), "matchConstraints", default_match)


def rule_errors(rule: Object, path: str) -> list[FieldError]:
    """Errors of one rule: operations, groups, versions, resources."""
    operations = rule.get("operations") or []
    wrong = _wildcard_errors(operations, f"{path}.operations", "operations")
    for index, operation in enumerate(operations):
        wrong += choice_errors(operation, f"{path}.operations[{index}]", OPERATIONS)
    wrong += _wildcard_errors(rule.get("apiGroups") or [], f"{path}.apiGroups", "API groups")
    versions = rule.get("apiVersions") or []
    wrong += _wildcard_errors(versions, f"{path}.apiVersions", "API versions")
    wrong += [field.required(f"{path}.apiVersions[{index}]") for index, version in enumerate(versions) if not version]
    wrong += _resource_errors(rule.get("resources") or [], f"{path}.resources")
    return wrong + choice_errors(rule.get("scope"), f"{path}.scope", SCOPES)


def _wildcard_errors(values: Sequence[str], path: str, what: str) -> list[FieldError]:
    if not values:
        return [field.required(path)]
    return [field.invalid(path, values, f"if '*' is present, must not specify other {what}")] if "*" in values and len(values) > 1 else []


def _resource_errors(resources: Sequence[str], path: str) -> list[FieldError]:
    """Validate resources and subresources. An entry that a wildcard already covers is an error."""
    wrong = [] if resources else [field.required(path)]
    covered: set[str] = set()
    for index, text in enumerate(resources):
        resource, slash, part = text.partition("/")
        if not text:
            wrong.append(field.required(f"{path}[{index}]"))
        for wildcard in (f"{resource}/*", f"*/{part}") if slash else ():
            if wildcard in covered:
                wrong.append(field.invalid(f"{path}[{index}]", text, f"if '{wildcard}' is present, must not specify {text}"))
        if slash and "*" in (resource, part):
            covered.add(text)
    if "*/*" in resources and len(resources) > 1:
        wrong.append(field.invalid(path, resources, "if '*/*' is present, must not specify other resources"))
    whole = [text for text in resources if text and "/" not in text]
    if "*" in whole and whole[-1] != "*":
        wrong.append(field.invalid(path, resources, "if '*' is present, must not specify other resources without subresources"))
    return wrong


def match_errors(match: Object, path: str) -> list[FieldError]:
    """Errors of MatchResources."""
    wrong = choice_errors(match.get("matchPolicy"), f"{path}.matchPolicy", MATCH_POLICIES)
    for name in ("namespaceSelector", "objectSelector"):
        wrong += label_selector_errors(match.get(name), f"{path}.{name}")
    for name in ("resourceRules", "excludeResourceRules"):
        for index, rule in enumerate(match.get(name) or ()):
            at, chosen = f"{path}.{name}[{index}]", rule.get("resourceNames") or ()
            for number, text in enumerate(chosen):
                wrong += text_errors(text, f"{at}.resourceNames[{number}]", names.check_path_segment)
                if text in chosen[:number]:
                    wrong.append(field.duplicate(f"{at}.resourceNames[{number}]", text))
            wrong += rule_errors(rule, at)
    return wrong


def webhook_errors(webhook: Object, path: str) -> list[FieldError]:
    """Errors of what validating and mutating webhooks share."""
    wrong = fully_qualified_errors(webhook.get("name", ""), f"{path}.name")
    for index, rule in enumerate(webhook.get("rules") or ()):
        wrong += rule_errors(rule, f"{path}.rules[{index}]")
    wrong += choice_errors(webhook.get("failurePolicy"), f"{path}.failurePolicy", FAILURE_POLICIES)
    wrong += choice_errors(webhook.get("matchPolicy"), f"{path}.matchPolicy", MATCH_POLICIES)
    effects = webhook.get("sideEffects")
    if effects is None:
        wrong.append(field.required(f"{path}.sideEffects", "must specify one of None, NoneOnDryRun"))
    else:
        wrong += choice_errors(effects, f"{path}.sideEffects", ("None", "NoneOnDryRun"))
    timeout = webhook.get("timeoutSeconds")
    if timeout is not None and not 1 <= timeout <= 30:
        wrong.append(field.invalid(f"{path}.timeoutSeconds", timeout, "the timeout value must be between 1 and 30 seconds"))
    for name in ("namespaceSelector", "objectSelector"):
        wrong += label_selector_errors(webhook.get(name), f"{path}.{name}")
    wrong += choice_errors(webhook.get("reinvocationPolicy"), f"{path}.reinvocationPolicy", REINVOCATION_POLICIES)
    wrong += client_errors(webhook.get("clientConfig") or {}, f"{path}.clientConfig")
    return wrong + condition_errors(webhook.get("matchConditions") or (), f"{path}.matchConditions", has_params=False)


def version_errors(versions: Sequence[str], path: str) -> list[FieldError]:
    """Errors of admissionReviewVersions."""
    if not versions:
        return [field.required(path, "must specify one of v1, v1beta1")]
    wrong: list[FieldError] = []
    for index, version in enumerate(versions):
        if version in versions[:index]:
            wrong.append(field.invalid(f"{path}[{index}]", version, "duplicate version"))
        else:
            wrong += text_errors(version, f"{path}[{index}]", names.check_dns_1035_label)
    if not any(version in ("v1", "v1beta1") for version in versions):
        wrong.append(field.invalid(path, list(versions), "must include at least one of v1, v1beta1"))
    return wrong


def fully_qualified_errors(name: str, path: str) -> list[FieldError]:
    """A webhook's name: a domain of at least three parts."""
    if not name:
        return [field.required(path)]
    wrong = [field.invalid(path, name, message) for message in names.check_dns_subdomain(name)]
    if not wrong and name.count(".") < 2:
        wrong.append(field.invalid(path, name, "should be a domain with at least three segments separated by dots"))
    return wrong
