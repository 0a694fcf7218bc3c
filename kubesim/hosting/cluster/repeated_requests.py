"""Finds the hot loop of a program on a control plane of several hosts. ``ClusterMachine`` turns this check on.

With one control plane a request takes no virtual time, so a hot loop stops the clock and is reported for that. With several, each request
crosses the simulated network. The clock then goes on, and the same loop could send millions of requests before a wait times out.

A request is a *repeat* if it begins in the very instant in which an equal one of the same program has ended. So the count starts again
after any sleep, however short, and after a request for something else. Another thread's requests do not disturb it.
"""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, NamedTuple

from kubesim.api.errors import ApiError
from kubesim.faults.interceptor import RequestInfo
from kubesim.hosting.contract import HotLoop
from kubesim.kernel.time import MILLISECOND

if TYPE_CHECKING:
    from kubesim.hosting.cluster.supervisor import Supervisor

REPEATS_MAX = 5_000
SLOW_REQUEST_NS = 50 * MILLISECOND  # a request that takes this long, such as a watch with a timeout, is a pause itself


class RequestKey(NamedTuple):
    """What two requests have in common if they are equal."""

    user: str
    description: str  # the verb and the target, for the message
    details: object = None  # whatever else tells two requests apart, such as the object of a create


class RepeatedRequests:
    """Counts the repeats of each request, and fails the run with ``HotLoop`` if there are too many."""

    def __init__(self, supervisor: "Supervisor") -> None:
        self._supervisor = supervisor
        self._instant_ns = 0
        self._counts: dict[RequestKey, int] = {}  # of the requests that have ended at ``_instant_ns``
        self._created_counts: Counter[str] = Counter()  # by user
        self._server_error_counts: Counter[str] = Counter()  # by user
        supervisor.response_observers.append(self._on_response)

    def _on_response(self, request: RequestInfo, error: ApiError | None) -> None:
        if error is None and request.verb == "create":
            self._created_counts[request.user] += 1
        elif error is not None and error.code >= 500:  # as while a webhook is down
            self._server_error_counts[request.user] += 1

    def _trouble_count(self, user: str) -> int:
        """A number that grows whenever a request of this program meets a fault or an outage."""
        program = self._supervisor.controllers.get(user)
        disruption_count = 0 if program is None else program.disruption_count
        return self._supervisor.faults.affected_count + disruption_count + self._server_error_counts[user]

    @contextmanager
    def counting(self, key: RequestKey, is_create: bool) -> Iterator[None]:
        """Return the context in which to serve a request."""
        start_ns = self._supervisor.kernel.now_ns
        count = self._counts_of_now().pop(key, 0) + 1
        trouble_before = self._trouble_count(key.user)
        created_before = self._created_counts[key.user]
        try:
            yield
        finally:
            is_slow = self._supervisor.kernel.now_ns - start_ns >= SLOW_REQUEST_NS
            # A program may retry at once for as long as a fault lasts.
            has_met_fault = self._trouble_count(key.user) != trouble_before
            # With ``generateName``, equal requests create different objects.
            has_created = is_create and self._created_counts[key.user] != created_before
            if not (is_slow or has_met_fault or has_created):
                self._note(key, count)

    def _counts_of_now(self) -> dict[RequestKey, int]:
        if self._instant_ns != self._supervisor.kernel.now_ns:
            self._instant_ns = self._supervisor.kernel.now_ns
            self._counts.clear()
        return self._counts

    def _note(self, key: RequestKey, count: int) -> None:
        if count < REPEATS_MAX:
            self._counts_of_now()[key] = count
        else:
            self._supervisor.fail(HotLoop(f"hot loop: {key.user} sent {key.description} {count} times without a pause"))
