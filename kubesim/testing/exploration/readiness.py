"""Decide whether the controllers have reported the scenario's custom resources as ready.

An assertion that fails while a controller recovers from a fault usually makes the run inconclusive. But if the scenario has first waited
for "Ready", the failure is a finding, since that status was wrong. For example, a controller reports an upgrade as complete because its
cache still has the available Deployment from before the upgrade.
"""

import re

from kubesim.api.field_paths import flatten
from kubesim.cluster.cluster import USER
from kubesim.faults.kinds.workloads import STUCK_TERMINATION
from kubesim.kernel.time import SECOND
from kubesim.testing.exploration.state import State, defined_resources
from kubesim.testing.exploration.trace import Write
from kubesim.testing.search.plan import Plan

HINT = "hint: The controller had already reported the object as ready. It may have relied on a stale cache."
REPORT_AGE_NS_MAX = 3 * SECOND  # ``run_until`` may let the controllers react for two seconds before it looks
# Matches a field that reports readiness, written as PATH=VALUE: "status.conditions[Ready].status=True" or "status.phase=Running".
_READY_FIELD = re.compile(
    r"status\.(?:(?:ready|conditions\[(?:Ready|Available)\]\.status)=True"
    r"|\w*(?:phase|state|status)=(?:ready|available|running|operational|healthy|succeeded|completed?))",
    re.IGNORECASE,
)


def is_reported_ready(state: State, plan: Plan, now_ns: int) -> bool:
    """Whether the last write to each of the scenario's custom resources is a controller's, which reports it as ready.

    The latest report has to follow the scenario's last write, and also the last fault. A correct controller may report readiness just
    before its final write, and a later fault could delay that write. A stalled watch of a built-in kind cannot, so it may come later.

    An old report is not what the scenario has waited for; "Running" may then mean busy. No report covers the work of another controller,
    or a Pod that stays terminating, for which not even a Deployment's rollout waits.
    """
    trace = state.trace
    custom_resources = defined_resources(state)
    uids = {each.uid for each in trace.scenario_writes if each.resource in custom_resources}
    last_writes = {each.uid: each for each in trace.writes if each.uid in uids and not each.is_bookkeeping}.values()
    if not last_writes or not all(map(_reports_readiness, last_writes)):
        return False
    last_report = max(last_writes, key=lambda each: each.revision)
    reporters = {each.user for each in last_writes}
    covers_faults = all(each.user in reporters and each.kind != STUCK_TERMINATION for each in plan)
    if not covers_faults or now_ns - last_report.time_ns > REPORT_AGE_NS_MAX:
        return False
    only_stalls_built_in_watches = all(each.verb == "watch" and each.resource not in custom_resources for each in plan)
    follows_scenario = last_report.revision > trace.scenario_writes[-1].revision
    return follows_scenario and (only_stalls_built_in_watches or last_report.time_ns > trace.last_fault_ns)


def _reports_readiness(write: Write) -> bool:
    """Whether a write is a controller's, and changes the object's status to one that says that the object is ready."""
    if write.user == USER or write.previous is None or write.previous.get("status") == write.obj.get("status"):
        return False
    return any(_READY_FIELD.fullmatch(f"{path}={value}") for path, value in flatten(write.obj))
