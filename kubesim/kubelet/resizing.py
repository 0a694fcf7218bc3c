"""In-place resize of a running Pod. Its resources pass through three stages:

- *Requested*: those of ``worker.pod``. While they do not fit, the Pod has the condition PodResizePending and is in ``node.resizes``. The
  node retries whenever another Pod comes, ends or is resized. That keeps the condition's message current, as upstream's timer does.
- *Allocated*: those of ``worker.allocated``, which the node has set aside. ``worker.state.parsed`` is the Pod's spec with these resources.
- *Applied*: ``worker.state.parsed.applied``, which the status reports, and which throttling and OOM kills follow. They catch up with the
  allocated ones after one PLEG relist, or when a container starts. Until then the Pod has the condition PodResizeInProgress.

``worker`` is the kubelet's context for one Pod, and ``worker.state.resizes`` has its resize conditions by type.

Upstream: pkg/kubelet/allocation/allocation_manager.go, pkg/kubelet/events/event.go, kuberuntime_manager.go (doPodResizeAction).
"""

from collections.abc import Iterator
from typing import Any

import orjson

from kubesim.api.meta import generation_of
from kubesim.api.resizes import (
    IN_PROGRESS,
    PENDING,
    ResourcesByName,
    allocated_resources,
    applied_resources,
    resize_conditions,
    resources_by_name,
    with_resources,
)
from kubesim.kernel.time import SECOND, format_time
from kubesim.kubelet.admission import check_resources
from kubesim.kubelet.facts import EPHEMERAL, ParsedPodSpec, ParsedSpecCache
from kubesim.kubelet.pod_state import RUNNING, UPDATE
from kubesim.kubelet.worker import usage
from kubesim.kubelet.worker.context import PodContext, PodHost
from kubesim.types import Object

RELIST_NS = SECOND  # the kubelet notices one relist later that the runtime has applied a resize
RETRY_NS = 10 * SECOND  # the back-off after a sync of a Pod has failed
QOS_ORDER = ("Guaranteed", "Burstable", "BestEffort")


def effective_spec(worker: PodContext, spec: Object) -> ParsedPodSpec:
    """Parse a running Pod's changed spec, and try to allocate its resources. Return the spec that is in effect."""
    allocated_before = worker.allocated
    in_effect = _try_spec(worker, spec)
    if worker.allocated is not allocated_before:
        retry_deferred_resizes(worker.node)
    return in_effect


def _try_spec(worker: PodContext, spec: Object) -> ParsedPodSpec:
    """Like ``effective_spec``, but leaves the other Pods of the node alone."""
    requested = _parse(worker, spec)
    if worker.allocated is None:
        return requested
    if resources_by_name(spec) == resources_by_name(worker.allocated.spec):
        _cancel_deferred(worker)
    else:
        _allocate(worker, worker.allocated, requested)
    return _in_effect(worker, requested, worker.state.parsed.applied)


def _parse(worker: PodContext, spec: Object) -> ParsedPodSpec:
    ephemeral_names = [each.name for each in worker.state.parsed.containers if each.kind == EPHEMERAL]
    return worker.node.kubelets.spec_cache.of(spec, ephemeral_names)


def _in_effect(worker: PodContext, parsed: ParsedPodSpec, applied: ResourcesByName) -> ParsedPodSpec:
    """Return ``parsed`` with the allocated resources. While a resize is in progress, it has the ``applied`` ones too."""
    assert worker.allocated is not None
    allocated = resources_by_name(worker.allocated.spec)
    if IN_PROGRESS not in worker.state.resizes:
        applied = allocated
    if parsed.applied == applied and resources_by_name(parsed.spec) == allocated:
        return parsed
    container_order = [each.name for each in parsed.containers]  # the parser lists the ephemeral containers in this order
    in_effect = ParsedPodSpec(with_resources(parsed.spec, allocated), container_order)
    in_effect.set_applied(applied)
    return in_effect


# From requested to allocated


def _allocate(worker: PodContext, current: ParsedPodSpec, requested: ParsedPodSpec) -> None:
    """Allocate the requested resources in place of the ``current`` ones if they fit, or else defer the resize."""
    node = worker.node
    node.resources.release(current)
    rejection = check_resources(requested, node.resources, worker.pod)
    if rejection is not None:
        node.resources.allocate(current)
        _defer(worker, requested, *rejection)
        return
    node.resources.allocate(requested)
    worker.allocated = requested
    node.resizes.pop(worker.uid, None)
    generation = generation_of(worker.pod)
    worker.state.resizes = {IN_PROGRESS: _condition(worker, IN_PROGRESS, generation)}
    worker.state.dirty = True
    worker.record("Normal", "ResizeStarted", f"Pod resize started: {_summary(requested, generation)}")
    _apply_after(worker, RELIST_NS)


def _defer(worker: PodContext, requested: ParsedPodSpec, reason: str, message: str) -> None:
    generation = generation_of(worker.pod)
    previous = worker.state.resizes.get(PENDING, {})
    is_reported = previous.get("observedGeneration") == generation
    worker.node.resizes[worker.uid] = worker
    if is_reported and previous.get("message") == message:
        return
    worker.state.resizes = {**worker.state.resizes, PENDING: _condition(worker, PENDING, generation, "Deferred", message)}
    worker.state.dirty = True
    if not is_reported:
        worker.record("Warning", "ResizeDeferred", f"Pod resize {reason}: {_summary(requested, generation, message)}")


def _cancel_deferred(worker: PodContext) -> None:
    """Cancel a deferred resize, because the spec matches the allocated resources again."""
    if worker.node.resizes.pop(worker.uid, None) is not None:
        worker.state.resizes.pop(PENDING, None)
        worker.state.dirty = True


