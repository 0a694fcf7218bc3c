"""Replay a workload trace (a list of jobs with arrival times) by submitting its Pods to a simulated cluster, as a batch system would.

Pods are identified by their index in the trace. The base class ``Player`` decides when each one is created. The suffix of one of the
trace's arrays says what it has one entry for: ``_J`` jobs, ``_P`` Pods, ``_PR`` Pods and resources.
"""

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
from kubesim.studies.replay.stalled import StallDetector
from kubesim.studies.replay.trace_pods import TracePods, prerequisites
from kubesim.studies.variant import with_share_resource
from kubesim.types import Object
from kubesim.workload.traces.reading import Trace

RETRIABLE_ERRORS = ("exceeded quota", "status unknown for quota")
STATE_BY_REASON = {STATES[state].reason: state for state in (State.PREEMPTED, State.TIMED_OUT, State.DELETED, State.SUSPENDED)}


class ClusterPlayer(Player):
    """Replays a trace through the apiserver of a simulated cluster.

    It deletes each Pod when it has ended. A Pod that a ResourceQuota rejects is submitted again when a quota is updated.
    """

    def __init__(self, cluster: Cluster, trace: Trace) -> None:
        if cluster.recorder is None or cluster.config.is_spread:  # ``is_spread``: the control plane has several hosts
            raise ValueError("a trace needs record=True and a control plane in one process")
        self.cluster = cluster
        self.pods = TracePods(trace, cluster.kernel.now_ns)
        self._recorder = cluster.recorder  # keeps the history of every Pod and node
        self._index_by_pod_key: dict[tuple[str, str], int] = {}  # for the Pods that exist; the key is (namespace, name)
        self._quota_rejected: list[int] = []
        self._retry = Wakeup(cluster.kernel, self._retry_quota_rejected)
        cluster.apply(prerequisites(trace))  # priority classes, namespaces and service accounts
        for job in np.flatnonzero(trace.gang_J).tolist():  # the gang-scheduled jobs, each of which needs a PodGroup
            group = self.pods.group(job)
            self._send(create("podgroups.scheduling.k8s.io", group["metadata"]["namespace"], group))
        for pod in _sample_pods(trace):
            self._send_pod(self.pods.submitted_object(pod), dryRun=True)
        self._recorder.on_pod_end.append(lambda outcome: cluster.kernel.after(0, self._on_pod_end, outcome))
        cluster.apiserver.audit.append(self._on_write)
        super().__init__(cluster.kernel, trace, self._create, self._interrupt)
        self._stall_detector = None if cluster.autoscaler is None else StallDetector(self, cluster.autoscaler)

    @property
    def scheduler(self) -> SchedulingLoop:
        """The cluster's scheduler."""
        return self.cluster.parts.scheduler

    def run(self, until_ns: int | None = None, progress: Callable[[], object] | None = None) -> None:
        """Run until ``until_ns`` after the start of the trace, or to the end if it is None."""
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
        """Return the results of the run so far."""
        cluster = self.cluster
        faults = cluster.faults.log if "faults" in vars(cluster) else ()  # ``cluster.faults`` is created on first use
        notes = [*warnings, *cluster.warnings]
        notes += self._stall_detector.warnings() if self._stall_detector else ()
        if self._quota_rejected:
            first_location = self._location(self._quota_rejected[0])
            notes.append(f"a ResourceQuota still refuses {len(self._quota_rejected):,} Pods, the first at {first_location}")
        scaling = cluster.autoscaler.history if cluster.autoscaler else None
        return tabulate(self._recorder, self.kernel.now_ns, faults, notes, self.trace, self.origin_ns, scaling)

    def _location(self, pod: int) -> str:
        """Return where a Pod's job is in the trace file, for messages."""
        return self.trace.location(self.trace.job_P[pod])

    # ---- Pods ----------------------------------------------------------------------------------------------------------------

    def _send(self, request: Request) -> None:
        request.user = "trace"
        self.cluster.apiserver.call(request)

    def _send_pod(self, pod: Object, **options: Any) -> bool:
        """Create a Pod. Return False if a ResourceQuota rejects it, and raise ValueError for any other rejection."""
        try:
            self._send(create("pods", pod["metadata"]["namespace"], pod, **options))
        except ApiError as error:
            if any(text in error.message for text in RETRIABLE_ERRORS):
                return False
            raise ValueError(f"the apiserver refuses a Pod of the trace: {error}") from error
        return True

    def _create(self, pod: int) -> None:
        """Create a Pod, or queue it for a retry if a ResourceQuota rejects it."""
        obj = self.pods.submitted_object(pod)
        if self._send_pod(obj):
            self._index_by_pod_key[_key(obj)] = pod
        else:
            self._quota_rejected.append(pod)

    def _retry_quota_rejected(self) -> None:
        """Retry the rejected Pods in order. Skip a Pod that requests at least as much as a just-rejected Pod of the same template."""
        trace = self.trace
        waiting, self._quota_rejected = self._quota_rejected, []
        rejected_amounts: dict[int, list[list[int]]] = {}  # template -> the resource requests of each Pod that was rejected again
        for pod, template, amounts in zip(waiting, trace.template_P[waiting].tolist(), trace.requests_PR[waiting].tolist()):
            # ``int.__ge__`` compares the two Pods' requests resource by resource.
            if any(all(map(int.__ge__, amounts, rejected)) for rejected in rejected_amounts.get(template, ())):
                self._quota_rejected.append(pod)
                continue
            self._create(pod)
            if self._quota_rejected[-1:] == [pod]:  # it was rejected again
                rejected_amounts.setdefault(template, []).append(amounts)

    def _interrupt(self, pod: int, state: int) -> None:
        """End a Pod now, if it exists. ``state`` is the ``State`` that is recorded as the reason."""
        namespace, name = _key(self.trace.pod(pod))
        if pod in self._quota_rejected and state == State.DELETED:
            self._quota_rejected.remove(pod)
            self.handle_end(pod, state)
            return
        with suppress(ApiError):  # it is gone already
            if state == State.DELETED:
                self._send(delete("pods", namespace, name))
                return
            condition = {"type": "DisruptionTarget", "status": "True", "reason": STATES[State(state)].reason}
            self._send(patch("pods", namespace, name, {"status": {"conditions": [condition]}}, "strategic", "status"))
            self._send(delete("pods", namespace, name, gracePeriodSeconds=0))

    def _on_pod_end(self, outcome: PodOutcome) -> None:
        pod = self._index_by_pod_key.pop((outcome.namespace, outcome.name), None)
        if pod is not None:
            with suppress(ApiError):  # a preempted Pod is gone already
                self._send(delete("pods", outcome.namespace, outcome.name, gracePeriodSeconds=0))
            self.handle_end(pod, STATE_BY_REASON.get(outcome.reason, State.COMPLETED if outcome.finished else State.EVICTED))

    def _on_write(self, time_ns: int, request: Request, obj: Object, revision: int) -> None:
        """React to a write that the apiserver has stored: retry the Pods that a quota rejected, and call the ``Player``'s listeners.

        The ``on_nodes_change`` listeners also run for a Pod from outside the trace, since such a Pod changes what is free on its node.
        """
        if self.on_nodes_change and (request.resource == "nodes" or (request.resource == "pods" and self._is_foreign(request, obj))):
            self._nodes_changed()
        if request.resource == "resourcequotas" and self._quota_rejected:
            self._retry.set()
        elif request.resource == "pods" and request.user == "kube-scheduler" and (pod := self._index_by_pod_key.get(_key(obj))) is not None:
            if request.subresource == "binding":
                for callback in self.on_bind:
                    callback(pod, obj["spec"]["nodeName"])
            elif request.subresource == "status" and not obj["spec"].get("nodeName") and not self._is_assumed(obj):
                for callback in self.on_unschedulable:
                    callback(pod, obj["status"].get("nominatedNodeName", ""))

    def _is_foreign(self, request: Request, pod: Object) -> bool:
        """Return whether a write concerns a Pod that is not part of the trace."""
        return request.user != "trace" and _key(pod) not in self._index_by_pod_key

    def _is_assumed(self, pod: Object) -> bool:
        return self.engine.cache.is_assumed(pod["metadata"]["uid"])

    def pods_of_node(self, node_name: str) -> list[int]:
        """Return the Pods on a node. If ``node_name`` is empty, return the Pods that have no node."""
        stored = (record.state for record in self._recorder.pods.values() if record.ended_ns is None)
        keys = (_key(obj) for obj in stored if obj["spec"].get("nodeName", "") == node_name)
        return [self._index_by_pod_key[key] for key in keys if key in self._index_by_pod_key]

    def _pod_of(self, info: PodInfo) -> int | None:
        return self._index_by_pod_key.get(_key(info.obj))

    # ---- nodes ---------------------------------------------------------------------------------------------------------------

    def set_node(self, node: Object) -> None:
        """Add a node, or replace its labels, taints and ``unschedulable``."""
        kubelets, name = self.cluster.parts.kubelets, node["metadata"]["name"]
        if name not in kubelets.nodes:
            kubelets.add_node(with_share_resource(node))  # adds the resource for fractions of a GPU
            return
        spec, labels = node.get("spec") or {}, node["metadata"].get("labels") or {}
        # In a merge patch, None removes a key. The old labels are removed, except for Kubernetes' own.
        dropped = [key for key in self.cluster.get("Node", name)["metadata"]["labels"] if "kubernetes.io/" not in key]
        changes = {"taints": spec.get("taints") or None, "unschedulable": spec.get("unschedulable") or None}
        self._send(patch("nodes", "", name, {"metadata": {"labels": dict.fromkeys(dropped) | labels}, "spec": changes}, "merge"))

    def _remove_node(self, name: str) -> None:
        self.cluster.parts.kubelets.remove(name)


def _key(pod: Object) -> tuple[str, str]:
    return pod["metadata"]["namespace"], pod["metadata"]["name"]


def _sample_pods(trace: Trace) -> Iterator[int]:
    """Return one Pod of each template, to validate with a dry run. If the trace was given as objects, return one of each spec."""
    if trace.objects is not None:
        return iter({id(obj["spec"]): pod for pod, obj in enumerate(trace.objects)}.values())
    _, first_job_of_template = np.unique(trace.template_J, return_index=True)
    return iter(trace.first_pod_J[first_job_of_template].tolist())
