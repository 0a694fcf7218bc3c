"""The health check of the controllers under test: handlers that keep failing, refused writes, failed commands and logged errors.

A controller that always fails satisfies many properties, and would pass for the wrong reason. ``explore`` extends this check in
``exploration/health.py``, and ``ClusterMachine`` in ``machine_health.py``. A *serious* finding fails the test; any other is a warning.

The cluster's ``supervisor`` runs the controllers, and tells this check of each response, each line of output, and each command that
they run in a Pod. A failure is forgotten once the same request or handler succeeds. A ``Finding`` has the name of a check (``oracle``),
a summary, and a short label (``symptom``), as in ``failing/create-secrets``. A *subject* is the object of a kopf handler, as
"namespace/name".
"""

import re
from collections import Counter
from collections.abc import Callable, Iterator

from kubesim.api.errors import ApiError, EtcdFailed
from kubesim.apiserver.admission.persistent_volume_claim_resize import UNSUPPORTED as CANNOT_EXPAND
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.programs.progress import NOISY_RESOURCES
from kubesim.errors import CodedText, code_of
from kubesim.faults.api import WRITES
from kubesim.faults.interceptor import RequestInfo
from kubesim.hosting.contract import AWAITED_TIMER_NS_MAX
from kubesim.hosting.failures import FAILING, FAILURES_MAX, KOPF_OUTCOME, MESSAGE_CHARS_MAX, error_summary
from kubesim.kernel.time import SECOND
from kubesim.kubelet.exec_rules import Executed
from kubesim.testing.exploration import frameworks
from kubesim.testing.search.report import Finding

LOGGED_ERRORS_MAX = 3  # the distinct messages that are kept of each controller
NO_EXPANSION = "no-expansion"  # the code of a refusal with this hint
EXPANSION_HINT = "The StorageClass cannot expand a claim. To test that, set allowVolumeExpansion on the class in your setup."
_RETRY = re.compile("failed temporarily:|[^:]*will (?:try again|retry)", re.IGNORECASE)  # in kopf's log
_KOPF_HANDLER = re.compile(r"^.*?' (?=failed)")  # in kopf's log, the handler's name precedes its error
# Correct controllers log these: a conflict that they retry, and a step of client-go's leader election.
_ROUTINE = re.compile(r"the object has been modified|leaderelection")


class HealthWarning(UserWarning):
    """A controller under a ``ClusterMachine`` has logged an error, or has carried on after a failed handler or a refused write.

    Correct controllers do that too. With the warnings filter ``error``, the example fails and is shrunk.
    """


