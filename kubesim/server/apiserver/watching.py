"""Watch streams: initial events, changes, bookmarks and timeouts. Each stream has one task, and streams share encoded events.

Without a resourceVersion (or with "0"), a watch starts with an ADDED event for each existing object; otherwise it resumes from that
version. With ``sendInitialEvents=true``, an annotated bookmark ends the initial events. Bookmarks are sent about once a minute, and before
the watch ends.

Upstream: endpoints/handlers/{get,watch}.go, storage/cacher/cacher.go.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from itertools import pairwise
from typing import Any

from kubesim.api import field
from kubesim.api.errors import ApiError, invalid
from kubesim.api.kinds.contract import Kind
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.apiserver.server import ApiServer
from kubesim.apiserver.verbs.read import UINT64_MAX
from kubesim.kernel.loop import PRIORITY_STANDING
from kubesim.kernel.time import SECOND
from kubesim.server.apiserver.discovery.custom_routes import Converted
from kubesim.server.apiserver.encoding import protobuf, representations
from kubesim.server.apiserver.encoding.encoder import Encoder
from kubesim.server.apiserver.encoding.media import JSON, PARTIAL_LIST, PROTOBUF, TABLE, Form
from kubesim.server.apiserver.faults import WatchFaults, too_old
from kubesim.server.apiserver.faulty_watch import Cut, FaultyWatch
from kubesim.server.apiserver.outbound.converting import Converting
from kubesim.types import Object

INITIAL_END = "k8s.io/initial-events-end"
NOT_OLDER_THAN = "NotOlderThan"
BOOKMARK_SECONDS = 60.0
LEASES = "leases.coordination.k8s.io"
LEASE_POLL_NS = 5 * SECOND
TIMEOUT_SECONDS_MIN = 1800  # default timeout; upstream picks randomly between this and twice this


def is_true(text: str | None) -> bool:
    """Parse a boolean query parameter. As in upstream, anything but the two false spellings is true."""
    return text is not None and text.lower() not in ("false", "0")


def check_options(options: Mapping[str, str]) -> None:
    """Raise 422 for watch options that contradict each other. Upstream: apimachinery/pkg/apis/meta/internalversion/validation."""
    match, initial = options.get("resourceVersionMatch"), options.get("sendInitialEvents")
    if not match and initial is None and options.get("resourceVersion", "") in ("", "0"):
        match, initial = NOT_OLDER_THAN, "true"  # the defaults for such a watch
    found: list[str] = []
    if initial is not None and match != NOT_OLDER_THAN:
        found.append("sendInitialEvents requires setting resourceVersionMatch to NotOlderThan")
    if match and initial is None:
        found.append("resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided")
    errors = [field.forbidden("resourceVersionMatch", message) for message in found]
    if match and match != NOT_OLDER_THAN:
        errors.append(field.not_supported("resourceVersionMatch", match, (NOT_OLDER_THAN,)))
    if match and options.get("continue"):
        errors.append(field.forbidden("resourceVersionMatch", "resourceVersionMatch is forbidden when continue is provided"))
    if errors:
        raise invalid("ListOptions", "", errors, "meta.k8s.io")


def parse_version(text: str) -> int:
    """Parse a watch's resourceVersion. Raises ApiError 500, as upstream does."""
    if text.isdecimal() and int(text) <= UINT64_MAX:
        return int(text)
    why = "value out of range" if text.isdecimal() else "invalid syntax"
    raise ApiError(500, "", f"resourceVersion: Invalid value: {field.quote(text)}: strconv.ParseUint: parsing {field.quote(text)}: {why}")


