"""Preempt Pods of lower priority for an in-place resize that the kubelet has deferred.

Only the Pod's own node is considered, and only its CPU and memory. The Pod counts at its desired size, and the other deferred Pods at their
allocated size, as in the kubelet. No node is nominated. The Pods do not pass through the scheduling queue: a change of a node or of its
Pods has that node's deferred resizes evaluated again.

Upstream: plugins/deferredpodscheduling, and "Preemption for in-place Pod resize" in the manual of 1.38.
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

NO_NODE = "0/1 nodes are available: 1 "
NOT_HELPFUL = f"{NO_NODE}Preemption is not helpful for pod resize."


def is_deferred(pod: Object) -> bool:
    """Whether the kubelet has deferred a Pod's resize."""
    return bool((get_condition(pod, PENDING) or {}).get("reason") == "Deferred")


def _inputs_of(pod: Object) -> tuple[object, ...]:
    """Return what an evaluation reads of a Pod. The kubelet often changes only the message of a deferred resize."""
    is_evaluated = get_condition(pod, EVALUATED) is not None
    return effective_pod_spec(pod), is_deferred(pod), is_evaluated, is_terminating(pod), is_terminal(pod), generation_of(pod)


class NodeUsage:
    """The Pods of a node and their requests, with each deferred resize at its allocated size."""

    def __init__(self, node: Object, pods: Iterable[PodInfo], allocated_of: Callable[[Object], Mapping[str, int]]) -> None:
        self.node, self.name = node, name_of(node)
        self.allocatable = amounts_of(value_at(node, "status.allocatable"))
        self.pods = list(pods)
        self.requests = {each.uid: allocated_of(each.obj) if is_deferred(each.obj) else each.facts.requests.real for each in self.pods}
        self.totals = {name: sum(each.get(name, 0) for each in self.requests.values()) for name in (CPU, MEMORY)}


class Fit:
    """Whether the resize of one Pod fits beside the other Pods of its node, and the ``nominated`` ones."""

    def __init__(self, pod: PodInfo, usage: NodeUsage, nominated: list[PodInfo]) -> None:
        self._requests = usage.requests
        wanted = {name: amount for name in (CPU, MEMORY) if (amount := pod.facts.requests.real.get(name))}
        self.exceeds_node = any(amount > usage.allocatable.get(name, 0) for name, amount in wanted.items())
        self._spare = {}
        for name, amount in wanted.items():
            reserved = sum(each.facts.requests.real.get(name, 0) for each in nominated)
            self._spare[name] = usage.allocatable.get(name, 0) - usage.totals[name] - reserved - amount
        self.add([pod], sign=-1)

    def add(self, pods: Sequence[PodInfo], sign: int = 1) -> None:
        """Put Pods back, or with ``sign`` -1 take them away. The members of a group on other nodes count for nothing."""
        for name in self._spare:
            self._spare[name] -= sign * sum(self._requests.get(pod.uid, {}).get(name, 0) for pod in pods)

    def shortages(self) -> str:
        """Return the reasons why the resize does not fit, or ""."""
        return ", 1 ".join(f"Insufficient {name}" for name, spare in self._spare.items() if spare < 0)


