"""Implement the CEL variable ``authorizer``, with which admission policies and match conditions check a user's permissions.

Each check is passed to the API server's own authorizer.
"""

from collections.abc import Callable, Mapping
from typing import Any

from kubesim.api.cel.authorizer import Decision
from kubesim.server.apiserver.auth.rbac import AlwaysAllow, Attributes, Rbac
from kubesim.server.apiserver.auth.users import User

RESOURCE_ATTRIBUTES = ("verb", "group", "resource", "subresource", "namespace", "name")


def cel_authorizer(authorizer: Rbac | AlwaysAllow) -> Callable[[Mapping[str, Any], Mapping[str, str]], Decision]:
    """Return the function that CEL calls with a UserInfo and the fields of an authorization check, such as verb and resource."""

    def decide(user: Mapping[str, Any], check: Mapping[str, str]) -> Decision:
        subject = User(user.get("username", ""), tuple(user.get("groups") or ()), user.get("uid", ""), user.get("extra") or {})
        if "path" in check:
            attributes = Attributes(check.get("verb", ""), is_resource=False, path=check["path"])
        else:
            attributes = Attributes(is_resource=True, **{name: check.get(name, "") for name in RESOURCE_ATTRIBUTES})
        return authorizer.decide(subject, attributes)

    return decide
