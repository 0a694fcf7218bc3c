"""The printer columns of a Pod. STATUS is derived from the container statuses.

Upstream: printPod in pkg/printers/internalversion/printers.go.
"""

from collections.abc import Sequence
from typing import NamedTuple

from kubesim.api.conditions import get_condition, is_true
from kubesim.api.kinds.contract import Column
from kubesim.api.kinds.parts.cells import text_cell
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import get_in
from kubesim.api.kinds.parts.table import NONE, human_duration
from kubesim.kernel.time import parse_time
from kubesim.types import Object


def _is_sidecar(container: Object) -> bool:
    return container.get("restartPolicy") == "Always"


def _init_reason(status: Object, is_sidecar: bool) -> str | None:
    """Return why an init container blocks the Pod's initialization, or "" if it blocks without a specific reason.

    Return None if the container does not block: it has succeeded, or it is a sidecar that has started.
    """
    state = status.get("state") or {}
    terminated, waiting = state.get("terminated"), state.get("waiting")
    if (terminated is not None and terminated.get("exitCode", 0) == 0) or (is_sidecar and status.get("started")):
        return None
    if terminated is not None:
        return _termination_reason(terminated)
    reason: str = (waiting or {}).get("reason", "")
    return "" if reason == "PodInitializing" else reason


def _termination_reason(terminated: Object) -> str:
    """Describe how a container terminated: by its reason, or else its signal, or else its exit code."""
    signal, code = terminated.get("signal"), terminated.get("exitCode", 0)
    reason: str = terminated.get("reason") or (f"Signal:{signal}" if signal else f"ExitCode:{code}")
    return reason


class _InitProgress(NamedTuple):
    """A Pod's initialization state: the "Init:..." text for STATUS, and the container statuses that count for READY and RESTARTS."""

    init_status: str  # the text for STATUS, such as "Init:0/1"; empty if no init container blocks initialization
    init_statuses: list[Object]  # entries of status.initContainerStatuses
    regular_statuses: Sequence[Object]  # entries of status.containerStatuses


def _init_progress(pod: Object) -> _InitProgress:
    """Scan the init containers up to the first unfinished one. In an initialized Pod, only sidecars and regular containers count."""
    containers = {container["name"]: container for container in get_in(pod, "spec", "initContainers") or ()}
    init_text = ""
    scanned_statuses = []
    for index, status in enumerate(get_in(pod, "status", "initContainerStatuses") or ()):
        scanned_statuses.append(status)
        reason = _init_reason(status, _is_sidecar(containers.get(status["name"], {})))
        if reason is not None:
            init_text = f"Init:{reason}" if reason else f"Init:{index}/{len(containers)}"
            break
    if init_text and not is_true(pod, "Initialized"):
        return _InitProgress(init_text, scanned_statuses, ())
    sidecars = [status for status in scanned_statuses if _is_sidecar(containers.get(status["name"], {}))]
    return _InitProgress(init_text, sidecars, get_in(pod, "status", "containerStatuses") or ())


def _container_reason(pod: Object, statuses: Sequence[Object], reason: str) -> str:
    """Return the STATUS of the first waiting or terminated container, or ``reason`` if there is none."""
    running = False  # whether any container is running and ready
    failure = ""  # the reason of the first container that exited with a non-zero code
    for status in reversed(statuses):  # backwards, so that the first container's reason wins
        state = status.get("state") or {}
        waiting, terminated = state.get("waiting"), state.get("terminated")
        if waiting is not None and waiting.get("reason"):
            reason = waiting["reason"]
        elif terminated is not None:
            reason = _termination_reason(terminated)
            failure = reason if terminated.get("exitCode") else failure
        elif status.get("ready") and state.get("running") is not None:
            running = True
    if reason != "Completed":
        return reason
    # One container has completed, but others may still run or may have failed.
    if running and is_true(pod, "Ready"):
        return "Running"
    return failure or ("NotReady" if running else reason)


def status_text(pod: Object) -> str:
    """Return the STATUS column: Pending, Init:0/1, ContainerCreating, Running, CrashLoopBackOff, Terminating, ..."""
    reason = get_in(pod, "status", "reason") or get_in(pod, "status", "phase") or ""
    scheduled = get_condition(pod, "PodScheduled")
    if scheduled is not None and scheduled.get("reason") == "SchedulingGated":
        reason = "SchedulingGated"
    progress = _init_progress(pod)
    reason = _container_reason(pod, progress.regular_statuses, progress.init_status or reason)
    if pod["metadata"].get("deletionTimestamp") is None:
        return reason
    if get_in(pod, "status", "reason") == "NodeLost":
        return "Unknown"
    return reason if get_in(pod, "status", "phase") in ("Succeeded", "Failed") else "Terminating"


def _status_cell(pod: Object, now_ns: int) -> str:
    return status_text(pod)


def _ready_cell(pod: Object, now_ns: int) -> str:
    sidecars = {container["name"] for container in get_in(pod, "spec", "initContainers") or () if _is_sidecar(container)}
    progress = _init_progress(pod)
    ready = sum(
        bool(status.get("ready") and status.get("started")) and status["name"] in sidecars and get_in(status, "state", "terminated") is None
        for status in progress.init_statuses
    )
    ready += sum(bool(status.get("ready")) and get_in(status, "state", "running") is not None for status in progress.regular_statuses)
    return f"{ready}/{len(get_in(pod, 'spec', 'containers') or ()) + len(sidecars)}"


def _restarts_cell(pod: Object, now_ns: int) -> str:
    progress = _init_progress(pod)
    statuses = [*progress.init_statuses, *progress.regular_statuses]
    restarts = sum(status.get("restartCount", 0) for status in statuses)
    finish_times = [finished for status in statuses if (finished := get_in(status, "lastState", "terminated", "finishedAt"))]
    if not restarts or not finish_times:
        return str(restarts)
    return f"{restarts} ({human_duration((now_ns - max(parse_time(end) for end in finish_times)) // 1_000_000_000)} ago)"


def _gates_cell(pod: Object, now_ns: int) -> str:
    gates = get_in(pod, "spec", "readinessGates")
    if not gates:
        return NONE
    met = sum((get_condition(pod, gate["conditionType"]) or {}).get("status") == "True" for gate in gates)
    return f"{met}/{len(gates)}"


COLUMNS = (
    NAME,
    Column("Ready", _ready_cell),
    Column("Status", _status_cell),
    Column("Restarts", _restarts_cell),
    AGE,
    Column("IP", text_cell("status", "podIP"), priority=1),
    Column("Node", text_cell("spec", "nodeName"), priority=1),
    Column("Nominated Node", text_cell("status", "nominatedNodeName"), priority=1),
    Column("Readiness Gates", _gates_cell, priority=1),
)
