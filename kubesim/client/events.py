"""Event recorders. They aggregate and rate-limit Events as client-go does, before anything is sent to the apiserver.

``EventRecorder`` (core/v1, used by kubelets and controllers):

- A repeated Event increments ``count`` on the existing object.
- From the 10th distinct message for one object, type and reason within 600 s, messages become "(combined from similar events): ...".
- Each object has a burst of 25 Events of each type, then one per 300 s.

``SeriesRecorder`` (events.k8s.io/v1, used by the scheduler): equal Events within 6 minutes form one series.

The state is an LRU cache of 4096 objects. Upstream has a cache for each rule; here all state of an object is evicted together. The rules
are implemented by the compiled base classes (``_core/client/correlator.pyx``), which call the methods here to send requests.

Upstream: client-go/tools/record (event.go, events_cache.go), client-go/tools/events (event_recorder.go, event_broadcaster.go). Not
modelled: retries, the queue of 1000 Events before the sink, and the refresh of a running series every 30 minutes.
"""

from collections import deque

from kubesim._core.client.correlator import Correlator, SeriesCorrelator
from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import NO_OPTIONS, Request
from kubesim.client.contract import Link
from kubesim.kernel.time import format_micro_time
from kubesim.types import Object

NO_SUBRESOURCE = ""


class EventRecorder(Correlator):
    """Records core/v1 Events for one component, which may run on a ``host``. Every call is O(1).

    ``link`` is the component's API client. Requests are sent as ``user``, which defaults to the client's user.
    """

    __slots__ = ("_patches", "component")

    def __init__(self, link: Link, component: str, host: str = "", user: str = "") -> None:
        prototype = {  # what all Events of this recorder share; the base class fills in each ``...``
            "kind": "Event", "apiVersion": "v1", "metadata": ..., "involvedObject": ..., "reason": ..., "message": ...,
            "source": {"component": component, "host": host} if host else {"component": component},
            "firstTimestamp": ..., "lastTimestamp": ..., "count": 1, "type": ..., "eventTime": None,
            "reportingComponent": component, "reportingInstance": host,
        }  # fmt: skip
        super().__init__(link, user or link.user, f"{component}/{host}", prototype)
        self.component = component
        self._patches: dict[str, deque[Object]] = {}  # name of an Event with a patch in flight -> its later versions, in order

    def create(self, event: Object) -> None:
        """Send a new Event."""
        metadata = event["metadata"]
        self.link.send(Request("create", "events", metadata["namespace"], metadata["name"], event, NO_SUBRESOURCE, NO_OPTIONS, self.user))

    def on_repeat(self, event: Object) -> None:
        """Patch an Event that has recurred. Patches of one Event are sent one at a time, because concurrent ones would conflict."""
        name = event["metadata"]["name"]
        if name in self._patches:
            self._patches[name].append(event)
        else:
            self._patches[name] = deque([event])
            self._send_patches(name)

    def _send_patches(self, name: str) -> None:
        """Send the queued versions of an Event, until one has to wait for its response."""
        versions = self._patches[name]
        while versions:
            if not self._patch(versions.popleft()):
                return
        del self._patches[name]

    def _patch(self, event: Object) -> bool:
        """Patch an Event, or create it again if it has expired. Return whether that is done; if not, the response resumes the queue."""
        metadata = event["metadata"]
        body = {"count": event["count"], "lastTimestamp": event["lastTimestamp"], "message": event["message"]}
        is_done = has_returned = False

        def done(outcome: Object | ApiError) -> None:
            nonlocal is_done
            is_done = True
            if isinstance(outcome, ApiError) and outcome.reason == "NotFound":
                self.create(event)
            if has_returned:
                self._send_patches(metadata["name"])

        request = Request("patch", "events", metadata["namespace"], metadata["name"], body, NO_SUBRESOURCE, NO_OPTIONS, self.user)
        self.link.send(request.trusted(), done)
        has_returned = True
        return is_done


class SeriesRecorder(SeriesCorrelator):
    """Records events.k8s.io Events (with ``eventTime``, ``action`` and ``series``), stored in their core/v1 form. Every call is O(1)."""

    __slots__ = ("component",)

    def __init__(self, link: Link, component: str, instance: str = "") -> None:
        instance = instance or component
        prototype: Object = {
            "kind": "Event", "apiVersion": "v1", "metadata": ..., "involvedObject": ..., "reason": ..., "message": ..., "source": {},
            "firstTimestamp": None, "lastTimestamp": None, "type": ..., "eventTime": ..., "action": ...,
            "reportingComponent": component, "reportingInstance": instance,
        }  # fmt: skip
        super().__init__(link, link.user, f"{component}/{instance}", prototype)
        self.component = component

    def on_series_start(self, namespace: str, name: str) -> None:
        """Patch an Event that has now occurred twice. Later repeats are not sent: upstream reports them only when it refreshes or ends a
        series.
        """
        series = {"count": 2, "lastObservedTime": format_micro_time(self.link.now_ns)}
        self.link.send(Request("patch", "events", namespace, name, {"series": series}, NO_SUBRESOURCE, NO_OPTIONS, self.user).trusted())
