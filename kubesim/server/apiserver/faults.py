"""Describe HTTP requests for ``kubesim.faults``. The names imported from there are re-exported for compatibility."""

from kubesim.faults.api import KINDS, Fault
from kubesim.faults.interceptor import Attempt, Faults, WatchFaults, too_old
from kubesim.server.apiserver.call import Call

__all__ = ["KINDS", "Fault", "Faults", "WatchFaults", "attempt_of", "too_old"]


def attempt_of(call: Call) -> Attempt:
    """Describe an authenticated request."""
    target = call.target
    resource = f"{target.resource}.{target.group}" if target.group else target.resource
    agent, version = call.headers.get("user-agent", ""), call.query.get("resourceVersion", "")
    if not version and call.query.get("sendInitialEvents") == "true":  # client-go lists with "0" where it cannot list by watch
        version = "0"
    return Attempt(target.verb, resource, target.namespace, target.name, call.user.name, target.subresource, agent, version)
