"""Tell whether the controllers have reported that their work is done.

A scenario that waits for "Ready" and then asserts has not checked too early, however far a fault has set the controller back. If the
assertion fails, the report was wrong, as when it comes from a cache that still has the Deployment from before an upgrade.
"""

import re

from kubesim.api.field_paths import flatten
from kubesim.cluster.cluster import USER
from kubesim.testing.exploration.state import State, defined_resources
from kubesim.testing.exploration.trace import Write
from kubesim.testing.search.plan import Plan

HINT = "hint: The controller had already reported the object as ready. It may have relied on a stale cache."
_READY = re.compile(
    r"status\.(?:(?:ready|conditions\[(?:Ready|Available)\]\.status)=True"
    r"|\w*(?:phase|state|status)=(?:ready|available|running|operational|healthy|succeeded|completed?))",
    re.IGNORECASE,
)


def is_reported(state: State, plan: Plan) -> bool:
    """Whether the last write to each of the scenario's custom resources is a controller's, which reports it as ready.

    The latest report has to follow the scenario's last write. It also has to follow the last fault, which may otherwise have held up what a
    correct controller does right after it. A stalled watch of a built-in kind holds up no such work.
    """
    trace = state.trace
    resources = defined_resources(state)
    uids = {each.uid for each in trace.scenario_writes if each.resource in resources}
    last_writes = {each.uid: each for each in trace.writes if each.uid in uids and not each.is_bookkeeping}.values()
    if not last_writes or not all(map(_reports_readiness, last_writes)):
        return False
    latest = max(last_writes, key=lambda each: each.revision)
    are_children_stale = all(each.verb == "watch" and each.resource not in resources for each in plan)
    return latest.revision > trace.scenario_writes[-1].revision and (are_children_stale or latest.time_ns > trace.last_fault_ns)


def _reports_readiness(write: Write) -> bool:
    """Whether a controller's write changes a status, which then says that the object is ready."""
    if write.user == USER or write.previous is None or write.previous.get("status") == write.obj.get("status"):
        return False
    return any(_READY.fullmatch(f"{path}={value}") for path, value in flatten(write.obj))
