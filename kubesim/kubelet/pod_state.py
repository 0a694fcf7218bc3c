"""The state of the Pod state machine, and its events (inputs) and calls (outputs).

Both are plain tuples. The first item is one of the constants below, and the comment beside it lists the other items. Times are absolute, in
ns.

Invariants: a terminal ``phase`` never changes; a container's ``restarts`` only grows; ``done`` implies that no container runs; ``syncing``
is set from a SYNC_POD call until its last SYNC event.
"""

from typing import Any

from kubesim.kubelet.backoff import Backoff
from kubesim.kubelet.facts import ContainerFacts, ProbeFacts, TemplateFacts
from kubesim.types import Object

NEVER_NS = 2**62  # later than every time a simulation reaches

# Events.
START = 0  # the node admitted the Pod
REJECT = 1  # reason, message: the node refused it
UPDATE = 2  # object, facts: the API object changed
VOLUMES = 3  # every volume is set up
SYNC = 4  # done, ip or None, results (see StartResult), error: progress of a SYNC_POD call
EXIT = 5  # index, attempt, exit code, reason, finished_ns: a container ended
PROBE = 6  # index, attempt, kind, success, message, until_ns: a probe's result, valid until then (None: for ever)
READY = 7  # index, attempt: a container without a readiness probe has become ready
WAKE = 8  # a TIMER has fired
GONE = 9  # the API object does not exist any more
REBOOT = 10  # the node has rebooted, which has ended all containers and the sandbox
KILL = 11  # reason, message, grace_ns, disruption: the Pod must end (eviction); ``disruption``: the message of its DisruptionTarget, or ""
POKE = 12  # the Pod's behaviour has changed, so suspended probes must run again
RETRY = 13  # index, time_ns: what a container lacked exists now; retry at that time
RESUME = 14  # ready_delay_ns or None of each container: the state was recovered from a status, and needs its timers

# Calls.
MOUNT = 0  # set up the volumes
SYNC_POD = 1  # needs_sandbox, indexes: make the sandbox, then start these containers in order
STOP = 2  # index, attempt, grace_ns: pre-stop hook, TERM, KILL
TIMER = 3  # time_ns, is_standing: send WAKE then; convergence ignores a standing (background) timer
ASK_PROBE = 4  # index, attempt, kind, time_ns: probe then
BECOME_READY = 5  # index, attempt, time_ns: send READY then
RECORD = 6  # type, reason, message, index or None: an event about the Pod or one container
ABORT_SYNC = 7  # cancel the SYNC_POD call in progress
TEARDOWN = 8  # no container runs: remove sandbox and volumes, give the resources back
DELETE = 9  # after the next status write, delete the API object with grace 0
FORGET = 10  # the API object is deleted and no container runs: drop the worker

# (index, time_ns, container_id, image_id, ready_delay_ns or None for never, error reason, error message, retry_ns)
StartResult = tuple[int, int, str, str, int | None, str, str, int]
Event = tuple[Any, ...]
Call = tuple[Any, ...]

WAITING, RUNNING, EXITED = 0, 1, 2
PENDING, RUN, SUCCEEDED, FAILED = "Pending", "Running", "Succeeded", "Failed"


class Probe:
    """The state of one probe. ``last`` is the latest result and ``count`` its repetitions; ``settled`` is the last to reach its threshold.
    """

    __slots__ = ("asleep", "base_ns", "count", "facts", "last", "settled")

    def __init__(self, facts: ProbeFacts, base_ns: int) -> None:
        self.facts = facts
        self.base_ns = base_ns
        self.last: bool | None = None
        self.count = 0
        self.settled: bool | None = None
        self.asleep = False


class History:
    """The exits, waiting reason and back-offs of a container. It is created on demand, since most containers never need one."""

    __slots__ = (
        "backoff", "due_ns", "exit_code", "exit_message", "exit_reason", "finished_ns", "flip_ns", "force", "last", "message", "pull",
        "reason", "stopping",
    )  # fmt: skip

    def __init__(self) -> None:
        self.reason = ""  # of the waiting state
        self.message = ""
        self.exit_code = 0
        self.exit_reason = ""
        self.exit_message = ""
        self.finished_ns = 0
        self.last: Object | None = None  # lastState.terminated
        self.backoff: Backoff | None = None
        self.pull: Backoff | None = None
        self.due_ns = 0  # the earliest time of the next start
        self.flip_ns = 0  # when the waiting reason changes to CrashLoopBackOff or ImagePullBackOff
        self.stopping = False
        self.force = False  # restart it regardless of the restart policy

    def forget_waits(self) -> None:
        """Reset the back-offs, so that the container may start now."""
        self.backoff = self.pull = None
        self.due_ns = self.flip_ns = 0


class Container:
    """One container of a Pod. ``attempt`` counts its starts, so that events of an earlier attempt can be ignored."""

    __slots__ = (
        "attempt", "container_id", "exit_timer", "facts", "history", "image_id", "probes", "ready", "restarts", "started", "started_ns",
        "status",
    )  # fmt: skip

    def __init__(self, facts: ContainerFacts) -> None:
        self.facts = facts
        self.status = WAITING
        self.attempt = self.exit_timer = 0
        self.restarts = 0
        self.started = False
        self.ready = False
        self.started_ns = 0
        self.container_id = ""
        self.image_id = ""
        self.history: History | None = None
        self.probes: list[Probe | None] | None = None

    def past(self) -> History:
        """Its ``History``, created on first use."""
        if self.history is None:
            self.history = History()
        return self.history


class PodState:
    """One Pod on one node.

    Attributes:
        dirty: The status has changed since it was last rendered.
        closing: The Pod is terminating.
        done: It has terminated: no container runs, or ever will.
        restarting: Its containers are being stopped for RestartAllContainers.
    """

    __slots__ = (
        "awaits_retry", "close_ns", "closing", "conditions", "containers", "deadline_ns", "deleted", "dirty", "disruption", "done", "facts",
        "final_phase", "generation", "gone", "initialized", "ip", "message", "metadata", "mounted", "phase", "reason", "rejected",
        "resizes", "restarting", "sandbox", "sandbox_due_ns", "sandbox_failures", "started", "started_ns", "syncing", "wake_ns",
    )  # fmt: skip

    def __init__(self, pod: Object, facts: TemplateFacts) -> None:
        metadata = pod["metadata"]
        self.facts = facts
        self.metadata: Object = metadata
        self.generation: int = metadata.get("generation", 0)
        self.phase = PENDING
        self.reason = ""
        self.message = ""
        self.ip = ""
        self.started_ns = 0
        self.started = ""  # the same in RFC 3339, for startTime
        self.containers = [Container(each) for each in facts.containers]
        self.conditions: list[Object] | None = None  # the kubelet's own, as last rendered
        self.initialized = not facts.has_init
        self.mounted = self.sandbox = self.syncing = self.closing = self.done = self.dirty = False
        self.deleted = self.gone = self.rejected = self.restarting = False
        self.sandbox_due_ns = 0
        self.sandbox_failures = 0
        self.awaits_retry = False  # the cause of a back-off has changed since the last attempt began
        self.wake_ns = 0
        self.close_ns = 0
        self.deadline_ns = NEVER_NS
        self.final_phase = ""
        self.resizes: dict[str, Object] = {}  # the conditions about a resize, by type
        self.disruption = ""  # the message of the condition DisruptionTarget, when the kubelet ends the Pod

    @property
    def full_name(self) -> str:
        """The Pod as upstream writes it in messages: name_namespace(uid)."""
        return f"{self.metadata['name']}_{self.metadata.get('namespace', '')}({self.metadata.get('uid', '')})"
