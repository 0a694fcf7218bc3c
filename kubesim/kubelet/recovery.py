"""Rebuild the kubelet's internal state of a Pod (``PodState``) from the status that another kubelet has reported.

A kubelet uses this to adopt the Pods that already run on its node, for example after a dump of a real cluster was restored. It is the
inverse of ``status.render``. A container's ``History`` has its last exit, waiting reason and back-off, and ``attempt`` counts its starts.
"""

from functools import lru_cache

from kubesim.kernel.time import parse_time
from kubesim.kubelet import status
from kubesim.kubelet.backoff import BACKOFF_FIRST_NS, BACKOFF_NS_MAX, Backoff
from kubesim.kubelet.facts import APP
from kubesim.kubelet.pod_state import EXITED, NEVER_NS, PHASE_RUNNING, RUNNING, Container, History, PodState, Run
from kubesim.types import Object

STATUS_LISTS = ("initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses")
KUBELET_CONDITIONS = (status.READY_TO_START, status.INITIALIZED, status.READY, status.CONTAINERS_READY, status.ALL_RESTARTING)
DOUBLINGS_MAX = 5  # enough for the restart back-off to reach its maximum
_time_ns = lru_cache(4096)(parse_time)


def recover(state: PodState, pod: Object, now_ns: int, is_frozen: bool) -> None:
    """Fill a new ``state`` from the Pod's status.

    ``is_frozen`` means that the Pod must stay as its status reports it, so containers that are not running are never retried.
    """
    reported = pod["status"]
    state.phase = reported.get("phase", state.phase)
    state.started = reported.get("startTime") or pod["metadata"]["creationTimestamp"]
    state.started_ns = _time_ns(state.started)
    state.ip = reported.get("podIP", "")
    listed = [each for name in STATUS_LISTS for each in reported.get(name, ())]
    statuses = {each["name"]: each for each in listed if "name" in each}  # a shortened dump may lack the names
    # In a Running Pod without container statuses, assume that the regular containers run and are ready.
    assumed = {"state": {"running": {}}, "ready": True} if state.phase == PHASE_RUNNING and not statuses else {}
    for container in state.containers:
        default = assumed if container.parsed.kind == APP else {}  # APP is a regular container
        _recover_container(container, statuses.get(container.parsed.name, default), now_ns)
        if is_frozen and container.status != RUNNING:
            container.ensure_history().due_ns = NEVER_NS
    conditions = {each["type"]: each for each in reported.get("conditions", ())}
    # An IP address or a container that has started implies that the volumes are mounted and the sandbox exists. But after a reboot, the
    # status says that the sandbox of those containers is gone.
    lacks_sandbox = conditions.get(status.READY_TO_START, {}).get("status") == "False" and not is_frozen
    has_started = any(each.attempt for each in state.containers)
    state.mounted = state.sandbox = bool(state.ip) or (has_started and not lacks_sandbox)
    state.initialized |= state.phase == PHASE_RUNNING or conditions.get(status.INITIALIZED, {}).get("status") == "True"
    unreported = {"status": "Unknown", "lastTransitionTime": state.started}
    condition_types = KUBELET_CONDITIONS if state.parsed.may_restart_all else KUBELET_CONDITIONS[:-1]  # without ALL_RESTARTING
    state.conditions = [{"type": name, **unreported, **conditions.get(name, {})} for name in condition_types]


def _recover_container(container: Container, reported: Object, now_ns: int) -> None:
    current = reported.get("state", {})
    last = reported.get("lastState", {}).get("terminated")
    container.restarts = reported.get("restartCount", 0)
    container.ready = reported.get("ready", False)
    container.started = reported.get("started", "running" in current)
    container.container_id, container.image_id = reported.get("containerID", ""), reported.get("imageID", "")
    last_run = current.get("running", current.get("terminated", last))  # the state of its latest run; None if it never ran
    if last_run is not None:
        container.attempt = container.restarts + 1
        container.started_ns = _time_ns(last_run["startedAt"]) if last_run.get("startedAt") else now_ns
    if last is not None or container.restarts:
        container.ensure_history().last = last
    if last is not None and last.get("startedAt") and last.get("finishedAt"):
        container.ensure_history().last_run = Run(_time_ns(last["startedAt"]), _time_ns(last["finishedAt"]))
    if "running" in current:
        container.status = RUNNING
        return
    if "terminated" in current:
        container.status = EXITED
    elif waiting := current.get("waiting"):
        history = container.ensure_history()
        history.reason = waiting.get("reason", "")
        history.message = waiting.get("message", "")
    if last_run is not None:
        _recover_exit(container.ensure_history(), last_run, container.restarts, now_ns)


def _recover_exit(history: History, ended: Object, restarts: int, now_ns: int) -> None:
    """Restore the last exit of a container that is not running, and the restart back-off that its number of restarts implies."""
    history.exit_code, history.exit_reason = ended.get("exitCode", 0), ended.get("reason", "")
    history.exit_message = ended.get("message", "")
    history.finished_ns = _time_ns(ended["finishedAt"]) if ended.get("finishedAt") else now_ns
    if restarts:
        backoff = history.backoff = Backoff()
        backoff.delay_ns = min(BACKOFF_FIRST_NS << min(restarts - 1, DOUBLINGS_MAX), BACKOFF_NS_MAX)
        backoff.updated_ns = history.finished_ns
        history.due_ns = backoff.due_ns(history.finished_ns)
