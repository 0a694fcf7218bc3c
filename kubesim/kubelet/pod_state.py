"""The data of the state machine that a kubelet runs for each Pod (``pod_machine.py``): its state, events and calls.

An *event* is an input to the machine. A *call* is an action that the machine returns for the Pod worker to carry out. Both are tuples whose
first item is one of the constants below. The comment beside each constant lists the other items, if there are any, before a colon. For
example, a READY event is ``(READY, index, attempt)``.

``index`` is a container's position in ``PodState.containers``, and ``attempt`` counts that container's starts. Times are absolute, in
nanoseconds.

Invariants: a terminal ``phase`` never changes; a container's ``restarts`` only grows; ``done`` implies that no container runs; ``syncing``
is set from a SYNC_POD call until its last SYNC event.
"""

from dataclasses import dataclass
from typing import Any, NamedTuple

from kubesim.kubelet.backoff import Backoff
from kubesim.kubelet.facts import ParsedContainerSpec, ParsedPodSpec, ParsedProbe
from kubesim.kubelet.shell.programs import CommandRun
from kubesim.types import Object

NEVER_NS = 2**62  # later than every time a simulation reaches

# Events.
START = 0  # the node admitted the Pod
REJECT = 1  # reason, message: the node refused it
UPDATE = 2  # Pod object, parsed spec: the API object changed
VOLUMES = 3  # every volume is set up
SYNC = 4  # done, ip or None, results (see StartResult), error: progress of a SYNC_POD call
EXIT = 5  # index, attempt, exit code, reason, finished_ns: a container ended
PROBE = 6  # index, attempt, kind, success, message, until_ns: a probe's result, valid until then (None: for ever)
READY = 7  # index, attempt: a container without a readiness probe has become ready
WAKE = 8  # a TIMER has fired
GONE = 9  # the API object does not exist any more
REBOOT = 10  # the node has rebooted, which has ended all containers and the sandbox
KILL = 11  # reason, message, grace_ns, DisruptionTarget message or "": the kubelet terminates the Pod, as for an eviction
REPROBE = 12  # probes may now give other results, so suspended probes must run again
RETRY = 13  # index, time_ns: the image, ConfigMap or Secret that a container lacked exists now; retry at that time
RESUME = 14  # a list of each container's ready_delay_ns or None: the state was rebuilt from a Pod status, and needs its timers

# Calls.
MOUNT = 0  # set up the volumes
SYNC_POD = 1  # needs_sandbox, indexes: make the sandbox, then start these containers in order
STOP = 2  # index, attempt, grace_ns: run the preStop hook, send SIGTERM, and send SIGKILL after the grace period
TIMER = 3  # time_ns, is_background: send WAKE at that time; a background timer does not keep the cluster from being idle
SCHEDULE_PROBE = 4  # index, attempt, kind, time_ns: run a probe at that time
BECOME_READY = 5  # index, attempt, time_ns: send READY at that time
RECORD = 6  # type, reason, message, index or None: record a Kubernetes Event about the Pod or one container
ABORT_SYNC = 7  # cancel the SYNC_POD call in progress
TEARDOWN = 8  # no container runs: remove sandbox and volumes, give the resources back
DELETE = 9  # after the next status write, delete the API object with grace 0
FORGET = 10  # the API object is deleted and no container runs: drop the worker
PRE_STOP = 11  # index: start the preStop hook of a sidecar, whose STOP call comes at its turn

BACKGROUND = True  # the ``is_background`` field of a TIMER call

# The result of starting one container:
# (index, time_ns, container_id, image_id, ready_delay_ns or None for never, error reason, error message, retry_ns)
StartResult = tuple[int, int, str, str, int | None, str, str, int]
Event = tuple[Any, ...]
Call = tuple[Any, ...]

WAITING, RUNNING, EXITED = 0, 1, 2  # the values of ``Container.status``
PENDING, PHASE_RUNNING, SUCCEEDED, FAILED = "Pending", "Running", "Succeeded", "Failed"  # the values of ``PodState.phase``


@dataclass(slots=True, eq=False)
class Probe:
    """The state of one probe of a running container."""

    parsed: ParsedProbe
    base_ns: int  # the time of the first probe; the others follow at multiples of the period
    last: bool | None = None  # the latest result
    count: int = 0  # how many times in a row that result was seen
    confirmed_result: bool | None = None  # the latest result that has reached its success or failure threshold
    is_suspended: bool = False  # no probe is scheduled, because the result is not going to change
    timer: int = 0  # the kernel's handle of the next probe


Inputs = dict[tuple[str, str], Object | None]  # by resource and name, the objects that a container has started with


class Run(NamedTuple):
    """One start of a container. ``ended_ns`` is the current time while it runs."""

    started_ns: int
    ended_ns: int
    inputs: Inputs | None = None
    command_run: CommandRun | None = None


@dataclass(slots=True, eq=False)
class History:
    """The exits, waiting reason and back-offs of a container. It is created on demand, since most containers never need one."""

    reason: str = ""  # the reason and message of the waiting state
    message: str = ""
    exit_code: int = 0
    exit_reason: str = ""
    exit_message: str = ""
    finished_ns: int = 0
    last: Object | None = None  # lastState.terminated
    last_run: Run | None = None  # the run that ``last`` describes
    backoff: Backoff | None = None  # for restarts
    pull_backoff: Backoff | None = None  # for image pulls
    due_ns: int = 0  # the earliest time of the next start
    show_backoff_ns: int = 0  # when the waiting reason changes to CrashLoopBackOff or ImagePullBackOff
    stopping: bool = False  # a STOP call is in progress
    hook_end_ns: int | None = None  # after a PRE_STOP call, when the hook ends
    force_restart: bool = False  # restart it regardless of the restart policy
    has_failed_probe: bool = False  # a liveness or startup probe has had this run stopped

    def reset_backoffs(self) -> None:
        """Reset the back-offs, so that the container may start now."""
        self.backoff = self.pull_backoff = None
        self.due_ns = self.show_backoff_ns = 0


