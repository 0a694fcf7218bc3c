"""API faults: what can happen to the requests and watches of a client under test, and how such a fault is written.

A fault has a kind, filters (verbs, resources, namespaces, names, users, user agents; an empty filter matches everything) and a frequency
(``probability``, ``after``, ``times``). ``kubesim.faults.interceptor`` applies them.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from kubesim.kernel.rng import Stream
from kubesim.kernel.time import SECOND, format_duration, parse_duration

WRITES = ("create", "update", "patch", "delete", "deletecollection")
READS = ("get", "list")
REQUESTS = (*WRITES, *READS, "watch")
# What can happen, and the verbs that it can happen to.
CONFLICT, TOO_MANY, INTERNAL, UNAVAILABLE = "conflict", "too-many-requests", "internal-error", "unavailable"
SLOW, LOST_REQUEST, LOST_ANSWER, STALE = "slow", "lost-request", "lost-answer", "stale-read"
DROP_EVENT, DELAY_EVENT, CUT_WATCH, GONE = "drop-event", "delay-event", "cut-watch", "gone"
COALESCE, CONCURRENT, CRASH_BEFORE, CRASH_AFTER = "coalesce-events", "concurrent-write", "crash-before", "crash-after"
TABLE = (
    (CONFLICT, ("update", "patch", "delete"), "the response is 409 Conflict"),
    (TOO_MANY, REQUESTS, "the response is 429 with Retry-After"),
    (INTERNAL, REQUESTS, "the request is refused with 500"),
    (UNAVAILABLE, REQUESTS, "the request is refused with 503"),
    (SLOW, REQUESTS, "the request waits before it is handled"),
    (LOST_REQUEST, REQUESTS, "the connection breaks before the request is handled"),
    (LOST_ANSWER, (*WRITES, *READS), "the request is handled, but its response is lost"),
    (STALE, READS, "the read returns an earlier state"),
    (DROP_EVENT, ("watch",), "the event is never delivered"),
    (DELAY_EVENT, ("watch",), "the event and all later ones are delivered late"),
    (CUT_WATCH, ("watch",), "the watch ends in place of the event"),
    (GONE, ("watch",), "the watch ends with 410 Gone"),
    (COALESCE, ("watch",), "the watch stalls, and the client then sees only the latest state"),
    (CONCURRENT, ("update", "patch", "delete"), "another client writes the object first"),
    (CRASH_BEFORE, WRITES, "the controller crashes before the write"),
    (CRASH_AFTER, WRITES, "the controller crashes after the write"),
)
KINDS: Mapping[str, tuple[str, ...]] = {kind: verbs for kind, verbs, _ in TABLE}
ON_EVENTS = (DROP_EVENT, DELAY_EVENT, CUT_WATCH, GONE, COALESCE)
RANDOM_KINDS = tuple(kind for kind in KINDS if kind not in (COALESCE, CONCURRENT, CRASH_BEFORE, CRASH_AFTER))
RANDOM_LAG = 20


@dataclass(slots=True, eq=False)
class Fault:
    """One fault; see the module. ``seen`` counts what it could have hit, ``hits`` what it has hit."""

    kind: str
    verbs: tuple[str, ...] = ()
    resources: tuple[str, ...] = ()  # plural or plural.group
    namespaces: tuple[str, ...] = ()
    names: tuple[str, ...] = ()
    users: tuple[str, ...] = ()
    agents: tuple[str, ...] = ()  # beginnings of User-Agent
    probability: float = 1.0
    times: int = 0  # 0: without end
    after: int = 0
    delay_ns: int = SECOND
    retry_after_seconds: int = 1
    lag: int = 0
    seed: int = 0
    id: int = 0
    seen: int = 0
    hits: int = 0
    revision: int = 0  # of the store when it was added
    stream: Stream | None = None

    def check(self) -> None:
        """Raise ValueError for the first field that cannot be."""
        if self.kind not in KINDS:
            raise ValueError(f"kind is {self.kind!r}; expected one of {', '.join(KINDS)}")
        for verb in self.verbs:
            if verb not in KINDS[self.kind]:
                raise ValueError(f"verbs has {verb!r}; expected some of {', '.join(KINDS[self.kind])} for {self.kind}")
        if isinstance(self.probability, bool) or not isinstance(self.probability, int | float) or not 0 < self.probability <= 1:
            raise ValueError(f"probability is {self.probability!r}; expected a number above 0 and at most 1")
        for name in ("times", "after", "delay_ns", "retry_after_seconds", "lag", "seed"):
            value = getattr(self, name)
            if isinstance(value, bool) or not isinstance(value, int) or value < 0:
                raise ValueError(f"{name} is {value!r}; expected a whole number of 0 or more")

    def matches(self, verb: str, resource: str, user: str, agent: str) -> bool:
        """Whether a request can be hit, as far as can be said without its object."""
        if verb not in (self.verbs or KINDS[self.kind]):
            return False
        if self.resources and resource not in self.resources and resource.partition(".")[0] not in self.resources:
            return False
        if self.users and user not in self.users:
            return False
        return not self.agents or agent.startswith(self.agents)

    def concerns(self, namespace: str, name: str) -> bool:
        """Whether it is about an object of this name."""
        return (not self.namespaces or namespace in self.namespaces) and (not self.names or name in self.names)

    def strikes(self) -> bool:
        """Whether it hits this time; counts."""
        self.seen += 1
        if self.seen <= self.after or (self.times and self.hits >= self.times):
            return False
        if self.probability < 1:
            assert self.stream is not None
            if self.stream.uniform() >= self.probability:
                return False
        self.hits += 1
        return True

    def as_dict(self) -> dict[str, Any]:
        """The fault as JSON, without what is not said."""
        found: dict[str, Any] = {"id": self.id, "kind": self.kind}
        for name in LISTS:
            if getattr(self, name):
                found[name] = list(getattr(self, name))
        found |= {"probability": self.probability, "times": self.times, "after": self.after, "seen": self.seen, "hits": self.hits}
        if self.kind in (SLOW, DELAY_EVENT, COALESCE, CRASH_BEFORE, CRASH_AFTER):
            found["delay"] = format_duration(self.delay_ns)
        if self.kind == TOO_MANY:
            found["retryAfterSeconds"] = self.retry_after_seconds
        if self.kind == STALE:
            found["lag"] = self.lag
        return found


LISTS = ("verbs", "resources", "namespaces", "names", "users", "agents")
SINGLE = {"verb": "verbs", "resource": "resources", "namespace": "namespaces", "name": "names", "user": "users", "agent": "agents"}
NUMBERS = {"probability": "probability", "times": "times", "after": "after", "lag": "lag", "seed": "seed"}
NUMBERS |= {"retryAfterSeconds": "retry_after_seconds", "retry_after_seconds": "retry_after_seconds"}
FIELDS = ("kind", *SINGLE, *LISTS, "delay", *sorted(set(NUMBERS)))


def read_fault(document: Any) -> Fault:
    """A fault of a document such as ``{"kind": "conflict", "resource": "configmaps", "times": 2}``. Raises ValueError."""
    if not isinstance(document, Mapping):
        raise ValueError(f"a fault is {document!r:.60}; expected a mapping with a kind")
    values: dict[str, Any] = {}
    for key, value in document.items():
        if key in SINGLE or key in LISTS:
            texts = [value] if isinstance(value, str) else value
            if not isinstance(texts, Sequence) or not all(isinstance(text, str) for text in texts):
                raise ValueError(f"{key} is {value!r}; expected a string or a list of strings")
            values[SINGLE.get(str(key), str(key))] = tuple(texts)
        elif key == "delay":
            try:
                values["delay_ns"] = value if isinstance(value, int) and not isinstance(value, bool) else parse_duration(value)
            except (ValueError, TypeError, AttributeError):
                raise ValueError(f'delay is {value!r}; expected a duration such as "2s"') from None
        elif key in NUMBERS:
            values[NUMBERS[key]] = value
        elif key == "kind":
            values["kind"] = value
        else:
            raise ValueError(f"a fault has {key!r}; expected some of {', '.join(FIELDS)}")
    if "kind" not in values:
        raise ValueError(f"a fault has no kind; expected one of {', '.join(KINDS)}")
    fault = Fault(**values)
    fault.check()
    return fault


def read_faults(document: Any) -> list[Fault]:
    """The faults of a document: one, a list of them, ``{"faults": [...]}``, or ``{"random": {"rate": 0.1, "kinds": [...]}}``.

    ``random`` is one fault of each kind with that probability; the rest of its mapping is for all of them. Raises ValueError.
    """
    if isinstance(document, Mapping) and "faults" in document:
        document = document["faults"]
    if isinstance(document, Mapping) and "random" in document:
        return random_faults(**_random_options(document["random"]))
    if isinstance(document, Sequence) and not isinstance(document, str):
        return [fault for each in document for fault in read_faults(each)]
    return [read_fault(document)]


def _random_options(document: Any) -> dict[str, Any]:
    if not isinstance(document, Mapping):
        raise ValueError(f"random is {document!r:.60}; expected a mapping with a rate")
    return dict(document)


def random_faults(rate: Any = 0.1, kinds: Any = RANDOM_KINDS, **rest: Any) -> list[Fault]:
    """One fault of each kind, each with this probability; ``rest`` are fields of all of them. Raises ValueError."""
    if not isinstance(kinds, Sequence) or isinstance(kinds, str):
        raise ValueError(f"kinds is {kinds!r}; expected a list of {', '.join(KINDS)}")
    return [read_fault({"lag": RANDOM_LAG, **rest, "kind": kind, "probability": rate}) for kind in kinds]