def retry_deferred_resizes(node: PodHost) -> None:
    """Retry the deferred resizes: by priority, then those that may preempt, then by QoS class, then the longest waiting first."""
    while node.resizes:
        deferred = sorted(node.resizes.values(), key=_retry_order)
        for worker in deferred:
            if worker.uid in node.resizes and not worker.state.terminating:
                worker.handle((UPDATE, worker.pod, _try_spec(worker, worker.pod["spec"])))
        # A resize that grows one resource and shrinks another may have made room for an earlier one.
        if len(node.resizes) == len(deferred):
            return


def _retry_order(worker: PodContext) -> tuple[Any, ...]:
    spec = worker.pod["spec"]
    since = worker.state.resizes[PENDING].get("lastTransitionTime", "")
    never_preempts = worker.node.kubelets.resizes_preempt and spec.get("preemptionPolicy") == "Never"
    return -(spec.get("priority") or 0), never_preempts, QOS_ORDER.index(worker.state.parsed.qos), since


# From allocated to applied


def _apply_after(worker: PodContext, delay_ns: int) -> None:
    worker.node.kernel.cancel(worker.resize_timer)
    worker.resize_timer = worker.node.kernel.after(delay_ns, _apply, worker)


def _apply(worker: PodContext) -> None:
    """Apply the allocated resources, and report the resize as complete."""
    worker.resize_timer = 0
    state = worker.state
    if worker.allocated is None or state.terminating or not worker.node.alive:
        return
    # A container's ``history.stopping`` is true while the container runtime is stopping it, as for the restart of a ``resizePolicy``.
    if any(each.status == RUNNING and each.history is not None and each.history.stopping for each in state.containers):
        _apply_after(worker, RELIST_NS)
        return
    if error := usage.limit_decrease_error(worker):
        _report_error(worker, error)
        if usage.memory_may_fall(worker):  # otherwise only a change of the usage can help, which calls ``retry_apply``
            _apply_after(worker, RETRY_NS)
        return
    generation = state.resizes.pop(IN_PROGRESS).get("observedGeneration", 0)
    worker.record("Normal", "ResizeCompleted", f"Pod resize completed: {_summary(worker.allocated, generation)}")
    _set_applied(worker, resources_by_name(worker.allocated.spec))


def _report_error(worker: PodContext, error: str) -> None:
    """Report once for each allocation why it cannot be applied."""
    state = worker.state
    previous = state.resizes[IN_PROGRESS]
    if previous.get("reason") == "Error":
        return
    generation = previous.get("observedGeneration", 0)
    state.resizes[IN_PROGRESS] = _condition(worker, IN_PROGRESS, generation, "Error", error)
    state.dirty = True
    worker.record("Warning", "ResizeError", f"Pod resize error: {_summary(state.parsed, generation, error)}")
    worker.queue_status()


def retry_apply(worker: PodContext) -> None:
    """Try again to apply a resize that the memory usage has blocked, because that usage has changed."""
    if IN_PROGRESS in worker.state.resizes and not worker.resize_timer:
        _apply_after(worker, RETRY_NS)


def apply_at_start(worker: PodContext, name: str) -> None:
    """Give a container that has just started its allocated resources, whether or not the Pod's resize is complete."""
    parsed = worker.state.parsed
    allocated = resources_by_name(parsed.spec).get(name)  # an ephemeral container has none
    if worker.allocated is not None and allocated is not None and allocated != parsed.applied[name]:
        _set_applied(worker, {**parsed.applied, name: allocated})


def _set_applied(worker: PodContext, applied: ResourcesByName) -> None:
    worker.state.dirty = True
    worker.handle((UPDATE, worker.pod, _in_effect(worker, _parse(worker, worker.pod["spec"]), applied)))
    worker.usage_changed()
    worker.node.kubelets.usage_changed(worker.pod)


# After a reboot, or when a saved cluster is loaded


def reported_specs(pod: Object, specs: ParsedSpecCache) -> tuple[ParsedPodSpec, ParsedPodSpec]:
    """Return a Pod's spec with the applied resources, and with the allocated ones, as a simulated kubelet has reported them."""
    applied = with_resources(pod["spec"], applied_resources(pod))
    allocated = with_resources(pod["spec"], allocated_resources(pod))
    return specs.of(applied), specs.of(allocated)


def adopt_conditions(worker: PodContext) -> None:
    """Take over the resize conditions in the status of an adopted Pod."""
    worker.state.resizes = resize_conditions(worker.pod)
    if PENDING in worker.state.resizes:
        worker.node.resizes[worker.uid] = worker


def resume(worker: PodContext) -> None:
    """Go on with a resize that was interrupted, or that the previous kubelet has not seen."""
    state = worker.state
    if worker.allocated is None or state.terminating or worker.is_static:
        return
    if IN_PROGRESS in state.resizes:
        _apply_after(worker, RELIST_NS)
    if state.resizes or resources_by_name(worker.pod["spec"]) != resources_by_name(worker.allocated.spec):
        worker.handle((UPDATE, worker.pod, effective_spec(worker, worker.pod["spec"])))


# Conditions and Events


def _condition(worker: PodContext, type_: str, generation: int, reason: str = "", message: str = "") -> Object:
    now = format_time(worker.node.kernel.now_ns)
    previous = worker.state.resizes.get(type_)
    since = now if previous is None or previous.get("reason", "") != reason else previous.get("lastTransitionTime", now)
    condition = {"type": type_, "observedGeneration": generation, "status": "True", "lastProbeTime": now, "lastTransitionTime": since}
    return condition | ({"reason": reason} if reason else {}) | ({"message": message} if message else {})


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
