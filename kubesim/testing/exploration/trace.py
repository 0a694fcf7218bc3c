"""Record one run of ``explore``: the controllers' requests and watch events, all writes, and the faults that were injected.

This record, the ``Trace``, is used to choose the faults of later runs, to check the result, and to write the report. It has nothing to do
with the traces of jobs that kubesim replays.

The scenario's requests have the user name ``USER``. A later run finds a point again by counting: "the third update of a ConfigMap by this
controller".

The ``on_...`` methods are observers that the run registers. They pass on what they see to two helpers: ``PointRecorder`` lists the points,
and ``KopfObserver`` recognizes what kopf does of its own accord.
"""

from bisect import bisect
from collections import Counter, deque
from typing import Any, NamedTuple

from kubesim.api import meta
from kubesim.apiserver.requests import Request
from kubesim.cluster.cluster import USER, Cluster
from kubesim.cluster.programs.handler_calls import HandlerCalls
from kubesim.cluster.programs.progress import LEASES, NOISY_RESOURCES
from kubesim.errors import CodedText
from kubesim.faults.api import EXEC, READS, WRITES
from kubesim.faults.interceptor import RequestInfo
from kubesim.hosting.contract import Capability, call_site
from kubesim.kernel.time import SECOND
from kubesim.kubelet.exec_rules import Executed
from kubesim.testing.collected_children import CollectedChildren
from kubesim.testing.exploration import frameworks
from kubesim.testing.exploration.points import FaultPoint, PointRecorder
from kubesim.testing.exploration.timeline import FAULT
from kubesim.testing.exploration.undone_work import UndoneWork
from kubesim.testing.search.plan import LOSE_LEASE, Injection
from kubesim.testing.unresolved_owners import UnresolvedOwners
from kubesim.types import Object

RECENT_WRITES_MAX = 200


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
    previous: Object | None = None  # the object as the last write of this run has left it

    @property
    def uid(self) -> str:
        return meta.uid_of(self.obj)

    @property
    def has_precondition(self) -> bool:
        """Whether an update or a patch names the resourceVersion on which it is based, or tests a field."""
        body: Any = self.request.obj
        if isinstance(body, list):  # a JSON patch
            return any(each.get("op") == "test" or each.get("path") == "/metadata/resourceVersion" for each in body)
        return bool((body.get("metadata") or {}).get("resourceVersion"))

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
    step: int
    scenario_write_count: int  # how many writes the scenario had made before it


