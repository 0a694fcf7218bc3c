"""The API client of a built-in component, behind the cluster's API faults, which otherwise hit only users' controllers."""

from collections.abc import Sequence
from typing import Any

from kubesim._core.support.events import EventSink
from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import Request, WatchEvent
from kubesim.client.contract import Done, Subscriber
from kubesim.client.link import DirectLink
from kubesim.cluster.custom.cache import Cache
from kubesim.faults.interceptor import Attempt, Faults
from kubesim.kernel.time import DAY

UNTIL_RELEASED_NS = 365 * DAY


class InterceptedLink:
    """A ``Link`` that asks the interceptor about each request and watch event. ``requests`` has all that were sent.

    A stale read applies to an informer's first list, and its watch then stalls until ``release``. Events meet no faults.
    """

    event_sink: EventSink | None = None

    def __init__(self, inner: DirectLink, faults: Faults) -> None:
        self.user, self.stand = inner.user, inner.stand
        self.requests: list[Request] = []
        self._inner, self._faults = inner, faults
        self._watches: list[_Watch] = []

    @property
    def now_ns(self) -> int:
        """The component's clock."""
        return self._inner.now_ns

    def send(self, request: Request, done: Done | None = None) -> None:
        """Send a request, unless a fault refuses or loses it."""
        if self._inner.is_cut or request.resource == "events":
            self._inner.send(request, done)
            return
        self.requests.append(request)
        hit = self._faults.hit(Attempt(request.verb, request.resource, request.namespace, request.name, self.user, request.subresource))
        if hit.error is None and not hit.breaks_before:
            self._inner.send(request, None if hit.breaks_after else done)
        if done is not None and (hit.error is not None or hit.breaks_before or hit.breaks_after):
            done(hit.error or self.on_timeout(request))

    def on_timeout(self, request: Request) -> Any:
        """The outcome of a request that gets no response."""
        return ApiError(504, "Timeout", "request did not complete within the allotted time")

    def subscribe(self, resource: str, subscriber: Subscriber, **selection: str) -> None:
        """List and watch."""
        watch = _Watch(self._inner, self._faults, resource, subscriber)
        self._watches.append(watch)
        if revision := self._faults.hit(Attempt("list", resource, "", "", self.user)).read_at:
            options = {"resourceVersion": str(revision), "resourceVersionMatch": "Exact"}
            self._inner.send(Request("list", resource, options=options), lambda listed: watch.on_list(listed["items"], revision))
            watch.hold(UNTIL_RELEASED_NS)
        self._inner.subscribe(resource, watch, **selection)

    def release(self) -> None:
        """Deliver what the watches hold back."""
        for watch in () if self._inner.is_cut else self._watches:
            watch.release()


class _Watch(Cache):
    """Feeds the component's own informer, in whole batches while there is no fault."""

    def __init__(self, link: DirectLink, faults: Faults, resource: str, subscriber: Any) -> None:
        super().__init__(link.kernel, resource, faults.on_watch(Attempt("watch", resource, "", "", link.user)), lambda time_ns: None)
        self.informer, self._interceptor = subscriber, faults

    def on_events(self, events: Sequence[WatchEvent]) -> None:
        """Receive changes."""
        if self._timer is None and not self._interceptor.faults:
            self.informer.on_events(events)
        else:
            super().on_events(events)

    def release(self) -> None:
        """End the stall."""
        self.close()
        self._release(0)
