"""Defaults and validation of the resource rules and selectors that webhook configurations and admission policies use to match requests.

Upstream: pkg/apis/admissionregistration.
"""

from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import (
    each_item_errors,
    enum_errors,
    enum_field_errors,
    items_with_paths,
    syntax_errors,
    wildcard_list_errors,
)
from kubesim.api.kinds.parts.copy_on_write import map_field, with_defaults, with_item_defaults
from kubesim.api.kinds.parts.label_selector import label_selector_errors
from kubesim.api.kinds.parts.policy_expressions import condition_errors
from kubesim.api.kinds.parts.webhook_clients import client_config_errors
from kubesim.types import Object

OPERATIONS = ("*", "CONNECT", "CREATE", "DELETE", "UPDATE")
FAILURE_POLICIES = ("Fail", "Ignore")
MATCH_POLICIES = ("Equivalent", "Exact")
REINVOCATION_POLICIES = ("IfNeeded", "Never")
SCOPES = ("*", "Cluster", "Namespaced")
_MATCH_ALL_SELECTORS: Object = {"namespaceSelector": {}, "objectSelector": {}}


def default_rules(values: Object, name: str) -> Object:
    """Default ``scope`` to "*" in each rule of the list field ``name``. ``values`` is a webhook or a MatchResources object."""
    return with_item_defaults(values, name, {"scope": "*"})


def default_match(values: Object) -> Object:
    """Default MatchResources (or a webhook) to match everything."""
    defaulted = with_defaults(values, {"matchPolicy": "Equivalent", **_MATCH_ALL_SELECTORS})
    return default_rules(default_rules(defaulted, "resourceRules"), "excludeResourceRules")


def default_policy_spec(spec: Object) -> Object:
    """Apply the defaults to the spec of a validating or mutating admission policy."""
    return map_field(with_defaults(spec, {"failurePolicy": "Fail"}), "matchConstraints", default_match)


def rule_errors(rule: Object, path: str) -> list[FieldError]:
    """Validate one rule: its operations, API groups, API versions, resources and scope."""
    operations = rule.get("operations") or []
    errs = wildcard_list_errors(operations, f"{path}.operations", "operations")
    errs += each_item_errors(operations, f"{path}.operations", enum_errors, OPERATIONS)
    errs += wildcard_list_errors(rule.get("apiGroups") or [], f"{path}.apiGroups", "API groups")
    versions = rule.get("apiVersions") or []
    errs += wildcard_list_errors(versions, f"{path}.apiVersions", "API versions")
    errs += [field.required(f"{path}.apiVersions[{index}]") for index, version in enumerate(versions) if not version]
    errs += _resource_errors(rule.get("resources") or [], f"{path}.resources")
    return errs + enum_field_errors(rule, path, "scope", SCOPES)


def _resource_errors(resources: Sequence[str], path: str) -> list[FieldError]:
    """Validate resources and subresources. An entry that a wildcard already covers is an error."""
    errs = [] if resources else [field.required(path)]
    wildcards_seen: set[str] = set()
    for index, text in enumerate(resources):
        resource, slash, subresource = text.partition("/")
        if not text:
            errs.append(field.required(f"{path}[{index}]"))
        if not slash:
            continue
        for wildcard in (f"{resource}/*", f"*/{subresource}"):
            if wildcard in wildcards_seen:
                errs.append(field.invalid(f"{path}[{index}]", text, f"if '{wildcard}' is present, must not specify {text}"))
        if "*" in (resource, subresource):
            wildcards_seen.add(text)
    if "*/*" in resources and len(resources) > 1:
        errs.append(field.invalid(path, resources, "if '*/*' is present, must not specify other resources"))
    without_subresource = [text for text in resources if text and "/" not in text]
    # As upstream does, compare only the last of these entries with "*": ["*", "pods"] is rejected, but ["pods", "*"] is accepted.
    if "*" in without_subresource and without_subresource[-1] != "*":
        errs.append(field.invalid(path, resources, "if '*' is present, must not specify other resources without subresources"))
    return errs


def match_errors(match: Object, path: str) -> list[FieldError]:
    """Validate a MatchResources object: its match policy, selectors and resource rules."""
    errs = enum_field_errors(match, path, "matchPolicy", MATCH_POLICIES)
    for name in ("namespaceSelector", "objectSelector"):
        errs += label_selector_errors(match.get(name), f"{path}.{name}")
    for name in ("resourceRules", "excludeResourceRules"):
        for rule, at in items_with_paths(match.get(name), f"{path}.{name}"):
            resource_names = rule.get("resourceNames") or ()
            for number, text in enumerate(resource_names):
                errs += syntax_errors(text, f"{at}.resourceNames[{number}]", names.check_path_segment)
                if text in resource_names[:number]:
                    errs.append(field.duplicate(f"{at}.resourceNames[{number}]", text))
            errs += rule_errors(rule, at)
    return errs


def webhook_errors(webhook: Object, path: str) -> list[FieldError]:
    """Validate the fields that validating and mutating webhooks have in common."""
    errs = fully_qualified_errors(webhook.get("name", ""), f"{path}.name")
    errs += each_item_errors(webhook.get("rules"), f"{path}.rules", rule_errors)
    errs += enum_field_errors(webhook, path, "failurePolicy", FAILURE_POLICIES)
    errs += enum_field_errors(webhook, path, "matchPolicy", MATCH_POLICIES)
    effects = webhook.get("sideEffects")
    if effects is None:
        errs.append(field.required(f"{path}.sideEffects", "must specify one of None, NoneOnDryRun"))
    else:
        errs += enum_errors(effects, f"{path}.sideEffects", ("None", "NoneOnDryRun"))
    timeout = webhook.get("timeoutSeconds")
    if timeout is not None and not 1 <= timeout <= 30:
        errs.append(field.invalid(f"{path}.timeoutSeconds", timeout, "the timeout value must be between 1 and 30 seconds"))
    for name in ("namespaceSelector", "objectSelector"):
        errs += label_selector_errors(webhook.get(name), f"{path}.{name}")
    errs += enum_field_errors(webhook, path, "reinvocationPolicy", REINVOCATION_POLICIES)
    errs += client_config_errors(webhook.get("clientConfig") or {}, f"{path}.clientConfig")
    return errs + condition_errors(webhook.get("matchConditions") or (), f"{path}.matchConditions", has_params=False)


def fully_qualified_errors(name: str, path: str) -> list[FieldError]:
    """Validate a webhook's name, which must be a domain of at least three segments."""
    if not name:
        return [field.required(path)]
    errs = syntax_errors(name, path, names.check_dns_subdomain)
    if not errs and name.count(".") < 2:
        errs.append(field.invalid(path, name, "should be a domain with at least three segments separated by dots"))
    return errs
