"""The direct link: a component in the apiserver's process. Requests answer in place; watch events take a fixed latency.

The changes of one subscription travel in batches: the first one starts the journey, what is written until it arrives rides
along, and a batch is one event in the agenda. A watch that breaks (410: compacted) is listed and watched again by itself.
A standing lease is the heartbeat that costs nothing while nobody looks (ARCHITECTURE.md, Components).
"""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any, Protocol

from kubesim._core.support.events import EventSink
from kubesim._core.support.requests import RequestSender
from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import Request, Suspended, WatchEvent, get, update
from kubesim.client.contract import Done, Subscriber
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import MILLISECOND, format_duration, format_micro_time
from kubesim.types import Object

STANDING_ANNOTATION = "kubesim.dev/standing-renewal"


class Watch(Protocol):
    """An open watch of the apiserver."""

    def take(self) -> Sequence[WatchEvent]:
        """The changes since the last call. Raises ApiError 410 when they are compacted."""


class Sender(Protocol):
    """What a standing lease needs of a link."""

    kernel: Kernel

    def send(self, request: Request, done: Callable[[Any], Any] | None = None) -> None:
        """Send a request; ``done`` gets the object or the ApiError, now or later."""


class Server(Protocol):
    """What the direct link needs of an apiserver (``apiserver.ApiServer``)."""

    event_sink: EventSink | None

    def call(self, request: Request) -> Object:
        """Answer a request in place. Raises ApiError."""

    def watch_list(
        self, resource: str, *, namespace: str = "", label_selector: str = "", field_selector: str = "", on_ready: Callable[[], object]
    ) -> tuple[Sequence[Object], int, Watch]:
        """List, and open a watch from there."""

    def defer_watches(self, resources: Iterable[str], on_needed: Callable[[str], object]) -> list[str]:
        """Put off the watches of empty resources until ``on_needed(resource)``, and return those."""

    def watch_deferred(self, resource: str, on_ready: Callable[[], object]) -> Watch:
        """Begin a watch that was put off."""


def _forgotten(outcome: Any) -> None:
    """Nobody waits for the outcome."""


class DirectLink(RequestSender):
    """A component's way to an apiserver of the same process; ``user`` is its name in audit and trace.

    ``event_sink`` is the server's, and None while the link is paused or cut.
    """

    def __init__(self, kernel: Kernel, apiserver: Server, user: str, watch_latency_ns: int = MILLISECOND) -> None:
        if watch_latency_ns < 0:
            raise ValueError(f"watch_latency_ns: must not be negative, got {watch_latency_ns}")
        super().__init__(user, apiserver.call)
        self.kernel = kernel
        self.watch_latency_ns = watch_latency_ns
        self._apiserver = apiserver
        self.is_cut = False
        self.event_sink = apiserver.event_sink
        self._held: list[Callable[[], None]] = []  # what happened during a pause, in order

    @property
    def now_ns(self) -> int:
        """The component's clock: the kernel's time."""
        return self.kernel.now_ns

    def halted(self, request: Request, done: Done | None) -> None:
        """Send it when something passes again."""
        self._hold(lambda: self.send(request, done))

    def unanswered(self, error: Exception, done: Done | None) -> None:
        """Wait for an answer that takes its time; tell of a refusal."""
        if isinstance(error, Suspended):
            error.then(done or _forgotten)
        elif not isinstance(error, ApiError):
            raise error
        elif done is not None:
            done(error.with_traceback(None))  # what it came through holds it: a cycle for each refusal

    def cut(self) -> None:
        """The component is dead: it hears nothing any more, and what it sends goes nowhere."""
        self.is_cut = self.is_halted = True
        self.event_sink = None
        self._held.clear()

    def pause(self) -> None:
        """Nothing passes until ``resume``: requests and events wait."""
        self.is_halted = True
        self.event_sink = None

    def resume(self) -> None:
        """Let everything that waited pass, in order."""
        if not self.is_cut:
            self.is_halted = False
            self.event_sink = self._apiserver.event_sink
            held, self._held = self._held, []
            for function in held:
                function()

    def _hold(self, function: Callable[[], None]) -> None:
        if not self.is_cut:
            self._held.append(function)

    def subscribe(
        self, resource: str, subscriber: Subscriber, *, namespace: str = "", label_selector: str = "", field_selector: str = ""
    ) -> None:
        """List now (``on_list`` is called before this returns), then watch for ever."""
        selection = {"namespace": namespace, "label_selector": label_selector, "field_selector": field_selector}
        _Subscription(self, resource, selection, subscriber).list()

    def defer(self, resources: Iterable[str], on_needed: Callable[[str], object]) -> list[str]:
        """Put off subscribing to the resources that are empty, and return those. ``on_needed`` must call ``subscribe_deferred``."""
        return self._apiserver.defer_watches(resources, on_needed)

    def subscribe_deferred(self, resource: str, subscriber: Subscriber) -> None:
        """Subscribe as if that had happened at the time of ``defer``."""
        _Subscription(self, resource, {}, subscriber).resume()

    def stand(self, request: Request, period_ns: int) -> "StandingLease":
        """Write a lease now and let it count as renewed every ``period_ns`` until it is cancelled.

        ``request`` creates or updates the Lease, its ``renewTime`` being now. A Lease that exists already, or no longer, is
        written the other way round, as upstream's lease controller does.
        """
        return StandingLease(self, request, period_ns)


