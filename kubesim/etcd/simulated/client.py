"""An etcd client on the simulated network. It sends requests to the members in round robin order, with the retry rules of clientv3.

A read that finds a member unavailable is retried at the next member. A write is retried only if the connection was refused, since only then
is it certain that the write was not executed. A write that fails with ``DeadlineExceeded`` may have taken effect. When a member fails, its
watches resume at another member, after the last revision that they received.

Requests are those of ``requests.py``, and watch messages are described in ``streams.py``. All timers of the client are background
timers (``PRIORITY_BACKGROUND``), which do not keep a simulation from being idle.

Upstream: etcd ``client/v3/retry_interceptor.go``, ``retry.go``, ``watch.go``.
"""

from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass
from typing import Any

from kubesim._core.kernel.event_queue import PRIORITY_BACKGROUND
from kubesim._core.store.records import Change
from kubesim.etcd.errors import EtcdError, status_of
from kubesim.etcd.members.member_requests import Status
from kubesim.etcd.requests import READS, AnyRequest, Done, Request, named
from kubesim.etcd.unavailable import UNAVAILABLE, ClusterError, ConnectionLost, ConnectionRefused, DeadlineExceeded, NoLeader
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import MILLISECOND, SECOND
from kubesim.kernel.timer import Timer

RETRYABLE_REQUEST_KINDS = frozenset(("get", "range", "count", "grant", "keep_alive", "revoke", "time_to_live", "member_list", "status"))
RETRIES_MAX = 100
BACKOFF_NS = 25 * MILLISECOND  # the pause after a request has failed at every member
BACKOFF_FACTOR_MAX = 16  # the pause doubles up to this factor while connections are refused

PROBE_INTERVAL_NS = 1 * SECOND  # how often a failed member is probed; gRPC's interval between attempts to reconnect
PROBE_REQUEST = Status()
DISCONNECT_ERRORS = (ConnectionRefused, ConnectionLost)


@dataclass(slots=True)
class _Call:
    """A request in flight."""

    request: Request
    done: Done
    serializable: bool
    deadline_handle: int = 0  # the kernel's handle of the timeout; 0 once the call has ended
    attempt_count: int = 0
    backoff_factor: int = 1
    attempt_id: int = 0  # the ID of the latest attempt; responses to earlier attempts are ignored
    endpoint: str = ""
    unknown_outcome: ClusterError | None = None  # the error of an earlier attempt that may have taken effect


