"""Checks that the user's controllers work in the run without faults, before ``explore`` injects any, and again after faults.

A controller that always fails, or does nothing, reaches the same state with and without faults, and would pass for the wrong reason.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterator

from kubesim.api import meta
from kubesim.api.errors import ApiError
from kubesim.cluster.cluster import Cluster
from kubesim.faults.api import WRITES
from kubesim.faults.interceptor import RequestInfo
from kubesim.hosting.cluster.progress import NOISY_RESOURCES
from kubesim.hosting.contract import AWAITED_TIMER_NS_MAX
from kubesim.hosting.failures import FAILING, FAILURES_MAX, KOPF_OUTCOME, MESSAGE_CHARS_MAX
from kubesim.kernel.time import SECOND
from kubesim.testing.exploration import frameworks
from kubesim.testing.exploration.state import State
from kubesim.testing.exploration.trace import Trace, display_name
from kubesim.testing.search.report import Finding
from kubesim.types import Object

_TROUBLE = re.compile("error|fail|invalid|reject|degraded|stalled", re.IGNORECASE)  # in the type of a condition, or in a phase
_RETRY = re.compile("failed temporarily:|[^:]*will (?:try again|retry)", re.IGNORECASE)  # in kopf's log
_NEUTRAL = re.compile("progress|reconciling|paus|suspend|pending|upgrad|updating", re.IGNORECASE)  # conditions that tell neither way


class HealthCheck:
    """Observes the apiserver's responses to the controllers of a cluster, and reports the requests and handlers that keep failing.

    Attributes:
        on_retry: Called after each failure of a handler that kopf will retry.
        dropped_events: By handler, a warning that the handler has raised and kopf has ignored that.
        needless_deletes: The deletes that got 404 while the cluster was idle, each with the step and the time of its last attempt.
    """

    def __init__(self, cluster: Cluster, trace: Trace) -> None:
        self._cluster = cluster
        self._trace = trace
        self._refused: dict[RequestInfo, list[str]] = {}  # the errors of each request since its last success
        self._writers: set[str] = set()  # controllers with a successful write from their own code
        self._last_error = "", 0  # the last request of the controllers' own code that has failed, and its time
        self._retries: dict[tuple[str, str], tuple[str, int]] = {}  # by handler and object, the failed request and the time
        self._outcomes: dict[str, dict[str, str]] = {}  # by handler and object, what kopf has logged last
        self.on_retry: Callable[[], object] = lambda: None
        self.dropped_events: dict[str, Finding] = {}
        self.needless_deletes: dict[RequestInfo, tuple[int, int]] = {}
        cluster.supervisor.response_observers += [self._on_response, self._on_error]
        cluster.supervisor.output_observers.append(self._on_output)

    def _on_error(self, request: RequestInfo, error: ApiError | None) -> None:
        if error is None or frameworks.is_kopf(request):
            return
        now_ns = self._cluster.kernel.now_ns
        name = request.name or error.details.get("name", "")  # the path of a create has no name
        self._last_error = _describe(request._replace(name=name)), now_ns
        if (request.verb, error.code) == ("delete", 404) and now_ns - self._cluster.supervisor.changed_ns >= SECOND:
            self.needless_deletes[request] = self._trace.step, now_ns

    def _on_output(self, line: str) -> None:
        found = KOPF_OUTCOME.search(line)
        if found is None:
            return
        name, subject, outcome = found.group("name", "object", "outcome")
        self._outcomes.setdefault(name, {})[subject] = outcome
        self._retries.pop((name, subject), None)
        if _RETRY.match(outcome):
            request, time_ns = self._last_error
            now_ns = self._cluster.kernel.now_ns
            self._retries[name, subject] = request if now_ns - time_ns < SECOND else "", now_ns
            self.on_retry()
        elif "will ignore" in outcome.lower():
            self.dropped_events[name] = Finding("dropped-event", f"kopf does not retry this handler: {found[0]:.300}", symptom=name)

    def retries(self) -> frozenset[tuple[str, str, str]]:
        """Return each handler that kopf is retrying, its object, and its failed request or "". A deletion ends the retries in silence."""
        since_ns = self._cluster.kernel.now_ns - AWAITED_TIMER_NS_MAX
        return frozenset((*key, request) for key, (request, time_ns) in self._retries.items() if time_ns >= since_ns)

    def is_over(self, failure: Finding, state: State) -> bool:
        """Whether a failure cannot recur: kopf has given up on the handler, and ``state`` has no object for which it was called."""
        outcomes = self._outcomes.get(failure.symptom)
        if not outcomes or not all(outcomes):  # the format of a log may lack the object
            return False
        is_final = all(each.startswith(("succeeded", "failed permanently")) for each in outcomes.values())
        return is_final and outcomes.keys().isdisjoint(map(meta.key_of, state.objects_by_uid.values()))

    def _on_response(self, request: RequestInfo, error: ApiError | None) -> None:
        if request.verb not in WRITES or request.resource in NOISY_RESOURCES:  # the noisy resources are Events and Leases
            return
        if error is None:
            self._refused.pop(request, None)
            if not frameworks.is_kopf(request):  # kopf, the Python operator framework, also sends requests of its own
                self._writers.add(request.user)
        elif not self._is_expected_error(request, error):
            self._refused.setdefault(request, []).append(f"{error.code} {error}"[:MESSAGE_CHARS_MAX])

    def _is_expected_error(self, request: RequestInfo, error: ApiError) -> bool:
        """Whether a correct controller can get this error too, because the cluster changes while it works."""
        server = self._cluster.apiserver
        if error.code == 404 and request.verb != "create" and request.resource in server.registry.by_name:
            return server.peek(request.resource, request.namespace, request.name) is None
        # The two messages mean that the namespace is being deleted, and that the ``test`` operation of a JSON patch failed.
        return error.code in (409, 410, 429) or any(text in str(error) for text in ("is being terminated", "testing value"))

    def findings(self) -> Iterator[tuple[Finding, bool]]:
        """Yield each failure that no success followed, with whether it is serious enough to fail the exploration."""
        for request, errors in self._refused.items():
            summary = f"{request.user} keeps failing: the apiserver refused {_describe(request)} {len(errors)} time(s), with {errors[-1]}"
            is_serious = len(errors) >= FAILURES_MAX or request.user not in self._writers
            yield Finding("failing", summary, symptom=f"{request.verb}-{request.resource.partition('.')[0]}"), is_serious
        yield from self._failed_commands()
        for controller in self._cluster.supervisor.controllers.values():
            for problem in controller.failures.problems():
                yield Finding("failing", problem.message, symptom=problem.label), problem.code == FAILING

    @property
    def has_refused_writes(self) -> bool:
        """Whether the apiserver keeps refusing a write."""
        return any(len(errors) >= FAILURES_MAX for errors in self._refused.values())

    def serious_finding(self) -> Finding | None:
        """Return the first of the serious ``findings``."""
        return next((finding for finding, is_serious in self.findings() if is_serious), None)

    def _failed_commands(self) -> Iterator[tuple[Finding, bool]]:
        """Yield each command that a controller has run in a container again and again, and that never succeeded.

        It is serious only if the container lacks the program. Otherwise an exit code other than 0 may be a proper answer.
        """
        commands = [each for each in self._trace.commands if each.text]
        succeeded = {each.text for each in commands if not each.exit_code}
        failure_counts = Counter(each.text for each in commands if each.text not in succeeded)
        last_runs = {each.text: each for each in commands if failure_counts[each.text] >= FAILURES_MAX}
        for text, last in last_runs.items():
            remedy = "; set its result with on_exec, or with exec in a scenario file" if last.lacks_program else ""
            summary = f"{last.user} keeps failing: `{text}` exited {failure_counts[text]} times, at last with {last.exit_code}{remedy}"
            program = text.split()[0].rpartition("/")[2]
            yield Finding("failing", summary, symptom=f"exec-{program}"), last.lacks_program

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


def _describe(request: RequestInfo) -> str:
    return " ".join(filter(None, (request.verb, request.resource, request.name, request.subresource)))


def reported_trouble(state: State) -> dict[str, str]:
    """Return by name what is wrong with the scenario's objects, as far as a controller has written that into their status."""
    uids = {each.uid for each in state.trace.scenario_writes} & {each.uid for each in state.trace.controller_writes}
    objects = (obj for uid, obj in state.objects_by_uid.items() if uid in uids)
    return {display_name(obj): trouble for obj in objects if (trouble := _trouble_of(obj))}


def _trouble_of(obj: Object) -> str:
    """Return the conditions and the phase that report trouble, and the reasons that the other conditions then give; or ""."""
    troubles = [*filter(None, _status_verdicts(obj))]
    if troubles:
        conditions = obj["status"].get("conditions") or ()
        troubles += [_condition_text(each) for each in conditions if isinstance(each, dict) and each.get("reason")]
    return "; ".join(dict.fromkeys(troubles))


def _condition_text(condition: Object) -> str:
    text = f"{condition.get('type')} is {condition.get('status')}, {condition.get('reason', '')}: {condition.get('message', '')}"
    return text.rstrip(",: ")


def _status_verdicts(obj: Object) -> Iterator[str]:
    """Yield a description of each condition or phase that reports trouble, and "" for each that reports success."""
    status = obj.get("status")
    if not isinstance(status, dict):
        return
    for condition in status.get("conditions") or ():
        if not isinstance(condition, dict) or _NEUTRAL.search(kind := str(condition.get("type"))):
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
