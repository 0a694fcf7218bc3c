"""What happened in one run: the controllers' requests and events, the writes, and the scenario's steps."""

from collections import Counter
from typing import NamedTuple

from kubesim.api import meta
from kubesim.apiserver.requests import Request
from kubesim.cluster.cluster import USER, Cluster
from kubesim.cluster.custom.progress import NOISE
from kubesim.faults.api import WRITES
from kubesim.faults.interceptor import Attempt
from kubesim.kernel.time import SECOND
from kubesim.types import Object

TIMELINE_LINES_MAX = 24


class Point(NamedTuple):
    """A write request or a watch event of a controller: a place for a fault."""

    attempt: Attempt
    after: int  # earlier ones of the same user, verb and resource
    events: int  # earlier events of the same user and resource
    step: int
    revision: int
    number: int  # among all requests and events


class Write(NamedTuple):
    """A committed write that changed more than timestamps."""

    user: str
    verb: str
    resource: str
    obj: Object
    step: int
    revision: int

    @property
    def uid(self) -> str:
        """The uid of the object."""
        return meta.uid_of(self.obj)

    @property
    def place(self) -> tuple[str, str]:
        """The resource and the key of the object."""
        return self.resource, meta.key_of(self.obj)


class Trace:
    """The record of a run.

    Attributes:
        points: Where a further fault can go: after the last one that hit, without repeats in an unchanged cluster.
        writes: Those of the scenario and of the controllers.
        births: The create of each object, by uid.
        step_revisions: The revision at the end of each step.
        split_patches: The numbers of the requests after which kopf has patched an object, but not yet its status.
        stale_readers: The controllers that accept a list from a lagging apiserver.
    """

    def __init__(self, cluster: Cluster, planned: set[str]) -> None:
        self._planned = planned  # the kinds of faults; any other is part of the scenario
        self.deletions: dict[str, int] = {}  # uid -> the revision of its first delete
        self.points: list[Point] = []
        self.writes: list[Write] = []
        self.births: dict[str, Write] = {}
        self.scheduled: set[str] = set()  # uids of the Pods that the scheduler has bound
        self.step_revisions: list[int] = []
        self.stale_readers: set[str] = set()
        self.counts: Counter[tuple[str, str, str]] = Counter()
        self.first_steps: dict[str, int] = {}  # of each controller
        self.active_ns = 0  # the time of the controllers' last write request
        self.burst_count = 0  # their writes since the last pause
        self.split_patches: list[range] = []
        self._kopf_patches: dict[tuple[str, ...], tuple[int | None, bool]] = {}
        self.hit_count = 0
        self.hit_step = -1
        self._cluster = cluster
        self._progress = cluster.supervisor.progress
        self._progress_count = -1
        self._attempted: dict[Attempt, int] = {}  # -> the progress count at the last time
        self._lines: list[tuple[int, str]] = []

    @property
    def step(self) -> int:
        """How many steps are over."""
        return len(self.step_revisions)

    @property
    def actions(self) -> list[Write]:
        """The writes of the scenario."""
        return [write for write in self.writes if write.user == USER]

    @property
    def reactions(self) -> list[Write]:
        """The writes of the controllers."""
        return [write for write in self.writes if write.user != USER]

    def on_attempt(self, attempt: Attempt, fault: str) -> None:
        """Record a request or an event of a controller."""
        verb, resource, _, name, user = attempt[:5]
        if attempt.version == "0" and verb == "list":
            self.stale_readers.add(user)
        if verb in WRITES:
            now_ns = self._cluster.kernel.now_ns
            self.burst_count *= now_ns - self.active_ns < SECOND
            self.active_ns = now_ns
        if verb == "patch" and attempt.agent.startswith("kopf/"):
            self._on_kopf_patch(attempt, fault)
        if fault in self._planned:
            self.on_fault(f"{fault} at {verb} {resource} {name}".rstrip())
        elif verb in (*WRITES, "event") and resource not in NOISE and self._is_new(attempt):
            counts, place = self.counts, (self._cluster.parts.store.revision, self.counts.total())
            self.points.append(Point(attempt, counts[user, verb, resource], counts[user, "event", resource], self.step, *place))
        self.counts[user, verb, resource] += 1

    def _on_kopf_patch(self, attempt: Attempt, fault: str) -> None:
        place, number = attempt[1:5], self.counts.total()
        first, is_retry = self._kopf_patches.pop(place, (None, False))
        if not attempt.subresource:
            self._kopf_patches[place] = (first if is_retry else number), bool(fault)
        elif first is not None:
            self.split_patches.append(range(first, number))
            if fault:
                self._kopf_patches[place] = first, False

    def _is_new(self, attempt: Attempt) -> bool:
        is_recent = attempt.verb == "event" and self._cluster.kernel.now_ns - self._progress.time_ns < SECOND // 10
        before, self._attempted[attempt] = self._attempted.get(attempt), self._progress.count
        return is_recent or before != self._progress.count

    def on_fault(self, text: str) -> None:
        """Record that a fault has hit."""
        self.hit_count += 1
        self.hit_step = self.step
        self.points.clear()
        self._lines.append((self._cluster.kernel.now_ns, f"FAULT {text}"))

    def on_write(self, request: Request, obj: Object, revision: int) -> None:
        """Record a committed write."""
        is_change, self._progress_count = self._progress_count != self._progress.count, self._progress.count
        verb = f"{request.verb} {request.subresource}".rstrip()
        write = Write(request.user, verb, request.resource, obj, self.step, revision)
        is_reaction = request.user in self._cluster.supervisor.controllers
        self.burst_count += is_reaction
        if verb == "create" or (request.options.get("patchType") == "apply" and write.uid not in self.births):
            self.births[write.uid] = write
        elif verb.startswith("delete"):
            self.deletions.setdefault(write.uid, revision)
        elif verb == "create binding" and not is_reaction:
            self.scheduled.add(write.uid)
        if request.user == USER or (is_change and is_reaction):
            self.writes.append(write)
            self._lines.append((self._cluster.kernel.now_ns, f"{request.user if is_reaction else 'scenario'}: {verb} {title(obj)}"))

    def timeline(self) -> list[str]:
        """The writes and faults in order; of a long run, those around the first fault and the last ones."""
        lines = [f"{(time_ns - self._cluster.start_ns) / SECOND:8.3f}s {text}" for time_ns, text in self._lines]
        half = TIMELINE_LINES_MAX // 2
        first = next((index for index, (_, text) in enumerate(self._lines) if text.startswith("FAULT")), 0)
        if len(lines) > TIMELINE_LINES_MAX and first > half // 2:
            lines[: first - half // 2] = [f"     ... {first - half // 2} earlier"]
        if len(lines) > TIMELINE_LINES_MAX:
            lines[half:-half] = [f"     ... {len(lines) - 2 * half} more"]
        return lines


def title(obj: Object) -> str:
    """``Kind namespace/name``."""
    return f"{obj.get('kind', 'object')} {meta.key_of(obj)}"
