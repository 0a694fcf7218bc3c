"""Builds a Pod's ``status`` from the simulated kubelet's record of the Pod (``PodState``), as upstream's kubelet reports it.

``state.parsed`` is the parsed Pod spec, which all Pods of one template share. To save time and memory, it also holds the parts of the
status that these Pods have in common: the container statuses before anything has run, and conditions with equal timestamps.

A condition's ``lastTransitionTime`` changes only with its status. Conditions of other components, such as readiness gates, are kept and
listed before the kubelet's.

``state.sandbox`` is whether the Pod's sandbox exists, and ``state.done`` whether the Pod has terminated for good. A container's ``history``
holds its last termination and its reason for waiting; it is created on first use, and is None until then.

A container's ``attempt`` counts its starts. Container kinds are ordered INIT < SIDECAR < APP (regular) < EPHEMERAL, so ``kind < APP``
selects init containers and sidecars. ``PHASE_RUNNING`` is the Pod phase "Running", whereas ``RUNNING`` is the state of a container.

Upstream: pkg/kubelet/status/generate.go, kubelet_pods.go (generateAPIPodStatus, getPhase, convertToAPIContainerStatuses).
"""

from collections.abc import Sequence
from functools import lru_cache
from typing import Final

from kubesim.api.conditions import conditions_of
from kubesim.api.memo import evict_if_full
from kubesim.api.resizes import EVALUATED, WHOLE_POD
from kubesim.api.resources import quantities_of
from kubesim.kernel.time import format_time
from kubesim.kubelet.facts import APP, EPHEMERAL, INIT, ParsedPodSpec
from kubesim.kubelet.pod_machine import terminated_state
from kubesim.kubelet.pod_state import EXITED, PENDING, PHASE_RUNNING, RUNNING, WAITING, Container, PodState
from kubesim.types import Object

READY_TO_START, INITIALIZED, READY, CONTAINERS_READY, SCHEDULED = (
    "PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled",
)  # fmt: skip
DISRUPTION, ALL_RESTARTING = "DisruptionTarget", "AllContainersRestarting"
# The condition types that the kubelet writes or removes itself.
KUBELET_CONDITIONS = frozenset((
    READY_TO_START, INITIALIZED, READY, CONTAINERS_READY, SCHEDULED, ALL_RESTARTING, "PodResizePending", "PodResizeInProgress", EVALUATED,
))  # fmt: skip
# The two common stages of a Pod, for which parts of the status are cached: no container has started yet, and all containers are ready.
NOT_STARTED, ALL_READY = "new", "up"
CACHE_SIZE_MAX = 512
# The indexes into an entry of the cache of ``_cached_conditions``.
_BEFORE: Final = 0
_STORED: Final = 1
_KUBELET_RESULT: Final = 2
_MERGED_RESULT: Final = 3


class HostAddresses:
    """A node's ``hostIP`` and ``hostIPs``, shared by the statuses of its Pods."""

    __slots__ = ("ip", "ips")

    def __init__(self, ip: str) -> None:
        self.ip = ip
        self.ips = [{"ip": ip}]


