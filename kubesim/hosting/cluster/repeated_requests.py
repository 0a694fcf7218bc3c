"""Finds the hot loop of a program on a control plane of several hosts. ``ClusterMachine`` turns this check on.

With one control plane a request takes no virtual time, so a hot loop stops the clock, and is found that way. With several, each request
crosses the simulated network. The clock then goes on, and the same loop could send millions of requests before a wait times out.

Only HTTP requests count. One is a *repeat* if it begins in the very instant in which a request with the same ``RequestKey`` has ended.
So the count starts again after any sleep, however short, and after a request for something else. The requests of another thread do not
reset it.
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
SLOW_REQUEST_NS = 50 * MILLISECOND  # a request that takes this long, such as a watch with a timeout, counts as a sleep


class RequestKey(NamedTuple):
    """What a request and its repeat have in common. Their bodies may differ, as when a handler triggers itself by writing a timestamp."""

    user: str
    description: str  # the method, path and query
    created_body: bytes | None  # the body of a create, which alone names its object; None for any other request


class RepeatedRequests:
    """Counts the repeats of each request, and fails the run with ``HotLoop`` if there are too many."""

    def __init__(self, supervisor: "Supervisor") -> None:
        self._supervisor = supervisor
        self._instant_ns = 0
        self._counts: dict[RequestKey, int] = {}  # the length of each series of repeats whose last request has ended at ``_instant_ns``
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
    def counting(self, key: RequestKey) -> Iterator[None]:
        """Count the request that is served in this context."""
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
            has_created = key.created_body is not None and self._created_counts[key.user] != created_before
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