class Trace:
    """The record of a run.

    Attributes:
        planned_kinds: The kinds of fault that ``explore`` injects in this run. Any other was injected by the scenario itself.
        points: Those of the ``recorder``, as are ``effects``.
        writes: The writes of the scenario, and those of the controllers under test that changed more than timestamps and ignored fields.
        commands: What the controllers ran in containers.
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
    """

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._kernel = cluster.kernel
        self._controllers = cluster.supervisor.controllers
        self._progress = cluster.supervisor.progress  # counts the writes that change more than timestamps and ignored fields
        self._progress_count = -1  # ``_progress.count`` at the previous write

        # Steps.
        self.step_revisions: list[int] = []
        self.step_starts_ns: list[int] = []
        self.timed_steps: set[int] = set()  # the calls of ``run_for``
        self.condition_steps: set[int] = set()  # the calls of ``run_until``
        self.changed_steps: set[int] = set()  # those in which, or just before which, anyone has changed an object
        self.first_steps: dict[str, int] = {}  # the first step in which each controller ran

        # Requests and watch events.
        self.recorder = PointRecorder(self._progress)
        self.points = self.recorder.points
        self.effects = self.recorder.effects
        # By user, verb, resource and ``after``. Unlike ``points``, this has the repeats too, and a fault does not clear it.
        self._points_by_target: dict[tuple[str, str, str, int], FaultPoint] = {}
        self.counts: Counter[tuple[str, str, str]] = Counter()  # by user, verb and resource
        self.renewals: dict[tuple[str, int], Injection] = {}
        self.last_write_request: RequestInfo | None = None  # of the controllers
        self.last_write_request_ns = 0
        self.stale_readers: set[str] = set()
        self._processes: set[str] = set()  # the controllers that run as external processes
        self.kopf = frameworks.KopfObserver()
        self.handler_calls = HandlerCalls(lambda: self._elapsed_ns, lambda: self.step)

        # Writes and commands.
        self.writes: list[Write] = []
        self._latest_objects: dict[str, Object] = {}  # by uid
        self.recent_writes: deque[Write] = deque(maxlen=RECENT_WRITES_MAX)
        self.revisions: list[int] = []
        self.creations: dict[str, Write] = {}
        self.deletions: dict[str, Write] = {}
        self.stopped_pods: list[Write] = []  # the writes with which a running Pod has begun to terminate, other than the scenario's
        self.scheduled: dict[str, str] = {}  # by uid, the node of each Pod that the scheduler has bound
        self.burst_count = 0  # the controllers' writes since they last went a second without a write request
        self.unresolved = UnresolvedOwners(self._controllers)
        self.collected = CollectedChildren(self._controllers, self.unresolved.is_given)
        self.undone_work = UndoneWork()
        self.commands: list[Command] = []
        self.lines: list[tuple[int, str]] = []

        # Faults.
        self.planned_kinds: set[str] = set()
        self.fault_count = 0  # how many faults have been injected
        self.last_fault_step = -1  # the step of the last one
        self.last_fault_ns = 0
        self.first_request_fault: tuple[int, int] | None = None
        self.log_lengths: dict[str, int] = {}

    @property
    def step(self) -> int:
        """How many steps are over."""
        return len(self.step_revisions)

    @property
    def _elapsed_ns(self) -> int:
        return self._kernel.now_ns - self._cluster.start_ns

    @property
    def scenario_writes(self) -> list[Write]:
        return [write for write in self.writes if write.user == USER]

    @property
    def controller_writes(self) -> list[Write]:
        return [write for write in self.writes if write.user != USER]

    @property
    def controller_creations(self) -> list[Write]:
        """The writes with which the controllers have created an object."""
        return [write for write in self.controller_writes if self.creations.get(write.uid) is write]

    @property
    def written_kinds(self) -> set[str]:
        return {write.obj["kind"] for write in self.controller_writes}

    @property
    def waiting_steps(self) -> list[int]:
        """The steps in which the cluster has changed, although no write of the scenario precedes them."""
        return sorted(self.changed_steps - {write.step for write in self.scenario_writes})

    def point_of(self, fault: Injection) -> FaultPoint | None:
        """Return the request or event at which a fault is planned, if this run had it."""
        return self._points_by_target.get((*_fault_target(fault), fault.after))

    def write_of(self, point: FaultPoint) -> Write | None:
        """Return the write of a request, if it has changed an object."""
        effect = self.effects.get(point.number)
        if effect is None:
            return None
        later_writes = self.writes[bisect(self.writes, point.revision, key=lambda write: write.revision) :]
        first = next((each for each in later_writes if (each.user, each.resource) == (point.request.user, point.request.resource)), None)
        return first if first is not None and effect == f"{first.verb} {display_name(first.obj)}" else None

    def object_of(self, request: RequestInfo) -> Object | None:
        """Return the object that a request is about to read, change or delete, if it exists."""
        if request.verb not in ("get", "update", "patch", "delete"):
            return None
        server = self._cluster.apiserver
        resource = server.registry.by_name.get(request.resource)
        return None if resource is None else server.peek(resource.name, request.namespace if resource.namespaced else "", request.name)

    def count_of(self, fault: Injection) -> int:
        """Return how many of the requests or events that a fault counts have passed."""
        return self.counts[_fault_target(fault)]

    def lag(self, point: FaultPoint, step: int) -> int:
        """Return by how many revisions the state at ``point`` is behind that at the end of ``step``.

        For an external process, Leases and Events are not counted, since their number varies between runs.
        """
        if point.request.user in self._processes:
            return bisect(self.revisions, self.step_revisions[step]) - bisect(self.revisions, point.revision)
        return self.step_revisions[step] - point.revision

    def on_request(self, request: RequestInfo, fault: str) -> None:
        """Record a request or an event of a controller. ``fault`` is the kind of the fault that was injected into it, or empty."""
        self._note_client(request)
        if request.verb in WRITES:
            self._note_write_request(request, fault)
        if fault in self.planned_kinds:
            self.first_request_fault = self.first_request_fault or (self.step, self._elapsed_ns)
            self.on_fault(f"{fault} at {request.verb} {request.resource} {request.name}".rstrip())
        elif _accepts_fault(request):
            self._add_point(request)
        self.counts[_target(request)] += 1

    def _note_client(self, request: RequestInfo) -> None:
        """Note what a request shows about the controller that has sent it."""
        if request.version == "0" and request.verb in ("list", "watch"):  # resourceVersion=0 accepts data of any age
            self.stale_readers.add(request.user)
        controller = self._controllers.get(request.user)
        if controller is not None and Capability.OS_PROCESS in controller.capabilities:
            self._processes.add(request.user)

    def _note_write_request(self, request: RequestInfo, fault: str) -> None:
        now_ns = self._kernel.now_ns
        if now_ns - self.last_write_request_ns >= SECOND:
            self.burst_count = 0
        self.last_write_request = request
        self.last_write_request_ns = now_ns
        self.recorder.on_write_request(request)
        self.kopf.on_write_request(request, self.counts.total(), fault)
        earlier_count = self.counts[_target(request)]
        if request.resource == LEASES and request.verb in ("update", "patch") and earlier_count:  # the first may be its acquisition
            self.renewals.setdefault((request.user, self.step), Injection(LOSE_LEASE, *_target(request), earlier_count))

    def _add_point(self, request: RequestInfo) -> None:
        """Record a request or an event as a place for a later fault."""
        point = FaultPoint(
            request,
            after=self.counts[_target(request)],
            events=self.counts[request.user, "event", request.resource],
            step=self.step,
            revision=self._cluster.parts.store.revision,
            number=self.counts.total(),
            time_ns=self._elapsed_ns,
            obj=self.object_of(request),
            call_site=call_site.get(),
        )
        self._points_by_target[*_target(request), point.after] = point
        self.recorder.add(point, self._kernel.now_ns)

    def on_fault(self, text: str) -> None:
        """Record that a fault has hit."""
        if not self.fault_count:
            self.log_lengths = {name: len(each.log) for name, each in self._controllers.items()}
        self.fault_count += 1
        self.last_fault_step = self.step
        self.last_fault_ns = self._kernel.now_ns
        self.recorder.clear()
        self.lines.append((self._kernel.now_ns, CodedText(FAULT, f"FAULT {text}")))

    def on_exec(self, executed: Executed) -> None:
        """Record a command that has run."""
        user = executed.user
        call = executed.call
        text = " ".join(call.command)
        target = f"{meta.key_of(call.pod)}/{call.container}"
        command = Command(user, target, text, executed.exit_code, self.step, len(self.scenario_writes))
        is_new = command not in self.commands
        self.commands.append(command)
        self.recorder.on_effect(user, "pods", f"{text} in {target}")
        self.recorder.settle_repeat(user, "pods", is_new)
        if is_new:
            self.lines.append((self._kernel.now_ns, f"{user}: exec `{text}` in Pod {target}, exit status {executed.exit_code}"))

    def on_write(self, request: Request, obj: Object, revision: int) -> None:
        """Record a committed write."""
        user = request.user
        verb = f"{request.verb} {request.subresource}".rstrip()
        now_ns = self._kernel.now_ns
        uid = meta.uid_of(obj)
        previous = self._latest_objects.get(uid)
        self._latest_objects[uid] = obj
        is_bookkeeping = self.kopf.classify_write(request, previous, obj)
        self.kopf.handlers.change_count += user == USER
        write = Write(user, verb, request.resource, obj, self.step, revision, now_ns, is_bookkeeping, request, previous)
        self.revisions.append(revision)
        self.recent_writes.append(write)
        self._note_lifecycle(write)
        self.unresolved.on_write(request, obj)
        if explanation := self.collected.on_write(request, uid, obj):
            self.lines.append((now_ns, explanation))

        # ``_progress`` sees each write before this method does, and has counted it if it is a real change.
        is_change = self._progress_count != self._progress.count
        self._progress_count = self._progress.count
        if is_change:
            self.changed_steps.add(self.step)
        description = f"{verb} {display_name(obj)}"
        is_by_controller = user in self._controllers
        self.undone_work.on_write(user, obj, is_by_controller, is_creation=self.creations.get(uid) is write)
        if is_by_controller:
            self.burst_count += 1
            self.recorder.on_effect(user, request.resource, description)
        self.recorder.settle_repeat(user, request.resource, is_change)
        if user == USER or (is_change and is_by_controller):
            self._add_write(write, f"{user if is_by_controller else 'scenario'}: {description}")

    def _add_write(self, write: Write, text: str) -> None:
        last = self.writes[-1] if self.writes else None
        # One delete of a finished Pod both marks and removes it.
        is_same_request = last is not None and last.request is write.request and last.uid == write.uid
        self.writes.append(write)
        if not is_same_request:
            self.lines.append((write.time_ns, text))

    def _note_lifecycle(self, write: Write) -> None:
        """Note if a write creates or deletes an object, or stops a Pod or binds it to a node."""
        if write.resource == "pods" and write.user != USER and _begins_termination(write):
            self.stopped_pods.append(write)
        is_apply = write.request.options.get("patchType") == "apply"  # a server-side apply of an unknown object creates it
        if write.verb == "create" or (is_apply and write.uid not in self.creations):
            self.creations[write.uid] = write
        elif write.verb.startswith("delete"):
            self.deletions.setdefault(write.uid, write)
        elif write.verb == "create binding" and write.user not in self._controllers:
            self.scheduled[write.uid] = write.obj["spec"]["nodeName"]


