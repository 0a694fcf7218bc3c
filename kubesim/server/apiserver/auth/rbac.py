"""The API server's authorizers (RBAC, AlwaysAllow and AlwaysDeny), and the rule comparison that prevents privilege escalation.

Each user's rules are cached until a role or binding changes. A decision stops at the first rule that allows the request.

Upstream: plugin/pkg/auth/authorizer/rbac and pkg/registry/rbac (escalation).
"""

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from kubesim.api.cel.authorizer import Decision
from kubesim.apiserver.reflector import Reflector
from kubesim.apiserver.server import ApiServer
from kubesim.server.apiserver.auth.users import MASTERS, SERVICE_ACCOUNT_PREFIX, User
from kubesim.types import Object

GROUP = "rbac.authorization.k8s.io"
ROLES, CLUSTER_ROLES = f"roles.{GROUP}", f"clusterroles.{GROUP}"
BINDINGS, CLUSTER_BINDINGS = f"rolebindings.{GROUP}", f"clusterrolebindings.{GROUP}"
RESOURCES = frozenset((ROLES, CLUSTER_ROLES, BINDINGS, CLUSTER_BINDINGS))
CACHED_USERS_MAX = 10_000  # shrinks to 1


class Attributes(NamedTuple):
    """Authorization attributes. ``is_resource`` is False for a non-resource URL; ``resource`` is the plural, without group."""

    verb: str
    is_resource: bool = True
    group: str = ""
    resource: str = ""
    subresource: str = ""
    namespace: str = ""
    name: str = ""
    path: str = ""


class Grant(NamedTuple):
    """A binding that applies to a user: its namespace ("" for cluster-wide), its rules, and upstream's description of it."""

    namespace: str
    rules: Sequence[Object]
    reason: str
    error: str  # set if the binding's role does not exist


