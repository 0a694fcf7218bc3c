"""An etcd client on the simulated network: round robin over the members, with the retry rules of clientv3.

A read that finds a member unavailable is retried at the next one. A write is retried only if the connection was refused, since only then is
it certain that it was not executed. After a timeout, ``DeadlineExceeded``, a write may have taken effect. A watch resumes at another member
after the last revision that it has received.

Upstream: etcd ``client/v3/retry_interceptor.go``, ``retry.go``, ``watch.go``.
"""

from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass
from typing import Any

from kubesim._core.kernel.agenda import PRIORITY_STANDING
from kubesim._core.store.records import Change
from kubesim.etcd.errors import EtcdError, status_of
from kubesim.etcd.requests import Request
from kubesim.etcd.unavailable import UNAVAILABLE, ConnectionLost, ConnectionRefused, DeadlineExceeded
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import MILLISECOND, SECOND
from kubesim.kernel.timer import Timer

REPEATABLE = frozenset(("get", "range", "count", "grant", "keep_alive", "revoke", "time_to_live", "member_list", "status"))
RETRIES_MAX = 100
BACKOFF_NS = 25 * MILLISECOND  # after each round of all members
BACKOFF_FACTOR_MAX = 16  # the pause doubles up to this factor while connections are refused

AVOIDED_NS = 1 * SECOND  # gRPC's interval between attempts to reconnect
PROBE = ("status",)
DISCONNECTS = (ConnectionRefused, ConnectionLost)

Done = Callable[[Any, Exception | None], object]


@dataclass(slots=True)
class _Call:
    """A request in flight."""

    request: Request
    done: Done
    serializable: bool
    deadline_handle: int = 0
    attempt_count: int = 0
    backoff_factor: int = 1
    attempt: int = 0  # the number of its last attempt; responses to earlier ones are ignored
    endpoint: str = ""


class Watch:
    """A watch. ``on_changes(changes, revision)`` gets every change of the range once and in order; ``on_end(error)`` is called if it fails.
    """

    def __init__(
        self,
        client: "EtcdClient",
        key: bytes,
        range_end: bytes | None,
        next_revision: int,
        on_changes: Callable[[Sequence[Change], int], object],
        on_end: Callable[[Exception], object],
    ) -> None:
        self._client = client
        self.key = key
        self.range_end = range_end
        self.next_revision = next_revision  # 0: the next revision of the member that serves it
        self.on_changes = on_changes
        self.on_end = on_end
        self.endpoint = ""
        self.stream = 0
        self.number = 0  # of the stream's last message; a gap means that one was lost
        self.heard = False  # a message has arrived since the last check for silence
        self.backoff_factor = 1
        self.timer = Timer(client.kernel)  # until the next check for silence

    def cancel(self) -> None:
        """End the watch, without further callbacks."""
        self._client.unwatch(self)


