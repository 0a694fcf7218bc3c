"""Preempt Pods of lower priority for an in-place resize that the kubelet has deferred.

A kubelet defers a resize when other Pods leave no room for it. To *evaluate* such a resize is to check whether it fits now, and otherwise
to preempt. Only the CPU and memory of the Pod's own node are checked. As in the kubelet, the Pod counts with the requests that it asks for,
and the other Pods with deferred resizes count with the requests that they already have.

These Pods are bound, so they get no nominated node and do not pass through the scheduling queue. Instead, each change of a node or of its
Pods triggers an evaluation of that node's deferred resizes.

Upstream: plugins/deferredpodscheduling, and "Preemption for in-place Pod resize" in the documentation of Kubernetes 1.38.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial

from kubesim._core.scheduler.failure import Failure
from kubesim.api.conditions import get_condition
from kubesim.api.errors import ApiError
from kubesim.api.memo import IdentityMemo
from kubesim.api.meta import generation_of, is_terminating, name_of, uid_of
from kubesim.api.reading.documents import value_at
from kubesim.api.resizes import EVALUATED, PENDING, effective_pod_spec
from kubesim.api.resources import CPU, MEMORY, amounts_of, pod_requests
from kubesim.apiserver.requests import patch
from kubesim.kernel.time import SECOND, format_time
from kubesim.scheduler.loop.publisher import ApiPublisher
from kubesim.scheduler.loop.scheduling_loop import SchedulingLoop
from kubesim.scheduler.plugins.default_preemption import DefaultPreemption
from kubesim.scheduler.preemption.candidates import DisruptionBudgets, importance, is_terminating_by_preemption
from kubesim.scheduler.preemption.groups import GroupVictims
from kubesim.scheduler.state import PodInfo, is_terminal
from kubesim.types import Object

UNAVAILABLE = "0/1 nodes are available: 1 "  # a reason follows; the only candidate is the Pod's own node
NOT_HELPFUL = f"{UNAVAILABLE}Preemption is not helpful for pod resize."


def is_deferred(pod: Object) -> bool:
    """Whether the kubelet has deferred a Pod's resize."""
    return bool((get_condition(pod, PENDING) or {}).get("reason") == "Deferred")


def _evaluation_inputs(pod: Object) -> tuple[object, ...]:
    """Return the parts of a Pod that an evaluation reads, so that other updates, such as a condition's new message, trigger none."""
    is_evaluated = get_condition(pod, EVALUATED) is not None
    return effective_pod_spec(pod), is_deferred(pod), is_evaluated, is_terminating(pod), is_terminal(pod), generation_of(pod)


class NodeRequests:
    """The Pods of a node and their requests. A Pod with a deferred resize counts with the requests that it already has."""

    def __init__(self, node: Object, pods: Iterable[PodInfo], allocated_of: Callable[[Object], Mapping[str, int]]) -> None:
        self.node = node
        self.name = name_of(node)
        self.allocatable = amounts_of(value_at(node, "status.allocatable"))
        self.pods = list(pods)
        self.requests = {each.uid: allocated_of(each.obj) if is_deferred(each.obj) else each.facts.requests.real for each in self.pods}
        self.totals = {name: sum(each.get(name, 0) for each in self.requests.values()) for name in (CPU, MEMORY)}


class ResizeFit:
    """The CPU and memory that a node would have left after one Pod's resize, with room reserved for the ``nominated`` Pods."""

    def __init__(self, pod: PodInfo, host: NodeRequests, nominated: list[PodInfo]) -> None:
        self._requests = host.requests
        wanted = {name: amount for name in (CPU, MEMORY) if (amount := pod.facts.requests.real.get(name))}
        self.exceeds_node = any(amount > host.allocatable.get(name, 0) for name, amount in wanted.items())
        self._spare = {}  # by resource; negative if the resize does not fit
        for name, amount in wanted.items():
            reserved = sum(each.facts.requests.real.get(name, 0) for each in nominated)
            self._spare[name] = host.allocatable.get(name, 0) - host.totals[name] - reserved - amount
        # The totals include the Pod's current requests, which the wanted ones replace.
        self.remove([pod])

    def add(self, pods: Sequence[PodInfo]) -> None:
        """Count the requests of removed Pods again."""
        self._count(pods, sign=1)

    def remove(self, pods: Sequence[PodInfo]) -> None:
        """Stop counting the requests of Pods, as if they were evicted."""
        self._count(pods, sign=-1)

    def _count(self, pods: Sequence[PodInfo], sign: int) -> None:
        # A PodGroup may have members on other nodes, which request nothing here.
        for name in self._spare:
            self._spare[name] -= sign * sum(self._requests.get(pod.uid, {}).get(name, 0) for pod in pods)

    def shortages(self) -> str:
        """Return the reasons why the resize does not fit, or ""."""
        return ", 1 ".join(f"Insufficient {name}" for name, spare in self._spare.items() if spare < 0)


