"""Runs the apiserver's request handlers, and performs the I/O that they yield. ``Driver`` is the base class of ``ApiServer``.

A handler is a generator. It yields *effects*, and is resumed with the response to each. An effect is an etcd request such as ``("get",
key)``, or ``("ask", HTTP request)`` to call a webhook. ``("get_latest", key)`` is a get that sees every acknowledged write.

The effect ``("batch", key, function, item)`` serves writes that would conflict with one another. One batch runs at a time for each key, and
the items that arrive meanwhile form the next. ``function(items)`` is a handler that returns, for each item, whether it has written
something or an ApiError. The error ends that item's request, whose handler sees it as an exception.

An etcd in the same process responds synchronously. With a remote etcd cluster (a *quorum*), reads go to the server's local replica of the
data, and the handler is suspended for writes and webhook calls. The caller then gets the exception ``Suspended``, and passes a callback to
its ``then`` method to receive the response later.
"""

from collections.abc import Callable, Generator, Hashable
from contextlib import suppress
from functools import partial
from typing import Any, Protocol

from kubesim.api.errors import ApiError, EtcdFailed
from kubesim.apiserver.outbound import OutboundClient, send_async, send_now
from kubesim.apiserver.requests import Request, Suspended
from kubesim.etcd.errors import EtcdError, Refused
from kubesim.etcd.requests import READS

Handler = Generator[Any, Any, Any]
Effect = tuple[Any, ...]
Done = Callable[[Any], object]  # gets the response or the ApiError
Hops = tuple[str, ...]  # the simulated hosts that a request has passed through, from the client to this server
CANCELLED = 1  # a status code of gRPC


class Quorum(Protocol):
    """A server process's connection to a remote etcd."""

    epoch: int  # increases when the process restarts, which abandons the requests in flight
    is_paused: bool

    def submit(self, request: tuple[Any, ...], done: Callable[[Any, Exception | None], object]) -> None:
        """Send an etcd request, and call ``done(response, error)`` once."""

    def when_caught_up(self, function: Callable[[Exception | None], object]) -> None:
        """Call ``function(error)`` once the replica has every write acknowledged so far."""

    def call_when_running(self, function: Callable[..., object], *arguments: Any) -> None:
        """Run a callback as soon as the process is not paused."""

    def report_hops(self, hops: Hops, /) -> object:
        """Report the network path of the request that is about to run."""