class ControllerHealth:
    """Observes the responses to the controllers of a cluster, their commands and their logs. Create it before they start.

    Attributes:
        on_retry: Called after each failure of a handler that kopf will retry.
        dropped_events: By handler, a warning that the handler has raised and kopf has ignored that.
    """

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        # By write request, the messages of its unexpected errors since its last success. Over HTTP a create has no name in its path,
        # so the successful create of Secret b also clears the refused create of Secret a.
        self._refused: dict[RequestInfo, list[str]] = {}
        # The last unexpected error of each write, the most recent at the end. These keys have the object's name, so Secret a stays.
        self._refused_by_name: dict[RequestInfo, str] = {}
        # The same for conflicts and outages. Correct controllers get those too, but they may explain another failure.
        self._transient: dict[RequestInfo, str] = {}
        self._writers: set[str] = set()  # controllers with a successful write from their own code
        self._last_failed_request = "", 0  # its description and its time in ns; kopf's own requests do not count
        self._retries: dict[tuple[str, str], tuple[str, int]] = {}  # by handler and object, the failed request and the time
        self._outcomes: dict[str, dict[str, str]] = {}  # by handler and object, what kopf has logged last
        self._commands: list[Executed] = []  # what the controllers have run in containers
        self._logged_errors: dict[str, list[str]] = {}  # by controller, those that are worth a warning
        self._last_logged_error = ""
        self.on_retry: Callable[[], object] = lambda: None
        self.dropped_events: dict[str, Finding] = {}
        supervisor = cluster.supervisor
        supervisor.response_observers.append(self._on_response)
        supervisor.output_observers.append(self._on_output)
        supervisor.error_observers.append(self._on_logged_error)
        supervisor.exec_observers.append(self._commands.append)

    # -- observing

    def _on_response(self, request: RequestInfo, error: ApiError | None) -> None:
        # kopf, the Python operator framework, also sends requests of its own.
        if error is not None and not frameworks.is_kopf(request):
            self._last_failed_request = _describe(_with_name(request, error)), self._cluster.kernel.now_ns
        if request.verb not in WRITES or request.resource in NOISY_RESOURCES:  # the noisy resources are Events and Leases
            return
        if error is None:
            self._on_accepted_write(request)
        else:
            self._on_refused_write(request, error)

    def _on_accepted_write(self, request: RequestInfo) -> None:
        """Forget the earlier refusals that this write has made good."""
        self._refused.pop(request, None)
        self._refused_by_name.pop(request, None)
        self._transient.pop(request, None)
        if request.verb == "create":
            # The request may not say which object it has created, so look which of the refused ones exist now.
            for refused in [*self._refused_by_name]:
                if refused._replace(name="") == request and self._exists(refused):
                    del self._refused_by_name[refused]
        elif self._transient:
            # A controller that updates an object after its create has got 409 has handled that error.
            self._transient.pop(request._replace(verb="create"), None)
        if not frameworks.is_kopf(request):
            self._writers.add(request.user)

    def _on_refused_write(self, request: RequestInfo, error: ApiError) -> None:
        """Record an unexpected error, a conflict or an outage."""
        message = f"{error.code} {error}"[:MESSAGE_CHARS_MAX]
        if CANNOT_EXPAND in str(error):
            message = CodedText(NO_EXPANSION, f"{message}. {EXPANSION_HINT}")
        if not self._is_expected_error(request, error):
            self._refused.setdefault(request, []).append(message)
            _put_last(self._refused_by_name, _with_name(request, error), message)
        elif (error.code == 409 or self._is_outage(error)) and not frameworks.is_kopf(request):
            _put_last(self._transient, _with_name(request, error), message)

    def _is_expected_error(self, request: RequestInfo, error: ApiError) -> bool:
        """Whether a correct controller can get this error too, because the cluster changes while it works."""
        # The object may just have been deleted. A 404 for one that exists, as for a missing status subresource, is a bug.
        if error.code == 404 and request.verb != "create" and request.resource in self._cluster.apiserver.registry.by_name:
            # With several control planes, a namesake may have been created while the response was on its way.
            was_missing = not request.subresource and error.details.get("name") == request.name
            return (was_missing and self._cluster.config.is_spread) or not self._exists(request)
        if self._is_outage(error):
            return True
        # The two messages mean that the namespace is being deleted, and that the ``test`` operation of a JSON patch failed.
        return error.code in (409, 410, 429) or any(text in str(error) for text in ("is being terminated", "testing value"))

    def _is_outage(self, error: ApiError) -> bool:
        """Whether a fault explains that the API is unavailable or times out. A webhook may choose the same codes for its refusals."""
        if isinstance(error, EtcdFailed):
            return True
        if error.code not in (503, 504) or "denied the request" in str(error):
            return False
        # The methods of a control plane's hosts, such as ``kill``, leave no entry in the log of faults.
        return self._has_had_fault or self._cluster.config.is_spread

    @property
    def _has_had_fault(self) -> bool:
        return bool(self._cluster.supervisor.faults.log or self._cluster.faults.log)

    def _exists(self, request: RequestInfo) -> bool:
        return self._cluster.apiserver.peek(request.resource, request.namespace, request.name) is not None

    def _on_output(self, line: str) -> None:
        """Follow kopf's log lines about the outcome of a handler, such as "[default/blog] Handler 'create' failed temporarily: ..."."""
        found = KOPF_OUTCOME.search(line)
        if found is None:
            return
        name, subject, outcome = found.group("name", "object", "outcome")
        self._outcomes.setdefault(name, {})[subject] = outcome
        self._retries.pop((name, subject), None)
        if _RETRY.match(outcome):
            request, time_ns = self._last_failed_request
            now_ns = self._cluster.kernel.now_ns
            # A request that has failed within the last second is taken for the cause.
            cause = request if now_ns - time_ns < SECOND else ""
            self._retries[name, subject] = (cause, now_ns)
            self.on_retry()
        elif "will ignore" in outcome.lower():
            self.dropped_events[name] = Finding("dropped-event", f"kopf does not retry this handler: {found[0]:.300}", symptom=name)

    def _on_logged_error(self, controller: str, text: str) -> None:
        summary = error_summary(text)
        self._last_logged_error = summary
        if self._is_worth_a_warning(summary):
            messages = self._logged_errors.setdefault(controller, [])
            if summary not in messages and len(messages) < LOGGED_ERRORS_MAX:
                messages.append(summary)

    def _is_worth_a_warning(self, logged_error: str) -> bool:
        """Whether to warn of a logged error. A kopf handler's failure is left to ``findings``, since a retry may yet succeed."""
        return not KOPF_OUTCOME.search(logged_error) and not _ROUTINE.search(logged_error)

    def _is_excused(self, handler: str, subject: str, message: str, follows_fault: bool) -> bool:
        """Whether the last failure of a handler for the object ``subject`` says nothing against the controller. For subclasses."""
        return False

    # -- reporting

    def retries(self, since_ns: int = 0) -> frozenset[tuple[str, str, str]]:
        """Return each handler that kopf has been retrying since ``since_ns``, with its object, and its failed request or "".

        kopf logs nothing when the deletion of an object ends its retries. So a failure that is older than ``AWAITED_TIMER_NS_MAX``
        (ten minutes, the longest timer that convergence waits for) never counts.
        """
        since_ns = max(since_ns, self._cluster.kernel.now_ns - AWAITED_TIMER_NS_MAX)
        return frozenset((*key, request) for key, (request, time_ns) in self._retries.items() if time_ns >= since_ns)

    def findings(self, must_last: bool = False) -> Iterator[tuple[Finding, bool]]:
        """Yield each failure that no success followed, with whether it is serious enough to fail the test.

        A brief failure is serious if that work has never succeeded, unless ``must_last``.
        """
        for request, errors in self._refused.items():
            lead = f"{request.user} keeps failing: the apiserver refused {_describe(request)}"
            summary = f"{lead} {len(errors)} time(s), with {errors[-1]}"
            is_serious = len(errors) >= FAILURES_MAX or (request.user not in self._writers and not must_last)
            yield Finding("failing", summary, symptom=_symptom_of(request), without_count=f"{lead}, with {errors[-1]}"), is_serious
        yield from self._failed_commands()
        for controller in self._cluster.supervisor.controllers.values():
            # The code ``FAILING`` marks a failure that lasts, as opposed to one that may only be waiting for something.
            for problem, attempts, without_count in controller.failures.reports(self._is_excused, must_last):
                finding = Finding("failing", problem.message, symptom=problem.label, attempts=attempts, without_count=without_count)
                yield finding, problem.code == FAILING

    @property
    def has_refused_writes(self) -> bool:
        """Whether the apiserver keeps refusing a write."""
        return any(len(errors) >= FAILURES_MAX for errors in self._refused.values())

    def serious_finding(self) -> Finding | None:
        """Return the first of the serious ``findings``."""
        return next((finding for finding, is_serious in self.findings() if is_serious), None)

    @property
    def lacks_volume_expansion(self) -> bool:
        """Whether a controller could not grow a claim, because its StorageClass does not allow that."""
        return any(code_of(each) == NO_EXPANSION for each in self._refused_by_name.values())

    def _failed_commands(self) -> Iterator[tuple[Finding, bool]]:
        """Yield each command that a controller has run in a container again and again, and that never succeeded.

        It is serious only if the container lacks the program. Otherwise an exit code other than 0 may be a proper answer.
        """
        commands = [(" ".join(each.call.command), each) for each in self._commands]
        succeeded = {text for text, each in commands if not each.exit_code}
        failure_counts = Counter(text for text, _ in commands if text and text not in succeeded)
        last_runs = {text: each for text, each in commands if failure_counts[text] >= FAILURES_MAX}
        for text, last in last_runs.items():
            remedy = "; set its result with on_exec, or with exec in a scenario file" if last.missing else ""
            lead = f"{last.user} keeps failing: `{text}` exited"
            outcome = f"at last with {last.exit_code}{remedy}"
            summary = f"{lead} {failure_counts[text]} times, {outcome}"
            program = text.split()[0].rpartition("/")[2]
            yield Finding("failing", summary, symptom=f"exec-{program}", without_count=f"{lead}, {outcome}"), bool(last.missing)

    def swallowed_errors(self) -> Iterator[Finding]:
        """Yield the errors after which a controller has carried on, and which ``findings`` therefore lacks."""
        for request, message in self._refused_by_name.items():
            if request not in self._refused and request._replace(name="") not in self._refused:
                summary = f"{request.user} could not {_describe(request)}: {message}"
                yield Finding("refused-write", summary, symptom=_symptom_of(request))
        for controller, messages in self._logged_errors.items():
            yield Finding("logged-error", "; ".join(messages), symptom=controller)

    def warnings(self) -> dict[str, str]:
        """Return by name a message for everything that has gone wrong and is not serious."""
        minor = [finding for finding, is_serious in self.findings() if not is_serious]
        findings = [*minor, *self.dropped_events.values(), *self.swallowed_errors()]
        return {f"{each.oracle}/{each.symptom}": each.summary for each in findings}

    def forbidden_writes(self) -> Iterator[str]:
        """Yield a message for each kind of write that RBAC has refused. Such a request never reaches the observers of responses."""
        for controller in self._cluster.supervisor.controllers.values():
            for problem in controller.problems():
                verb, _, resource = problem.label.partition("-")
                if problem.code == "forbidden" and verb in WRITES and resource not in NOISY_RESOURCES:
                    yield problem.message

    def last_refusal(self) -> str:
        """Describe the last write that the apiserver has refused, or return ""."""
        # A conflict or an outage is shown only for want of another refusal, since correct controllers get those too.
        refusals = [*_refusal_lines(self._transient), *self.forbidden_writes(), *_refusal_lines(self._refused_by_name)]
        return refusals[-1] if refusals else ""

    def last_trouble(self) -> dict[str, str]:
        """Return a report's lines on the start of the latest retries, the last refusal and the last logged error, each with its error."""
        controllers = self._cluster.supervisor.controllers.values()
        lines = {f"first error of {each.name}: {error}": error for each in controllers for error in each.failures.beginnings()[-1:]}
        if refusal := self.last_refusal():
            lines[f"last refused write: {refusal}"] = refusal
        if logged := self._last_logged_error:
            lines[f"last logged error: {logged}"] = _KOPF_HANDLER.sub("", logged)
        return lines


def _put_last(messages: dict[RequestInfo, str], request: RequestInfo, message: str) -> None:
    """Set an entry, and move it to the end of the dict."""
    messages.pop(request, None)
    messages[request] = message


def _refusal_lines(messages: dict[RequestInfo, str]) -> list[str]:
    return [f"{_describe(request)}: {message}" for request, message in messages.items()]


def _with_name(request: RequestInfo, error: ApiError) -> RequestInfo:
    """Take the object's name from the error, since the path of a create has none. A 404 there names the missing namespace instead."""
    if request.name or error.code == 404:
        return request
    return request._replace(name=error.details.get("name", ""))


def _symptom_of(request: RequestInfo) -> str:
    """Return a label such as "create-deployments"."""
    return f"{request.verb}-{request.resource.partition('.')[0]}"


def _describe(request: RequestInfo) -> str:
    return " ".join(filter(None, (request.verb, request.resource, request.name, request.subresource)))
