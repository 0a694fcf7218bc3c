"""Record one run of ``explore``: the controllers' requests and watch events, all writes, and the faults that were injected.

This record, the ``Trace``, is used to choose the faults of later runs, to check the result, and to write the report. It has nothing to do
with the traces of jobs that kubesim replays.

The *scenario* is the user's test function, whose requests have the user name ``USER``. A *step* is one of its ``run_*`` calls. A *point* is
a request or a watch event at which a later run can inject a fault. That run finds it again by counting: "the third update of a ConfigMap by
this controller".

kopf, a Python framework for operators, makes writes of its own and has known bugs. The trace marks both, so that they are not blamed on the
user's code.

The ``on_...`` methods are observers that the run registers. A controller that polls repeats a request many times, so a request becomes a
point only if the cluster has changed since the same request was last made. A request does not show its body or command, though. A write or
a command that was left out as a repeat is therefore kept in ``_omitted_writes``, and becomes a point after all if it turns out to do
something new.

The observers see a write request in up to three calls. ``on_request`` comes first, and adds the request's number to ``_open_requests``. If
the apiserver stores something, ``on_write`` takes the number out again, and records the write as its *effect*. Otherwise ``on_response``
drops the number, and the request has no effect. For a command, ``on_exec`` does what ``on_write`` does for a write.
"""

from bisect import bisect
from collections import Counter, deque
from typing import NamedTuple

from kubesim.api import meta
from kubesim.apiserver.requests import Request
from kubesim.cluster.cluster import USER, Cluster
from kubesim.faults.api import EXEC, LOST_ANSWER, READS, WRITES
from kubesim.faults.interceptor import RequestInfo
from kubesim.hosting.cluster.progress import LEASES, NOISY_RESOURCES
from kubesim.hosting.contract import Capability
from kubesim.kernel.time import SECOND
from kubesim.kubelet.exec_rules import Executed
from kubesim.testing.exploration import frameworks
from kubesim.testing.search.plan import LOSE_LEASE, Injection
from kubesim.types import Object

RECENT_WRITES_MAX = 200


class FaultPoint(NamedTuple):
    """A request or a watch event of a controller, at which a fault can be injected."""

    request: RequestInfo
    after: int  # the number of earlier requests or events with the same user, verb and resource
    events: int  # the number of earlier watch events with the same user and resource
    step: int  # how many steps were over
    revision: int  # of the store, before the request was executed
    number: int  # its position among all requests and events of the run
    time_ns: int  # since the cluster's start


class Write(NamedTuple):
    """A committed write. ``obj`` is the object that it wrote, and ``step`` is how many steps were over by then."""

    user: str
    verb: str  # followed by the subresource, if any, as in "update status"
    resource: str
    obj: Object
    step: int
    revision: int
    time_ns: int
    is_bookkeeping: bool  # kopf changed only its own annotations and finalizer
    request: Request

    @property
    def uid(self) -> str:
        """The uid of the object."""
        return meta.uid_of(self.obj)

    @property
    def object_key(self) -> tuple[str, str]:
        """The resource and the key of the object."""
        return self.resource, meta.key_of(self.obj)


class Command(NamedTuple):
    """A command that a controller has run in a container."""

    user: str
    target: str  # namespace/pod/container
    text: str
    exit_code: int
    is_unknown: bool  # the container lacks a program that it needs
    step: int
    change_count: int  # how many writes the scenario had made before it


