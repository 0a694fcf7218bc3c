"""Defaults, validation and printer columns shared by Role, ClusterRole, RoleBinding and ClusterRoleBinding.

Upstream: pkg/apis/rbac/validation/validation.go and pkg/apis/rbac/v1/defaults.go.
"""

from collections.abc import Sequence
from typing import Any

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column
from kubesim.api.kinds.parts.checks import (
    each_item_errors,
    enum_errors,
    missing_fields_errors,
    optional_field_errors,
    required_field_errors,
)
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import map_field, map_field_items, with_defaults
from kubesim.api.kinds.parts.go_struct import GoField, go_values
from kubesim.api.kinds.parts.label_selector import label_selector_errors
from kubesim.api.kinds.parts.metadata import metadata_errors, metadata_update_errors
from kubesim.types import Object

GROUP = "rbac.authorization.k8s.io"
_ROLE_REF_LAYOUT = (GoField("apiGroup", zero="", go_name="APIGroup"), GoField("kind", zero=""), GoField("name", zero=""))


def role_errors(role: Object, *, namespaced: bool) -> Sequence[FieldError]:
    """Validate a Role or ClusterRole."""
    errs = metadata_errors(role, namespaced=namespaced, check=names.check_path_segment)
    errs += each_item_errors(role.get("rules"), "rules", _rule_errors, namespaced)
    aggregation = role.get("aggregationRule")
    if not namespaced and aggregation is not None:
        path = "aggregationRule.clusterRoleSelectors"
        selectors = aggregation.get("clusterRoleSelectors") or ()
        if not selectors:
            errs.append(field.required(path, "at least one clusterRoleSelector required if aggregationRule is non-nil"))
        errs += each_item_errors(selectors, path, label_selector_errors)
    return errs


def _rule_errors(rule: Object, path: str, namespaced: bool) -> list[FieldError]:
    errs = missing_fields_errors(rule, path, "verbs", detail="verbs must contain at least one value")
    if urls := rule.get("nonResourceURLs"):
        if namespaced:
            errs.append(field.invalid(f"{path}.nonResourceURLs", urls, "namespaced rules cannot apply to non-resource URLs"))
        if rule.get("apiGroups") or rule.get("resources") or rule.get("resourceNames"):
            detail = "rules cannot apply to both regular resources and non-resource URLs"
            errs.append(field.invalid(f"{path}.nonResourceURLs", urls, detail))
        return errs
    errs += missing_fields_errors(rule, path, "apiGroups", detail="resource rules must supply at least one api group")
    errs += missing_fields_errors(rule, path, "resources", detail="resource rules must supply at least one resource")
    return errs


def default_binding(binding: Object) -> Object:
    """Default the API group of ``roleRef`` and of User and Group subjects to rbac.authorization.k8s.io."""
    defaulted = map_field(
        binding, "roleRef", lambda reference: reference if reference.get("apiGroup") else {**reference, "apiGroup": GROUP}
    )
    return map_field_items(defaulted, "subjects", _default_subject)


def _default_subject(subject: Object) -> Object:
    return with_defaults(subject, {"apiGroup": GROUP}) if subject.get("kind") in ("User", "Group") else subject


def binding_errors(binding: Object, *, namespaced: bool) -> Sequence[FieldError]:
    """Validate a RoleBinding or ClusterRoleBinding."""
    errs = metadata_errors(binding, namespaced=namespaced, check=names.check_path_segment)
    reference = binding.get("roleRef") or {}
    if reference.get("apiGroup") != GROUP:
        errs.append(field.not_supported("roleRef.apiGroup", reference.get("apiGroup", ""), (GROUP,)))
    kinds = ("Role", "ClusterRole") if namespaced else ("ClusterRole",)
    errs += enum_errors(reference.get("kind", ""), "roleRef.kind", kinds)
    errs += required_field_errors(reference, "roleRef", "name", names.check_path_segment)
    return errs + each_item_errors(binding.get("subjects"), "subjects", _subject_errors, namespaced)


def _subject_errors(subject: Object, path: str, namespaced: bool) -> list[FieldError]:
    errs = missing_fields_errors(subject, path, "name")
    group = subject.get("apiGroup", "")
    kind = subject.get("kind", "")
    if kind == "ServiceAccount":
        errs += optional_field_errors(subject, path, "name", names.check_dns_subdomain)
        if group:
            errs.append(field.not_supported(f"{path}.apiGroup", group, ("",)))
        if not namespaced and not subject.get("namespace"):
            errs.append(field.required(f"{path}.namespace"))
    elif kind in ("User", "Group"):
        if group != GROUP:
            errs.append(field.not_supported(f"{path}.apiGroup", group, (GROUP,)))
    else:
        errs.append(field.not_supported(f"{path}.kind", kind, ("ServiceAccount", "User", "Group")))
    return errs


def binding_update_errors(new: Object, old: Object) -> Sequence[FieldError]:
    """Validate an update of a binding. ``roleRef`` is immutable."""
    errs = metadata_update_errors(new, old)
    if new.get("roleRef") != old.get("roleRef"):
        error_value = go_values(new.get("roleRef") or {}, _ROLE_REF_LAYOUT)
        errs.append(field.invalid("roleRef", error_value, "cannot change roleRef"))
    return errs


def _subjects_cell(kind: str) -> Any:
    def cell(binding: Object, now_ns: int) -> str:
        subjects = [subject for subject in binding.get("subjects") or () if subject.get("kind") == kind]
        if kind == "ServiceAccount":
            return ", ".join(f"{subject.get('namespace', '')}/{subject.get('name', '')}" for subject in subjects)
        return ", ".join(subject.get("name", "") for subject in subjects)

    return cell


def _role_cell(binding: Object, now_ns: int) -> str:
    reference = binding.get("roleRef") or {}
    return f"{reference.get('kind', '')}/{reference.get('name', '')}"


BINDING_COLUMNS = (
    NAME,
    Column("Role", _role_cell),
    AGE,
    Column("Users", _subjects_cell("User"), priority=1),
    Column("Groups", _subjects_cell("Group"), priority=1),
    Column("ServiceAccounts", _subjects_cell("ServiceAccount"), priority=1),
)
