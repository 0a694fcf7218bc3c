"""The CEL ``authorizer`` library: authorization checks from within an expression.

Chained methods build the request attributes, and ``check`` passes them to the authorizer.

Upstream: apiserver/pkg/cel/library/authz.go.
"""

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from kubesim.api.cel.errors import CelError
from kubesim.api.cel.table import METHODS, method, require_types

User = Mapping[str, Any]  # username, uid, groups, extra
Decide = Callable[[User, Mapping[str, str]], "Decision"]


class Decision(NamedTuple):
    """An authorization decision and its reason."""

    allowed: bool
    reason: str = ""
    error: str = ""


class Authorizer(NamedTuple):
    """The value of the CEL variable ``authorizer``: a function that makes decisions, and the user whose access is checked."""

    decide: Decide
    user: User
    resource: Mapping[str, str]  # the attributes of the request being admitted, for ``authorizer.requestResource``


class AccessCheck(NamedTuple):
    """The attributes of a check being built: a path, or group, resource, subresource, namespace and name."""

    authorizer: Authorizer
    attributes: Mapping[str, str]


def _start_method(attribute: str) -> Callable[[Any, str], AccessCheck]:
    """Return a CEL method of the authorizer that starts a check with one attribute."""

    def start(authorizer: Any, value: str) -> AccessCheck:
        require_types(isinstance(authorizer, Authorizer) and isinstance(value, str))
        return AccessCheck(authorizer, {attribute: value})

    return start


def _attribute_method(attribute: str) -> Callable[[Any, str], AccessCheck]:
    """Return a CEL method of a check that adds one attribute."""

    def add(access_check: Any, value: str) -> AccessCheck:
        require_types(isinstance(access_check, AccessCheck) and isinstance(value, str))
        return AccessCheck(access_check.authorizer, {**access_check.attributes, attribute: value})

    return add


METHODS["path"], METHODS["group"] = _start_method("path"), _start_method("group")
for _attribute in ("resource", "subresource", "namespace", "name", "fieldSelector", "labelSelector"):
    METHODS[_attribute] = _attribute_method(_attribute)


@method("serviceAccount")
def _service_account(authorizer: Any, namespace: str, name: str) -> Authorizer:
    require_types(isinstance(authorizer, Authorizer))
    if not namespace or not name:
        raise CelError("Invalid service account name" if namespace else "Invalid service account namespace")
    groups = ["system:serviceaccounts", f"system:serviceaccounts:{namespace}", "system:authenticated"]
    return authorizer._replace(user={"username": f"system:serviceaccount:{namespace}:{name}", "groups": groups})


@method("check")
def _check(access_check: Any, verb: str) -> Decision:
    require_types(isinstance(access_check, AccessCheck) and isinstance(verb, str))
    authorizer: Authorizer = access_check.authorizer
    return authorizer.decide(authorizer.user, {**access_check.attributes, "verb": verb})


def _decision_method(get: Callable[[Decision], Any]) -> Callable[[Any], Any]:
    """Return a CEL method that reads one property of a Decision."""

    def read(decision: Any) -> Any:
        require_types(isinstance(decision, Decision))
        return get(decision)

    return read


METHODS["allowed"] = _decision_method(lambda decision: decision.allowed)
METHODS["reason"] = _decision_method(lambda decision: decision.reason)
METHODS["errored"] = _decision_method(lambda decision: bool(decision.error))
METHODS["error"] = _decision_method(lambda decision: decision.error)
