"""Checks that the user's controllers work in the run without faults, before ``explore`` injects any.

A controller that always fails, or does nothing, reaches the same state with and without faults, and would pass for the wrong reason.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass

from kubesim.api.errors import ApiError
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.custom.contract import Controller
from kubesim.cluster.custom.progress import NOISY_RESOURCES
from kubesim.cluster.custom.reconciler import Reconciler
from kubesim.faults.api import WRITES
from kubesim.faults.interceptor import RequestInfo
from kubesim.kernel.time import MINUTE
from kubesim.testing.exploration import frameworks
from kubesim.testing.exploration.report import Finding
from kubesim.testing.exploration.trace import Trace

FAILURES_MAX = 3  # this many failures, with no success after them, are serious
LASTING_FAILURE_NS = MINUTE  # a handler that fails for a shorter time may only be waiting for something
MESSAGE_CHARS_MAX = 300
_KOPF_HANDLER_LINE = re.compile(
    r"(?:\[(?P<object>[^]\s]+)\] )?(?P<handler>(?:Handler|Timer|Daemon) '[^']+') (?P<outcome>succeeded|failed.*)"
)


@dataclass
class _FailureStreak:
    """Failures of one request or handler since its last success."""

    first_ns: int
    last_ns: int = 0
    count: int = 0
    message: str = ""

    def add(self, time_ns: int, message: str) -> None:
        self.last_ns, self.count, self.message = time_ns, self.count + 1, message[:MESSAGE_CHARS_MAX]

    @property
    def is_lasting(self) -> bool:
        return self.count >= FAILURES_MAX and self.last_ns - self.first_ns >= LASTING_FAILURE_NS


class HealthCheck:
    """Observes the apiserver's responses to the controllers of a cluster, and reports the requests and handlers that keep failing."""

    def __init__(self, cluster: Cluster, trace: Trace) -> None:
        self._cluster = cluster
        self._trace = trace
        self._refused: dict[RequestInfo, _FailureStreak] = {}
        self._writers: set[str] = set()  # controllers with a successful write from their own code
        cluster.supervisor.response_observers.append(self._on_response)

    def _on_response(self, request: RequestInfo, error: ApiError | None) -> None:
        if request.verb not in WRITES or request.resource in NOISY_RESOURCES:  # the noisy resources are Events and Leases
            return
        if error is None:
            self._refused.pop(request, None)
            if not frameworks.is_kopf(request):  # kopf, the Python operator framework, also sends requests of its own
                self._writers.add(request.user)
        elif not self._is_expected_error(request, error):
            now_ns = self._cluster.kernel.now_ns
            self._refused.setdefault(request, _FailureStreak(now_ns)).add(now_ns, f"{error.code} {error}")

    def _is_expected_error(self, request: RequestInfo, error: ApiError) -> bool:
        """Whether a correct controller can get this error too, because the cluster changes while it works."""
        server = self._cluster.apiserver
        if error.code == 404 and request.verb != "create" and request.resource in server.registry.by_name:
            return server.peek(request.resource, request.namespace, request.name) is None
        # The two messages mean that the namespace is being deleted, and that the ``test`` operation of a JSON patch failed.
        return error.code in (409, 410, 429) or any(text in str(error) for text in ("is being terminated", "testing value"))

    def findings(self) -> Iterator[tuple[Finding, bool]]:
        """Yield each failure that no success followed, with whether it is serious enough to fail the exploration."""
        for request, streak in self._refused.items():
            description = " ".join(filter(None, (request.verb, request.resource, request.name, request.subresource)))
            summary = f"{request.user} keeps failing: the apiserver refused {description} {streak.count} time(s), with {streak.message}"
            is_serious = streak.count >= FAILURES_MAX or request.user not in self._writers
            yield Finding("failing", summary, symptom=f"{request.verb}-{request.resource.partition('.')[0]}"), is_serious
        for controller in self._cluster.supervisor.controllers.values():
            yield from _failed_reconciles(controller) if isinstance(controller, Reconciler) else _failed_handlers(controller)

    def idle_findings(self) -> Iterator[Finding]:
        """Yield a finding if the controllers' only writes, if any, are *bookkeeping*: kopf's own annotations and finalizer."""
        if all(each.is_bookkeeping for each in self._trace.controller_writes):
            names = ", ".join(self._cluster.supervisor.controllers)
            hint = 'If it only acts outside the cluster, accept "idle".'
            yield Finding("idle", f"{names} does nothing: it changes no object, so faults would test nothing.\n{hint}")


def _failed_reconciles(controller: Reconciler) -> Iterator[tuple[Finding, bool]]:
    for key, (first_ns, last_ns, count) in controller.failures.items():
        if _FailureStreak(first_ns, last_ns, count).is_lasting:
            summary = f"{controller.name} keeps failing: the reconcile of {key} raised {count} times, and did not succeed afterwards"
            yield Finding("failing", summary, symptom="reconcile"), True


def _failed_handlers(controller: Controller) -> Iterator[tuple[Finding, bool]]:
    """Find the failed handlers in kopf's log."""
    streaks: dict[tuple[str, str], _FailureStreak] = {}
    succeeded_handlers = set()
    for time_ns, line in controller.log:
        if found := _KOPF_HANDLER_LINE.search(line):
            key = found["handler"], found["object"] or "an object"
            if found["outcome"] == "succeeded":
                streaks.pop(key, None)
                succeeded_handlers.add(found["handler"])
            else:
                streaks.setdefault(key, _FailureStreak(time_ns)).add(time_ns, found["outcome"])
    for (handler, subject), streak in streaks.items():
        # A handler that raises and has never succeeded for any object is broken, however briefly it has failed. Daemons are exempt.
        is_broken = handler not in succeeded_handlers and "exception" in streak.message and not handler.startswith("Daemon")
        summary = f"{controller.name} keeps failing: {handler} of {subject} failed {streak.count} time(s); at last it {streak.message}"
        handler_name = handler.split("'")[1]  # "create_fn" in "Handler 'create_fn'"
        yield Finding("failing", summary, symptom=handler_name), streak.is_lasting or is_broken