class AlwaysAllow:
    """The authorizer of ``--authorization-mode=AlwaysAllow``."""

    def decide(self, user: User, attributes: Attributes) -> Decision:
        """Allow every request."""
        return Decision(True)

    def rules_of(self, user: User, namespace: str) -> tuple[list[Object], list[str]]:
        """Return rules that allow everything, and no errors."""
        return [
            {"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]},
            {"verbs": ["*"], "nonResourceURLs": ["*"]},
        ], []


class Rbac:
    """Authorizes requests by the roles and bindings that are stored in an apiserver."""

    def __init__(self, server: ApiServer) -> None:
        self._server = server
        self._grants: dict[tuple[str, tuple[str, ...]], list[Grant]] = {}  # a cache, keyed by (user name, groups)
        server.audit.append(self._on_write)  # ``server.audit`` is the list of callbacks that run after each write

    def watch_other_servers(self) -> None:
        """Also invalidate the cache when another API server on the same etcd changes a role or binding."""
        for resource in sorted(RESOURCES):
            Reflector(self._server, resource, on_update=lambda _: self._grants.clear(), on_delete=lambda _: self._grants.clear()).start()

    def _on_write(self, time_ns: int, request: Any, obj: Object, revision: int) -> None:
        if request.resource in RESOURCES:
            self._grants.clear()

    def decide(self, user: User, attributes: Attributes) -> Decision:
        """Authorize a request. O(rules of the user)."""
        if MASTERS in user.groups:
            return Decision(True)
        errors: list[str] = []
        for grant in self._grants_of(user):
            if grant.namespace and grant.namespace != attributes.namespace:
                continue
            if grant.error:
                errors.append(grant.error)
            for rule in grant.rules:
                if allows(rule, attributes):
                    return Decision(True, f"RBAC: allowed by {grant.reason}")
        return Decision(False, _format_errors(errors))

    def rules_of(self, user: User, namespace: str) -> tuple[list[Object], list[str]]:
        """All rules of a user in a namespace, for SelfSubjectRulesReview, and any evaluation errors."""
        rules: list[Object] = []
        errors: list[str] = []
        for grant in self._grants_of(user):
            if not grant.namespace or grant.namespace == namespace:
                rules.extend(grant.rules)
                if grant.error:
                    errors.append(grant.error)
        return rules, errors

    def _grants_of(self, user: User) -> list[Grant]:
        key = (user.name, user.groups)
        found = self._grants.get(key)
        if found is None:
            if len(self._grants) > CACHED_USERS_MAX:
                self._grants.clear()
            found = self._grants[key] = list(self._find_grants(user))
        return found

    def _find_grants(self, user: User) -> Iterator[Grant]:
        server = self._server
        for resource in (CLUSTER_BINDINGS, BINDINGS):
            for binding in server.peek_all(resource):
                subject = _matching_subject(binding, user)
                if subject is None:
                    continue
                namespace = binding["metadata"].get("namespace", "")
                name = binding["metadata"]["name"]
                reference = binding["roleRef"]
                rules, error = self.role_rules(reference, namespace)
                description = f'RoleBinding "{name}/{namespace}"' if namespace else f'ClusterRoleBinding "{name}"'
                yield Grant(namespace, rules, f'{description} of {reference["kind"]} "{reference["name"]}" to {subject}', error)

    def role_rules(self, reference: Object, namespace: str) -> tuple[Sequence[Object], str]:
        """Return the rules of the role that a binding's ``roleRef`` names, and an error message if that role does not exist."""
        if reference["kind"] == "Role":
            role = self._server.peek(ROLES, namespace, reference["name"])
            singular = "role"
        else:
            role = self._server.peek(CLUSTER_ROLES, "", reference["name"])
            singular = "clusterrole"
        if role is None:
            return (), f'{singular}.{GROUP} "{reference["name"]}" not found'
        return role.get("rules") or (), ""


class AlwaysDeny(Rbac):
    """``--authorization-mode`` without RBAC: only the group system:masters is allowed anything."""

    def _grants_of(self, user: User) -> list[Grant]:
        return []


def _format_errors(errors: Sequence[str]) -> str:
    if not errors:
        return ""
    unique = list(dict.fromkeys(errors))
    return f"RBAC: {unique[0]}" if len(unique) == 1 else f"RBAC: [{', '.join(unique)}]"


def _matching_subject(binding: Object, user: User) -> str | None:
    """Describe the binding's first subject that matches the user, or return None if there is none."""
    namespace = binding["metadata"].get("namespace", "")
    for subject in binding.get("subjects") or ():
        kind, name = subject.get("kind"), subject.get("name", "")
        if kind == "User" and name == user.name:
            return f'User "{name}"'
        if kind == "Group" and name in user.groups:
            return f'Group "{name}"'
        if kind == "ServiceAccount":
            account_namespace = subject.get("namespace") or namespace
            if user.name == f"{SERVICE_ACCOUNT_PREFIX}{account_namespace}:{name}":
                return f'ServiceAccount "{name}/{account_namespace}"'
    return None


def allows(rule: Object, attributes: Attributes) -> bool:
    """Whether a rule allows a request."""
    verbs = rule.get("verbs") or ()
    if "*" not in verbs and attributes.verb not in verbs:
        return False
    if not attributes.is_resource:
        return any(_path_matches(path, attributes.path) for path in rule.get("nonResourceURLs") or ())
    groups = rule.get("apiGroups") or ()
    if "*" not in groups and attributes.group not in groups:
        return False
    full_name = f"{attributes.resource}/{attributes.subresource}" if attributes.subresource else attributes.resource
    for resource in rule.get("resources") or ():
        if resource in ("*", full_name) or (attributes.subresource and resource == f"*/{attributes.subresource}"):
            break
    else:
        return False
    names = rule.get("resourceNames") or ()
    return not names or attributes.name in names


def _path_matches(pattern: str, path: str) -> bool:
    if pattern in ("*", path):
        return True
    return pattern.endswith("*") and path.startswith(pattern.rstrip("*"))


def forbidden_message(user: User, attributes: Attributes, reason: str = "") -> str:
    """Upstream's Forbidden message, without the prefix that names the object."""
    if not attributes.is_resource:
        text = f'User "{user.name}" cannot {attributes.verb} path "{attributes.path}"'
    else:
        resource = f"{attributes.resource}/{attributes.subresource}" if attributes.subresource else attributes.resource
        where = f'in the namespace "{attributes.namespace}"' if attributes.namespace else "at the cluster scope"
        text = f'User "{user.name}" cannot {attributes.verb} resource "{resource}" in API group "{attributes.group}" {where}'
    return f"{text}: {reason}" if reason else text


# -- privilege escalation prevention --


def uncovered_rules(user_rules: Sequence[Object], requested_rules: Sequence[Object]) -> list[Object]:
    """Split ``requested_rules`` into single permissions, and return those that ``user_rules`` do not grant."""
    return [
        permission
        for rule in requested_rules
        for permission in _single_permission_rules(rule)
        if not any(_covers(user_rule, permission) for user_rule in user_rules)
    ]


def _single_permission_rules(rule: Object) -> Iterator[Object]:
    """Split a rule into rules with one verb and one resource or URL each."""
    for group in rule.get("apiGroups") or ():
        for resource in rule.get("resources") or ():
            for verb in rule.get("verbs") or ():
                names = rule.get("resourceNames") or ()
                if not names:
                    yield {"apiGroups": [group], "resources": [resource], "verbs": [verb]}
                for name in names:
                    yield {"apiGroups": [group], "resources": [resource], "verbs": [verb], "resourceNames": [name]}
    for path in rule.get("nonResourceURLs") or ():
        for verb in rule.get("verbs") or ():
            yield {"nonResourceURLs": [path], "verbs": [verb]}


def _covers(user_rule: Object, permission: Object) -> bool:
    """Whether a rule grants ``permission``, which is a rule with one verb and one resource or URL."""
    verbs = user_rule.get("verbs") or ()
    if "*" not in verbs and permission["verbs"][0] not in verbs:
        return False
    if "nonResourceURLs" in permission:
        path = permission["nonResourceURLs"][0]
        return any(
            url in ("*", path) or (url.endswith("*") and path.startswith(url[:-1])) for url in user_rule.get("nonResourceURLs") or ()
        )
    groups, resources = user_rule.get("apiGroups") or (), user_rule.get("resources") or ()
    if "*" not in groups and permission["apiGroups"][0] not in groups:
        return False
    resource = permission["resources"][0]
    _, _, subresource = resource.partition("/")
    if "*" not in resources and resource not in resources and not (subresource and f"*/{subresource}" in resources):
        return False
    names = user_rule.get("resourceNames") or ()
    return not names or (bool(permission.get("resourceNames")) and permission["resourceNames"][0] in names)


def compact_text(permissions: Sequence[Object]) -> list[str]:
    """Format rules as in upstream's escalation error: grouped by resource and sorted."""
    verbs_by_target: dict[tuple[str, ...], list[str]] = {}  # keyed by ("url", URL) or ("resource", group, resource[, name])
    for permission in permissions:
        if "nonResourceURLs" in permission:
            key: tuple[str, ...] = ("url", *permission["nonResourceURLs"])
        else:
            key = ("resource", permission["apiGroups"][0], permission["resources"][0], *permission.get("resourceNames", ()))
        verbs = verbs_by_target.setdefault(key, [])
        if permission["verbs"][0] not in verbs:
            verbs.append(permission["verbs"][0])
    lines = []
    for key, verbs in verbs_by_target.items():
        quoted_verbs = ", ".join(f'"{verb}"' for verb in verbs)
        if key[0] == "url":
            lines.append(f'{{NonResourceURLs:["{key[1]}"], Verbs:[{quoted_verbs}]}}')
        else:
            names = f', ResourceNames:["{key[3]}"]' if len(key) > 3 else ""
            lines.append(f'{{APIGroups:["{key[1]}"], Resources:["{key[2]}"]{names}, Verbs:[{quoted_verbs}]}}')
    return sorted(lines)
