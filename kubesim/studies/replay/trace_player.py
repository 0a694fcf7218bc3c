"""Cluster mode: submit the Pods of a trace to an apiserver, as a batch system would."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Any

import numpy as np

from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import Request, create, delete, patch
from kubesim.cluster.cluster import Cluster, NotConverged
from kubesim.kernel.durations import Nanoseconds
from kubesim.kernel.wake import Wakeup
from kubesim.observe.pod_outcome import PodOutcome
from kubesim.results import Results
from kubesim.results.attempts import STATES, State
from kubesim.results.tabulate import tabulate
from kubesim.scheduler import PodInfo
from kubesim.scheduler.loop import SchedulingLoop
from kubesim.studies.replay.player import TIMEOUT_NS, Player
from kubesim.studies.replay.stalled import Stalled
from kubesim.studies.replay.trace_pods import TracePods, prerequisites
from kubesim.studies.variant import with_share_resource
from kubesim.types import Object
from kubesim.workload.traces.reading import Trace

PASSING_REFUSALS = ("exceeded quota", "status unknown for quota")
ENDS = {STATES[state].reason: state for state in (State.PREEMPTED, State.TIMED_OUT, State.DELETED, State.SUSPENDED)}


class ClusterPlayer(Player):
    """Deletes each Pod when it has ended. One that a ResourceQuota refuses is submitted again when the quota's usage changes."""

    def __init__(self, cluster: Cluster, trace: Trace) -> None:
        if cluster.recorder is None or cluster.config.is_spread:
            raise ValueError("a trace needs record=True and a control plane in one process")
        self.cluster, self.pods, self._recorder = cluster, TracePods(trace, cluster.kernel.now_ns), cluster.recorder
        self._existing: dict[tuple[str, str], int] = {}  # by namespace and name
        self._refused: list[int] = []
        self._retry = Wakeup(cluster.kernel, self._create_refused)
        cluster.apply(prerequisites(trace))
        for job in np.flatnonzero(trace.gang_J).tolist():
            group = self.pods.group(job)
            self._send(create("podgroups.scheduling.k8s.io", group["metadata"]["namespace"], group))
        for pod in _samples(trace):
            self._send_pod(self.pods.submitted(pod), dryRun=True)
        self._recorder.on_pod_end.append(lambda outcome: cluster.kernel.after(0, self._ended, outcome))
        cluster.apiserver.audit.append(self._written)
        super().__init__(cluster.kernel, trace, self._create, self._interrupt)
        self._stalled = None if cluster.autoscaler is None else Stalled(self, cluster.autoscaler)

    @property
    def scheduler(self) -> SchedulingLoop:
        """The scheduler."""
        return self.cluster.parts.scheduler

    def run(self, until_ns: int | None = None, progress: Callable[[], object] | None = None) -> None:
        """Run until a time on the trace's clock, or else to the end."""
        self._prepare_run(until_ns)
        try:
            if until_ns is not None:
                self.cluster.run_for(Nanoseconds(until_ns - self.now_ns), progress)
            elif not self.done:
                self.cluster.run_until_converged(Nanoseconds(TIMEOUT_NS), progress)
        except NotConverged:
            if not self.done:
                raise

    def results(self, warnings: Iterable[object] = ()) -> Results:
        """Return the run so far."""
        cluster = self.cluster
        faults, notes = cluster.faults.log if "faults" in vars(cluster) else (), [*warnings, *cluster.warnings]
        notes += self._stalled.warnings() if self._stalled else ()
        if self._refused:
            notes.append(f"a ResourceQuota still refuses {len(self._refused):,} Pods, the first at {self._place(self._refused[0])}")
        scaling = cluster.autoscaler.history if cluster.autoscaler else None
        return tabulate(self._recorder, self.kernel.now_ns, faults, notes, self.trace, self.origin_ns, scaling)

    def _place(self, pod: int) -> str:
        return self.trace.place(self.trace.job_P[pod])

    # ---- Pods ----------------------------------------------------------------------------------------------------------------

    def _send(self, request: Request) -> None:
        request.user = "trace"
        self.cluster.apiserver.call(request)

    def _send_pod(self, pod: Object, **options: Any) -> bool:
        """Create a Pod; false if a quota has no room for it now."""
        try:
            self._send(create("pods", pod["metadata"]["namespace"], pod, **options))
        except ApiError as error:
            if any(text in error.message for text in PASSING_REFUSALS):
                return False
            raise ValueError(f"the apiserver refuses a Pod of the trace: {error}") from error
        return True

    def _create(self, pod: int) -> None:
        """Create a Pod, or keep it until a quota has room."""
        obj = self.pods.submitted(pod)
        if self._send_pod(obj):
            self._existing[_key(obj)] = pod
        else:
            self._refused.append(pod)

    def _create_refused(self) -> None:
        """Try in order, but no Pod that requests as much as one of its template that was just refused."""
        trace, waiting, self._refused = self.trace, self._refused, []
        too_much: dict[int, list[list[int]]] = {}
        for pod, template, requests in zip(waiting, trace.template_P[waiting].tolist(), trace.requests_PR[waiting].tolist()):
            if any(all(map(int.__ge__, requests, other)) for other in too_much.get(template, ())):
                self._refused.append(pod)
                continue
            self._create(pod)
            if self._refused[-1:] == [pod]:
                too_much.setdefault(template, []).append(requests)

    def _interrupt(self, pod: int, state: int) -> None:
        """End a Pod now, if it exists."""
        namespace, name = _key(self.trace.pod(pod))
        if pod in self._refused and state == State.DELETED:
            self._refused.remove(pod)
            self.settle(pod, state)
            return
        with suppress(ApiError):  # it is gone already
            if state == State.DELETED:
                self._send(delete("pods", namespace, name))
                return
            condition = {"type": "DisruptionTarget", "status": "True", "reason": STATES[State(state)].reason}
            self._send(patch("pods", namespace, name, {"status": {"conditions": [condition]}}, "strategic", "status"))
            self._send(delete("pods", namespace, name, gracePeriodSeconds=0))

    def _ended(self, outcome: PodOutcome) -> None:
        pod = self._existing.pop((outcome.namespace, outcome.name), None)
        if pod is not None:
            with suppress(ApiError):  # a preempted Pod is gone already
                self._send(delete("pods", outcome.namespace, outcome.name, gracePeriodSeconds=0))
            self.settle(pod, ENDS.get(outcome.reason, State.COMPLETED if outcome.finished else State.EVICTED))

    def _written(self, time_ns: int, request: Request, obj: Object, revision: int) -> None:
        if self.on_nodes_change and (request.resource == "nodes" or (request.resource == "pods" and self._is_foreign(request, obj))):
            self._nodes_changed()
        if request.resource == "resourcequotas" and self._refused:
            self._retry.set()
        elif request.resource == "pods" and request.user == "kube-scheduler" and (pod := self._existing.get(_key(obj))) is not None:
            if request.subresource == "binding":
                for callback in self.on_bind:
                    callback(pod, obj["spec"]["nodeName"])
            elif request.subresource == "status" and not obj["spec"].get("nodeName") and not self._is_assumed(obj):
                for callback in self.on_unschedulable:
                    callback(pod, obj["status"].get("nominatedNodeName", ""))

    def _is_foreign(self, request: Request, pod: Object) -> bool:
        return request.user != "trace" and _key(pod) not in self._existing

    def _is_assumed(self, pod: Object) -> bool:
        return self.engine.cache.is_assumed(pod["metadata"]["uid"])

    def pods_of_node(self, node_name: str) -> list[int]:
        """Return the Pods on a node, or for "" those without one."""
        stored = (record.state for record in self._recorder.pods.values() if record.ended_ns is None)
        return [self._existing[_key(obj)] for obj in stored if obj["spec"].get("nodeName", "") == node_name and _key(obj) in self._existing]

    def _pod_of(self, info: PodInfo) -> int | None:
        return self._existing.get(_key(info.obj))

    # ---- nodes ---------------------------------------------------------------------------------------------------------------

    def set_node(self, node: Object) -> None:
        """Add a node, or replace its labels, taints and ``unschedulable``."""
        kubelets, name = self.cluster.parts.kubelets, node["metadata"]["name"]
        if name not in kubelets.nodes:
            kubelets.add_node(with_share_resource(node))
            return
        spec, labels = node.get("spec") or {}, node["metadata"].get("labels") or {}
        dropped = [key for key in self.cluster.get("Node", name)["metadata"]["labels"] if "kubernetes.io/" not in key]
        changes = {"taints": spec.get("taints") or None, "unschedulable": spec.get("unschedulable") or None}
        self._send(patch("nodes", "", name, {"metadata": {"labels": dict.fromkeys(dropped) | labels}, "spec": changes}, "merge"))

    def _remove_node(self, name: str) -> None:
        self.cluster.parts.kubelets.remove(name)


def _key(pod: Object) -> tuple[str, str]:
    return pod["metadata"]["namespace"], pod["metadata"]["name"]


def _samples(trace: Trace) -> Iterator[int]:
    """One Pod of each template; of Pods that were given as objects, one of each spec."""
    if trace.objects is not None:
        return iter({id(obj["spec"]): pod for pod, obj in enumerate(trace.objects)}.values())
    return iter(trace.first_pod_J[np.unique(trace.template_J, return_index=True)[1]].tolist())