class Driver:
    """Runs handlers against ``etcd``, which is a replica when ``quorum`` is set. ``outbound_client`` is the client that calls webhooks."""

    def __init__(self, etcd: Any, outbound_client: OutboundClient) -> None:
        self.etcd = etcd
        self.store = etcd.store
        self.outbound_client = outbound_client
        self.quorum: Quorum | None = None
        self._next_batches: dict[Hashable, list[tuple[Any, Done]]] = {}  # a key is present while one of its batches runs

    def handle(self, request: Request) -> Handler:
        """Return the handler of a request."""
        raise NotImplementedError

    def has_changed(self, request: Request, revision: int) -> bool:
        """Whether the object that a request names, which existed at ``revision``, has been written or deleted since."""
        raise NotImplementedError

    def submit_cancellable(self, is_cancelled: Callable[[], bool], request: Request, done: Done, hops: Hops) -> None:
        """As ``ApiServer.submit``. Once ``is_cancelled()``, the request ends instead of trying again."""
        task = Task(self, done, request, hops)
        task.is_cancelled = is_cancelled
        task.call_when_running(task.begin)

    def run_handler(self, handler: Handler, reply: Any) -> Any:
        """Resume a handler with ``reply`` (None starts it) and return its result. Raises ApiError or Suspended."""
        effect, result = self.advance(handler, reply)
        if effect is not None:
            raise Suspended(partial(self._wait, handler, effect))
        return result

    def advance(self, handler: Handler, reply: Any) -> tuple[Effect | None, Any]:
        """Resume a handler until it waits or ends. Return (the effect that it waits for, None) or (None, its result). Raises ApiError."""
        is_local = self.quorum is None
        try:
            while True:
                effect = handler.send(reply)
                operation = effect[0]
                if operation == "get":
                    reply = self.store.get(effect[1])
                elif operation == "put_if" and is_local:  # a put that succeeds only if the key is still at a given revision
                    reply = self.etcd.put_if(*effect[1:])
                elif operation == "batch" and is_local:  # nothing waits for a local etcd, so each item is alone
                    _, _, function, item = effect
                    (reply,) = self.run_handler(function([item]), None)
                    if isinstance(reply, ApiError):
                        _end_with(handler, reply)
                        raise reply
                elif operation == "get_latest" and is_local:
                    reply = self.store.get(effect[1])
                elif operation != "ask" and (is_local or operation in READS):
                    reply = self.etcd.execute(effect)
                else:  # a webhook call, or a request to a remote etcd
                    reply = send_now(self.outbound_client, effect[1]) if is_local else None
                    if reply is None:  # the response is not available at once
                        return effect, None
        except StopIteration as stop:
            return None, stop.value

    def _wait(self, handler: Handler, effect: Effect, done: Done) -> None:
        Task(self, done).wait(handler, effect)

    def join_batch(self, key: Hashable, function: Callable[[list[Any]], Handler], item: Any, done: Done) -> None:
        """Perform the effect "batch" on a remote etcd. ``done`` gets the item's outcome."""
        is_running = key in self._next_batches
        self._next_batches.setdefault(key, []).append((item, done))
        if not is_running:
            self._run_next_batch(key, function)

    def _run_next_batch(self, key: Hashable, function: Callable[[list[Any]], Handler]) -> None:
        batch = self._next_batches.pop(key)

        def finish(outcomes: list[Any] | Exception) -> None:
            for position, (_, done) in enumerate(batch):
                done(outcomes if isinstance(outcomes, Exception) else outcomes[position])
            self._run_next_batch(key, function)

        if batch:
            self._next_batches[key] = []
            Task(self, finish).run(function([item for item, _ in batch]))


def _end_with(handler: Handler, error: ApiError) -> None:
    """Raise an error in a handler that will not be resumed, so that it can give back what it has taken."""
    with suppress(ApiError, StopIteration):
        handler.throw(error)
    error.__traceback__ = None  # it would form a reference cycle