class _Subscription:
    """One list and watch; lists again when the watch breaks."""

    __slots__ = ("_link", "_resource", "_selection", "_subscriber", "_watch")

    def __init__(self, link: DirectLink, resource: str, selection: dict[str, str], subscriber: Subscriber) -> None:
        self._link = link
        self._resource = resource
        self._selection = selection
        self._subscriber = subscriber
        self._watch: Watch

    def list(self) -> None:
        link = self._link
        on_ready = partial(link.kernel.after, link.watch_latency_ns, self._deliver)
        items, revision, self._watch = link._apiserver.watch_list(self._resource, on_ready=on_ready, **self._selection)
        self._subscriber.on_list(items, revision)

    def resume(self) -> None:
        link = self._link
        self._subscriber.on_list((), 0)
        self._watch = link._apiserver.watch_deferred(self._resource, partial(link.kernel.after, link.watch_latency_ns, self._deliver))

    def _deliver(self) -> None:
        if self._link.is_halted:
            self._link._hold(self._deliver)
            return
        try:
            events = self._watch.take()
        except ApiError:  # 410: what the watch had not yet sent is compacted
            self.list()
            return
        if events:
            self._subscriber.on_events(events)


class StandingLease:
    """A lease that renews itself; ``cancel`` leaves the last renewal that was due as an ordinary write."""

    def __init__(self, link: Sender, request: Request, period_ns: int) -> None:
        if period_ns <= 0:
            raise ValueError(f"period_ns: must be positive, got {period_ns}")
        self._link = link
        self._request = request
        self._period_ns = period_ns
        self._start_ns = link.kernel.now_ns
        self._standing = True
        metadata = request.obj["metadata"]
        annotations = {**metadata.get("annotations", {}), STANDING_ANNOTATION: format_duration(period_ns)}
        request.obj = {**request.obj, "metadata": {**metadata, "annotations": annotations}}
        link.send(request, self._written)

    def cancel(self) -> None:
        """Stop; what was due until now has happened. A second call does nothing."""
        if not self._standing:
            return
        self._standing = False
        elapsed_ns = self._link.kernel.now_ns - self._start_ns
        renew_ns = self._start_ns + elapsed_ns // self._period_ns * self._period_ns
        self._link.send(self._reading(), lambda lease: self._settle(lease, renew_ns))

    def _reading(self) -> Request:
        return get(self._request.resource, self._request.namespace, self._request.name)

    def _settle(self, lease: Object | ApiError, renew_ns: int) -> None:
        """Write the lease as it would stand without the annotation; a lease that is gone needs nothing."""
        if isinstance(lease, ApiError):
            return
        metadata = lease["metadata"]
        annotations = {k: v for k, v in metadata.get("annotations", {}).items() if k != STANDING_ANNOTATION}
        metadata = {k: v for k, v in metadata.items() if k != "annotations"}
        if annotations:
            metadata["annotations"] = annotations
        spec = {**lease["spec"], "renewTime": format_micro_time(renew_ns)}
        self._link.send(update(self._request.resource, {**lease, "metadata": metadata, "spec": spec}))

    def _written(self, outcome: Object | ApiError) -> None:
        if not isinstance(outcome, ApiError):
            return
        request, lease = self._request, self._request.obj
        if request.verb == "create" and outcome.reason == "AlreadyExists":
            self._link.send(self._reading(), self._overwrite)
        elif request.verb == "update" and outcome.reason == "NotFound":
            metadata = {k: v for k, v in lease["metadata"].items() if k not in ("resourceVersion", "uid")}
            self._link.send(Request("create", request.resource, request.namespace, request.name, {**lease, "metadata": metadata}))

    def _overwrite(self, known: Object | ApiError) -> None:
        if not isinstance(known, ApiError):
            lease = self._request.obj
            metadata = {**known["metadata"], "annotations": lease["metadata"]["annotations"]}
            self._link.send(update(self._request.resource, {**known, "metadata": metadata, "spec": lease["spec"]}))
