"""Event recorders: what a component says about objects, correlated as upstream does before it reaches the apiserver.

``EventRecorder`` (core/v1; kubelet, controllers): equal events are counted in one object; from the 10th different message of one
(object, type, reason) within 600 s on, they fold into "(combined from similar events): ..."; one object may say 25 things at once,
then one per 300 s. ``SeriesRecorder`` (events.k8s.io/v1; scheduler): equal events within 6 minutes are one series.
A cache holds 4096 entries, least recently used out first (upstream has one cache for each of the three rules, here all that was said
about an object goes at once). ``_core/notes.pyx`` has the rules of the former, and files what is said for the first time where the link has
forms; ``record`` writes the rest, and is the twin of a series.

Upstream: client-go/tools/record (event.go, events_cache.go), client-go/tools/events (event_recorder.go, event_broadcaster.go).
Left out: the retries and the queue of 1000 between recorder and sink, the refresh of a running series every 30 minutes.
"""

from kubesim._core.support.notes import Notes, SeriesNotes
from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import NO_OPTIONS, Request
from kubesim.client.contract import Link
from kubesim.kernel.time import SECOND, format_micro_time, format_time
from kubesim.types import Object

SERIES_INTERVAL_NS = 360 * SECOND

FIELDS = ("involvedObject", "reason", "message", "firstTimestamp", "lastTimestamp", "type")
SERIES_FIELDS = ("involvedObject", "reason", "message", "type", "eventTime", "action")


class EventRecorder(Notes):
    """Records core/v1 Events for one component (on one host), as ``user`` (the link's by default). Every call is O(1)."""

    __slots__ = ("_patches", "component")

    def __init__(self, link: Link, component: str, host: str = "", user: str = "") -> None:
        blank = {
            "kind": "Event", "apiVersion": "v1", "metadata": None, "involvedObject": None, "reason": "", "message": "",
            "source": {"component": component, "host": host} if host else {"component": component},
            "firstTimestamp": "", "lastTimestamp": "", "count": 1, "type": "", "eventTime": None,
            "reportingComponent": component, "reportingInstance": host,
        }  # fmt: skip
        super().__init__(link, user or link.user, f"{component}/{host}", blank, FIELDS)
        self.component = component
        self._patches: dict[str, list[Object]] = {}  # Event that is being patched -> what comes after that, in order

    def record(
        self, regarding: Object, type_: str, reason: str, message: str, field_path: str, name: str, first: str, count: int
    ) -> None:
        """Write an event that the rules let through: the first of its kind, or one more."""
        metadata = regarding["metadata"]
        values = (self.refer(regarding, field_path), reason, message, first, format_time(self.link.now_ns), type_)
        if count > 1:
            self._count({**self.filled(metadata, name, values), "count": count})
        elif not self.post(metadata, name, values):
            self.create(self.filled(metadata, name, values))

    def create(self, event: Object) -> None:
        """Send a new Event."""
        metadata = event["metadata"]
        self.link.send(Request("create", "events", metadata["namespace"], metadata["name"], event, "", NO_OPTIONS, self.user))

    def _count(self, event: Object) -> None:
        """Patch the known Event, after those patches of it that are under way: two at once would only refuse one another."""
        later = self._patches.get(event["metadata"]["name"])
        if later is None:
            self._patch(event, [])
        else:
            later.append(event)

    def _patch(self, event: Object, later: list[Object]) -> None:
        """Patch the known Event; when it has expired meanwhile, create it again."""
        metadata = event["metadata"]
        self._patches[metadata["name"]] = later
        body = {"count": event["count"], "lastTimestamp": event["lastTimestamp"], "message": event["message"]}

        def done(outcome: Object | ApiError) -> None:
            if isinstance(outcome, ApiError) and outcome.reason == "NotFound":
                self.create(event)
            if later:
                self._patch(later.pop(0), later)
            else:
                del self._patches[metadata["name"]]

        self.link.send(Request("patch", "events", metadata["namespace"], metadata["name"], body, "", NO_OPTIONS, self.user), done)


class SeriesRecorder(SeriesNotes):
    """Records Events of the new kind (``eventTime``, ``action``, ``series``), stored in core/v1 form. Every call is O(1)."""

    __slots__ = ("component",)

    def __init__(self, link: Link, component: str, instance: str = "") -> None:
        instance = instance or component
        blank: Object = {
            "kind": "Event", "apiVersion": "v1", "metadata": None, "involvedObject": None, "reason": "", "message": "", "source": {},
            "firstTimestamp": None, "lastTimestamp": None, "type": "", "eventTime": "", "action": "",
            "reportingComponent": component, "reportingInstance": instance,
        }  # fmt: skip
        super().__init__(link, link.user, f"{component}/{instance}", blank, SERIES_FIELDS)
        self.component = component

    def record(self, regarding: Object, type_: str, reason: str, message: str, action: str) -> None:
        """Record an event: a new one, the second of a series, or one more that nobody hears of."""
        metadata, now_ns = regarding["metadata"], self.link.now_ns
        namespace = metadata.get("namespace") or "default"
        key = (metadata.get("uid", ""), metadata["name"], type_, reason, action, message)
        count, last_ns, name = self.known.get(key, (0, 0, ""))
        if not count or now_ns - last_ns > SERIES_INTERVAL_NS:
            count, name = 0, self.name(metadata["name"], now_ns)
        self.remember(key, (count + 1, now_ns, name))
        if not count:
            event = {
                **self.blank, "metadata": {"name": name, "namespace": namespace}, "involvedObject": self.refer(regarding), "reason": reason,
                "message": message, "type": type_, "eventTime": format_micro_time(now_ns), "action": action,
            }  # fmt: skip
            self.link.send(Request("create", "events", namespace, name, event, "", NO_OPTIONS, self.user))
        elif count == 1:  # the series begins; upstream writes its growth only when it refreshes or ends it
            series = {"count": 2, "lastObservedTime": format_micro_time(now_ns)}
            self.link.send(Request("patch", "events", namespace, name, {"series": series}, "", NO_OPTIONS, self.user))
