"""Decide which API faults hit a request or a watch event. The HTTP server and the in-process client both act on the result."""

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple, Protocol

from kubesim.api.errors import ApiError, conflict, gone
from kubesim.faults import api
from kubesim.faults.api import Fault
from kubesim.kernel.rng import Stream
from kubesim.kernel.time import SECOND

HITS_MAX = 10_000
FAULTS_MAX = 1_000
CATCH_UP_NS = 2 * SECOND  # for how long a lagging apiserver stays behind after a controller has restarted on it
WatchFaults = Callable[[Mapping[str, Any]], Fault | None]  # from the metadata of an event's object to the fault that hits it


class Attempt(NamedTuple):
    """A request as faults see it. ``version`` is its resourceVersion parameter."""

    verb: str
    resource: str
    namespace: str
    name: str
    user: str
    subresource: str = ""
    agent: str = ""
    version: str = ""


@dataclass(slots=True)
class Hit:
    """What happens to one request."""

    error: ApiError | None = None
    delay_ns: int = 0
    read_at: int = 0  # the revision of a stale read
    breaks_before: bool = False
    breaks_after: bool = False
    is_expired: bool = False  # a watch that opens and then reports 410


class Effects(Protocol):
    """What some faults do to the cluster, beyond the request."""

    def restart(self, user: str, down_ns: int) -> None:
        """Kill the controller that runs as ``user``, and start it again after ``down_ns``."""

    def touch(self, attempt: Attempt) -> None:
        """Give the object of a request a new resourceVersion."""


