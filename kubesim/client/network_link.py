"""``NetworkLink``, a component's API client over the simulated network.

All its requests and watches share one connection, which behaves like HTTP/2. The connection ends when it is closed, refused or silent for
too long, and is reopened with back-off. A watch resumes from its last revision on whichever apiserver it then reaches, and lists again if
that revision is compacted there.

A request on a broken connection may or may not have been executed. ``send`` retries until it gets a response, so callers must tolerate a
409 caused by their own first attempt. ``send_once`` does not retry a write: it fails with 503 if the write was certainly not executed,
and with 504 if that is unknown.

A network message is a tuple that carries a list of *frames*. Its tag is "c" for data from the client and "s" for data from the server.
``number`` identifies the request or watch that a frame belongs to.

- To the server: ``("c", connection, ("open" | "more", frames))``, or ``("close", connection)``. The frames are:

    ("request", number, Request)
    ("watch", number, resource, selection, revision)
    ("ping", message_count)

- From the server: ``("s", connection, frames)``, ``("closed", connection)`` or ``("refused", connection)``. The frames are:

    ("answer", number, outcome)
    ("list", number, items, revision)
    ("events", number, previous_revision, events, revision)
    ("watch_failed", number, error)
    ("pong", has_received_all, message_count)

A ping and its pong carry the number of messages sent so far. A mismatch means that a message was lost, which ends the connection.
So does a frame of events whose ``previous_revision`` is not the revision that the watch has reached.

Upstream: client-go/rest, tools/cache/reflector.go, golang.org/x/net/http2 (ReadIdleTimeout, PingTimeout).
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from kubesim._core.apiserver.events import BatchingSink
from kubesim.api.errors import ApiError
from kubesim.apiserver.registry import EVENTS
from kubesim.apiserver.requests import Request, WatchEvent
from kubesim.client.contract import Subscriber
from kubesim.client.link import LazyLease
from kubesim.kernel.loop import PRIORITY_BACKGROUND, PRIORITY_NORMAL, Kernel
from kubesim.kernel.network import Network
from kubesim.kernel.time import MILLISECOND, SECOND
from kubesim.kernel.timer import Timer
from kubesim.kernel.wake import Wakeup

Done = Callable[[Any], object]
READ_VERBS = ("get", "list")
RETRIABLE_CODES = (429, 503, 504)
CONNECTION_LOST = "the connection to the apiserver was lost"


class ConnectionFailed(ApiError):
    """A request has no response, because its connection was refused or has ended. No apiserver has sent this status."""

    @property
    def may_be_committed(self) -> bool:
        """Whether a write may have been executed."""
        return self.code == 504


@dataclass(frozen=True, slots=True)
class LinkSettings:
    """The timeouts of a connection. Pings take the place of the TCP retransmissions that would detect a dead peer."""

    backoff_ns_min: int = 50 * MILLISECOND
    backoff_ns_max: int = 1 * SECOND
    busy_ping_ns: int = 1 * SECOND  # the ping interval while a request is in flight
    idle_ping_ns: int = 30 * SECOND  # the ping interval otherwise
    silence_ns_max: int = 10 * SECOND  # a pinged connection that stays silent for this long counts as lost
    send_once_timeout_ns: int = 5 * SECOND  # the timeout of ``send_once``


@dataclass(slots=True)
class _PendingRequest:
    request: Request
    done: Done | None
    is_single_attempt: bool  # sent by ``send_once``, so a write must not be retried
    connection: int = 0  # the connection on which it was sent; 0 if it was not sent yet
    attempt_count: int = 0


class _Subscription:
    """One watch. ``revision`` is the revision that its subscriber has reached, or None before the first list."""

    __slots__ = ("resource", "revision", "selection", "subscriber")

    def __init__(self, resource: str, selection: dict[str, str], subscriber: Subscriber) -> None:
        self.resource = resource
        self.selection = selection
        self.subscriber = subscriber
        self.revision: int | None = None


class NetworkLink:
    """A component's API client. ``host`` is its network address, and the messages for that address must be passed to ``receive``.

    ``resolve()`` returns the host to connect to, such as a load balancer. Connections, requests and watches get consecutive numbers above
    ``number``. A restarted component starts above its predecessor's numbers, so that late responses to the predecessor are ignored.
    """

    def __init__(
        self,
        kernel: Kernel,
        network: Network,
        host: str,
        user: str,
        resolve: Callable[[], str],
        settings: LinkSettings | None = None,
        number: int = 0,
    ) -> None:
        self.kernel = kernel
        self.user = user
        self.host = host
        self.settings = settings or LinkSettings()
        self.sent_count = self.retried_count = self.connection_count = 0  # the totals of requests, retries and connections
        self.is_closed = False
        self.lazy_leases: dict[tuple[str, str], LazyLease] = {}
        self._network = network
        self._resolve = resolve
        self._connection = 0  # the number of the open connection; 0 if there is none
        self._last_number = number  # the number of the newest connection, request or watch
        self._requests: dict[int, _PendingRequest] = {}
        self._subscriptions: dict[int, _Subscription] = {}
        self._outgoing_frames: list[tuple[Any, ...]] = []
        self._flush = Wakeup(kernel, self._send_frames)  # ``set()`` schedules one call of ``_send_frames``
        self.event_sink = BatchingSink(kernel, self._send_events)  # collects Kubernetes Events, to create them in one request
        self._failure_count = 0  # consecutive connections without any response, for the back-off
        self._reconnect_handle = 0  # the timer of the next connection attempt; 0 if none is scheduled
        self._last_received_ns = self._last_ping_ns = 0
        self._messages_sent = self._messages_received = 0  # on the current connection
        self._ping_timer = Timer(kernel)
        self._ping_delay_ns = 0  # the delay with which that timer was started; 0 if it is not running
        self._paused: list[tuple[str, tuple[Any, ...]]] | None = None  # while paused, the (source, message) pairs received; else None

    @property
    def now_ns(self) -> int:
        """The current virtual time, in nanoseconds."""
        return self.kernel.now_ns

    @property
    def is_waiting(self) -> bool:
        """Whether a request, or the initial list of a watch, has no response yet. O(subscriptions)."""
        return bool(self._requests) or any(each.revision is None for each in self._subscriptions.values())

    @property
    def peer(self) -> str:
        """The host that it sends to now: a load balancer or an apiserver."""
        return self._resolve()

    @property
    def watch_connection(self) -> tuple[str, int] | None:
        """The load balancer's key for this client's connection, (host, number), or None if the client has no watch."""
        return (self.host, self._connection) if self._subscriptions else None

    # -- skipping pings while the cluster is idle, to save simulation time

    @property
    def connection(self) -> tuple[str, int] | None:
        """The load balancer's key for this client's connection, (host, number), or None if it is not connected."""
        return (self.host, self._connection) if self._connection else None

    @property
    def message_counts(self) -> tuple[int, int]:
        """The numbers of messages sent and received on the current connection."""
        return self._messages_sent, self._messages_received

    @property
    def is_idle(self) -> bool:
        """Whether the client has nothing to send, awaits no response, and is neither reconnecting nor paused."""
        awaits_pong = self._connection and self._last_ping_ns > self._last_received_ns
        return not (self.is_waiting or self._outgoing_frames or self._reconnect_handle or awaits_pong) and self._paused is None

    @property
    def has_short_ping_delay(self) -> bool:
        """Whether the next ping is scheduled with the short interval, as it is after a request."""
        return self._ping_delay_ns == self.settings.busy_ping_ns

    def watches(self, resource: str, namespace: str) -> bool:
        """Whether one of its watches covers a resource in this namespace."""
        return any(each.resource == resource and each.selection["namespace"] in ("", namespace) for each in self._subscriptions.values())

    def suspend_timers(self) -> None:
        """Skip pings until ``resume_timers``. The caller ensures that they would succeed."""
        self._ping_timer.suspend()

    def resume_timers(self, skipped_ns: int | None = None) -> None:
        """Continue as if the skipped pings had succeeded.

        If the component has also skipped periodic requests, such as Lease renewals, ``skipped_ns`` is the duration that they cover.
        """
        if skipped_ns is None:
            # An idle connection repeats a cycle: it pings, checks for the pong after the short interval, and then waits for the long one.
            period_ns = self.settings.idle_ping_ns + self.settings.busy_ping_ns
            skipped_ns = len(self._ping_timer.missed(period_ns)) * period_ns
        self._ping_timer.resume_later(skipped_ns)
        self._last_received_ns += skipped_ns
        self._last_ping_ns += skipped_ns

    # -- the Link interface

    def send(self, request: Request, done: Done | None = None) -> None:
        """Send a request, and retry it until there is a response. ``done`` gets the object or the ApiError."""
        self._start_request(_PendingRequest(request, done, is_single_attempt=False))

    def send_once(self, request: Request, done: Callable[[Any], object]) -> None:
        """Send a request, but never retry it if it is a write.

        ``done`` gets the object or the ApiError, which is 504 if no response arrives in time.
        """
        number = self._start_request(_PendingRequest(request, done, is_single_attempt=True))
        error = ApiError(504, "Timeout", "the request was not answered in time")
        self.kernel.after(self.settings.send_once_timeout_ns, self._fail_request, number, error, priority=PRIORITY_BACKGROUND)

    def _start_request(self, pending: _PendingRequest) -> int:
        if not pending.request.user:
            pending.request.user = self.user
        self._last_number += 1
        self.sent_count += 1
        self._requests[self._last_number] = pending
        self._queue_frame(("request", self._last_number, pending.request))
        return self._last_number

    def _send_events(self) -> None:
        """Queue one request for the batch of Events that are recorded between now and the next message."""
        request = Request("createbatch", EVENTS, obj=self.event_sink.batch)
        self._start_request(_PendingRequest(request, done=None, is_single_attempt=False))

    def subscribe(
        self, resource: str, subscriber: Subscriber, *, namespace: str = "", label_selector: str = "", field_selector: str = ""
    ) -> None:
        """List and then watch. ``on_list`` is called when the list arrives."""
        self._last_number += 1
        selection = {"namespace": namespace, "label_selector": label_selector, "field_selector": field_selector}
        self._subscriptions[self._last_number] = _Subscription(resource, selection, subscriber)
        self._queue_watch(self._last_number)

    def start_lazy_lease(self, request: Request, period_ns: int) -> LazyLease:
        """Write a Lease once, and have it count as renewed every ``period_ns`` until it is cancelled, without further requests."""
        return LazyLease(self, request, period_ns)

    # -- crashes and pauses; ``announce_fault`` first lets idle components account for the periodic messages that they have skipped

    def close(self) -> None:
        """Stop sending and receiving permanently, as when the component crashes."""
        self._network.announce_fault()
        if self._connection:
            self._network.send(self.host, self._resolve(), ("close", self._connection))
        self.is_closed = True
        self._connection = 0
        self._requests, self._subscriptions, self._outgoing_frames = {}, {}, []
        self._ping_timer.cancel()
        self.kernel.cancel(self._reconnect_handle)

    def pause(self) -> None:
        """Queue incoming and outgoing messages until ``resume``."""
        self._network.announce_fault()
        if self._paused is None:
            self._paused = []

    def resume(self) -> None:
        """Handle the messages that arrived during the pause, and send the queued frames."""
        messages, self._paused = self._paused or [], None
        for source, message in messages:
            self.receive(source, message)
        self._send_frames()

    # -- sending

    def _queue_watch(self, number: int) -> None:
        subscription = self._subscriptions[number]
        self._queue_frame(("watch", number, subscription.resource, subscription.selection, subscription.revision))

    def _queue_frame(self, frame: tuple[Any, ...]) -> None:
        """Add a frame to the next message. Frames that would arrive at the same time are sent together."""
        self._outgoing_frames.append(frame)
        flush = self._flush
        if not flush.is_set:
            flush.delay_ns = self._network.linger_ns(self.host, self._resolve())  # the longest wait that does not delay the arrival
            flush.set()

    def _send_frames(self) -> None:
        if self.is_closed or self._paused is not None or self._reconnect_handle or not self._outgoing_frames:
            return
        kind, frames = "more", []
        if not self._connection:
            kind = "open"
            self.connection_count += 1
            self._last_number += 1
            self._connection = self._last_number
            self._last_received_ns = self._last_ping_ns = self.kernel.now_ns
            self._messages_sent = self._messages_received = 0
        self._messages_sent += 1
        for frame in self._outgoing_frames:
            if frame[0] == "request":
                pending = self._requests.get(frame[1])
                if pending is None:
                    continue  # it has timed out meanwhile
                pending.connection = self._connection
            frames.append(frame)
        self._outgoing_frames = []
        self.event_sink.close()
        self._network.send(self.host, self._resolve(), ("c", self._connection, (kind, frames)))
        self._ensure_ping()

    def _ensure_ping(self) -> None:
        """Make sure that a ping is scheduled: after the short interval while a request is in flight, else after the long one."""
        delay_ns = self.settings.busy_ping_ns if self._requests else self.settings.idle_ping_ns
        if not self._ping_delay_ns or delay_ns < self._ping_delay_ns:
            self._schedule_ping(delay_ns)

    def _schedule_ping(self, delay_ns: int) -> None:
        # This is a background timer, which does not keep the cluster from counting as idle. It is still pending after the response has
        # arrived. If it were a normal timer, the alternating requests of two leader election candidates would keep the cluster busy
        # forever. Idle detection uses ``is_waiting`` to find requests in flight.
        self._ping_delay_ns = delay_ns
        self._ping_timer.start(delay_ns, self._ping)

    def _ping(self) -> None:
        self._ping_delay_ns = 0
        if self.is_closed or not self._connection:
            return
        now_ns = self.kernel.now_ns
        if self._last_ping_ns > self._last_received_ns and now_ns - self._last_received_ns >= self.settings.silence_ns_max:
            self._on_connection_lost(was_refused=False)
            return
        # Without any latency, a pong arrives in the instant of its ping. The time since then must not count as a new silence.
        has_instant_pong = self._last_received_ns == self._last_ping_ns and not self._requests
        is_silent = now_ns - self._last_received_ns >= self.settings.busy_ping_ns and not has_instant_pong
        if is_silent or now_ns - self._last_ping_ns >= self.settings.idle_ping_ns:
            self._last_ping_ns = now_ns
            self._queue_frame(("ping", self._messages_sent + 1))
        if self._last_ping_ns > self._last_received_ns and not self._requests:  # a pong is outstanding
            self._schedule_ping(self.settings.busy_ping_ns)
        else:
            self._ensure_ping()

    # -- receiving

    def receive(self, source: str, message: tuple[Any, ...]) -> None:
        """Handle a message from the network."""
        kind, connection = message[0], message[1]
        if self.is_closed or connection != self._connection:
            return
        if self._paused is not None:
            self._paused.append((source, message))
            return
        self._last_received_ns = self.kernel.now_ns
        if kind in ("closed", "refused"):
            self._on_connection_lost(was_refused=kind == "refused")
            return
        self._failure_count = 0
        self._messages_received += 1
        for frame in message[2]:
            if frame[0] == "answer":
                self._on_response(frame[1], frame[2])
            elif frame[0] == "pong":
                if frame[1:] != (True, self._messages_received):  # a message was lost in one of the two directions
                    self._on_connection_lost(was_refused=False)
                    return
            elif frame[1] in self._subscriptions:
                if frame[0] == "events" and frame[2] != self._subscriptions[frame[1]].revision:  # the list or some events were lost
                    self._on_connection_lost(was_refused=False)
                    return
                self._on_watch_frame(frame[0], frame[1], frame)

    def _on_response(self, number: int, outcome: Any) -> None:
        pending = self._requests.get(number)
        if pending is None:
            return
        if isinstance(outcome, ApiError) and _is_transient(outcome) and not pending.is_single_attempt:
            self.retried_count += 1
            pending.attempt_count += 1
            retry_delay_ns = self.settings.backoff_ns_max // 4  # the same for every attempt
            self.kernel.after(retry_delay_ns, self._retry_request, number, pending.attempt_count)
            return
        del self._requests[number]
        if pending.done is not None:
            pending.done(outcome)

    def _retry_request(self, number: int, attempt_count: int) -> None:
        pending = self._requests.get(number)
        if pending is not None and pending.attempt_count == attempt_count:
            self._queue_frame(("request", number, pending.request))

    def _fail_request(self, number: int, error: ApiError) -> None:
        pending = self._requests.pop(number, None)
        if pending is not None and pending.done is not None and not self.is_closed:
            pending.done(error)

    def _on_watch_frame(self, kind: str, number: int, frame: tuple[Any, ...]) -> None:
        subscription = self._subscriptions[number]
        if kind == "list":
            _, _, items, revision = frame
            subscription.revision = revision
            subscription.subscriber.on_list(items, revision)
        elif kind == "events":
            events: Sequence[WatchEvent]
            _, _, _, events, revision = frame
            subscription.revision = revision
            if events:
                subscription.subscriber.on_events(events)
        else:  # watch_failed: the watch's revision is compacted or ahead of that apiserver, or its CRD has changed
            error = frame[2]
            if error.code in (404, 410):
                subscription.revision = None
            self.kernel.after(self.settings.backoff_ns_min, self._watch_again, number)

    def _watch_again(self, number: int) -> None:
        if number in self._subscriptions:
            self._queue_watch(number)

    # -- reconnecting

    def _on_connection_lost(self, was_refused: bool) -> None:
        """Queue the open requests and watches for a new connection. If the old one ``was_refused``, none of its requests was executed."""
        connection, self._connection = self._connection, 0
        self._network.send(self.host, self._resolve(), ("close", connection))
        self._ping_timer.cancel()
        self._ping_delay_ns = 0
        self._outgoing_frames = []
        for number, pending in list(self._requests.items()):
            was_sent = pending.connection == connection
            if was_sent and pending.is_single_attempt and pending.request.verb not in READ_VERBS:
                code, reason = (503, "ServiceUnavailable") if was_refused else (504, "Timeout")
                self._fail_request(number, ConnectionFailed(code, reason, CONNECTION_LOST))
            else:
                self.retried_count += was_sent
                pending.attempt_count += 1
                self._outgoing_frames.append(("request", number, pending.request))
        for number in self._subscriptions:
            self._queue_watch(number)
        settings = self.settings
        delay_ns = min(settings.backoff_ns_min << min(self._failure_count, 10), settings.backoff_ns_max)
        self._failure_count += 1
        priority = PRIORITY_NORMAL if self._requests else PRIORITY_BACKGROUND
        self._reconnect_handle = self.kernel.after(delay_ns, self._reopen, priority=priority)

    def _reopen(self) -> None:
        self._reconnect_handle = 0
        self._send_frames()


def _is_transient(error: ApiError) -> bool:
    """Whether a request should be retried. A 429 for an eviction that a PodDisruptionBudget refuses is left to the caller."""
    return error.code in RETRIABLE_CODES and not any(each.get("reason") == "DisruptionBudget" for each in error.details.get("causes", ()))