class DeferredResizes:
    """Evaluates the deferred resizes for one scheduler. ``on_pod`` and ``on_node`` are informer handlers."""

    def __init__(self, loop: SchedulingLoop, publisher: ApiPublisher) -> None:
        self._loop, self._publisher = loop, publisher
        self._profiles = {each.scheduler_name for each in loop.config.profiles if each.evaluates_resizes}
        # By node and uid, each deferred Pod's last generation and message. An evaluation that repeats them records no Event.
        self._reported: dict[str, dict[str, tuple[int, str]]] = {}
        self._preemptors: dict[str, str] = {}  # by the uid of each victim, until that is gone
        self._due: set[str] = set()
        self._has_begun = False
        self._allocated_of = IdentityMemo(lambda pod: pod_requests(effective_pod_spec(pod, counts_spec=False)))

    def begin(self) -> None:
        """Start, now that all nodes and Pods are listed."""
        self._has_begun = True
        for node_name in self._reported:
            self._wake(node_name)

    def on_pod(self, old: Object | None, new: Object | None) -> None:
        """Follow which Pods are deferred."""
        pod = new or old or {}
        node_name, uid = pod["spec"].get("nodeName"), uid_of(pod)
        if new is None:
            self._preemptors.pop(uid, None)
        if new is not None and is_deferred(new):
            self._reported.setdefault(node_name, {}).setdefault(uid, (0, ""))
        elif node_name in self._reported:
            self._reported[node_name].pop(uid, None)
            if not self._reported[node_name]:
                del self._reported[node_name]
        if node_name in self._reported and (old is None or new is None or _inputs_of(old) != _inputs_of(new)):
            self._wake(node_name)
        elif old is not None and self._reported and not node_name:  # its nomination may have ended
            self._wake(value_at(old, "status.nominatedNodeName"))

    def on_node(self, old: Object | None, new: Object | None) -> None:
        """A node may have grown, or may now allow preemption."""
        if new is not None:
            self._wake(name_of(new))

    def retry(self, preemptor: PodInfo) -> None:
        """Try again after an eviction has failed."""
        self._preemptors = {victim: uid for victim, uid in self._preemptors.items() if uid != preemptor.uid}
        self._wake(preemptor.obj["spec"].get("nodeName"))

    def _wake(self, node_name: str) -> None:
        if self._has_begun and node_name in self._reported and node_name not in self._due:
            self._due.add(node_name)
            self._loop.kernel.soon(self._evaluate_node, node_name)

    def _evaluate_node(self, node_name: str) -> None:
        self._due.remove(node_name)
        table = self._loop.engine.table
        row = table.find(node_name)
        node = table.nodes[row] if row >= 0 else None
        if node is None or self._loop.batches.is_stopped:
            return
        reported = self._reported.get(node_name, {})
        usage = NodeUsage(node, table.pods[row].values(), self._allocated_of)
        for pod in sorted((each for each in usage.pods if each.uid in reported), key=importance):
            is_leaving = pod.is_terminating or pod.uid in self._preemptors
            if is_leaving or pod.facts.scheduler_name not in self._profiles or get_condition(pod.obj, EVALUATED):
                continue
            message = self._evaluate(pod, usage)
            if not message:
                self._mark_evaluated(pod)
            elif reported[pod.uid] != (generation_of(pod.obj), message):
                reported[pod.uid] = generation_of(pod.obj), message
                self._publisher.failed(pod, Failure(message, ()), is_queued=False)

    def _evaluate(self, pod: PodInfo, usage: NodeUsage) -> str:
        """Preempt if that helps. Return the message of the Event FailedScheduling, or "" if the resize fits."""
        engine = self._loop.engine
        fit = Fit(pod, usage, engine.nominator.nominated_ahead_of(pod, usage.name))
        is_disabled = bool(value_at(usage.node, "spec.podPreemptionPolicy.disableResizePreemption"))
        reasons = "node had resize preemption disabled" if is_disabled else fit.shortages()
        post_filters = engine.frameworks[pod.facts.scheduler_name].post_filter
        plugin = next((each for each in post_filters if isinstance(each, DefaultPreemption)), None)
        if not reasons or plugin is None:
            return reasons and f"{NO_NODE}{reasons}."
        outcome = plugin.eligibility.refusal(pod.facts.priority, pod.facts.preemption_policy)
        if not outcome:
            outcome = NOT_HELPFUL if is_disabled or fit.exceeds_node else self._preempt(pod, usage, fit)
        return f"{NO_NODE}{reasons}. preemption: {outcome}"

    def _preempt(self, pod: PodInfo, usage: NodeUsage, fit: Fit) -> str:
        """Evict the fewest and least important Pods that make room, if any do. Return the outcome as a message."""
        engine = self._loop.engine
        lower = [each for each in usage.pods if each.facts.priority < pod.facts.priority]
        if not lower:
            return f"{NO_NODE}No preemption victims found for pod resize."
        if any(each.uid in self._preemptors or is_terminating_by_preemption(each) for each in lower):
            return "not eligible due to a terminating pod on the nominated node."
        fit.add(lower, sign=-1)
        if shortages := fit.shortages():
            return f"{NO_NODE}{shortages}."
        victims: list[PodInfo] = []
        groups = GroupVictims(engine.gangs, engine.objects, DisruptionBudgets(engine.objects), engine.placed_pod)
        for unit in groups.order(lower, pod.facts.priority):
            fit.add(unit.pods)
            if fit.shortages():
                fit.add(unit.pods, sign=-1)
                victims += unit.pods
        self._evict(pod, usage.name, [each for each in victims if not each.is_terminating])
        return f"found potential victims for pod resize on node {usage.name}, preempting {len(victims)} victims"

    def _evict(self, pod: PodInfo, node_name: str, victims: list[PodInfo]) -> None:
        for victim in victims:
            self._preemptors[victim.uid] = pod.uid
            self._publisher.evict(pod, victim, node_name)
        for nominated in self._loop.engine.nominator.on(node_name) if victims else ():
            if nominated.facts.priority < pod.facts.priority:
                self._publisher.clear_nomination(nominated)

    def _mark_evaluated(self, pod: PodInfo) -> None:
        """The request fails if the Pod has changed meanwhile, since the kubelet may have accepted the resize. It is then retried."""
        condition = {"type": EVALUATED, "status": "True", "reason": "DeferredPodResize", "observedGeneration": generation_of(pod.obj)}
        condition |= {"lastProbeTime": None, "lastTransitionTime": format_time(self._loop.kernel.now_ns)}
        body = {"metadata": {"resourceVersion": pod.obj["metadata"]["resourceVersion"]}, "status": {"conditions": [condition]}}
        self._loop.link.send(patch("pods", pod.namespace, pod.name, body, "strategic", "status"), partial(self._on_marked, pod))

    def _on_marked(self, pod: PodInfo, outcome: Object | ApiError) -> None:
        if isinstance(outcome, ApiError):
            self._loop.kernel.after(self._loop.config.backoff_initial_ns or SECOND, self._wake, pod.obj["spec"]["nodeName"])