def render(state: PodState, pod: Object, host: HostAddresses, now_ns: int) -> Object:
    """Build the status, update ``state.phase``, and clear ``state.dirty``. O(containers)."""
    state.dirty = False
    now = format_time(now_ns)
    if state.rejected:
        return _rejected_status(state, pod)
    stage = _common_stage(state)
    if stage == ALL_READY:
        state.phase = PHASE_RUNNING
    elif stage != NOT_STARTED and not state.done:
        state.phase = PHASE_RUNNING if _is_running(state) else PENDING
    status: Object = {"observedGeneration": state.generation, "phase": state.phase}
    status["conditions"] = _conditions(state, pod, stage, now)
    if state.reason:
        status["message"] = state.message
        status["reason"] = state.reason
    status["hostIP"] = host.ip
    status["hostIPs"] = host.ips
    if state.ip:
        status["podIP"] = state.ip
        status["podIPs"] = [{"ip": state.ip}]
    status["startTime"] = state.started
    if stage == NOT_STARTED:
        if state.parsed.has_init:
            status["initContainerStatuses"] = state.parsed.initial_init_statuses
        status["containerStatuses"] = state.parsed.initial_statuses
    else:
        _add_containers(state, status)
    if "resources" in state.parsed.spec and state.reports_resources:
        _add_pod_resources(state.parsed, status)
    # qosClass is immutable, so a stored value wins even if it contradicts the spec, as it may in an edited cluster dump.
    stored_status = pod.get("status") or status  # the new status has no qosClass yet
    status["qosClass"] = stored_status.get("qosClass", state.parsed.qos)
    if "resourceClaims" in state.parsed.spec:  # another controller owns this field (mergePodStatus in status_manager.go)
        claim_statuses = (pod.get("status") or {}).get("resourceClaimStatuses")
        if claim_statuses:
            status["resourceClaimStatuses"] = claim_statuses
    if "extendedResourceClaimStatus" in stored_status:  # the scheduler owns this one
        status["extendedResourceClaimStatus"] = stored_status["extendedResourceClaimStatus"]
    return status


def _add_pod_resources(parsed: ParsedPodSpec, status: Object) -> None:
    if requests := quantities_of(parsed.spec, "requests"):
        status["allocatedResources"] = requests
    if applied := parsed.applied[WHOLE_POD]:
        status["resources"] = applied


def _rejected_status(state: PodState, pod: Object) -> Object:
    """Return the status of a Pod that the kubelet has refused to admit. One that ran before a reboot loses the conditions of that run."""
    conditions = [each for each in conditions_of(pod) if each["type"] == SCHEDULED or each["type"] not in KUBELET_CONDITIONS]
    return {
        "observedGeneration": state.generation, "phase": state.phase, "conditions": conditions,
        "message": state.message, "reason": state.reason, "startTime": state.started, "qosClass": state.parsed.qos,
    }  # fmt: skip


def _common_stage(state: PodState) -> str:
    """Return ``NOT_STARTED`` or ``ALL_READY`` if the Pod is in one of these stages, and otherwise ""."""
    if state.done:
        return ""
    for container in state.containers:
        is_untouched = not container.attempt and container.history is None
        # With a sandbox, the only possible stage is ALL_READY. Without one, it is NOT_STARTED.
        fits_stage = container.ready if state.sandbox else is_untouched
        if not fits_stage:
            return ""
    return ALL_READY if state.sandbox else NOT_STARTED


def _is_running(state: PodState) -> bool:
    """Whether the phase is Running: every regular container has started once, and no new sandbox is being initialized (getPhase)."""
    if not all(each.attempt for each in state.containers if each.parsed.kind == APP):
        return False
    return state.initialized or not any(
        each.status == RUNNING and not _is_initialized(each) for each in state.containers if each.parsed.kind < APP
    )


def _conditions(state: PodState, pod: Object, stage: str, now: str) -> list[Object]:
    """All conditions, in order: those of other components, the kubelet's four, PodScheduled, and AllContainersRestarting if it applies."""
    stored = conditions_of(pod)
    if stage and state.parsed.has_cacheable_conditions and not state.disruption and not state.resizes:
        return _cached_conditions(state, stored, stage, now)
    state.conditions = _kubelet_conditions(state, pod, now)
    return _merge_conditions(state, stored, now)


def _merge_conditions(state: PodState, stored: Sequence[Object], now: str) -> list[Object]:
    """Merge the kubelet's conditions with those in the stored object."""
    others, scheduled = _split_conditions(stored)
    if state.resizes and not state.done:
        others = [*others, *state.resizes.values()]
    if state.disruption:
        others = _with_disruption_target(state, others, now)
    if scheduled is None:
        scheduled = _condition(None, SCHEDULED, "True", "", "", state.generation, now)
    kubelet_conditions = state.conditions or []
    return [*others, *kubelet_conditions[:4], scheduled, *kubelet_conditions[4:]]