class Watch:
    """A client's watch on a key range.

    ``on_changes(changes, revision)`` receives every change in the range once and in order. ``on_end(error)`` is called if the watch fails.
    ``on_open(start_revision)`` is called whenever a member confirms that it serves the watch.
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
        self.next_revision = next_revision  # the first revision not received yet; 0 means the serving member's next revision
        self.on_changes = on_changes
        self.on_end = on_end
        self.on_open: Callable[[int], object] = lambda start_revision: None
        self.endpoint = ""
        self.stream = 0  # the ID of the current stream; it changes whenever the watch is reopened
        self.number = 0  # the sequence number of the stream's last message; a gap means that a message was lost
        self.has_recent_message = False  # whether a message has arrived since ``_check_silence`` last ran
        self.backoff_factor = 1
        self.requires_leader = False  # whether it ends with NoLeader, instead of resuming, when its member lacks a leader
        self.timer = Timer(client.kernel)  # schedules the next ``_check_silence``

    def cancel(self) -> None:
        """End the watch, without further callbacks."""
        self._client.unwatch(self)


class EtcdClient:
    """A client that runs on ``host``. ``endpoints`` are the members' hosts, and ``send(host, message)`` sends over the network."""

    def __init__(
        self, kernel: Kernel, host: str, endpoints: Sequence[str], send: Callable[[str, Any], object], timeout_ns: int = 10 * SECOND
    ) -> None:
        if not endpoints:
            raise ValueError("endpoints is empty; expected at least one host")
        self.kernel = kernel
        self.host = host
        self.endpoints = list(endpoints)
        self.timeout_ns = timeout_ns
        self.watch_silence_ns = 0  # a watch that receives nothing for this long is reopened; 0 disables the check
        self.is_healthy: Callable[[str], bool] | None = None  # unhealthy members are used only if no member is healthy
        self._send = send
        self._round_robin_index = 0
        self._avoided: dict[str, Timer] = {}  # failed member -> the timer of its next probe; it is avoided until it responds
        self._last_id = 0  # attempts, probes and watch streams take their IDs from this counter
        self._calls: dict[int, _Call] = {}  # by attempt ID
        self._watches: dict[int, Watch] = {}  # by stream ID

    # -- requests

    def submit(self, request: AnyRequest, done: Done, serializable: bool = False) -> None:
        """Send a request to a member, and call ``done(response, None)`` or ``done(None, error)`` once.

        A ``serializable`` read is answered from the member's local state, which may be stale.
        """
        call = _Call(named(request), done, serializable)
        call.deadline_handle = self.kernel.after(self.timeout_ns, self._time_out, call, priority=PRIORITY_BACKGROUND)
        self._attempt(call)

    def _attempt(self, call: _Call) -> None:
        if not call.deadline_handle:
            return  # it has timed out
        call.attempt_count += 1
        self._last_id += 1
        call.attempt_id = self._last_id
        self._calls[call.attempt_id] = call
        call.endpoint = self._next_endpoint()
        self._send(call.endpoint, ("request", call.attempt_id, call.request, call.serializable))

    def _next_endpoint(self) -> str:
        """Return the next endpoint in round robin order. Avoided endpoints are skipped, unless no other is left."""
        endpoints = self.endpoints
        if self.is_healthy is not None:
            endpoints = list(filter(self.is_healthy, endpoints)) or endpoints
        for _ in endpoints:
            self._round_robin_index += 1
            endpoint = endpoints[self._round_robin_index % len(endpoints)]
            if endpoint not in self._avoided:
                return endpoint
        self._round_robin_index += 1
        return endpoints[self._round_robin_index % len(endpoints)]

    def _avoid(self, endpoint: str) -> None:
        """Stop choosing a failed endpoint, and probe it until it responds."""
        if endpoint not in self._avoided:
            self._avoided[endpoint] = Timer(self.kernel)
            self._probe_later(endpoint)

    def _probe_later(self, endpoint: str) -> None:
        self._avoided[endpoint].start(PROBE_INTERVAL_NS, self._probe, endpoint)

    def _probe(self, endpoint: str) -> None:
        """Try to reconnect in the background, as gRPC does."""
        self._last_id += 1
        self._send(endpoint, ("request", self._last_id, PROBE_REQUEST, True))  # True: serializable
        self._probe_later(endpoint)

    def receive(self, source: str, message: tuple[Any, ...]) -> None:
        """Handle a message from the member on the host ``source``."""
        kind = message[0]
        attempt_or_stream_id = message[1]
        if kind == "answer":  # ("answer", attempt ID, response, error)
            if source in self._avoided:
                self._avoided.pop(source).cancel()
            self._on_response(attempt_or_stream_id, message[2], message[3])
        elif kind == "refused":
            self._on_response(attempt_or_stream_id, None, ConnectionRefused())
        elif attempt_or_stream_id in self._watches:
            self._on_watch_message(self._watches[attempt_or_stream_id], kind, message)

    def _on_response(self, attempt_id: int, response: Any, error: Exception | None) -> None:
        call = self._calls.pop(attempt_id, None)
        if call is None:
            return
        if error is None:
            self._finish(call, response, None)
            return
        if isinstance(error, DISCONNECT_ERRORS):
            self._avoid(call.endpoint)
        if isinstance(error, ClusterError) and error.is_outcome_unknown and call.request.kind not in READS:
            call.unknown_outcome = error
        if call.attempt_count <= RETRIES_MAX and self.is_retryable(call.request, error):
            if call.attempt_count % len(self.endpoints):
                self._attempt(call)
            else:  # a round of all members is complete
                self._back_off(call, error)
            return
        if isinstance(error, ClusterError):
            error = call.unknown_outcome or error  # a refusal of the last attempt says nothing about the earlier ones
        self._finish(call, response, error)

    def _back_off(self, call: _Call, error: Exception) -> None:
        factor = call.backoff_factor if isinstance(error, ConnectionRefused) else 1
        call.backoff_factor = min(2 * factor, BACKOFF_FACTOR_MAX)
        call.attempt_count += (factor - 1) * len(self.endpoints)  # a longer pause counts as the rounds that it replaces
        self.kernel.after(factor * BACKOFF_NS, self._attempt, call, priority=PRIORITY_BACKGROUND)

    def is_retryable(self, request: Request, error: Exception) -> bool:
        """Whether to retry at another member: after a refused connection, and for ``RETRYABLE_REQUEST_KINDS`` after any Unavailable."""
        if isinstance(error, ConnectionRefused):
            return True
        code, _ = status_of(error)
        return request.kind in RETRYABLE_REQUEST_KINDS and code == UNAVAILABLE

    def _finish(self, call: _Call, response: Any, error: Exception | None) -> None:
        self.kernel.cancel(call.deadline_handle)
        call.deadline_handle = 0
        call.done(response, error)

    def _time_out(self, call: _Call) -> None:
        call.deadline_handle = 0
        if self._calls.pop(call.attempt_id, None) is not None:
            self._on_silence(call.endpoint)
        call.done(None, DeadlineExceeded())

    def _on_silence(self, endpoint: str) -> None:
        self._avoid(endpoint)

    # -- suspending the timers while the cluster is idle, which speeds up the simulation

    @property
    def is_waiting(self) -> bool:
        """Whether a request is in flight."""
        return bool(self._calls)

    @property
    def avoided(self) -> set[str]:
        """The endpoints that the client considers down."""
        return set(self._avoided)

    @property
    def watches(self) -> list[Watch]:
        return list(self._watches.values())

    def suspend_timers(self) -> None:
        """Stop probing endpoints and checking watches until ``resume_timers``. The caller ensures that these would have no effect."""
        for timer in (*self._avoided.values(), *(watch.timer for watch in self._watches.values())):
            timer.suspend()

    def resume_timers(self) -> None:
        """Undo ``suspend_timers``."""
        for timer in self._avoided.values():
            timer.resume(PROBE_INTERVAL_NS)
        for watch in self._watches.values():
            watch.has_recent_message = True
            watch.timer.resume(self.watch_silence_ns)

    # -- watches

    def watch(
        self,
        key: bytes,
        range_end: bytes | None = None,
        start_revision: int = 0,
        on_changes: Callable[[Sequence[Change], int], object] = lambda changes, revision: None,
        on_end: Callable[[Exception], object] = lambda error: None,
        requires_leader: bool = False,
    ) -> Watch:
        """Watch a range from ``start_revision``, or from now if that is 0. The watch moves to another member when its member fails."""
        watch = Watch(self, key, range_end, start_revision, on_changes, on_end)
        watch.requires_leader = requires_leader
        self._open(watch)
        self._check_silence(watch)
        return watch

    def unwatch(self, watch: Watch) -> None:
        if self._watches.pop(watch.stream, None) is not None:
            self._send(watch.endpoint, ("unwatch", watch.stream))

    def reopen_watches(self) -> None:
        """Reopen every watch at its next revision now, instead of waiting to detect that its member has dropped the stream."""
        for watch in list(self._watches.values()):
            self._open(watch)

    def _open(self, watch: Watch) -> None:
        self.unwatch(watch)
        self._last_id += 1
        watch.stream = self._last_id
        watch.number = 0
        watch.has_recent_message = True
        watch.endpoint = self._endpoint_to_resume(watch)
        self._watches[watch.stream] = watch
        self._send(watch.endpoint, ("watch", watch.stream, watch.key, watch.range_end, watch.next_revision, watch.requires_leader))

    def _endpoint_to_resume(self, watch: Watch) -> str:
        return self._next_endpoint()

    def _on_watch_message(self, watch: Watch, kind: str, message: tuple[Any, ...]) -> None:
        if kind in ("reset", "watch_refused"):
            self._avoid(watch.endpoint)
            self.kernel.after(watch.backoff_factor * BACKOFF_NS, self._reopen, watch, watch.stream, priority=PRIORITY_BACKGROUND)
            if len(self._avoided) >= len(self.endpoints):
                watch.backoff_factor = min(2 * watch.backoff_factor, BACKOFF_FACTOR_MAX)
            return
        # The remaining kinds are "watched", which ends with a revision, and "watch_ended", which ends with an error.
        _, _, number, changes, revision_or_error = message
        if number <= watch.number:
            return  # a duplicate
        if number != watch.number + 1:
            self._open(watch)  # a message was lost
            return
        watch.number = number
        watch.has_recent_message = True
        watch.backoff_factor = 1
        if kind == "watched":
            if number == 1:
                watch.on_open(revision_or_error + 1)
            if watch.next_revision == 0 or revision_or_error >= watch.next_revision:
                watch.next_revision = revision_or_error + 1
                watch.on_changes(changes, revision_or_error)
        elif status_of(revision_or_error)[0] == UNAVAILABLE and not (watch.requires_leader and isinstance(revision_or_error, NoLeader)):
            self.kernel.after(BACKOFF_NS, self._reopen, watch, watch.stream, priority=PRIORITY_BACKGROUND)
        else:
            del self._watches[watch.stream]
            watch.on_end(revision_or_error)

    def _reopen(self, watch: Watch, stream: int) -> None:
        if self._watches.get(stream) is watch:
            self._open(watch)

    def _check_silence(self, watch: Watch) -> None:
        """Reopen the watch at another member if it has received nothing since the last check, and schedule the next check."""
        if self.watch_silence_ns and watch.stream in self._watches:
            if not watch.has_recent_message:
                self._on_silence(watch.endpoint)
                self._open(watch)
            watch.has_recent_message = False
            watch.timer.start(self.watch_silence_ns, self._check_silence, watch)


def run(handler: Generator[AnyRequest, Any, Any], submit: Callable[[AnyRequest, Done], object], done: Done) -> None:
    """Run a generator that yields etcd requests, such as a request handler of the apiserver.

    Each request goes to ``submit``. Its response is sent into the generator, and its error is thrown into it. ``done`` receives the
    generator's return value, or the exception that it raises.
    """

    def resume(response: Any, error: Exception | None) -> None:
        try:
            request = handler.send(response) if error is None else handler.throw(error)
        except StopIteration as stop:
            done(stop.value, None)
        except Exception as failure:
            done(None, failure)
        else:
            submit(request, resume)

    resume(None, None)


__all__ = ["ConnectionLost", "EtcdClient", "EtcdError", "Watch", "run"]
