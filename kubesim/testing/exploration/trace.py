"""Records one run of ``explore``: the controllers' requests and watch events, all writes, and the faults that were injected.

The trace is used to choose the faults of later runs, to check the result, and to write the report. The scenario is the user's test
function, and a step is one of its ``run_*`` calls.
"""

from collections import Counter
from typing import NamedTuple

from kubesim.api import meta
from kubesim.apiserver.requests import Request
from kubesim.cluster.cluster import USER, Cluster
from kubesim.cluster.custom.progress import NOISY_RESOURCES
from kubesim.faults.api import LOST_ANSWER, READS, WRITES
from kubesim.faults.interceptor import RequestInfo
from kubesim.kernel.time import SECOND
from kubesim.testing.exploration import frameworks
from kubesim.types import Object


class FaultPoint(NamedTuple):
    """A request or a watch event of a controller, at which a fault can be injected."""

    attempt: RequestInfo
    after: int  # the number of earlier points with the same user, verb and resource
    events: int  # earlier events of the same user and resource
    step: int
    revision: int
    number: int  # its position among all requests and events of the run
    time_ns: int  # since the cluster's start


class Write(NamedTuple):
    """A committed write that changed more than timestamps."""

    user: str
    verb: str
    resource: str
    obj: Object
    step: int
    revision: int
    time_ns: int
    is_bookkeeping: bool  # kopf changed only its own annotations and finalizer

    @property
    def uid(self) -> str:
        """The uid of the object."""
        return meta.uid_of(self.obj)

    @property
    def object_key(self) -> tuple[str, str]:
        """The resource and the key of the object."""
        return self.resource, meta.key_of(self.obj)


