"""Decide whether an admission policy or webhook applies to a request, from its rules, selectors and ``matchPolicy``.

An ``Operation`` is the request under admission. ``versions`` always lists the API versions that serve the resource, the request's own
first.

Upstream: apiserver/pkg/admission/plugin/webhook/predicates (rules, namespace, object), policy/matching/matching.go.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from kubesim.api import selectors
from kubesim.api.errors import not_found
from kubesim.api.meta import labels_of
from kubesim.api.views import view_of_stored
from kubesim.apiserver.dynamic.operation import DELETE, Operation
from kubesim.apiserver.registry import Resource
from kubesim.types import Object

Namespaces = Callable[[str], Object | None]  # looks up a Namespace by name
ALL = "*"


def _lists(rule: Mapping[str, Any], name: str, value: str) -> bool:
    """Whether the rule's list ``name`` has the value or the wildcard."""
    values = rule.get(name) or ()
    return ALL in values or value in values


def rule_matches(rule: Mapping[str, Any], operation: Operation, version: str) -> bool:
    """Whether a rule matches the operation, for one apiVersion of the resource."""
    if not (_scope_matches(rule.get("scope") or ALL, operation) and _lists(rule, "operations", operation.operation)):
        return False
    group, _, version_name = version.rpartition("/")
    if not (_lists(rule, "apiGroups", group) and _lists(rule, "apiVersions", version_name)):
        return False
    resource_names = rule.get("resourceNames")
    matches_name = not resource_names or operation.name in resource_names
    return matches_name and _lists_resource(rule, operation.resource.kind.plural, operation.subresource)


def namespace_selectors(
    criteria: Iterable[Sequence[Object]], operation: str, resource: Resource, subresource: str
) -> list[list[selectors.Selector]]:
    """Return the namespace selectors of each group of MatchResources in ``criteria`` whose rules can all match such requests."""

    def may_match(match: Object) -> bool:
        rules = match.get("resourceRules")
        return not rules or any(_may_match(rule, operation, resource, subresource) for rule in rules)

    groups = (group for group in criteria if all(map(may_match, group)))
    return [[selectors.from_object(each["namespaceSelector"]) for each in group if each.get("namespaceSelector")] for group in groups]


def _may_match(rule: Mapping[str, Any], operation: str, resource: Resource, subresource: str) -> bool:
    """Whether a rule can match such requests for some object, in some API version."""
    view = view_of_stored(resource.name)
    groups = (resource.kind.group,) if view is None else (resource.kind.group, view.kind.group)
    matches_group = any(_lists(rule, "apiGroups", group) for group in groups)
    return matches_group and _lists(rule, "operations", operation) and _lists_resource(rule, resource.kind.plural, subresource)


def _lists_resource(rule: Mapping[str, Any], plural: str, subresource: str) -> bool:
    for pattern in rule.get("resources") or ():
        resource, _, wanted_subresource = pattern.partition("/")
        if resource in (ALL, plural) and wanted_subresource in (ALL, subresource):
            return True
    return False


def _scope_matches(scope: str, operation: Operation) -> bool:
    if scope == ALL:
        return True
    is_namespaced = operation.resource.namespaced and not operation.is_namespace
    return is_namespaced == (scope == "Namespaced")


def version_of(rules: Sequence[Mapping[str, Any]], operation: Operation, versions: Sequence[str]) -> str:
    """Return the version in which the rules match, or "".

    ``versions`` starts with the request's own, which is preferred. Among the equivalent ones that follow, the earliest rule decides.
    """
    if any(rule_matches(rule, operation, versions[0]) for rule in rules):
        return versions[0]
    for rule in rules:
        for version in versions[1:]:
            if rule_matches(rule, operation, version):
                return version
    return ""


def object_matches(selector: Mapping[str, Any] | None, operation: Operation) -> bool:
    """Whether the selector matches the labels of the new or the old object."""
    if not selector:
        return True
    matches = selectors.from_object(selector).matches
    return any(obj is not None and "metadata" in obj and matches(labels_of(obj)) for obj in (operation.obj, operation.old))


def namespace_matches(selector: Mapping[str, Any] | None, operation: Operation, namespaces: Namespaces) -> bool:
    """Whether the selector matches the object's namespace. A cluster-scoped object always matches. Raises ApiError 404."""
    if not selector:
        return True
    matches = selectors.from_object(selector).matches
    if operation.is_namespace:
        obj = operation.old if operation.operation == DELETE else operation.obj
        return matches(labels_of(obj or {"metadata": {}}))
    if not operation.namespace:
        return True
    found = namespaces(operation.namespace)
    if found is None:
        raise not_found("namespaces", operation.namespace)
    return matches(labels_of(found))


def matched_version(match: Mapping[str, Any], operation: Operation, versions: Sequence[str], namespaces: Namespaces) -> str:
    """The version in which a MatchResources matches the request, or "" if it does not. Raises ApiError 404."""
    if not object_matches(match.get("objectSelector"), operation):
        return ""
    usable = versions[:1] if match.get("matchPolicy") == "Exact" else versions
    if version_of(match.get("excludeResourceRules") or (), operation, usable):
        return ""
    rules = match.get("resourceRules") or ()
    version = version_of(rules, operation, usable) if rules else versions[0]
    # The namespace comes last, because a missing one is an error only for a request that matches otherwise.
    return version if version and namespace_matches(match.get("namespaceSelector"), operation, namespaces) else ""