class Faults:
    """The active API faults of a cluster.

    ``observers`` are called with each request and the kind of fault that hits it, or ""; the verb of a watch event is "event".
    """

    def __init__(self, stream: Callable[[str], Stream], store: Any, now_ns: Callable[[], int]) -> None:
        self._stream = stream
        self._store = store
        self._now_ns = now_ns
        self._added_count = 0
        self._lagging: dict[str, tuple[int, int]] = {}  # user -> the revision of its apiserver, and when that catches up
        self.held_until_ns = 0  # when the last watch that a fault holds back is released
        self.effects: Effects | None = None
        self.observers: list[Callable[[Attempt, str], object]] = []
        self.faults: list[Fault] = []
        self.log: deque[tuple[int, str, str, str, str, str]] = deque(maxlen=HITS_MAX)  # when, kind, verb, resource, namespace, name

    @property
    def is_armed(self) -> bool:
        """Whether requests have to pass through ``hit``."""
        return bool(self.faults or self.observers)

    def add(self, faults: Iterable[Fault]) -> list[Fault]:
        """Add faults; each gets a number and a random stream. Raises ValueError when there are too many."""
        added = list(faults)
        self.check_room(len(added))
        for fault in added:
            self._added_count += 1
            fault.id = self._added_count
            fault.revision = self._store.revision
            fault.stream = self._stream(f"api-fault/{fault.seed}/{fault.id}")
            self.faults.append(fault)
        return added

    def check_room(self, count: int) -> None:
        """Raise ValueError unless so many more faults can be added."""
        if len(self.faults) + count > FAULTS_MAX:
            raise ValueError(f"faults are {len(self.faults) + count}; expected at most {FAULTS_MAX}")

    def remove(self, number: int = 0) -> int:
        """Remove one fault, or all; return how many were removed."""
        count = len(self.faults)
        self.faults = [fault for fault in self.faults if number and fault.id != number]
        return count - len(self.faults)

    def restart(self, user: str, down_ns: int, lag: int | None) -> None:
        """Restart a controller; with a ``lag``, on an apiserver that is so many revisions behind the present one."""
        self._lagging.pop(user, None)
        if lag is not None:
            self._lagging[user] = self._store.revision - lag, self._now_ns() + down_ns + CATCH_UP_NS
            self.held_until_ns = max(self.held_until_ns, self._lagging[user][1])
        if self.effects is not None:
            self.effects.restart(user, down_ns)

    def lag_of(self, user: str) -> tuple[int, int]:
        """The revision at which the user's apiserver stands and the time until it catches up; zeros if it is current."""
        revision, until_ns = self._lagging.get(user, (0, 0))
        return (self._kept(revision), until_ns - self._now_ns()) if until_ns > self._now_ns() else (0, 0)

    def past(self, fault: Fault) -> int:
        """The revision that a stale read shows."""
        return self._kept(self._store.revision - fault.lag if fault.lag else fault.revision)

    def _kept(self, revision: int) -> int:
        return int(max(revision, self._store.compact_revision, 1))

    def hit(self, attempt: Attempt) -> Hit:
        """Decide what happens to a request."""
        hit, kind = Hit(), ""
        if attempt.version == "0":  # any other read is consistent, on every apiserver
            hit.read_at = self.lag_of(attempt.user)[0]
        for fault in self.faults:
            applies = fault.kind not in api.ON_EVENTS or (fault.kind == api.GONE and attempt.version not in ("", "0"))
            if applies and self._strikes(fault, attempt):
                kind = fault.kind
                self._apply(fault, hit, attempt)
                if hit.error is not None or hit.breaks_before:
                    break
        for observer in self.observers:
            observer(attempt, kind)
        return hit

    def _apply(self, fault: Fault, hit: Hit, attempt: Attempt) -> None:
        kind = fault.kind
        hit.error = _refusal(fault, attempt)
        hit.is_expired |= kind == api.GONE
        hit.breaks_before |= kind in (api.LOST_REQUEST, api.CRASH_BEFORE)
        hit.breaks_after |= kind in (api.LOST_ANSWER, api.CRASH_AFTER)
        if kind == api.SLOW:
            hit.delay_ns += fault.delay_ns
        elif kind == api.STALE:
            hit.read_at = self.past(fault)
        elif kind == api.CONCURRENT and self.effects is not None:
            self.effects.touch(attempt)
        elif kind in (api.CRASH_BEFORE, api.CRASH_AFTER):
            unwritten = kind == api.CRASH_AFTER  # the lag counts the write, which is still to come
            self.restart(attempt.user, fault.delay_ns, fault.lag - unwritten if fault.lag else None)

    def on_watch(self, watch: Attempt) -> WatchFaults:
        """The function that decides about each event of a watch, also for faults that are added later."""
        return partial(self._on_event, watch)

    def _on_event(self, watch: Attempt, metadata: Mapping[str, Any]) -> Fault | None:
        if not self.is_armed:
            return None
        if lag_ns := self.lag_of(watch.user)[1]:
            return Fault(api.DELAY_EVENT, delay_ns=lag_ns)
        event = watch._replace(namespace=metadata.get("namespace", ""), name=metadata.get("name", ""))
        found = next((fault for fault in self.faults if fault.kind in api.ON_EVENTS and self._strikes(fault, event)), None)
        if found is not None and found.kind in (api.DELAY_EVENT, api.COALESCE):
            self.held_until_ns = max(self.held_until_ns, self._now_ns() + found.delay_ns)
        for observer in self.observers:
            observer(event._replace(verb="event"), found.kind if found else "")
        return found

    def _strikes(self, fault: Fault, attempt: Attempt) -> bool:
        verb, resource, namespace, name, user = attempt[:5]
        if not (fault.matches(verb, resource, user, attempt.agent) and fault.concerns(namespace, name) and fault.strikes()):
            return False
        self.log.append((self._now_ns(), fault.kind, verb, resource, namespace, name))
        return True


def _refusal(fault: Fault, attempt: Attempt) -> ApiError | None:
    if fault.kind == api.CONFLICT:
        why = "the object has been modified; please apply your changes to the latest version and try again"
        return conflict(attempt.resource, attempt.name, why)
    if fault.kind == api.TOO_MANY:
        details = {"retryAfterSeconds": fault.retry_after_seconds} if fault.retry_after_seconds else {}
        return ApiError(429, "TooManyRequests", "Too many requests, please try again later.", details)
    if fault.kind == api.INTERNAL:
        return ApiError(500, "InternalError", "Internal error occurred: an injected fault", {})
    if fault.kind == api.UNAVAILABLE:
        return ApiError(503, "ServiceUnavailable", "the server is currently unable to handle the request", {"retryAfterSeconds": 1})
    return None


def too_old() -> ApiError:
    """410 as a watch gets it."""
    return gone("The resourceVersion for the provided watch is too old.")