class EventEncoder:
    """Encodes the events of one stream. Streams with the same representation share the encoded bytes."""

    def __init__(self, encoder: Encoder, kind: Kind, form: Form, include: str, view: Any, now_ns: Callable[[], int]) -> None:
        self._encoder = encoder
        self._kind = kind
        self._form = form
        self._include = include
        self._view = view
        self._now_ns = now_ns
        self._sent_columns = False

    @property
    def is_impossible(self) -> bool:
        """Whether the requested representation cannot hold a single object. Such a watch ends before its first event."""
        return self._form.transform == PARTIAL_LIST

    def encode(self, type_: str, stored: Object, shown: Object | None = None) -> bytes:
        """The bytes of an event, with the frame of the stream's media type; ``shown`` is the object as a webhook has converted it."""
        form, obj = self._form, stored if shown is None else shown
        if shown is None and self._view is not None and type_ != "ERROR":
            obj = self._view.shown(stored)
        if type_ not in ("BOOKMARK", "ERROR") and form.media == JSON and not form.transform and self._view is None:
            text = self._encoder.gone(obj, self._kind) if type_ == "DELETED" else self._encoder.stored(obj, self._kind)
            return b'{"type":"%s","object":%s}\n' % (type_.encode(), text)
        if form.transform and type_ != "ERROR":
            obj = self._transformed(stored, obj)
        else:
            obj = self._encoder.completed(obj) if type_ != "BOOKMARK" else obj
        if form.media == JSON:
            return b'{"type":"%s","object":%s}\n' % (type_.encode(), self._encoder.json(obj))
        if form.media == PROTOBUF:
            return protobuf.watch_frame(type_, obj)
        raise ValueError(f"form: {form.media}: expected JSON or protobuf")

    def _transformed(self, stored: Object, obj: Object) -> Object:
        form = self._form
        if form.transform != TABLE:
            return representations.partial(stored, form.version, self._kind)
        metadata = {"resourceVersion": obj["metadata"].get("resourceVersion", "")}
        answer = representations.table([stored], metadata, self._kind, self._now_ns(), self._include, form)
        if self._include == "Object":
            answer["rows"][0]["object"] = self._encoder.completed(obj)
        if self._sent_columns:
            answer["columnDefinitions"] = None
        self._sent_columns = True
        return answer


