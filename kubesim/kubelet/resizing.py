"""In-place resize of a running Pod. The node first allocates the new resources, and then the containers apply them.

While they do not fit, the Pod keeps its old resources and has the condition PodResizePending. The node retries whenever a Pod frees
resources. The containers apply an allocation within one relist, or restart if their ``resizePolicy`` requires it.

Upstream: pkg/kubelet/allocation/allocation_manager.go, pkg/kubelet/events/event.go, kuberuntime_manager.go (computePodResizeAction).
"""

from collections.abc import Iterator
from typing import Any

import orjson

from kubesim.kernel.time import SECOND, format_time
from kubesim.kubelet.admission import room_refusal
from kubesim.kubelet.facts import EPHEMERAL, ContainerFacts, TemplateFacts
from kubesim.kubelet.pod_state import RUNNING, UPDATE
from kubesim.kubelet.restart_rules import must_restart
from kubesim.kubelet.worker.context import PodContext, PodHost
from kubesim.types import Object

PENDING, IN_PROGRESS = "PodResizePending", "PodResizeInProgress"
RELIST_NS = SECOND  # the kubelet notices one relist later that the runtime has applied a resize
QOS_ORDER = ("Guaranteed", "Burstable", "BestEffort")


def is_resize(old: TemplateFacts, new: TemplateFacts) -> bool:
    """Whether the resources of any container differ between two specs."""
    return any(_resources(before) != _resources(after) for before, after in zip(old.containers, new.containers))


def facts_of(worker: PodContext, spec: Object) -> TemplateFacts:
    """Parse a running Pod's changed spec. New resources take effect only once the node has allocated them."""
    known = [each.name for each in worker.state.facts.containers if each.kind == EPHEMERAL]
    facts = worker.node.kubelets.facts.of(spec, known)
    if worker.taken is None:
        return facts
    if is_resize(worker.taken, facts):
        return allocate(worker, facts)
    revert(worker)
    return facts


def allocate(worker: PodContext, wanted: TemplateFacts) -> TemplateFacts:
    """Allocate the requested resources if they fit, or else defer the resize. Returns the facts that are in effect afterwards."""
    node, taken = worker.node, worker.taken
    assert taken is not None
    node.resources.give_back(taken)
    refusal = room_refusal(wanted, node.resources)
    if refusal is not None:
        node.resources.take(taken)
        _defer(worker, wanted, *refusal)
        return _with_resources(wanted, taken)
    node.resources.take(wanted)
    worker.taken = wanted
    node.resizes.pop(worker.uid, None)
    generation = worker.pod["metadata"].get("generation", 0)
    worker.state.resizes = {IN_PROGRESS: _condition(worker, IN_PROGRESS, "", "")}
    worker.state.dirty = True
    worker.record("Normal", "ResizeStarted", f"Pod resize started: {_summary(wanted, generation)}", None)
    node.kernel.after(RELIST_NS, _complete, worker, wanted, generation)
    return _with_resources(wanted, taken, are_allocated=True)


def revert(worker: PodContext) -> None:
    """Cancel a pending resize, because the spec matches the allocated resources again."""
    if worker.node.resizes.pop(worker.uid, None) is not None:
        worker.state.resizes.pop(PENDING, None)
        worker.state.dirty = True


def look_again(node: PodHost) -> None:
    """Retry the deferred resizes: by priority, then by QoS class, then the longest waiting first."""
    for uid, worker in sorted(node.resizes.items(), key=lambda item: _importance(item[1])):
        if uid in node.resizes and not worker.state.closing:
            worker.handle((UPDATE, worker.pod, facts_of(worker, worker.pod["spec"])))


def _importance(worker: PodContext) -> tuple[Any, ...]:
    spec = worker.pod["spec"]
    since = worker.state.resizes[PENDING]["lastTransitionTime"]
    return -(spec.get("priority") or 0), QOS_ORDER.index(worker.state.facts.qos), since


def _defer(worker: PodContext, wanted: TemplateFacts, reason: str, why: str) -> None:
    generation = worker.pod["metadata"].get("generation", 0)
    known = worker.state.resizes.get(PENDING)
    worker.node.resizes[worker.uid] = worker
    if known is not None and (known["message"], known["observedGeneration"]) == (why, generation):
        return
    worker.state.resizes = {**worker.state.resizes, PENDING: _condition(worker, PENDING, "Deferred", why)}
    worker.state.dirty = True
    if known is None or known["observedGeneration"] != generation:
        worker.record("Warning", "ResizeDeferred", f"Pod resize {reason}: {_summary(wanted, generation, why)}", None)


def _complete(worker: PodContext, wanted: TemplateFacts, generation: int) -> None:
    """Report the resize as complete. If a container is still stopping for its restart, check again after another relist."""
    state = worker.state
    if worker.taken is not wanted or state.closing or not worker.node.alive:
        return
    if any(each.status == RUNNING and each.history is not None and each.history.stopping for each in state.containers):
        worker.node.kernel.after(RELIST_NS, _complete, worker, wanted, generation)
        return
    state.resizes = {type_: each for type_, each in state.resizes.items() if type_ != IN_PROGRESS}
    state.dirty = True
    worker.record("Normal", "ResizeCompleted", f"Pod resize completed: {_summary(wanted, generation)}", None)
    worker.handle((UPDATE, worker.pod, facts_of(worker, worker.pod["spec"])))


def _condition(worker: PodContext, type_: str, reason: str, message: str) -> Object:
    now = format_time(worker.node.kernel.now_ns)
    known = worker.state.resizes.get(type_)
    since = now if known is None or known.get("reason", "") != reason else known["lastTransitionTime"]
    generation = worker.pod["metadata"].get("generation", 0)
    condition = {"type": type_, "observedGeneration": generation, "status": "True", "lastProbeTime": now, "lastTransitionTime": since}
    return condition | ({"reason": reason} if reason else {}) | ({"message": message} if message else {})


def _resources(facts: ContainerFacts) -> Object:
    resources: Object = facts.spec.get("resources") or {}
    return resources


def _with_resources(wanted: TemplateFacts, taken: TemplateFacts, are_allocated: bool = False) -> TemplateFacts:
    """The facts of a new spec whose containers still report the resources of ``taken``.

    With ``are_allocated``, only the actual resources in the status are the old ones.
    """
    spec = dict(wanted.spec)
    if not are_allocated:
        had = {each.name: each.spec.get("resources") for each in taken.containers}
        for part in ("initContainers", "containers"):
            if part in spec:
                spec[part] = [{**each, "resources": had[each["name"]] or {}} for each in spec[part]]
    facts = TemplateFacts(spec, [each.name for each in wanted.containers])
    if are_allocated:
        for container, before in zip(facts.containers, taken.containers):
            if not must_restart(before, container) and "resources" in before.running:
                container.running["resources"] = before.running["resources"]
    return facts


def _summary(facts: TemplateFacts, generation: int, error: str = "") -> str:
    """The JSON summary of a Pod in the messages of resize Events."""
    spec = facts.spec
    summary: Object = {part: list(_allocations(spec[part])) for part in ("initContainers", "containers") if spec.get(part)}
    summary["generation"] = generation
    if error:
        summary["error"] = error
    return orjson.dumps(summary).decode()


def _allocations(containers: list[Object]) -> Iterator[Object]:
    for container in containers:
        resources = container.get("resources") or {}
        amounts = {part: dict(sorted(resources[part].items())) for part in ("limits", "requests") if resources.get(part)}
        yield {"name": container["name"], "resources": amounts}