def _with_disruption_target(state: PodState, others: Sequence[Object], now: str) -> list[Object]:
    """The conditions of other components, plus DisruptionTarget for a termination by the kubelet."""
    old = next((each for each in others if each["type"] == DISRUPTION), None)
    disruption_target = _condition(old, DISRUPTION, "True", "TerminationByKubelet", state.disruption, state.generation, now)
    return [*(each for each in others if each["type"] != DISRUPTION), disruption_target]


def _cached_conditions(state: PodState, stored: Sequence[Object], stage: str, now: str) -> list[Object]:
    """Return the conditions for a common stage. Pods that reach it in the same second, from the same conditions, share the result."""
    before = state.conditions
    cache = state.parsed.conditions_cache
    key = (stage, state.generation, now, id(before), id(stored))
    # An entry is (before, stored, the kubelet's new conditions, all new conditions). It keeps alive the objects whose ids are in the key.
    entry = cache.get(key)
    if entry is None or entry[_BEFORE] is not before or entry[_STORED] is not stored:
        evict_if_full(cache, CACHE_SIZE_MAX)
        state.conditions = _kubelet_conditions(state, {}, now)  # the Pod is read only for readiness gates, which are never cached
        entry = cache[key] = (before, stored, state.conditions, _merge_conditions(state, stored, now))
    state.conditions = entry[_KUBELET_RESULT]
    return entry[_MERGED_RESULT]


def _split_conditions(conditions: Sequence[Object]) -> tuple[Sequence[Object], Object | None]:
    """Return the conditions that other components own, and separately PodScheduled, if present."""
    if len(conditions) == 1 and conditions[0]["type"] == SCHEDULED:
        return (), conditions[0]
    scheduled = None
    others = []
    for condition in conditions:
        if condition["type"] == SCHEDULED:
            scheduled = condition
        elif condition["type"] not in KUBELET_CONDITIONS:
            others.append(condition)
    return others, scheduled


def _kubelet_conditions(state: PodState, pod: Object, now: str) -> list[Object]:
    """Return PodReadyToStartContainers, Initialized, Ready, ContainersReady and, if it applies, AllContainersRestarting."""
    old = state.conditions or (None,) * 5  # the previous result, in the same order
    generation = state.generation
    ready_to_start = _condition(old[0], READY_TO_START, "True" if state.sandbox else "False", "", "", generation, now)
    initialized = _initialized_condition(state, old[1], now)
    status, reason, message = _containers_ready(state)
    containers_ready = _condition(old[3], CONTAINERS_READY, status, reason, message, generation, now)
    if status == "True" and state.parsed.readiness_gates:
        status, reason, message = _readiness_by_gates(state.parsed.readiness_gates, pod)
    ready = _condition(old[2], READY, status, reason, message, generation, now)
    conditions = [ready_to_start, initialized, ready, containers_ready]
    if state.parsed.may_restart_all:
        conditions.append(_all_restarting_condition(state, old[4], now))
    return conditions


def _all_restarting_condition(state: PodState, old: Object | None, now: str) -> Object:
    if state.restarting and not state.done:
        reason, message = "RestartAllContainersStarted", "container exited with restart policy rule"
        condition = _condition(old, ALL_RESTARTING, "True", reason, message, generation=0, now=now)
    else:
        reason = {"Succeeded": "PodCompleted", "Failed": "PodFailed"}.get(state.phase, "")
        condition = _condition(old, ALL_RESTARTING, "False", reason, "", generation=0, now=now)
    del condition["observedGeneration"]  # upstream's has none
    return condition


def _condition(old: Object | None, type_: str, status: str, reason: str, message: str, generation: int, now: str) -> Object:
    condition: Object = {"type": type_, "observedGeneration": generation, "status": status, "lastProbeTime": None}
    condition["lastTransitionTime"] = old["lastTransitionTime"] if old is not None and old["status"] == status else now
    if reason:
        condition["reason"] = reason
    if message:
        condition["message"] = message
    return condition


def _format_names(names: list[str]) -> str:
    return f"[{' '.join(names)}]"