class Stream:
    """One open watch. With ``read_at``, its initial state is that of this earlier revision, as on an apiserver that lags."""

    def __init__(
        self, server: ApiServer, resource: Resource, namespace: str, options: Mapping[str, str], encode: EventEncoder, read_at: int = 0
    ) -> None:
        self._server = server
        self._resource = resource
        self._encode = encode
        self._ready = asyncio.Event()
        self._bookmarks = is_true(options.get("allowWatchBookmarks"))
        self._first: list[tuple[str, Object]] = []  # events to send before those of the watch
        self._faulty: FaultyWatch | None = None
        self._converting: Converting | None = None
        self._end_timer = 0
        self._is_timed_out = False
        self._is_frozen = self._has_missed = False
        self._is_in_gap = False
        self.gap_seconds = 0.0  # real time between the two events of a Pod's immediate deletion
        self.is_over = False
        check_options(options)
        if encode.is_impossible:
            self.is_over = True
            return
        labels, fields = options.get("labelSelector", ""), options.get("fieldSelector", "")
        version_text = options.get("resourceVersion") or ""
        version = parse_version(version_text) if version_text else 0
        wants_initial = is_true(options["sendInitialEvents"]) if "sendInitialEvents" in options else version == 0
        selection = {"namespace": namespace, "label_selector": labels, "field_selector": fields}
        if wants_initial:
            self._begin_with_state(selection, "sendInitialEvents" in options, read_at)
        else:
            try:
                self._watch = server.watch(
                    resource.name, namespace=namespace, label_selector=labels, field_selector=fields,
                    revision=version or None, on_ready=self._ready.set,
                )  # fmt: skip
            except ApiError as error:
                if error.code not in (410,):
                    raise
                self.expire(error)
        if resource.name == LEASES:
            self._poll_leases(namespace)

    def _poll_leases(self, namespace: str) -> None:
        """Node Leases are renewed when they are read, so an open watch must keep reading them."""
        if not self.is_over:
            self._server.submit(Request("list", LEASES, namespace), lambda outcome: None)
            self._server.kernel.after(LEASE_POLL_NS, self._poll_leases, namespace, priority=PRIORITY_STANDING)

    def _begin_with_state(self, selection: dict[str, str], marked: bool, read_at: int) -> None:
        name = self._resource.name
        if read_at:
            selectors = {"labelSelector": selection["label_selector"], "fieldSelector": selection["field_selector"]}
            options = {"resourceVersion": str(read_at), "resourceVersionMatch": "Exact", **selectors}
            items, revision = self._server.call(Request("list", name, selection["namespace"], options=options))["items"], read_at
            self._watch = self._server.watch(name, revision=read_at, on_ready=self._ready.set, **selection)
        else:
            items, revision, self._watch = self._server.watch_list(name, on_ready=self._ready.set, **selection)
        self._first = [("ADDED", obj) for obj in items]
        if marked and self._bookmarks:
            bookmark = self._bookmark(revision)
            bookmark["metadata"]["annotations"] = {INITIAL_END: "true"}
            self._first.append(("BOOKMARK", bookmark))

    def _bookmark(self, revision: int) -> Object:
        resource = self._resource
        return {"kind": resource.kind.kind, "apiVersion": resource.api_version, "metadata": {"resourceVersion": str(revision)}}

    def take(self) -> bytes:
        """The pending bytes, possibly none."""
        if self._is_frozen:
            self._has_missed |= self._ready.is_set()
            self._ready.clear()
            return b""
        events: Sequence[tuple[Any, ...]]
        events, self._first = self._first, []
        if not self.is_over:
            self._ready.clear()
            try:
                events += [(event.type, event.obj) for event in (self._watch if self._faulty is None else self._faulty).take()]
            except ApiError as error:
                events.append(("ERROR", error.status))
            except Cut:
                self.is_over = True
        if self.gap_seconds:
            events = self._before_gap(events)
        if self._converting is not None:
            events = self._converting.through(events)
        self.is_over = self.is_over or any(event[0] == "ERROR" for event in events)
        data = b"".join([self._encode.encode(*event) for event in events])
        if self._is_timed_out:
            data += self.bookmark()  # the client resumes from here
            self.is_over = True
        return data

    def end_after(self, seconds: float) -> None:
        """End the stream after a duration on the cluster's clock, once the events pending by then are sent."""
        self._end_timer = self._server.kernel.after(round(min(seconds, 1e9) * SECOND), self._time_out, priority=PRIORITY_STANDING)

    def _time_out(self) -> None:
        self._is_timed_out = True
        self._ready.set()

    def _before_gap(self, events: Sequence[tuple[Any, ...]]) -> Sequence[tuple[Any, ...]]:
        """Delay a DELETED event that directly follows the object's MODIFIED, so that client caches briefly show it terminating."""
        was_in_gap, self._is_in_gap = self._is_in_gap, False
        for index, (first, second) in enumerate(pairwise(() if was_in_gap else events), 1):
            if (first[0], second[0]) == ("MODIFIED", "DELETED") and first[1]["metadata"]["uid"] == second[1]["metadata"]["uid"]:
                self._first, self._is_in_gap = [*events[index:]], True
                return events[:index]
        return events

    def expire(self, error: ApiError) -> None:
        """Send only this error, and end the stream."""
        self._first = [("ERROR", error.status)]
        self.is_over = True

    def freeze(self) -> None:
        """Send nothing until ``thaw``."""
        self._is_frozen = True

    def thaw(self) -> None:
        """Resume, or end with 410 if there have been events since ``freeze``."""
        if self._is_frozen and (self._has_missed or self._ready.is_set()):
            self.expire(too_old())
            self._ready.set()
        self._is_frozen = False

    @property
    def is_ready(self) -> bool:
        """Whether there is something to take."""
        return self._ready.is_set()

    def meet(self, faults: WatchFaults) -> None:
        """Apply faults to all later events."""
        if not self.is_over:
            self._faulty = FaultyWatch(self._watch, faults, self._server.kernel, self._ready.set)

    def convert(self, view: Converted) -> None:
        """Convert events to another version through a conversion webhook."""
        self._converting = Converting(self._server, view, self._ready.set)

    async def wait(self, seconds: float) -> bool:
        """Wait until there is something to take; False when ``seconds`` have passed."""
        if self._is_in_gap:
            await asyncio.sleep(self.gap_seconds)
            return True
        if self._ready.is_set():
            return True
        try:
            async with asyncio.timeout(seconds):
                await self._ready.wait()
        except TimeoutError:
            return False
        return True

    def wake(self) -> None:
        """End a wait."""
        self._ready.set()

    def bookmark(self) -> bytes:
        """The bytes of a bookmark, none for a client that did not ask for them."""
        is_late = (self._faulty is not None and self._faulty.is_held) or (self._converting is not None and self._converting.is_busy)
        if not self._bookmarks or self.is_over or is_late or self._is_frozen:
            return b""
        return self._encode.encode("BOOKMARK", self._bookmark(self._server.store.revision))

    def close(self) -> None:
        """Stop the watch."""
        self.is_over = True
        self._server.kernel.cancel(self._end_timer)
        if hasattr(self, "_watch"):
            self._watch.cancel()
