"""In-place resize of a running Pod. The node first allocates the new resources, and then the containers apply them.

While the new resources do not fit, the Pod keeps its old ones and has the condition PodResizePending. The node retries whenever a Pod frees
resources. The containers apply an allocation within one PLEG relist period, or restart if their ``resizePolicy`` requires it.

``worker`` is the kubelet's context for one Pod. ``worker.allocated`` is the parsed spec whose resources the node has allocated,
``worker.state.resizes`` has the Pod's resize conditions by type, and ``worker.state.dirty`` requests a status update. ``node.resizes`` has
the workers whose resize is deferred. ``worker.record`` records an Event, about the Pod itself if the container ``index`` is None.
``worker.handle((UPDATE, pod, parsed_spec))`` passes a changed spec to the Pod's state machine.

Upstream: pkg/kubelet/allocation/allocation_manager.go, pkg/kubelet/events/event.go, kuberuntime_manager.go (computePodResizeAction).
"""

from collections.abc import Iterator
from typing import Any

import orjson

from kubesim.api.meta import generation_of
from kubesim.kernel.time import SECOND, format_time
from kubesim.kubelet.admission import check_resources
from kubesim.kubelet.facts import EPHEMERAL, ParsedContainerSpec, ParsedPodSpec
from kubesim.kubelet.pod_state import RUNNING, UPDATE
from kubesim.kubelet.restart_rules import resize_requires_restart
from kubesim.kubelet.worker.context import PodContext, PodHost
from kubesim.types import Object

PENDING, IN_PROGRESS = "PodResizePending", "PodResizeInProgress"
RELIST_NS = SECOND  # the kubelet notices one relist later that the runtime has applied a resize
QOS_ORDER = ("Guaranteed", "Burstable", "BestEffort")


def is_resize(old: ParsedPodSpec, new: ParsedPodSpec) -> bool:
    """Whether the resources of any container differ between two specs."""
    return any(_resources(before) != _resources(after) for before, after in zip(old.containers, new.containers))


def effective_spec(worker: PodContext, spec: Object) -> ParsedPodSpec:
    """Parse a running Pod's changed spec, and return the spec that is in effect. New resources apply only once they are allocated."""
    ephemeral_names = [each.name for each in worker.state.parsed.containers if each.kind == EPHEMERAL]
    parsed = worker.node.kubelets.spec_cache.of(spec, ephemeral_names)
    if worker.allocated is None:
        return parsed
    if is_resize(worker.allocated, parsed):
        return allocate(worker, parsed)
    revert(worker)
    return parsed


def allocate(worker: PodContext, wanted: ParsedPodSpec) -> ParsedPodSpec:
    """Allocate the requested resources if they fit, or else defer the resize. Return the parsed spec that is in effect afterwards."""
    node, current = worker.node, worker.allocated
    assert current is not None
    node.resources.release(current)
    rejection = check_resources(wanted, node.resources, worker.pod)
    if rejection is not None:
        node.resources.allocate(current)
        _defer(worker, wanted, *rejection)
        return _with_old_resources_in_status(wanted, current)
    node.resources.allocate(wanted)
    worker.allocated = wanted
    node.resizes.pop(worker.uid, None)
    generation = generation_of(worker.pod)
    worker.state.resizes = {IN_PROGRESS: _condition(worker, IN_PROGRESS, reason="", message="")}
    worker.state.dirty = True
    worker.record("Normal", "ResizeStarted", f"Pod resize started: {_summary(wanted, generation)}", index=None)
    node.kernel.after(RELIST_NS, _complete, worker, wanted, generation)
    return _with_old_resources_in_status(wanted, current, are_allocated=True)


def revert(worker: PodContext) -> None:
    """Cancel a pending resize, because the spec matches the allocated resources again."""
    if worker.node.resizes.pop(worker.uid, None) is not None:
        worker.state.resizes.pop(PENDING, None)
        worker.state.dirty = True


def retry_deferred_resizes(node: PodHost) -> None:
    """Retry the deferred resizes: by priority, then by QoS class, then the longest waiting first."""
    for uid, worker in sorted(node.resizes.items(), key=lambda item: _retry_order(item[1])):
        if uid in node.resizes and not worker.state.terminating:
            worker.handle((UPDATE, worker.pod, effective_spec(worker, worker.pod["spec"])))