class Trace:
    """The record of a run.

    Attributes:
        points: The requests and events after the last injected fault, at which a further fault can be injected. A request that is repeated
            while the cluster is unchanged is listed once.
        writes: The writes of the scenario and of the controllers under test.
        births: The write that created each object, by uid.
        deletions: The first delete of each object, by uid.
        revisions: The revisions of all writes, except for those of Leases and Events.
        step_revisions: The revision at the end of each step.
        stale_readers: The controllers that accept a list from a lagging apiserver.
        lines: The time and the text of each write and fault.
        first_hit: The step and the time of the first fault at a request or an event.
        log_lengths: The length of each controller's log at the first fault.
        framework_fault: The name of a known failure of kopf that this run has triggered.
    """

    def __init__(self, cluster: Cluster, planned: set[str]) -> None:
        self._planned = planned  # the kinds of faults; any other is part of the scenario
        self.deletions: dict[str, Write] = {}
        self.points: list[FaultPoint] = []
        self.writes: list[Write] = []
        self.births: dict[str, Write] = {}
        self.scheduled: set[str] = set()  # uids of the Pods that the scheduler has bound
        self.revisions: list[int] = []
        self.step_revisions: list[int] = []
        self.stale_readers: set[str] = set()
        self.counts: Counter[tuple[str, str, str]] = Counter()  # requests and events by user, verb and resource
        self.first_steps: dict[str, int] = {}  # the first step in which each controller ran
        self.active_ns = 0  # the time of the controllers' last write request
        self.burst_count = 0  # their writes since the last pause
        self.split_patches = frameworks.SplitPatches()
        self.log_lengths: dict[str, int] = {}
        self.framework_fault = ""
        self._kopf_requests: dict[str, str] = {}  # user -> the fault of its last write request, if kopf itself sent that
        self._latest: dict[str, Object] = {}  # by uid
        self.first_hit: tuple[int, int] | None = None
        self.hit_count = 0  # how many faults have been injected
        self.hit_step = -1  # the step of the last one
        self._cluster = cluster
        self._progress = cluster.supervisor.progress  # counts the writes that really change the cluster
        self._progress_count = -1
        self._attempted: dict[RequestInfo, int] = {}  # the progress count when each attempt was last seen
        self._repeats: dict[
            tuple[str, str], FaultPoint
        ] = {}  # by user and resource: the last write request, if it was left out of ``points``
        self.lines: list[tuple[int, str]] = []

    @property
    def step(self) -> int:
        """How many steps are over."""
        return len(self.step_revisions)

    @property
    def _elapsed_ns(self) -> int:
        return self._cluster.kernel.now_ns - self._cluster.start_ns

    @property
    def scenario_writes(self) -> list[Write]:
        """The writes of the scenario."""
        return [write for write in self.writes if write.user == USER]

    @property
    def controller_writes(self) -> list[Write]:
        """The writes of the controllers."""
        return [write for write in self.writes if write.user != USER]

    def on_attempt(self, attempt: RequestInfo, fault: str) -> None:
        """Record a request or an event of a controller."""
        verb, resource, _, name, user = attempt[:5]
        if attempt.version == "0" and verb in ("list", "watch"):
            self.stale_readers.add(user)
        if verb in WRITES:
            now_ns = self._cluster.kernel.now_ns
            if now_ns - self.active_ns >= SECOND:
                self.burst_count = 0
            self.active_ns = now_ns
            self._kopf_requests.pop(user, None)
            self._repeats.pop((user, resource), None)
        if verb == "patch" and frameworks.is_kopf(attempt):
            self.split_patches.on_patch(attempt, self.counts.total(), bool(fault))
            self._kopf_requests[user] = fault
        if fault in self._planned:
            self.first_hit = self.first_hit or (self.step, self._elapsed_ns)
            self.on_fault(f"{fault} at {verb} {resource} {name}".rstrip())
        elif _accepts_fault(attempt):
            counts, position = self.counts, (self._cluster.parts.store.revision, self.counts.total(), self._elapsed_ns)
            point = FaultPoint(attempt, counts[user, verb, resource], counts[user, "event", resource], self.step, *position)
            if self._is_new(attempt):
                self.points.append(point)
            elif verb in WRITES:
                self._repeats[user, resource] = point
        self.counts[user, verb, resource] += 1

    def _is_new(self, attempt: RequestInfo) -> bool:
        """Return whether the cluster has changed since the same request was last made. An event right after a change is always new."""
        is_recent = attempt.verb == "event" and self._cluster.kernel.now_ns - self._progress.time_ns < SECOND // 10
        before, self._attempted[attempt] = self._attempted.get(attempt), self._progress.count
        return is_recent or before != self._progress.count

    def on_fault(self, text: str) -> None:
        """Record that a fault has hit."""
        if not self.hit_count:
            self.log_lengths = {name: len(each.log) for name, each in self._cluster.supervisor.controllers.items()}
        self.hit_count += 1
        self.hit_step = self.step
        self.points.clear()
        self._repeats.clear()
        self.lines.append((self._cluster.kernel.now_ns, f"FAULT {text}"))

    def on_write(self, request: Request, obj: Object, revision: int) -> None:
        """Record a committed write."""
        self.revisions.append(revision)
        is_change, self._progress_count = self._progress_count != self._progress.count, self._progress.count
        verb = f"{request.verb} {request.subresource}".rstrip()
        now_ns = self._cluster.kernel.now_ns
        write = Write(request.user, verb, request.resource, obj, self.step, revision, now_ns, self._is_bookkeeping(request.user, obj))
        is_by_controller = request.user in self._cluster.supervisor.controllers
        self.burst_count += is_by_controller
        if (repeat := self._repeats.pop((request.user, request.resource), None)) and is_change:
            self.points.append(repeat)  # it only looked like a repeat: a create has no name in its path
        if verb == "create" or (request.options.get("patchType") == "apply" and write.uid not in self.births):
            self.births[write.uid] = write
        elif verb.startswith("delete"):
            self.deletions.setdefault(write.uid, write)
        elif verb == "create binding" and not is_by_controller:
            self.scheduled.add(write.uid)
        if request.user == USER or (is_change and is_by_controller):
            self.writes.append(write)
            self.lines.append((now_ns, f"{request.user if is_by_controller else 'scenario'}: {verb} {display_name(obj)}"))

    def _is_bookkeeping(self, user: str, obj: Object) -> bool:
        before, self._latest[meta.uid_of(obj)] = self._latest.get(meta.uid_of(obj)), obj
        if before is None or user not in self._kopf_requests or not frameworks.is_bookkeeping(before, obj):
            return False
        if self._kopf_requests[user] == LOST_ANSWER and frameworks.adds_finalizer(before, obj):
            self.framework_fault = frameworks.LOST_FINALIZER
        return True


def _accepts_fault(attempt: RequestInfo) -> bool:
    """Whether to inject faults at this request. Lists that fill a cache are skipped: the framework retries them itself."""
    is_own_read = attempt.verb in READS and attempt.version != "0" and not frameworks.is_kopf(attempt)
    return attempt.resource not in NOISY_RESOURCES and (is_own_read or attempt.verb in (*WRITES, "event"))


def display_name(obj: Object) -> str:
    """``Kind namespace/name``."""
    return f"{obj.get('kind', 'object')} {meta.key_of(obj)}"
