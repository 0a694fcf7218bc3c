"""A component's API client over the simulated network. All its requests and watches share one connection to the host that ``resolve()``
returns.

The connection behaves like HTTP/2. It multiplexes requests, ends when it is closed, refused or silent, and is reopened with back-off. A
watch resumes from its last revision on whichever apiserver it then reaches, and lists again if that revision is compacted there.

A request on a broken connection may or may not have been executed. ``send`` retries until it gets a response, so callers must tolerate a
409 caused by their own first attempt. ``ask`` does not retry a write: it fails with 503 if the write was certainly not executed, and with
504 if that is unknown.

Messages are tuples, each with a list of parts:

- To the server: ``("c", connection, ("open" | "more", parts))``. The parts are ``("request", number, Request)``, ``("watch", number,
  resource, selection, revision)`` and ``("ping", count)``.
- From the server: ``("s", connection, parts)``, ``("closed", connection)`` or ``("refused", connection)``. The parts are ``("answer",
  number, outcome)``, ``("list", number, items, revision)``, ``("events", number, count, events, revision)``, ``("watch_failed", number,
  error)`` and ``("pong", has_all, count)``.

A ping and its pong carry the number of messages sent so far. A mismatch means that one was lost, which ends the connection.

Upstream: client-go/rest, tools/cache/reflector.go, golang.org/x/net/http2 (ReadIdleTimeout, PingTimeout).
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from kubesim._core.support.events import BatchingSink
from kubesim.api.errors import ApiError
from kubesim.apiserver.registry import EVENTS
from kubesim.apiserver.requests import Request, WatchEvent
from kubesim.client.contract import Subscriber
from kubesim.client.link import StandingLease
from kubesim.kernel.loop import PRIORITY_NORMAL, PRIORITY_STANDING, Kernel
from kubesim.kernel.network import Network
from kubesim.kernel.time import MILLISECOND, SECOND
from kubesim.kernel.timer import Timer
from kubesim.kernel.wake import Wakeup

Done = Callable[[Any], object]
READS = ("get", "list")
UNAVAILABLE = (429, 503, 504)


@dataclass(frozen=True, slots=True)
class LinkSettings:
    """The timeouts of a connection. Pings take the place of the TCP retransmissions that would detect a dead peer."""

    backoff_ns_min: int = 50 * MILLISECOND
    backoff_ns_max: int = 1 * SECOND
    busy_ping_ns: int = 1 * SECOND  # the ping interval while a request is in flight
    idle_ping_ns: int = 30 * SECOND
    silence_ns_max: int = 10 * SECOND  # a pinged connection that stays silent for so long is lost
    ask_ns_max: int = 5 * SECOND  # the timeout of ``ask``


@dataclass(slots=True)
class _Call:
    request: Request
    done: Done | None
    is_once: bool
    connection: int = 0  # the connection on which it was sent; 0 if it was not sent yet
    attempt_count: int = 0


class _Subscription:
    """One watch. ``revision`` is the state that its subscriber has, or None before the first list."""

    __slots__ = ("count", "resource", "revision", "selection", "subscriber")

    def __init__(self, resource: str, selection: dict[str, str], subscriber: Subscriber) -> None:
        self.resource = resource
        self.selection = selection
        self.subscriber = subscriber
        self.revision: int | None = None
        self.count = 0  # the batches of events received since the watch was opened; a gap shows a lost message


class NetworkLink:
    """A component's API client. ``host`` is its network address, and the messages for that address must be passed to ``receive``.

    Connections, requests and watches are numbered from ``number`` on. A restarted component starts above its predecessor's numbers, so that
    late responses to the predecessor are ignored.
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
        self.sent_count = self.retried_count = self.connection_count = 0
        self.is_closed = False
        self._network = network
        self._resolve = resolve
        self._connection = 0  # 0: none
        self._number = number  # of the last connection, request or watch
        self._calls: dict[int, _Call] = {}
        self._subscriptions: dict[int, _Subscription] = {}
        self._parts: list[tuple[Any, ...]] = []
        self._flush = Wakeup(kernel, self._send_parts)
        self.event_sink = BatchingSink(kernel, self._send_events)
        self._failure_count = 0  # consecutive connections without any response, for the back-off
        self._reopening = 0  # the handle of the next attempt
        self._heard_ns = self._pinged_ns = 0
        self._sent_count = self._received_count = 0  # messages on this connection
        self._timer = Timer(kernel)  # until the next ping
        self._ping_delay_ns = 0  # the delay with which that timer was started; 0 if it is not running
        self._paused: list[tuple[str, tuple[Any, ...]]] | None = None

    @property
    def now_ns(self) -> int:
        """The component's clock: the kernel's time."""
        return self.kernel.now_ns

    @property
    def is_waiting(self) -> bool:
        """Whether a request, or the initial list of a watch, has no response yet. O(subscriptions)."""
        return bool(self._calls) or any(each.revision is None for each in self._subscriptions.values())

    @property
    def watching(self) -> tuple[str, int] | None:
        """The load balancer's key of the connection that carries its watches; None if it has no watch."""
        return (self.host, self._connection) if self._subscriptions else None

    # -- skipping idle pings

    @property
    def connection(self) -> tuple[str, int] | None:
        """The load balancer's key of its connection; None if it has none."""
        return (self.host, self._connection) if self._connection else None

    @property
    def message_counts(self) -> tuple[int, int]:
        """How many messages it has sent and received on its connection."""
        return self._sent_count, self._received_count

    @property
    def is_idle(self) -> bool:
        """Whether it has nothing to send and awaits nothing."""
        awaits_pong = self._connection and self._pinged_ns > self._heard_ns
        return not (self.is_waiting or self._parts or self._reopening or awaits_pong) and self._paused is None

    @property
    def pings_soon(self) -> bool:
        """Whether it still uses the short ping interval, after a request."""
        return self._ping_delay_ns == self.settings.busy_ping_ns

    def watches(self, resource: str, namespace: str) -> bool:
        """Whether one of its watches covers a resource in this namespace."""
        return any(each.resource == resource and each.selection["namespace"] in ("", namespace) for each in self._subscriptions.values())

    def suspend_timers(self) -> None:
        """Skip pings until ``resume_timers``. The caller ensures that they would succeed."""
        self._timer.suspend()

    def resume_timers(self, skipped_ns: int | None = None) -> None:
        """Go on as if the skipped pings had succeeded. ``skipped_ns`` is the time covered by skipped periodic requests, if it has any."""
        if skipped_ns is None:
            period_ns = self.settings.idle_ping_ns + self.settings.busy_ping_ns
            skipped_ns = len(self._timer.missed(period_ns)) * period_ns
        self._timer.resume_later(skipped_ns)
        self._heard_ns += skipped_ns
        self._pinged_ns += skipped_ns

    # -- the Link interface

    def send(self, request: Request, done: Done | None = None) -> None:
        """Send a request, and retry it until there is a response. ``done`` gets the object or the ApiError."""
        self._call(_Call(request, done, False))

    def ask(self, request: Request, done: Callable[[Any], object]) -> None:
        """Send a request without retrying a write. ``done`` gets the object or the ApiError, which is 504 if no response arrives in time.
        """
        number = self._call(_Call(request, done, True))
        error = ApiError(504, "Timeout", "the request was not answered in time")
        self.kernel.after(self.settings.ask_ns_max, self._give_up, number, error, priority=PRIORITY_STANDING)

    def _call(self, call: _Call) -> int:
        if not call.request.user:
            call.request.user = self.user
        self._number += 1
        self.sent_count += 1
        self._calls[self._number] = call
        self._queue_part(("request", self._number, call.request))
        return self._number

    def _send_events(self) -> None:
        """Queue one request for the batch of Events that are recorded between now and the next message."""
        self._call(_Call(Request("createbatch", EVENTS, obj=self.event_sink.batch), None, False))

    def subscribe(
        self, resource: str, subscriber: Subscriber, *, namespace: str = "", label_selector: str = "", field_selector: str = ""
    ) -> None:
        """List and then watch. ``on_list`` is called when the list arrives."""
        self._number += 1
        selection = {"namespace": namespace, "label_selector": label_selector, "field_selector": field_selector}
        self._subscriptions[self._number] = _Subscription(resource, selection, subscriber)
        self._queue_watch(self._number)

    def stand(self, request: Request, period_ns: int) -> StandingLease:
        """Write a lease that counts as renewed every ``period_ns`` until it is cancelled: see ``DirectLink.stand``."""
        return StandingLease(self, request, period_ns)

    # -- crashes and pauses

    def close(self) -> None:
        """Stop sending and receiving for good, as when the component crashes."""
        self._network.announce_fault()
        if self._connection:
            self._network.send(self.host, self._resolve(), ("close", self._connection))
        self.is_closed = True
        self._connection = 0
        self._calls, self._subscriptions, self._parts = {}, {}, []
        self._timer.cancel()
        self.kernel.cancel(self._reopening)

    def pause(self) -> None:
        """Hold back incoming and outgoing messages until ``resume``."""
        self._network.announce_fault()
        if self._paused is None:
            self._paused = []

    def resume(self) -> None:
        """Deliver and send what was held back."""
        held, self._paused = self._paused or [], None
        for source, message in held:
            self.receive(source, message)
        self._send_parts()

    # -- sending

    def _queue_watch(self, number: int) -> None:
        subscription = self._subscriptions[number]
        subscription.count = 0
        self._queue_part(("watch", number, subscription.resource, subscription.selection, subscription.revision))

    def _queue_part(self, part: tuple[Any, ...]) -> None:
        """Add a part to the next message. Parts that would arrive in the same instant travel together."""
        self._parts.append(part)
        flush = self._flush
        if not flush.is_set:
            flush.delay_ns = self._network.linger_ns(self.host, self._resolve())
            flush.set()

    def _send_parts(self) -> None:
        if self.is_closed or self._paused is not None or self._reopening or not self._parts:
            return
        kind, parts = "more", []
        if not self._connection:
            kind = "open"
            self.connection_count += 1
            self._number += 1
            self._connection = self._number
            self._heard_ns = self._pinged_ns = self.kernel.now_ns
            self._sent_count = self._received_count = 0
        self._sent_count += 1
        for part in self._parts:
            if part[0] == "request":
                call = self._calls.get(part[1])
                if call is None:
                    continue  # it has timed out meanwhile
                call.connection = self._connection
            parts.append(part)
        self._parts = []
        self.event_sink.close()
        self._network.send(self.host, self._resolve(), ("c", self._connection, (kind, parts)))
        self._ensure_ping()

    def _ensure_ping(self) -> None:
        """Have a ping scheduled: after the short interval while a request is in flight, and otherwise after the long one."""
        delay_ns = self.settings.busy_ping_ns if self._calls else self.settings.idle_ping_ns
        if not self._ping_delay_ns or delay_ns < self._ping_delay_ns:
            self._schedule_ping(delay_ns)

    def _schedule_ping(self, delay_ns: int) -> None:
        # This is a background timer, because it outlives the response: otherwise two leader election candidates that take turns would keep
        # a cluster from ever converging. ``is_waiting`` tells convergence about requests in flight.
        self._ping_delay_ns = delay_ns
        self._timer.start(delay_ns, self._ping)

    def _ping(self) -> None:
        self._ping_delay_ns = 0
        if self.is_closed or not self._connection:
            return
        now_ns = self.kernel.now_ns
        if self._pinged_ns > self._heard_ns and now_ns - self._heard_ns >= self.settings.silence_ns_max:
            self._on_connection_lost(was_refused=False)
            return
        if now_ns - self._heard_ns >= self.settings.busy_ping_ns or now_ns - self._pinged_ns >= self.settings.idle_ping_ns:
            self._pinged_ns = now_ns
            self._queue_part(("ping", self._sent_count + 1))
        if self._pinged_ns > self._heard_ns and not self._calls:  # a pong is outstanding
            self._schedule_ping(self.settings.busy_ping_ns)
        else:
            self._ensure_ping()

    # -- receiving

    def receive(self, source: str, message: tuple[Any, ...]) -> None:
        """Handle a message from the network."""
        if self.is_closed or message[1] != self._connection:
            return
        if self._paused is not None:
            self._paused.append((source, message))
            return
        self._heard_ns = self.kernel.now_ns
        if message[0] in ("closed", "refused"):
            self._on_connection_lost(was_refused=message[0] == "refused")
            return
        self._failure_count = 0
        self._received_count += 1
        for part in message[2]:
            if part[0] == "answer":
                self._on_response(part[1], part[2])
            elif part[0] == "pong":
                if part[1:] != (True, self._received_count):
                    self._on_connection_lost(was_refused=False)
                    return
            elif part[1] in self._subscriptions:
                self._on_watch_part(part[0], part[1], part)

    def _on_response(self, number: int, outcome: Any) -> None:
        call = self._calls.get(number)
        if call is None:
            return
        if isinstance(outcome, ApiError) and _is_transient(outcome) and not call.is_once:
            self.retried_count += 1
            call.attempt_count += 1
            self.kernel.after(self.settings.backoff_ns_max // 4, self._repeat, number, call.attempt_count)
            return
        del self._calls[number]
        if call.done is not None:
            call.done(outcome)

    def _repeat(self, number: int, attempt_count: int) -> None:
        call = self._calls.get(number)
        if call is not None and call.attempt_count == attempt_count:
            self._queue_part(("request", number, call.request))

    def _give_up(self, number: int, error: ApiError) -> None:
        call = self._calls.pop(number, None)
        if call is not None and call.done is not None and not self.is_closed:
            call.done(error)

    def _on_watch_part(self, kind: str, number: int, part: tuple[Any, ...]) -> None:
        subscription = self._subscriptions[number]
        if kind == "list":
            subscription.revision, subscription.count = part[3], 0
            subscription.subscriber.on_list(part[2], part[3])
        elif kind == "events":
            events: Sequence[WatchEvent] = part[3]
            if part[2] != subscription.count + 1:
                self._queue_watch(number)  # a message was lost, so resume from the last revision
                return
            subscription.count += 1
            subscription.revision = max(part[4], subscription.revision or 0)
            if events:
                subscription.subscriber.on_events(events)
        else:  # watch_failed: its revision is compacted, or ahead of that apiserver
            if part[2].code == 410:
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
        self._timer.cancel()
        self._ping_delay_ns = 0
        self._parts = []
        for number, call in list(self._calls.items()):
            was_sent = call.connection == connection
            if was_sent and call.is_once and call.request.verb not in READS:
                code, reason = (503, "ServiceUnavailable") if was_refused else (504, "Timeout")
                self._give_up(number, ApiError(code, reason, "the connection to the apiserver was lost"))
            else:
                self.retried_count += was_sent
                call.attempt_count += 1
                self._parts.append(("request", number, call.request))
        for number in self._subscriptions:
            self._queue_watch(number)
        settings = self.settings
        delay_ns = min(settings.backoff_ns_min << min(self._failure_count, 10), settings.backoff_ns_max)
        self._failure_count += 1
        priority = PRIORITY_NORMAL if self._calls else PRIORITY_STANDING
        self._reopening = self.kernel.after(delay_ns, self._reopen, priority=priority)

    def _reopen(self) -> None:
        self._reopening = 0
        self._send_parts()


def _is_transient(error: ApiError) -> bool:
    """Whether to send a request again. An eviction that a PodDisruptionBudget refuses is a 429 too, but for the caller to handle."""
    return error.code in UNAVAILABLE and not any(each.get("reason") == "DisruptionBudget" for each in error.details.get("causes", ()))
