"""Checks that the user's controllers work in the run without faults, before ``explore`` injects any, and again after faults.

A controller that always fails, or does nothing, reaches the same state with and without faults, and would pass for the wrong reason.
"""

import re
from collections.abc import Iterator

from kubesim.api import meta
from kubesim.api.errors import ApiError
from kubesim.cluster.cluster import Cluster
from kubesim.faults.interceptor import RequestInfo
from kubesim.kernel.time import SECOND
from kubesim.testing.exploration import frameworks
from kubesim.testing.exploration.state import State
from kubesim.testing.exploration.trace import Trace, display_name
from kubesim.testing.health import ControllerHealth
from kubesim.testing.search.report import Finding
from kubesim.types import Object

_TROUBLE = re.compile("error|fail|invalid|reject|degraded|stalled", re.IGNORECASE)  # in the type of a condition, or in a phase
_NEUTRAL = re.compile("progress|reconciling|paus|suspend|pending|upgrad|updating", re.IGNORECASE)  # conditions that tell neither way


class HealthCheck(ControllerHealth):
    """Adds the checks that need the trace of a run.

    Attributes:
        needless_deletes: The deletes that got 404 while the cluster was idle, each with the step and the time of its last attempt.
    """

    def __init__(self, cluster: Cluster, trace: Trace) -> None:
        super().__init__(cluster)
        self._trace = trace
        self.needless_deletes: dict[RequestInfo, tuple[int, int]] = {}
        cluster.supervisor.response_observers.append(self._note_needless_delete)

    def _note_needless_delete(self, request: RequestInfo, error: ApiError | None) -> None:
        if error is None or frameworks.is_kopf(request):
            return
        now_ns = self._cluster.kernel.now_ns
        if (request.verb, error.code) == ("delete", 404) and now_ns - self._cluster.supervisor.changed_ns >= SECOND:
            self.needless_deletes[request] = self._trace.step, now_ns

    def wrong_owners(self) -> list[Finding]:
        """Return a finding for each kind of child with a wrong ownerReference, for which the controller gets no error."""
        return [Finding("invalid-owner", text, symptom=kind, places=[(kind, "")]) for kind, text in self._invalid_owners().items()]

    def last_trouble(self) -> dict[str, str]:
        """Also explain the children that have vanished or stay because of a wrong ownerReference."""
        return super().last_trouble() | {each: each for each in self._invalid_owners().values()}

    def _invalid_owners(self) -> dict[str, str]:
        return self._trace.unresolved.messages(self._cluster) | self._trace.collected.invalid_owners

    def is_over(self, failure: Finding, state: State) -> bool:
        """Whether a failure cannot recur: kopf has given up on the handler, and ``state`` has no object for which it was called."""
        outcomes = self._outcomes.get(failure.symptom)
        if not outcomes or not all(outcomes):  # the format of a log may lack the object
            return False
        is_final = all(each.startswith(("succeeded", "failed permanently")) for each in outcomes.values())
        return is_final and outcomes.keys().isdisjoint(map(meta.key_of, state.objects_by_uid.values()))

    def idle_findings(self) -> Iterator[Finding]:
        """Yield a finding if the controllers' only writes, if any, are *bookkeeping*: kopf's own annotations and finalizer."""
        if not self._trace.commands and all(each.is_bookkeeping for each in self._trace.controller_writes):
            names = ", ".join(self._cluster.supervisor.controllers)
            hint = 'If it only acts outside the cluster, accept "idle".'
            yield Finding("idle", f"{names} does nothing: it changes no object, so faults would test nothing.\n{hint}")
        elif not self._trace.commands and not self._refused:  # a refused write has its own warning
            yield from self._only_trouble_reported()

    def _only_trouble_reported(self) -> Iterator[Finding]:
        """Yield a finding if the controllers have written only to the scenario's objects, and have never reported anything but trouble."""
        scenario_uids = {each.uid for each in self._trace.scenario_writes}
        writes = self._trace.controller_writes
        if any(each.uid not in scenario_uids for each in writes):
            return
        verdicts = [(write.obj, trouble) for write in writes for trouble in _status_verdicts(write.obj)]
        if verdicts and all(trouble for _, trouble in verdicts):
            obj, _ = verdicts[-1]
            hint = 'If that is meant, accept "idle/refused".'
            yield Finding("idle", f"{writes[-1].user} has only refused {display_name(obj)}: {_trouble_of(obj)}\n{hint}", symptom="refused")


def reported_trouble(state: State) -> dict[str, str]:
    """Return by name what is wrong with the scenario's objects, as far as a controller has written that into their status."""
    uids = {each.uid for each in state.trace.scenario_writes} & {each.uid for each in state.trace.controller_writes}
    objects = (obj for uid, obj in state.objects_by_uid.items() if uid in uids)
    return {display_name(obj): trouble for obj in objects if (trouble := _trouble_of(obj))}


def _trouble_of(obj: Object) -> str:
    """Return the conditions and the phase that report trouble, and the reasons that the other conditions then give; or ""."""
    troubles = [*filter(None, _status_verdicts(obj))]
    if troubles:
        troubles += [_condition_text(each) for each in _conditions_in(obj["status"]) if each.get("reason")]
    return "; ".join(dict.fromkeys(troubles))


def _conditions_in(status: Object) -> list[Object]:
    """Return the conditions of the usual form. A definition may give that field any type."""
    conditions = status.get("conditions")
    return [each for each in conditions if isinstance(each, dict)] if isinstance(conditions, list) else []


def _condition_text(condition: Object) -> str:
    text = f"{condition.get('type')} is {condition.get('status')}, {condition.get('reason', '')}: {condition.get('message', '')}"
    return text.rstrip(",: ")


def _status_verdicts(obj: Object) -> Iterator[str]:
    """Yield a description of each condition or phase that reports trouble, and "" for each that reports success."""
    status = obj.get("status")
    if not isinstance(status, dict):
        return
    for condition in _conditions_in(status):
        if _NEUTRAL.search(kind := str(condition.get("type"))):
            continue
        value = condition.get("status")
        bad_value = "True" if _TROUBLE.search(kind) else "False"  # as in Degraded=True, or Ready=False
        if value == bad_value:
            yield _condition_text(condition)
        elif value == "True":
            yield ""
    phase = status.get("phase") or status.get("state")
    if isinstance(phase, str) and not _NEUTRAL.search(phase):
        yield f"{phase}: {status.get('reason', '')} {status.get('message', '')}".rstrip(": ") if _TROUBLE.search(phase) else ""