class Task:
    """One API request in flight, whose handler may be suspended and resumed.

    With a remote etcd, a read waits for the replica to catch up. A write starts at once; if it fails with an ApiError before it has written
    anything, it runs once more after the replica has caught up. A write that has found nothing to change waits for the replica too, and
    runs again if it has seen a stale object. A lagging replica therefore costs time but never gives a wrong response.

    ``request`` is None for a handler that ``ApiServer.call`` has started already. Such a task only resumes the handler, and never retries.
    """

    __slots__ = ("done", "driver", "epoch", "hops", "is_cancelled", "may_retry", "quorum", "request", "start_revision")

    def __init__(self, driver: Driver, done: Done, request: Any = None, hops: Hops = ()) -> None:
        self.driver = driver
        self.done = done
        self.request = request
        self.hops = hops
        self.quorum: Any = driver.quorum
        self.epoch = 0 if self.quorum is None else self.quorum.epoch
        self.may_retry = self.quorum is not None and request is not None
        self.is_cancelled: Callable[[], bool] | None = None

    def call_when_running(self, function: Callable[..., object], *arguments: Any) -> None:
        """Call ``function`` as soon as the server process is not paused, unless it has restarted since the request began."""
        if self.quorum is None:
            function(*arguments)
        elif self.epoch == self.quorum.epoch:
            self.quorum.call_when_running(function, *arguments)

    def begin(self) -> None:
        """Start the request."""
        self.start_revision = self.driver.store.revision if self.may_retry else 0
        if self.may_retry and self.request.verb in ("get", "list", "deletecollection"):
            self._start_when_caught_up()
        else:
            self._start(error=None)

    def run(self, handler: Handler) -> None:
        """Start a handler that belongs to no request."""
        self._resume(handler, None)

    def take_over(self, handler: Handler, start_revision: int, error: Exception | None) -> None:
        """Go on with a write that began without a task, and whose put has met a conflict or ``error``. ``handler`` has its next steps."""
        self.start_revision = start_revision
        self._resume(handler, None, error)

    def wait(self, handler: Handler, effect: Effect) -> None:
        """Send what a handler has yielded, and resume it with the response."""
        if effect[0] == "ask":
            send_async(self.driver.outbound_client, effect[1], partial(self.call_when_running, self._resume, handler))
        elif effect[0] == "batch":
            _, key, function, item = effect
            self.driver.join_batch(key, function, item, partial(self._on_batch_outcome, handler))
        elif effect[0] == "get_latest":
            self.quorum.when_caught_up(lambda error: self._resume(handler, self.driver.store.get(effect[1]), error))
        else:
            self.quorum.submit(effect, partial(self._on_etcd_response, handler))

    def _start_when_caught_up(self) -> None:
        """Start the handler once the replica has caught up. It will not be retried after that."""
        self.may_retry = False
        self.quorum.when_caught_up(self._start)

    def _start(self, error: Exception | None) -> None:
        """Run a new handler for the request, or fail the request with ``error`` if the replica could not catch up."""
        self._resume(self.driver.handle(self.request), None, error or self._cancellation())

    def _cancellation(self) -> EtcdError | None:
        """Return the error of etcd's client if the request's client has gone. Upstream passes the request's context on to etcd."""
        return Refused(CANCELLED, "context canceled") if self.is_cancelled is not None and self.is_cancelled() else None

    def _on_etcd_response(self, handler: Handler, reply: Any, error: Exception | None) -> None:
        if self.quorum.is_paused:
            self.call_when_running(self._on_etcd_response, handler, reply, error)
            return
        if reply:  # a conditional write that lost a conflict replies 0; once a write has succeeded, the handler must not run again
            self.may_retry = False
        elif error is None:
            error = self._cancellation()
        self._resume(handler, reply, error)

    def _on_batch_outcome(self, handler: Handler, outcome: Any) -> None:
        if not isinstance(outcome, Exception):
            self._on_etcd_response(handler, outcome, None)
            return
        if not isinstance(outcome, ApiError) or outcome.code != 403:  # anything but a refusal may have written something
            self.may_retry = False
        if isinstance(outcome, ApiError):
            _end_with(handler, outcome)
        self._resume(handler, None, outcome)

    def _resume(self, handler: Handler, reply: Any, error: Exception | None = None) -> None:
        if self.quorum is not None and self.epoch != self.quorum.epoch:
            return  # the server has restarted since the request began
        if self.hops:
            self.quorum.report_hops(self.hops)
        effect = None
        try:
            effect, outcome = (None, error) if error else self.driver.advance(handler, reply)
        except (ApiError, EtcdError) as failure:
            outcome = failure.with_traceback(None)  # the traceback would form a reference cycle
        if effect is not None:
            self.wait(handler, effect)
        elif isinstance(outcome, ApiError) and self.may_retry:
            self._start_when_caught_up()
        elif self.may_retry and not isinstance(outcome, Exception) and _is_meant_to_change(self.request):
            self.may_retry = False
            self.quorum.when_caught_up(partial(self._confirm_no_op, outcome))
        else:
            self.done(EtcdFailed(504, "Timeout", str(outcome)) if isinstance(outcome, EtcdError) else outcome)

    def _confirm_no_op(self, outcome: Any, error: Exception | None) -> None:
        """Respond to a write that has stored nothing, unless it was compared with a stale object (GuaranteedUpdate)."""
        if error is None and not self.driver.has_changed(self.request, self.start_revision):
            self.done(outcome)
        else:
            self._start(error)


def _is_meant_to_change(request: Request) -> bool:
    return request.verb in ("update", "patch", "delete") and not request.options.get("dryRun")