class DeferredResizes:
    """Evaluates the deferred resizes for one scheduler. ``on_pod`` and ``on_node`` are informer handlers."""

    def __init__(self, loop: SchedulingLoop, publisher: ApiPublisher) -> None:
        self._loop = loop
        self._publisher = publisher
        self._scheduler_names = {each.scheduler_name for each in loop.config.profiles if each.evaluates_resizes}
        # The Pods with deferred resizes, by node name and uid. Each has the generation and the message of its last Event,
        # so that an evaluation with the same outcome records no new one.
        self._deferred: dict[str, dict[str, tuple[int, str]]] = {}
        self._preemptor_of: dict[str, str] = {}  # the preemptor's uid by its victim's uid, until the victim is deleted
        self._due_nodes: set[str] = set()  # the nodes whose evaluation is already scheduled
        self._has_begun = False
        self._allocated_of = IdentityMemo(lambda pod: pod_requests(effective_pod_spec(pod, counts_spec=False)))

    def begin(self) -> None:
        """Start evaluating. Call this once the informers have listed all nodes and Pods."""
        self._has_begun = True
        for node_name in self._deferred:
            self._evaluate_soon(node_name)

    def on_pod(self, old: Object | None, new: Object | None) -> None:
        """Track the Pods with deferred resizes, and evaluate a node again when one of its Pods changes."""
        pod = new or old or {}
        node_name = pod["spec"].get("nodeName")
        uid = uid_of(pod)
        if new is None:
            self._preemptor_of.pop(uid, None)
        if new is not None and is_deferred(new):
            self._deferred.setdefault(node_name, {}).setdefault(uid, (0, ""))
        elif node_name in self._deferred:
            self._deferred[node_name].pop(uid, None)
            if not self._deferred[node_name]:
                del self._deferred[node_name]
        if node_name in self._deferred and (old is None or new is None or _evaluation_inputs(old) != _evaluation_inputs(new)):
            self._evaluate_soon(node_name)
        elif old is not None and self._deferred and not node_name:
            # A pending Pod that loses its nomination frees the room that was reserved for it.
            self._evaluate_soon(value_at(old, "status.nominatedNodeName"))

    def on_node(self, old: Object | None, new: Object | None) -> None:
        """Evaluate a changed node again, since it may have grown or may now allow preemption."""
        if new is not None:
            self._evaluate_soon(name_of(new))

    def retry(self, preemptor: PodInfo) -> None:
        """Evaluate a preemptor's node again after the eviction of a victim has failed."""
        self._preemptor_of = {victim: uid for victim, uid in self._preemptor_of.items() if uid != preemptor.uid}
        self._evaluate_soon(preemptor.obj["spec"].get("nodeName"))

    def _evaluate_soon(self, node_name: str) -> None:
        if self._has_begun and node_name in self._deferred and node_name not in self._due_nodes:
            self._due_nodes.add(node_name)
            self._loop.kernel.soon(self._evaluate_node, node_name)

    def _evaluate_node(self, node_name: str) -> None:
        self._due_nodes.remove(node_name)
        table = self._loop.engine.table
        row = table.find(node_name)
        node = table.nodes[row] if row >= 0 else None
        if node is None or self._loop.batches.is_stopped:
            return
        last_events = self._deferred.get(node_name, {})
        host = NodeRequests(node, table.pods[row].values(), self._allocated_of)
        for pod in sorted((each for each in host.pods if each.uid in last_events), key=importance):
            is_leaving = pod.is_terminating or pod.uid in self._preemptor_of
            if is_leaving or pod.facts.scheduler_name not in self._scheduler_names or get_condition(pod.obj, EVALUATED):
                continue
            message = self._evaluate(pod, host)
            if not message:
                self._mark_evaluated(pod)
            elif last_events[pod.uid] != (generation_of(pod.obj), message):
                last_events[pod.uid] = generation_of(pod.obj), message
                self._publisher.failed(pod, Failure(message, ()), is_queued=False)

    def _evaluate(self, pod: PodInfo, host: NodeRequests) -> str:
        """Preempt for a resize if that helps. Return the message for its FailedScheduling Event, or "" if the resize fits."""
        engine = self._loop.engine
        fit = ResizeFit(pod, host, engine.nominator.nominated_ahead_of(pod, host.name))
        is_disabled = bool(value_at(host.node, "spec.podPreemptionPolicy.disableResizePreemption"))
        reasons = "node had resize preemption disabled" if is_disabled else fit.shortages()
        post_filters = engine.frameworks[pod.facts.scheduler_name].post_filter
        plugin = next((each for each in post_filters if isinstance(each, DefaultPreemption)), None)
        if not reasons or plugin is None:
            return reasons and f"{UNAVAILABLE}{reasons}."
        outcome = plugin.eligibility.refusal(pod.facts.priority, pod.facts.preemption_policy)
        if not outcome:
            outcome = NOT_HELPFUL if is_disabled or fit.exceeds_node else self._preempt(pod, host, fit)
        return f"{UNAVAILABLE}{reasons}. preemption: {outcome}"

    def _preempt(self, pod: PodInfo, host: NodeRequests, fit: ResizeFit) -> str:
        """Evict enough Pods of lower priority to make room, or none if all of them are not enough. Return the outcome as a message."""
        engine = self._loop.engine
        lower = [each for each in host.pods if each.facts.priority < pod.facts.priority]
        if not lower:
            return f"{UNAVAILABLE}No preemption victims found for pod resize."
        if any(each.uid in self._preemptor_of or is_terminating_by_preemption(each) for each in lower):
            return "not eligible due to a terminating pod on the nominated node."
        fit.remove(lower)
        if shortages := fit.shortages():
            return f"{UNAVAILABLE}{shortages}."
        victims: list[PodInfo] = []
        groups = GroupVictims(engine.gangs, engine.objects, DisruptionBudgets(engine.objects), engine.placed_pod)
        # Put the Pods back, the most important first. Those that no longer fit are the victims. A unit is one Pod or a whole PodGroup.
        for unit in groups.order(lower, pod.facts.priority):
            fit.add(unit.pods)
            if fit.shortages():
                fit.remove(unit.pods)
                victims += unit.pods
        self._evict(pod, host.name, [each for each in victims if not each.is_terminating])
        return f"found potential victims for pod resize on node {host.name}, preempting {len(victims)} victims"

    def _evict(self, pod: PodInfo, node_name: str, victims: list[PodInfo]) -> None:
        """Evict the victims, and clear the nominations of lower priority on the node, as any preemption does."""
        for victim in victims:
            self._preemptor_of[victim.uid] = pod.uid
            self._publisher.evict(pod, victim, node_name)
        for nominated in self._loop.engine.nominator.on(node_name) if victims else ():
            if nominated.facts.priority < pod.facts.priority:
                self._publisher.clear_nomination(nominated)

    def _mark_evaluated(self, pod: PodInfo) -> None:
        """Set the condition SchedulerEvaluationCompleted on a Pod whose resize fits.

        The patch names the Pod's resourceVersion, since the kubelet may have accepted the resize in the meantime. If the patch fails,
        the node is evaluated again.
        """
        condition = {"type": EVALUATED, "status": "True", "reason": "DeferredPodResize", "observedGeneration": generation_of(pod.obj)}
        condition |= {"lastProbeTime": None, "lastTransitionTime": format_time(self._loop.kernel.now_ns)}
        body = {"metadata": {"resourceVersion": pod.obj["metadata"]["resourceVersion"]}, "status": {"conditions": [condition]}}
        self._loop.link.send(patch("pods", pod.namespace, pod.name, body, "strategic", "status"), partial(self._on_marked, pod))

    def _on_marked(self, pod: PodInfo, outcome: Object | ApiError) -> None:
        if isinstance(outcome, ApiError):
            self._loop.kernel.after(self._loop.config.backoff_initial_ns or SECOND, self._evaluate_soon, pod.obj["spec"]["nodeName"])