class Trace:
    """The record of a run.

    Attributes:
        planned_kinds: The kinds of fault that ``explore`` injects in this run. Any other was injected by the scenario itself.
        points: The requests and events after the last injected fault, at which a further fault can be injected. A request that is repeated
            while the cluster is unchanged is listed once.
        writes: The writes of the scenario, and those of the controllers under test that changed more than timestamps and ignored fields.
        commands: What the controllers ran in containers.
        effects: By the ``number`` of a point, what its request stored or ran. Requests that do the same have equal strings.
        creations: The write that created each object, by uid.
        deletions: The first delete of each object, by uid.
        revisions: The revisions of all writes, except for those of Leases and Events.
        step_revisions: The revision at the end of each step.
        stale_readers: The controllers that accept a list from a lagging apiserver.
        renewals: By controller and step, a ``lose-lease`` fault at its first renewal of a Lease.
        recent_writes: The latest writes of anyone, built-in components too.
        lines: The time and the text of each write and fault.
        first_request_fault: The step and the time of the first fault at a request or an event.
        log_lengths: The length of each controller's log at the first fault.
        known_kopf_failure: The name of a known failure of kopf that this run has triggered.
    """

    def __init__(self, cluster: Cluster) -> None:
        self.planned_kinds: set[str] = set()
        self.deletions: dict[str, Write] = {}
        self.points: list[FaultPoint] = []
        self.writes: list[Write] = []
        self.renewals: dict[tuple[str, int], Injection] = {}
        self.recent_writes: deque[Write] = deque(maxlen=RECENT_WRITES_MAX)
        self.commands: list[Command] = []
        self.effects: dict[int, str] = {}
        self._open_requests: dict[tuple[str, str], list[int]] = {}  # by user and resource, the numbers of the unanswered writes
        # By user, verb, resource and ``after``. Unlike ``points``, this has the repeats too, and a fault does not clear it.
        self._points_by_target: dict[tuple[str, str, str, int], FaultPoint] = {}
        self.creations: dict[str, Write] = {}
        self.scheduled: dict[str, str] = {}  # by uid, the node of each Pod that the scheduler has bound
        self.revisions: list[int] = []
        self.step_revisions: list[int] = []
        self.stale_readers: set[str] = set()
        self.counts: Counter[tuple[str, str, str]] = Counter()  # requests and events by user, verb and resource
        self.first_steps: dict[str, int] = {}  # the first step in which each controller ran
        self.last_write_request: RequestInfo | None = None  # of the controllers
        self.last_write_request_ns = 0
        self.burst_count = 0  # the controllers' writes since they last went a second without a write request
        self.split_patches = frameworks.SplitPatches()  # finds the intervals in which kopf has patched an object but not yet its status
        self.log_lengths: dict[str, int] = {}
        self.known_kopf_failure = ""
        # The users whose last write request is a patch that kopf itself sent, each with the kind of fault that hit it, or "".
        # ``on_request`` keeps this up to date for ``_is_bookkeeping``, which sees only the stored object.
        self._kopf_patch_faults: dict[str, str] = {}
        self._latest_objects: dict[str, Object] = {}  # by uid
        self.first_request_fault: tuple[int, int] | None = None
        self._processes: set[str] = set()  # the controllers that run as external processes
        self.fault_count = 0  # how many faults have been injected
        self.last_fault_step = -1  # the step of the last one
        self._cluster = cluster
        self._kernel = cluster.kernel
        self._controllers = cluster.supervisor.controllers
        self._progress = cluster.supervisor.progress  # counts the writes that really change the cluster
        self._progress_count = -1  # ``_progress.count`` at the previous write
        self._change_count_by_request: dict[RequestInfo, int] = {}  # ``_progress.count`` when each request was last seen
        # By user and resource: the last write request, if it was left out of ``points`` as a repeat.
        self._omitted_writes: dict[tuple[str, str], FaultPoint] = {}
        self.lines: list[tuple[int, str]] = []

    @property
    def step(self) -> int:
        """How many steps are over."""
        return len(self.step_revisions)

    @property
    def _elapsed_ns(self) -> int:
        return self._kernel.now_ns - self._cluster.start_ns

    @property
    def scenario_writes(self) -> list[Write]:
        """The writes of the scenario."""
        return [write for write in self.writes if write.user == USER]

    @property
    def controller_writes(self) -> list[Write]:
        """The writes of the controllers."""
        return [write for write in self.writes if write.user != USER]

    @property
    def controller_creations(self) -> list[Write]:
        """The writes with which the controllers have created an object."""
        return [write for write in self.controller_writes if self.creations.get(write.uid) is write]

    @property
    def written_kinds(self) -> set[str]:
        """The kinds that the controllers have written."""
        return {write.obj["kind"] for write in self.controller_writes}

    def point_of(self, fault: Injection) -> FaultPoint | None:
        """Return the request or event at which a fault is planned, if this run had it."""
        return self._points_by_target.get((*_target(fault), fault.after))

    def count_of(self, fault: Injection) -> int:
        """Return how many of the requests or events that a fault counts have passed."""
        return self.counts[_target(fault)]

    def lag(self, point: FaultPoint, step: int) -> int:
        """Return by how many revisions the state at ``point`` is behind that at the end of ``step``.

        For an external process, Leases and Events are not counted, since their number varies between runs.
        """
        if point.request.user in self._processes:
            return bisect(self.revisions, self.step_revisions[step]) - bisect(self.revisions, point.revision)
        return self.step_revisions[step] - point.revision

    def on_request(self, request: RequestInfo, fault: str) -> None:
        """Record a request or an event of a controller. ``fault`` is the kind of the fault that was injected into it, or empty."""
        user = request.user
        verb = request.verb
        resource = request.resource
        if request.version == "0" and verb in ("list", "watch"):  # resourceVersion=0 accepts data of any age
            self.stale_readers.add(user)
        controller = self._controllers.get(user)
        if controller is not None and Capability.OS_PROCESS in controller.capabilities:
            self._processes.add(user)
        if verb in WRITES:
            now_ns = self._kernel.now_ns
            if now_ns - self.last_write_request_ns >= SECOND:
                self.burst_count = 0
            self.last_write_request = request
            self.last_write_request_ns = now_ns
            self._kopf_patch_faults.pop(user, None)
            self._omitted_writes.pop((user, resource), None)
        if verb == "patch" and frameworks.is_kopf(request):
            self.split_patches.on_patch(request, self.counts.total(), bool(fault))
            self._kopf_patch_faults[user] = fault
        earlier_count = self.counts[user, verb, resource]
        if resource == LEASES and verb in ("update", "patch") and earlier_count:  # the first may be its acquisition
            self.renewals.setdefault((user, self.step), Injection(LOSE_LEASE, user, verb, resource, earlier_count))

        # Record the fault that has hit this request, or else record the request as a point for a later fault.
        if fault in self.planned_kinds:
            self.first_request_fault = self.first_request_fault or (self.step, self._elapsed_ns)
            self.on_fault(f"{fault} at {verb} {resource} {request.name}".rstrip())
        elif _accepts_fault(request):
            self._add_point(request, earlier_count)
        self.counts[user, verb, resource] += 1

    def _add_point(self, request: RequestInfo, earlier_count: int) -> None:
        """Record a request or an event as a place for a later fault. ``earlier_count`` such requests have come before it."""
        user = request.user
        verb = request.verb
        resource = request.resource
        point = FaultPoint(
            request,
            after=earlier_count,
            events=self.counts[user, "event", resource],
            step=self.step,
            revision=self._cluster.parts.store.revision,
            number=self.counts.total(),
            time_ns=self._elapsed_ns,
        )
        self._points_by_target[user, verb, resource, point.after] = point
        if verb in (*WRITES, EXEC):
            self._open_requests.setdefault((user, resource), []).append(point.number)
        if self._is_new(request):
            self.points.append(point)
        elif verb in (*WRITES, EXEC):
            self._omitted_writes[user, resource] = point

    def _is_new(self, request: RequestInfo) -> bool:
        """Return whether the cluster has changed since the same request was last made. An event right after a change is always new."""
        is_recent = request.verb == "event" and self._kernel.now_ns - self._progress.time_ns < SECOND // 10
        previous_count = self._change_count_by_request.get(request)
        self._change_count_by_request[request] = self._progress.count
        return is_recent or previous_count != self._progress.count

    def on_fault(self, text: str) -> None:
        """Record that a fault has hit."""
        if not self.fault_count:
            self.log_lengths = {name: len(each.log) for name, each in self._controllers.items()}
        self.fault_count += 1
        self.last_fault_step = self.step
        self.points.clear()
        self._omitted_writes.clear()
        self.lines.append((self._kernel.now_ns, f"FAULT {text}"))

    def on_response(self, request: RequestInfo, error: object) -> None:
        """Record that the apiserver has answered a request. A write that has stored nothing by now has no effect."""
        if request.verb in WRITES and (numbers := self._open_requests.get((request.user, request.resource))):
            del numbers[0]

    def on_exec(self, executed: Executed) -> None:
        """Record a command that has run."""
        user = executed.user
        call = executed.call
        text = " ".join(call.command)
        target = f"{meta.key_of(call.pod)}/{call.container}"
        command = Command(user, target, text, executed.exit_code, bool(executed.missing), self.step, len(self.scenario_writes))
        is_repeat = command in self.commands
        self.commands.append(command)
        self._note_effect(user, "pods", f"{text} in {target}")
        if (repeat := self._omitted_writes.pop((user, "pods"), None)) and not is_repeat:
            self.points.append(repeat)  # the request only looked like a repeat, since it does not show its command
        if not is_repeat:
            self.lines.append((self._kernel.now_ns, f"{user}: exec `{text}` in Pod {target}, exit status {executed.exit_code}"))

    def _note_effect(self, user: str, resource: str, effect: str) -> None:
        """Attribute an effect to the requests that may have caused it: there are several if a controller has parallel workers."""
        self.effects |= dict.fromkeys(self._open_requests.pop((user, resource), ()), effect)

    def on_write(self, request: Request, obj: Object, revision: int) -> None:
        """Record a committed write."""
        self.revisions.append(revision)
        # Whether this write has really changed the cluster, and not only a timestamp. ``_progress`` sees each write before this method
        # does, and has then counted it.
        is_change = self._progress_count != self._progress.count
        self._progress_count = self._progress.count
        verb = f"{request.verb} {request.subresource}".rstrip()
        now_ns = self._kernel.now_ns
        is_bookkeeping = self._is_bookkeeping(request.user, obj)
        write = Write(request.user, verb, request.resource, obj, self.step, revision, now_ns, is_bookkeeping, request)
        self.recent_writes.append(write)
        is_by_controller = request.user in self._controllers
        self.burst_count += is_by_controller
        if is_by_controller:
            self._note_effect(request.user, request.resource, f"{verb} {display_name(obj)}")
        if (repeat := self._omitted_writes.pop((request.user, request.resource), None)) and is_change:
            self.points.append(repeat)  # it was no repeat after all: creates of different objects have the same path
        # A server-side apply of an unknown object creates it.
        if verb == "create" or (request.options.get("patchType") == "apply" and write.uid not in self.creations):
            self.creations[write.uid] = write
        elif verb.startswith("delete"):
            self.deletions.setdefault(write.uid, write)
        elif verb == "create binding" and not is_by_controller:
            self.scheduled[write.uid] = obj["spec"]["nodeName"]
        if request.user == USER or (is_change and is_by_controller):
            self.writes.append(write)
            self.lines.append((now_ns, f"{request.user if is_by_controller else 'scenario'}: {verb} {display_name(obj)}"))

    def _is_bookkeeping(self, user: str, obj: Object) -> bool:
        """Whether kopf itself has changed only its annotations and finalizer. This also notes kopf's known failure at a finalizer."""
        before = self._latest_objects.get(meta.uid_of(obj))
        self._latest_objects[meta.uid_of(obj)] = obj
        if before is None or user not in self._kopf_patch_faults or not frameworks.is_bookkeeping(before, obj):
            return False
        if self._kopf_patch_faults[user] == LOST_ANSWER and frameworks.adds_finalizer(before, obj):
            self.known_kopf_failure = frameworks.LOST_FINALIZER
        return True


def _target(fault: Injection) -> tuple[str, str, str]:
    """Return the key of ``counts`` for a fault. A fault's verb "watch" means the events of a watch."""
    return fault.user, "event" if fault.verb == "watch" else fault.verb, fault.resource


def _accepts_fault(request: RequestInfo) -> bool:
    """Whether to inject faults at this request. Lists that fill a cache are skipped: the framework retries them itself."""
    is_own_read = request.verb in READS and request.version != "0" and not frameworks.is_kopf(request)
    return request.resource not in NOISY_RESOURCES and (is_own_read or request.verb in (*WRITES, EXEC, "event"))


def display_name(obj: Object) -> str:
    """``Kind namespace/name``."""
    return f"{obj.get('kind', 'object')} {meta.key_of(obj)}"
