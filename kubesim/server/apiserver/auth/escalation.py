"""RBAC privilege escalation prevention: a user may not grant permissions that they do not hold.

Roles and bindings are checked before the write. The ``escalate`` and ``bind`` verbs lift the restriction.

Upstream: pkg/registry/rbac/*/policybased.
"""

from kubesim.api.errors import ApiError, forbidden
from kubesim.server.apiserver.auth.rbac import (
    BINDINGS,
    CLUSTER_BINDINGS,
    CLUSTER_ROLES,
    GROUP,
    ROLES,
    AlwaysAllow,
    Attributes,
    Rbac,
    compact_text,
    uncovered_rules,
)
from kubesim.server.apiserver.auth.users import User
from kubesim.server.apiserver.call import Call
from kubesim.types import Object


def check(rbac: Rbac, call: Call, resource: str, obj: Object, old: Object | None) -> None:
    """Raise 403 if the user may not write this role or binding, or 404 if a binding's role is missing. ``old`` is the stored object."""
    user, namespace = call.user, call.target.namespace
    name = (obj.get("metadata") or {}).get("name", "")
    if resource in (ROLES, CLUSTER_ROLES):
        if old is not None and all(old.get(key) == obj.get(key) for key in ("rules", "aggregationRule")):
            return
        if _is_allowed(rbac, user, "escalate", resource.partition(".")[0], namespace, name):
            return
        _require_permissions(rbac, user, namespace, obj.get("rules") or [], resource, name)
        is_aggregated = any(each and each.get("aggregationRule") for each in (obj, old))
        if is_aggregated:  # an aggregationRule can collect any permission, so the user must have them all
            user_rules, _ = rbac.rules_of(user, "")
            all_permissions, _ = AlwaysAllow().rules_of(user, "")
            if uncovered_rules(user_rules, all_permissions):
                raise forbidden(resource, name, "must have cluster-admin privileges to use the aggregationRule")
    elif resource in (BINDINGS, CLUSTER_BINDINGS):
        role_ref = {"kind": "", "name": ""} | (obj.get("roleRef") or {})
        if old is not None and (old.get("roleRef"), old.get("subjects")) == (role_ref, obj.get("subjects")):
            return
        plural = "roles" if role_ref.get("kind") == "Role" else "clusterroles"
        if _is_allowed(rbac, user, "bind", plural, namespace, role_ref.get("name", "")):
            return
        rules, error = rbac.role_rules(role_ref, namespace)
        if error:
            raise _not_found(plural, role_ref.get("name", ""))
        _require_permissions(rbac, user, namespace, list(rules), resource, name)


def _is_allowed(rbac: Rbac, user: User, verb: str, plural: str, namespace: str, name: str) -> bool:
    """Return whether the user may use ``verb`` on the named role. ``plural`` is "roles" or "clusterroles"."""
    return rbac.decide(user, Attributes(verb, group=GROUP, resource=plural, namespace=namespace, name=name)).allowed


def _not_found(plural: str, name: str) -> ApiError:
    details = {"name": name, "group": GROUP, "kind": plural}
    return ApiError(404, "NotFound", f'{plural}.{GROUP} "{name}" not found', details)


def _require_permissions(rbac: Rbac, user: User, namespace: str, rules: list[Object], resource: str, name: str) -> None:
    """Raise 403 unless the user has every permission in ``rules``. ``resource`` and ``name`` are for the message."""
    user_rules, _ = rbac.rules_of(user, namespace)
    missing = uncovered_rules(user_rules, rules)
    if not missing:
        return
    groups = " ".join(f'"{group}"' for group in user.groups)
    lines = "\n".join(compact_text(missing))
    why = f'user "{user.name}" (groups=[{groups}]) is attempting to grant RBAC permissions not currently held:\n{lines}'
    raise forbidden(resource, name, why)