Exit = tuple[int, int]  # a container's run time and exit code
NO_EXIT: Exit = (NEVER_NS, 0)  # compare it by identity


class Container:
    """One container of a Pod. ``attempt`` counts its starts, so that events of an earlier attempt can be ignored."""

    __slots__ = (
        "attempt",
        "command_run",
        "container_id",
        "exit_timer",
        "history",
        "image_id",
        "inputs",
        "parsed",
        "planned_exit",
        "probes",
        "ready",
        "ready_timer",
        "restarts",
        "started",
        "started_ns",
        "status",
    )  # fmt: skip

    def __init__(self, parsed: ParsedContainerSpec) -> None:
        self.parsed = parsed  # the container's parsed spec
        self.status = WAITING
        self.attempt = 0
        self.exit_timer = 0  # the handle of the timer at which the simulated container exits, or 0
        self.planned_exit: Exit | None = None  # that of its latest start; None if the model was not asked
        self.ready_timer = 0  # the same for the timer at which it becomes ready without a probe
        self.restarts = 0
        self.started = False
        self.ready = False
        self.started_ns = 0
        self.container_id = ""
        self.image_id = ""
        self.inputs: Inputs | None = None  # kept only if they can be seen later
        self.command_run: CommandRun | None = None  # what its command does in the latest attempt
        self.history: History | None = None
        self.probes: list[Probe | None] | None = None  # startup, readiness and liveness; None while it is not probed

    def keep_last_run(self, last_state: Object) -> None:
        """Make the run that has ended the one of ``lastState``."""
        history = self.ensure_history()
        history.last = last_state
        history.last_run = Run(self.started_ns, history.finished_ns, self.inputs, self.command_run)

    def ensure_history(self) -> History:
        """Return the container's ``History``, creating it on first use."""
        if self.history is None:
            self.history = History()
        return self.history


class PodState:
    """The state of one Pod on one node.

    Attributes:
        parsed: The Pod's parsed spec.
        dirty: The status has changed since it was last rendered.
        mounted: All volumes are mounted.
        sandbox: The sandbox exists.
        is_sandbox_stuck: A fault keeps the sandbox from stopping when the Pod is deleted.
        terminating: The Pod has begun to terminate. This stays true afterwards.
        done: The Pod has terminated: no container runs, or ever will.
        deleted: The API object has a deletionTimestamp.
        gone: The API object no longer exists.
        restarting: The containers are being stopped for RestartAllContainers.
        wake_ns: The time of the last back-off timer that was requested.
        deadline_ns: When ``activeDeadlineSeconds`` expires.
        final_phase: The phase to report once the Pod has terminated; "" if the exit codes will decide it.
    """

    __slots__ = (
        "awaits_retry",
        "conditions",
        "containers",
        "deadline_ns",
        "deleted",
        "dirty",
        "disruption",
        "done",
        "final_phase",
        "generation",
        "gone",
        "initialized",
        "ip",
        "is_sandbox_stuck",
        "kill_at_ns",
        "message",
        "metadata",
        "mounted",
        "parsed",
        "phase",
        "reason",
        "rejected",
        "reports_resources",
        "resizes",
        "restarting",
        "sandbox",
        "sandbox_due_ns",
        "sandbox_failures",
        "started",
        "started_ns",
        "syncing",
        "terminating",
        "wake_ns",
    )  # fmt: skip

    def __init__(self, pod: Object, parsed: ParsedPodSpec, reports_resources: bool = True) -> None:
        metadata = pod["metadata"]
        self.parsed = parsed
        self.metadata: Object = metadata
        self.generation: int = metadata.get("generation", 0)
        self.phase = PENDING
        self.reason = ""
        self.message = ""
        self.ip = ""
        self.started_ns = 0
        self.started = ""  # the same in RFC 3339, for startTime
        self.containers = [Container(each) for each in parsed.containers]
        self.conditions: list[Object] | None = None  # the conditions that the kubelet owns, as last rendered
        self.initialized = not parsed.has_init
        self.mounted = self.sandbox = self.syncing = self.terminating = self.done = self.dirty = False
        self.deleted = self.gone = self.rejected = self.restarting = False
        self.sandbox_due_ns = 0  # after a failure, the earliest time to try to create the sandbox again
        self.sandbox_failures = 0
        self.is_sandbox_stuck = False
        self.awaits_retry = False  # the cause of a failure has changed since the last attempt began, so the next retry may succeed
        self.wake_ns = 0
        self.kill_at_ns = 0  # when the grace period of the termination ends
        self.deadline_ns = NEVER_NS
        self.final_phase = ""
        self.resizes: dict[str, Object] = {}  # the conditions about a resize, by type
        self.reports_resources = reports_resources  # whether the status has the Pod-level resources
        self.disruption = ""  # the message of the condition DisruptionTarget, when the kubelet ends the Pod

    @property
    def full_name(self) -> str:
        """The Pod as upstream writes it in messages: name_namespace(uid)."""
        return f"{self.metadata['name']}_{self.metadata.get('namespace', '')}({self.metadata.get('uid', '')})"
