"""Run the PostFilter plugins for a Pod that fits on no node. A ``SignatureState`` is the cycle state that equivalent Pods share."""

from typing import Any

from kubesim.scheduler.framework.contract import ERROR, PostFilterResult
from kubesim.scheduler.framework.diagnosis import Diagnosis
from kubesim.scheduler.preemption.own_victims import note_ineffective, with_preemption
from kubesim.scheduler.runtime.cycle import SignatureState
from kubesim.scheduler.runtime.decision import UNSCHEDULABLE, ScheduleResult
from kubesim.scheduler.state import PodInfo


def unschedulable(info: PodInfo, state: SignatureState, diagnosis: Diagnosis) -> ScheduleResult:
    """Run PostFilter for a Pod that fits nowhere, and build the result with its message."""
    decision = ScheduleResult(info, UNSCHEDULABLE)
    decision.diagnosis = diagnosis
    if state.table.node_count:
        decision.unschedulable_plugins = diagnosis.unschedulable_plugins
        decision.post_filter = _post_filter(info, state, diagnosis)
    decision.message = diagnosis.message(decision.post_filter.message if decision.post_filter else "")
    return decision


def _post_filter(info: PodInfo, state: SignatureState, diagnosis: Diagnosis) -> PostFilterResult | None:
    """Run the PostFilter plugins until one makes the Pod schedulable. Return None if the profile has none."""
    messages = []
    requests: tuple[Any, ...] = ()  # the API requests that the plugins want sent together with the Pod's status update
    clears_nomination = False
    if not state.framework.post_filter or state.framework.user_code.skips.post_filter:
        return None
    for plugin in state.framework.post_filter:
        if plugin.needs_pre_filter and not state.has_run_pre_filter(plugin):
            return PostFilterResult("not found", code=ERROR)  # upstream fails to read the plugin's cycle state
        outcome = plugin.post_filter(info, diagnosis, state)
        if outcome.victims or (outcome.victims is not None and outcome.node_name):
            return with_preemption(outcome, plugin, state)
        if outcome.node_name and state.framework.user_code.plugins:
            note_ineffective(outcome, plugin, state)
        if outcome.node_name or outcome.code == ERROR:
            return outcome
        messages.append(outcome.message)
        requests += outcome.requests
        clears_nomination |= outcome.clears_nomination
    text = ", ".join(message for message in messages if message)
    return PostFilterResult(text, clears_nomination=clears_nomination, requests=requests)