class EtcdClient:
    """A client at ``host``; ``endpoints`` are the members' hosts."""

    def __init__(
        self, kernel: Kernel, host: str, endpoints: Sequence[str], send: Callable[[str, Any], object], timeout_ns: int = 10 * SECOND
    ) -> None:
        if not endpoints:
            raise ValueError("endpoints is empty; expected at least one host")
        self.kernel = kernel
        self.host = host
        self.endpoints = list(endpoints)
        self.timeout_ns = timeout_ns
        self.watch_silence_ns = 0  # a watch that is silent for so long is reopened; 0: never
        self.is_healthy: Callable[[str], bool] | None = None  # a health check; members that fail it are used only if all do
        self._send = send
        self._position = 0
        self._avoided: dict[str, Timer] = {}  # members that refused or timed out, until they respond; each with its next probe
        self._number = 0
        self._calls: dict[int, _Call] = {}  # by attempt
        self._watches: dict[int, Watch] = {}  # by stream

    # -- requests

    def submit(self, request: Request, done: Done, serializable: bool = False) -> None:
        """Send a request to a member and call ``done(answer, None)`` or ``done(None, error)`` once."""
        call = _Call(request, done, serializable)
        call.deadline_handle = self.kernel.after(self.timeout_ns, self._give_up, call, priority=PRIORITY_STANDING)
        self._attempt(call)

    def _attempt(self, call: _Call) -> None:
        if not call.deadline_handle:
            return  # it has timed out
        call.attempt_count += 1
        self._number += 1
        call.attempt = self._number
        self._calls[call.attempt] = call
        call.endpoint = self._next_endpoint()
        self._send(call.endpoint, ("request", call.attempt, call.request, call.serializable))

    def _next_endpoint(self) -> str:
        """Round robin over the endpoints that are not avoided, or over all if all are."""
        endpoints = self.endpoints
        if self.is_healthy is not None:
            endpoints = list(filter(self.is_healthy, endpoints)) or endpoints
        for _ in endpoints:
            self._position += 1
            endpoint = endpoints[self._position % len(endpoints)]
            if endpoint not in self._avoided:
                return endpoint
        self._position += 1
        return endpoints[self._position % len(endpoints)]

    def _avoid(self, endpoint: str) -> None:
        if endpoint not in self._avoided:
            self._avoided[endpoint] = Timer(self.kernel)
            self._probe_later(endpoint)

    def _probe_later(self, endpoint: str) -> None:
        self._avoided[endpoint].start(AVOIDED_NS, self._probe, endpoint)

    def _probe(self, endpoint: str) -> None:
        """Try to reconnect in the background, as gRPC does."""
        self._number += 1
        self._send(endpoint, ("request", self._number, PROBE, True))
        self._probe_later(endpoint)

    def receive(self, source: str, message: tuple[Any, ...]) -> None:
        """Take a message from the network."""
        kind, number = message[:2]
        if kind == "answer":
            if source in self._avoided:
                self._avoided.pop(source).cancel()
            self._answered(number, message[2], message[3])
        elif kind == "refused":
            self._answered(number, None, ConnectionRefused())
        elif number in self._watches:
            self._on_watch_message(self._watches[number], kind, message)

    def _answered(self, attempt: int, answer: Any, error: Exception | None) -> None:
        call = self._calls.pop(attempt, None)
        if call is None:
            return
        if isinstance(error, DISCONNECTS):
            self._avoid(call.endpoint)
        if error is not None and call.attempt_count <= RETRIES_MAX and self.is_repeatable(call.request, error):
            if call.attempt_count % len(self.endpoints):
                self._attempt(call)
            else:
                self._back_off(call, error)
            return
        self._finish(call, answer, error)

    def _back_off(self, call: _Call, error: Exception) -> None:
        factor = call.backoff_factor if isinstance(error, ConnectionRefused) else 1
        call.backoff_factor = min(2 * factor, BACKOFF_FACTOR_MAX)
        call.attempt_count += (factor - 1) * len(self.endpoints)  # a longer pause counts as the rounds that it replaces
        self.kernel.after(factor * BACKOFF_NS, self._attempt, call, priority=PRIORITY_STANDING)

    @staticmethod
    def is_repeatable(request: Request, error: Exception) -> bool:
        """Whether to retry at another member: a read if this one is unavailable, and a write only if the connection was refused."""
        if isinstance(error, ConnectionRefused):
            return True
        return request[0] in REPEATABLE and status_of(error)[0] == UNAVAILABLE

    def _finish(self, call: _Call, answer: Any, error: Exception | None) -> None:
        self.kernel.cancel(call.deadline_handle)
        call.deadline_handle = 0
        call.done(answer, error)

    def _give_up(self, call: _Call) -> None:
        call.deadline_handle = 0
        if self._calls.pop(call.attempt, None) is not None:
            self._avoid(call.endpoint)
        call.done(None, DeadlineExceeded())

    # -- skipping idle time

    @property
    def is_waiting(self) -> bool:
        """Whether a request is in flight."""
        return bool(self._calls)

    @property
    def avoided(self) -> set[str]:
        """The endpoints that it takes to be down."""
        return set(self._avoided)

    @property
    def watches(self) -> list[Watch]:
        """Its open watches."""
        return list(self._watches.values())

    def suspend_timers(self) -> None:
        """Neither probe endpoints nor check watches until ``resume_timers``. The caller ensures that neither would change anything."""
        for timer in (*self._avoided.values(), *(watch.timer for watch in self._watches.values())):
            timer.suspend()

    def resume_timers(self) -> None:
        """Undo ``suspend_timers``."""
        for timer in self._avoided.values():
            timer.resume(AVOIDED_NS)
        for watch in self._watches.values():
            watch.heard = True
            watch.timer.resume(self.watch_silence_ns)

    # -- watches

    def watch(
        self,
        key: bytes,
        range_end: bytes | None = None,
        start_revision: int = 0,
        on_changes: Callable[[Sequence[Change], int], object] = lambda changes, revision: None,
        on_end: Callable[[Exception], object] = lambda error: None,
    ) -> Watch:
        """Watch a range from ``start_revision`` on (0: from now). The watch moves to another member when its own fails."""
        watch = Watch(self, key, range_end, start_revision, on_changes, on_end)
        self._open(watch)
        self._check_silence(watch)
        return watch

    def unwatch(self, watch: Watch) -> None:
        """End a watch."""
        if self._watches.pop(watch.stream, None) is not None:
            self._send(watch.endpoint, ("unwatch", watch.stream))

    def reopen_watches(self) -> None:
        """Open each watch anew from its next revision, without waiting to notice that its member has lost it."""
        for watch in list(self._watches.values()):
            self._open(watch)

    def _open(self, watch: Watch) -> None:
        self.unwatch(watch)
        self._number += 1
        watch.stream = self._number
        watch.number = 0
        watch.heard = True
        watch.endpoint = self._next_endpoint()
        self._watches[watch.stream] = watch
        self._send(watch.endpoint, ("watch", watch.stream, watch.key, watch.range_end, watch.next_revision))

    def _on_watch_message(self, watch: Watch, kind: str, message: tuple[Any, ...]) -> None:
        if kind in ("reset", "watch_refused"):
            self._avoid(watch.endpoint)
            self.kernel.after(watch.backoff_factor * BACKOFF_NS, self._reopen, watch, watch.stream, priority=PRIORITY_STANDING)
            if len(self._avoided) >= len(self.endpoints):
                watch.backoff_factor = min(2 * watch.backoff_factor, BACKOFF_FACTOR_MAX)
            return
        _, _, number, changes, revision_or_error = message
        if number <= watch.number:
            return
        if number != watch.number + 1:
            self._open(watch)  # a message was lost
            return
        watch.number = number
        watch.heard = True
        watch.backoff_factor = 1
        if kind == "watched":
            if watch.next_revision == 0 or revision_or_error >= watch.next_revision:
                watch.next_revision = revision_or_error + 1
                watch.on_changes(changes, revision_or_error)
        elif status_of(revision_or_error)[0] == UNAVAILABLE:
            self.kernel.after(BACKOFF_NS, self._reopen, watch, watch.stream, priority=PRIORITY_STANDING)
        else:
            del self._watches[watch.stream]
            watch.on_end(revision_or_error)

    def _reopen(self, watch: Watch, stream: int) -> None:
        if self._watches.get(stream) is watch:
            self._open(watch)

    def _check_silence(self, watch: Watch) -> None:
        if self.watch_silence_ns and watch.stream in self._watches:
            if not watch.heard:
                self._avoid(watch.endpoint)
                self._open(watch)
            watch.heard = False
            watch.timer.start(self.watch_silence_ns, self._check_silence, watch)


def run(verb: Generator[Request, Any, Any], submit: Callable[[Request, Done], object], done: Done) -> None:
    """Run a generator that yields etcd requests, such as an apiserver's handler. etcd's errors are thrown into it.

    ``done`` gets its return value, or the exception that it raises.
    """

    def step(answer: Any, error: Exception | None) -> None:
        try:
            request = verb.send(answer) if error is None else verb.throw(error)
        except StopIteration as stop:
            done(stop.value, None)
        except Exception as failure:
            done(None, failure)
        else:
            submit(request, step)

    step(None, None)


__all__ = ["ConnectionLost", "EtcdClient", "EtcdError", "Watch", "run"]
