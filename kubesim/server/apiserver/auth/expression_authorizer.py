"""Connect the CEL ``authorizer`` variable of policies and match conditions to the server's authorizer."""

from collections.abc import Callable, Mapping
from typing import Any

from kubesim.api.cel.authorizer import Decision
from kubesim.server.apiserver.auth.rbac import AlwaysAllow, Attributes, Rbac
from kubesim.server.apiserver.auth.users import User

FACTS = ("verb", "group", "resource", "subresource", "namespace", "name")


def decider(authorizer: Rbac | AlwaysAllow) -> Callable[[Mapping[str, Any], Mapping[str, str]], Decision]:
    """Return the function that makes authorization decisions for CEL expressions."""

    def decide(user: Mapping[str, Any], facts: Mapping[str, str]) -> Decision:
        who = User(user.get("username", ""), tuple(user.get("groups") or ()), user.get("uid", ""), user.get("extra") or {})
        if "path" in facts:
            asked = Attributes(facts.get("verb", ""), False, path=facts["path"])
        else:
            asked = Attributes(is_resource=True, **{name: facts.get(name, "") for name in FACTS})
        found = authorizer.decide(who, asked)
        return Decision(found.allowed, found.reason, found.error)

    return decide