def _begins_termination(write: Write) -> bool:
    """Whether a write gives a running Pod its grace period."""
    was_terminating = write.previous is not None and meta.is_terminating(write.previous)
    has_grace = bool(write.obj["metadata"].get("deletionGracePeriodSeconds"))
    return has_grace and not was_terminating and meta.phase_of(write.obj) == "Running"


def _target(request: RequestInfo) -> tuple[str, str, str]:
    """Return the key of ``counts`` for a request or an event."""
    return request.user, request.verb, request.resource


def _fault_target(fault: Injection) -> tuple[str, str, str]:
    """Return the key of ``counts`` for a fault. A fault's verb "watch" means the events of a watch."""
    return fault.user, "event" if fault.verb == "watch" else fault.verb, fault.resource


def _accepts_fault(request: RequestInfo) -> bool:
    """Whether to inject faults at this request. Lists that fill a cache are skipped: the framework retries them itself."""
    is_own_read = request.verb in READS and request.version != "0" and not frameworks.is_kopf(request)
    return request.resource not in NOISY_RESOURCES and (is_own_read or request.verb in (*WRITES, EXEC, "event"))


def display_name(obj: Object) -> str:
    """``Kind namespace/name``."""
    return f"{obj.get('kind', 'object')} {meta.key_of(obj)}"