def _initialized_condition(state: PodState, old: Object | None, now: str) -> Object:
    generation = state.generation
    if state.phase == "Succeeded":
        return _condition(old, INITIALIZED, "True", "PodCompleted", "", generation, now)
    incomplete = []
    if not state.initialized:
        incomplete = [c.parsed.name for c in state.containers if c.parsed.kind < APP and not _is_initialized(c)]
    if incomplete and (old is None or old["status"] != "True"):  # once initialised, a Pod stays so
        message = f"containers with incomplete status: {_format_names(incomplete)}"
        return _condition(old, INITIALIZED, "False", "ContainersNotInitialized", message, generation, now)
    return _condition(old, INITIALIZED, "True", "", "", generation, now)


def _is_initialized(container: Container) -> bool:
    return container.ready if container.parsed.kind == INIT else container.started


def unready_containers(state: PodState) -> list[str]:
    """The names of the regular containers and sidecars that are not ready."""
    return [c.parsed.name for c in state.containers if c.parsed.kind not in (INIT, EPHEMERAL) and not c.ready]


def _containers_ready(state: PodState) -> tuple[str, str, str]:
    if state.phase == "Failed":
        return "False", "PodFailed", ""
    if state.phase == "Succeeded":
        return "False", "PodCompleted", ""
    unready = unready_containers(state)
    if unready:
        return "False", "ContainersNotReady", f"containers with unready status: {_format_names(unready)}"
    return "True", "", ""


def _readiness_by_gates(gates: tuple[str, ...], pod: Object) -> tuple[str, str, str]:
    """The status, reason and message of Ready as the readiness gates decide it."""
    stored = {condition["type"]: condition["status"] for condition in conditions_of(pod)}
    messages = []
    for gate in gates:
        if gate not in stored:
            messages.append(f'corresponding condition of pod readiness gate "{gate}" does not exist.')
        elif stored[gate] != "True":
            messages.append(f'the status of pod readiness gate "{gate}" is not "True", but {stored[gate]}')
    return ("False", "ReadinessGatesNotReady", ", ".join(messages)) if messages else ("True", "", "")


def _add_containers(state: PodState, status: Object) -> None:
    parsed = state.parsed
    if parsed.has_ephemeral:
        status["ephemeralContainerStatuses"] = [container_status(state.containers[index]) for index in parsed.ephemeral_order]
    if parsed.has_init:
        status["initContainerStatuses"] = [container_status(c) for c in state.containers if c.parsed.kind < APP]
    containers = status["containerStatuses"] = []
    for index in parsed.app_order:  # the regular containers, in the order of their statuses
        containers.append(container_status(state.containers[index]))


def container_status(container: Container) -> Object:
    """Build one entry of ``containerStatuses``. The two common cases reuse templates from the container's parsed spec."""
    parsed = container.parsed
    if container.status == RUNNING and container.history is None and container.ready:
        status = parsed.running_status_template.copy()
        status["state"] = _running_since(format_time(container.started_ns))
        status["imageID"] = container.image_id
        status["containerID"] = container.container_id
        return status
    if not container.attempt and container.history is None:
        return parsed.initial_status
    return _general_status(container)


@lru_cache(CACHE_SIZE_MAX)  # thousands of containers start in one second
def _running_since(time: str) -> Object:
    return {"running": {"startedAt": time}}


def _general_status(container: Container) -> Object:
    history = container.history
    status = {
        **container.parsed.running_status_template, "state": _container_state(container), "ready": container.ready,
        "restartCount": container.restarts,
        "imageID": container.image_id, "containerID": container.container_id, "started": container.started,
    }  # fmt: skip
    if history is not None and history.last is not None:
        status["lastState"] = {"terminated": history.last}
    if not container.container_id:
        del status["containerID"]
    return status


def _container_state(container: Container) -> Object:
    history = container.history
    if container.status == RUNNING:
        return _running_since(format_time(container.started_ns))
    if container.status == EXITED:
        return {"terminated": terminated_state(container)}
    assert container.status == WAITING
    if history is None or not history.reason:
        return container.parsed.initial_status["state"]
    return {"waiting": {"message": history.message, "reason": history.reason} if history.message else {"reason": history.reason}}