def _retry_order(worker: PodContext) -> tuple[Any, ...]:
    spec = worker.pod["spec"]
    since = worker.state.resizes[PENDING]["lastTransitionTime"]
    return -(spec.get("priority") or 0), QOS_ORDER.index(worker.state.parsed.qos), since


def _defer(worker: PodContext, wanted: ParsedPodSpec, reason: str, message: str) -> None:
    generation = generation_of(worker.pod)
    previous = worker.state.resizes.get(PENDING)
    worker.node.resizes[worker.uid] = worker
    if previous is not None and (previous["message"], previous["observedGeneration"]) == (message, generation):
        return
    worker.state.resizes = {**worker.state.resizes, PENDING: _condition(worker, PENDING, "Deferred", message)}
    worker.state.dirty = True
    if previous is None or previous["observedGeneration"] != generation:
        worker.record("Warning", "ResizeDeferred", f"Pod resize {reason}: {_summary(wanted, generation, message)}", index=None)


def _complete(worker: PodContext, wanted: ParsedPodSpec, generation: int) -> None:
    """Report the resize as complete. If a container is still stopping for its restart, check again after another relist."""
    state = worker.state
    if worker.allocated is not wanted or state.terminating or not worker.node.alive:
        return
    # A container's ``history.stopping`` is true while the container runtime is stopping it.
    if any(each.status == RUNNING and each.history is not None and each.history.stopping for each in state.containers):
        worker.node.kernel.after(RELIST_NS, _complete, worker, wanted, generation)
        return
    state.resizes = {type_: each for type_, each in state.resizes.items() if type_ != IN_PROGRESS}
    state.dirty = True
    worker.record("Normal", "ResizeCompleted", f"Pod resize completed: {_summary(wanted, generation)}", index=None)
    worker.handle((UPDATE, worker.pod, effective_spec(worker, worker.pod["spec"])))


def _condition(worker: PodContext, type_: str, reason: str, message: str) -> Object:
    now = format_time(worker.node.kernel.now_ns)
    previous = worker.state.resizes.get(type_)
    since = now if previous is None or previous.get("reason", "") != reason else previous["lastTransitionTime"]
    generation = generation_of(worker.pod)
    condition = {"type": type_, "observedGeneration": generation, "status": "True", "lastProbeTime": now, "lastTransitionTime": since}
    return condition | ({"reason": reason} if reason else {}) | ({"message": message} if message else {})


def _resources(parsed: ParsedContainerSpec) -> Object:
    return parsed.spec.get("resources") or {}


def _with_old_resources_in_status(wanted: ParsedPodSpec, current: ParsedPodSpec, are_allocated: bool = False) -> ParsedPodSpec:
    """Return the spec ``wanted``, changed so that its container statuses still report the resources of the old spec ``current``.

    Statuses are derived from the parsed spec, so until the new resources ``are_allocated``, the old ones are put back into the spec.
    Afterwards a status reports the new ones as ``allocatedResources``, and only its ``resources`` are the old ones.
    """
    spec = dict(wanted.spec)
    if not are_allocated:
        old_resources = {each.name: each.spec.get("resources") for each in current.containers}
        for field in ("initContainers", "containers"):
            if field in spec:
                spec[field] = [{**each, "resources": old_resources[each["name"]] or {}} for each in spec[field]]
    container_order = [each.name for each in wanted.containers]  # the parser lists the ephemeral containers in this order
    parsed = ParsedPodSpec(spec, container_order)
    if are_allocated:
        for container, before in zip(parsed.containers, current.containers):
            # ``running_status_template`` has the fields of the container's status while it runs.
            if not resize_requires_restart(before, container) and "resources" in before.running_status_template:
                container.running_status_template["resources"] = before.running_status_template["resources"]
    return parsed


def _summary(parsed: ParsedPodSpec, generation: int, error: str = "") -> str:
    """The JSON summary of a Pod in the messages of resize Events."""
    spec = parsed.spec
    summary: Object = {field: list(_allocations(spec[field])) for field in ("initContainers", "containers") if spec.get(field)}
    summary["generation"] = generation
    if error:
        summary["error"] = error
    return orjson.dumps(summary).decode()


def _allocations(containers: list[Object]) -> Iterator[Object]:
    for container in containers:
        resources = container.get("resources") or {}
        amounts = {field: dict(sorted(resources[field].items())) for field in ("limits", "requests") if resources.get(field)}
        yield {"name": container["name"], "resources": amounts}
