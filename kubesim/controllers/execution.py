"""Carry out the actions of one reconcile: send requests, record Events, and requeue the key.

Any ApiError, including a conflict, requeues the key with back-off. A key that wrote stays in progress for ``busy_ns``, which stands for
the round trips, so changes that arrive meanwhile cause one more reconcile. Upstream rate-limits all of a client's requests. Here only a
controller's ``rationed`` updates, such as statuses and EndpointSlices, are limited: under load they lag as upstream's do, while Pods
are created and deleted at once.

Upstream: pkg/controller/controller_utils.go (slowStartBatch).
"""

from __future__ import annotations  # else each closure evaluates and keeps its own

from collections import deque
from collections.abc import Callable, Iterable
from functools import partial
from typing import TYPE_CHECKING

from kubesim.api import meta
from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import Request
from kubesim.controllers.contract import Again, Burst, EventIntent, Intent, Result
from kubesim.kernel import MILLISECOND
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.controllers.worker import Worker

TURN_NS = 250 * MILLISECOND  # keys that the rate limiter delays for longer are released together, at multiples of this
READS = ("get", "list")
WITH_POD_EXPECTATIONS = ("daemonset-controller", "job-controller", "replicaset-controller", "replicationcontroller-controller")


class Execution:
    """The actions of one reconcile in progress. Responses may arrive at once or later. A key has at most one execution."""

    __slots__ = (
        "again",
        "batch_size",
        "burst",
        "burst_error",
        "error",
        "has_turn",
        "intents",
        "key",
        "outstanding",
        "position",
        "reports",
        "stepping",
        "wait_ns",
        "worker",
        "written",
        "wrote",
    )

    def __init__(self, worker: Worker, key: str, result: Result, has_turn: bool) -> None:
        self.worker = worker
        self.key = key
        self.again = Again(result.requeue_after_ns, result.is_standing) if result.requeue_after_ns is not None else None
        self.intents: deque[Intent] = deque(result.intents)
        self.outstanding = 0
        self.wrote = False
        self.written: dict[str, int] = {}  # resource -> the highest revision of an answer
        self.has_turn = has_turn
        self.reports = 0  # rate-limited updates that are not yet charged
        self.wait_ns = 0  # the delay of a deferred status update
        self.error: ApiError | None = None  # the first failure: the key is tried again
        self.stepping = False
        self.burst: Burst | None = None
        self.burst_error: ApiError | None = None
        self.position = 0  # requests of the burst that were sent
        self.batch_size = 1

    def step(self) -> None:
        """Carry out actions until a response is outstanding or none are left."""
        if self.stepping:
            return
        self.stepping = True
        while not self.outstanding:
            if self.burst is not None:
                self._next_batch(self.burst)
            elif self.intents:
                self._begin(self.intents.popleft())
            else:
                self.stepping = False
                self._finish()
                return
        self.stepping = False

    def _begin(self, intent: Intent) -> None:
        if isinstance(intent, Request):
            if self.worker.controller.defers_status and self._defer(intent):
                return
            self.outstanding += 1
            self.worker.link.send(intent, self._answer_to(intent, None))
        elif isinstance(intent, EventIntent):
            self.worker.recorder.event(intent.regarding, intent.type, intent.reason, intent.message)
        elif isinstance(intent, Again):
            self.again = intent
        else:
            self.burst, self.burst_error, self.position, self.batch_size = intent, None, 0, 1

    def _defer(self, request: Request) -> bool:
        """Take a token for the status update that ends a reconcile. If that means waiting, requeue the key instead and return True."""
        worker = self.worker
        if self.has_turn or self.intents or self.error is not None or request.subresource != "status":
            return False
        cached = worker.manager.caches.get(request.resource, self.key)
        if cached is None or cached["metadata"] is not request.obj["metadata"]:  # it also sets an annotation
            return False
        self.wait_ns = worker.ration.reserve(1, worker.kernel.now_ns)
        if self.wait_ns:
            worker.queue.add(self.key)
        else:
            self.reports -= 1
        return self.wait_ns > 0

    def _next_batch(self, burst: Burst) -> None:
        """Send the next 1, 2, 4, ... requests; after a failure, or at the end, close the burst."""
        requests = burst.requests
        if self.burst_error is not None or self.position >= len(requests):
            self.burst = None
            if burst.after is not None:
                self.intents.extendleft(reversed(burst.after(self.burst_error)))
            return
        start, self.position = self.position, min(self.position + self.batch_size, len(requests))
        self.batch_size *= 2
        last = None
        for request in requests[start : self.position]:
            if request is not last:  # it is the same one for each of the Pods of a template
                last, answered = request, self._answer_to(request, burst)
            self.outstanding += 1
            self.worker.link.send(request, answered)

    def _answer_to(self, request: Request, burst: Burst | None) -> Callable[[Object | ApiError], None]:
        """Count a request that is about to be sent, and return the callback for its response."""
        worker = self.worker
        request.user = worker.user
        if request.verb not in READS:
            self.wrote = True
            if request.verb == "update" and request.resource in worker.controller.rationed:
                self.reports += 1
        return partial(self._answered, request, burst)

    def _answered(self, request: Request, burst: Burst | None, outcome: Object | ApiError) -> None:
        self.outstanding -= 1
        if not isinstance(outcome, ApiError):
            self._note(request, outcome)
            if burst is not None:
                if burst.event is not None:
                    regarding, type_, reason, message = burst.event
                    self.worker.recorder.event(regarding, type_, reason, message + (request.name or outcome["metadata"]["name"]))
                if burst.on_success is not None:
                    self._take(burst.on_success(outcome))
        elif not _is_harmless(request, outcome):
            self._failed(burst, outcome)
        if not (self.outstanding or self.stepping):
            self.step()

    def _failed(self, burst: Burst | None, error: ApiError) -> None:
        if burst is not None and error.reason in burst.expected:
            if burst.on_failure is not None:
                self._take(burst.on_failure(error))
            return
        if self.error is None:
            self.error = error
        if burst is None:
            self.intents.clear()
            return
        if self.burst_error is None:
            self.burst_error = error
            self.intents.clear()
        if burst.on_failure is not None:
            self._take(burst.on_failure(error))

    def _take(self, intents: Iterable[Intent]) -> None:
        """Record events at once; requests wait for the end of the burst."""
        for intent in intents:
            if isinstance(intent, EventIntent):
                self.worker.recorder.event(intent.regarding, intent.type, intent.reason, intent.message)
            else:
                self.intents.append(intent)

    def _note(self, request: Request, outcome: Object) -> None:
        """Record a successful write, so that the key waits until the caches show it."""
        worker = self.worker
        if not worker.reads_own_writes and not (request.resource == "pods" and worker.user in WITH_POD_EXPECTATIONS):
            return
        verb, resource = request.verb, request.resource
        metadata = outcome.get("metadata") or {}
        if verb == "delete":
            uid = metadata.get("uid") or outcome.get("details", {}).get("uid")
            if uid:
                object_key = meta.key(request.namespace, request.name)
                worker.expectations.deleted(self.key, resource, object_key, uid, worker.kernel.now_ns)
        elif verb not in READS and verb != "deletecollection":
            revision = int(metadata.get("resourceVersion") or 0)
            if revision > self.written.get(resource, 0):
                self.written[resource] = revision

    def _next_turn_ns(self) -> int:
        """Charge the updates to the rate limiter, and return the key's delay. A throttled key also takes a token for its next status."""
        worker, now_ns = self.worker, self.worker.kernel.now_ns
        wait_ns = worker.ration.reserve(self.reports, now_ns) if self.reports else self.wait_ns
        if wait_ns and worker.controller.defers_status:
            worker.reserved.add(self.key)
            if not self.has_turn and not self.wait_ns:
                wait_ns = worker.ration.reserve(1, now_ns)
        return wait_ns + -(now_ns + wait_ns) % TURN_NS if wait_ns > TURN_NS else wait_ns

    def _finish(self) -> None:
        worker, queue, key = self.worker, self.worker.queue, self.key
        for resource, revision in self.written.items():
            worker.expectations.written(key, resource, revision, worker.kernel.now_ns)
        again = self.again
        if self.error is not None or (again is not None and again.delay_ns is None):
            queue.add_rate_limited(key)
        else:
            queue.forget(key)
            # This reconcile's delay replaces that of the one before.
            queue.set_after(key, None if again is None else again.delay_ns, again is not None and again.is_standing)
        busy_ns = max(self._next_turn_ns(), worker.manager.busy_ns if self.wrote else 0)
        if busy_ns:
            worker.kernel.after(busy_ns, queue.done, key)
        else:
            queue.done(key)


def _is_harmless(request: Request, error: ApiError) -> bool:
    """Return whether a failure needs no retry: the object to delete is gone, or the namespace is terminating."""
    if request.verb == "delete":
        return error.reason == "NotFound"
    if request.verb == "create":
        return any(cause.get("reason") == "NamespaceTerminating" for cause in error.details.get("causes", ()))
    return False
