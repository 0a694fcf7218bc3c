"""A Pod that runs gets other resources: the node allocates them when it has room, then the containers take them over.

Until there is room the Pod keeps what it has, and its condition PodResizePending says why; the node looks again whenever a Pod has given
something back. What was allocated is taken over within one relist of the runtime; a container whose ``resizePolicy`` wants it starts again.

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
RELIST_NS = SECOND  # the runtime has the new amounts; the kubelet sees so one relist later
QOS_ORDER = ("Guaranteed", "Burstable", "BestEffort")


def is_resize(old: TemplateFacts, new: TemplateFacts) -> bool:
    """Whether a container that both have gets other resources."""
    return any(_resources(before) != _resources(after) for before, after in zip(old.containers, new.containers))


def facts_of(worker: PodContext, spec: Object) -> TemplateFacts:
    """The facts of a changed spec; ephemeral containers keep their indexes, and resources change when the node has allocated them."""
    known = [each.name for each in worker.state.facts.containers if each.kind == EPHEMERAL]
    facts = worker.node.kubelets.facts.of(spec, known)
    if worker.taken is None:
        return facts
    if is_resize(worker.taken, facts):
        return allocate(worker, facts)
    revert(worker)
    return facts


def allocate(worker: PodContext, wanted: TemplateFacts) -> TemplateFacts:
    """Give an admitted Pod the resources that its spec asks for now, if the node has them. Returns the facts that hold from now on."""
    node, taken = worker.node, worker.taken
    assert taken is not None
    node.resources.give_back(taken)
    refusal = room_refusal(wanted, node.resources)
    if refusal is not None:
        node.resources.take(taken)
        _wait(worker, wanted, *refusal)
        return _with_resources(wanted, taken)
    node.resources.take(wanted)
    worker.taken = wanted
    node.resizes.pop(worker.uid, None)
    generation = worker.pod["metadata"].get("generation", 0)
    worker.state.resizes = {IN_PROGRESS: _condition(worker, IN_PROGRESS, "", "")}
    worker.state.dirty = True
    worker.record("Normal", "ResizeStarted", f"Pod resize started: {_summary(wanted, generation)}", None)
    node.kernel.after(RELIST_NS, _taken_over, worker, wanted, generation)
    return _with_resources(wanted, taken, are_allocated=True)


def revert(worker: PodContext) -> None:
    """The spec asks for what is allocated again: nothing is pending."""
    if worker.node.resizes.pop(worker.uid, None) is not None:
        worker.state.resizes.pop(PENDING, None)
        worker.state.dirty = True


def look_again(node: PodHost) -> None:
    """The node may have room now: ask again for those that wait, the most important first, and among equals who waited longest."""
    for uid, worker in sorted(node.resizes.items(), key=lambda item: _importance(item[1])):
        if uid in node.resizes and not worker.state.closing:
            worker.handle((UPDATE, worker.pod, facts_of(worker, worker.pod["spec"])))


def _importance(worker: PodContext) -> tuple[Any, ...]:
    spec = worker.pod["spec"]
    since = worker.state.resizes[PENDING]["lastTransitionTime"]
    return -(spec.get("priority") or 0), QOS_ORDER.index(worker.state.facts.qos), since


def _wait(worker: PodContext, wanted: TemplateFacts, reason: str, why: str) -> None:
    generation = worker.pod["metadata"].get("generation", 0)
    known = worker.state.resizes.get(PENDING)
    worker.node.resizes[worker.uid] = worker
    if known is not None and (known["message"], known["observedGeneration"]) == (why, generation):
        return
    worker.state.resizes = {**worker.state.resizes, PENDING: _condition(worker, PENDING, "Deferred", why)}
    worker.state.dirty = True
    if known is None or known["observedGeneration"] != generation:
        worker.record("Warning", "ResizeDeferred", f"Pod resize {reason}: {_summary(wanted, generation, why)}", None)


def _taken_over(worker: PodContext, wanted: TemplateFacts, generation: int) -> None:
    """A relist after the allocation: the containers have their new resources, unless one is still on its way down to start with them."""
    state = worker.state
    if worker.taken is not wanted or state.closing or not worker.node.alive:
        return
    if any(each.status == RUNNING and each.history is not None and each.history.stopping for each in state.containers):
        worker.node.kernel.after(RELIST_NS, _taken_over, worker, wanted, generation)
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
    """The facts of a spec whose containers still have the resources of ``taken``; ``are_allocated``: they are about to get their own."""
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
    """What the events about a resize say of a Pod, as upstream's JSON."""
    spec = facts.spec
    told: Object = {part: list(_allocations(spec[part])) for part in ("initContainers", "containers") if spec.get(part)}
    told["generation"] = generation
    if error:
        told["error"] = error
    return orjson.dumps(told).decode()


def _allocations(containers: list[Object]) -> Iterator[Object]:
    for container in containers:
        resources = container.get("resources") or {}
        amounts = {part: dict(sorted(resources[part].items())) for part in ("limits", "requests") if resources.get(part)}
        yield {"name": container["name"], "resources": amounts}
