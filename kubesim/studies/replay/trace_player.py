"""Replay a workload trace (a list of jobs with arrival times) by submitting its Pods to a simulated cluster, as a batch system would.

Pods are identified by their index in the trace. The base class ``Player`` decides when each one is created. The suffix of an array's
name says what it has one entry for: ``_P`` Pods, ``_A`` attempts.
"""

from collections.abc import Callable, Mapping

import numpy as np

from kubesim._core.replay.feed import TraceFeed
from kubesim._core.replay.progress import Progress
from kubesim._core.replay.steps import Steps
from kubesim.api.meta import labels_of
from kubesim.apiserver.requests import Request
from kubesim.cluster.cluster import PAUSED_AUTOSCALER, Cluster, NotConverged
from kubesim.cluster.plane.assemble import LocalControlPlane
from kubesim.errors import CodedText
from kubesim.faults.injector import Injector
from kubesim.kernel.durations import Nanoseconds
from kubesim.observe.listener import WriteListener
from kubesim.report.units import format_count
from kubesim.results import Results
from kubesim.results.attempts import Submitted, Times
from kubesim.results.tabulate import tabulate
from kubesim.scheduler import PodInfo
from kubesim.scheduler.loop import SchedulingLoop
from kubesim.studies.replay.cluster_containers import ClusterContainers
from kubesim.studies.replay.cluster_pods import USER, ClusterPodStore, key_of
from kubesim.studies.replay.elastic import ElasticTrace
from kubesim.studies.replay.player import TIMEOUT_NS, Player
from kubesim.studies.replay.stalled import StallDetector
from kubesim.studies.replay.trace_pods import TracePods
from kubesim.types import Object
from kubesim.workload.traces.trace import Trace

PLUGINS_KEEP_STATE = "with a batch queue, an allocator or a policy, a crash only pauses the scheduler, so your plugins keep their state"


class ClusterPlayer(Player, TraceFeed):
    """Replays a trace through the apiserver of a simulated cluster."""

    def __init__(self, cluster: Cluster, trace: Trace) -> None:
        if cluster.recorder is None or cluster.config.is_spread:  # ``is_spread``: the control plane has several hosts
            raise ValueError("a trace needs record=True and a control plane in one process")
        self.cluster = cluster
        cluster.kernel.origin_ns = cluster.kernel.now_ns
        self.autoscaler = cluster.autoscaler
        progress = Progress(Steps(cluster.kernel), trace)
        self.pods = TracePods(trace, cluster.kernel.now_ns, progress)
        self._recorder = cluster.recorder  # keeps the history of every Pod and node
        self._store = self._new_store(trace)
        self._containers = ClusterContainers(cluster.parts.kubelets, progress, self._store.existing)
        cluster.apiserver.audit.append(WriteListener(self._on_write, "pods", "nodes", "resourcequotas"))
        super().__init__(trace, progress, self._store, cluster.config.watch_latency_ns)
        if self.faults is not None:
            self.faults.on_begin.append(self._on_fault)
        self._stall_detector = None if cluster.autoscaler is None else StallDetector(self, cluster.autoscaler)
        self._has_survived_crash = False
        assert isinstance(cluster.parts, LocalControlPlane)
        self._control_plane = cluster.parts
        cluster.parts.on_scheduler_outage = self.on_scheduler_outage
        cluster.parts.scheduler_survives_crash = self._scheduler_survives_crash

    def _scheduler_survives_crash(self) -> bool:
        """A batch queue, an allocator and a policy work on the scheduler's node table, and users' code holds its rows. So it must stay."""
        self._has_survived_crash = bool(self.on_scheduler_outage) or "offers" in vars(self)
        return self._has_survived_crash

    @property
    def is_scheduler_down(self) -> bool:
        """Whether a fault has stopped the scheduler, or the apiserver that it needs."""
        return self._control_plane.is_scheduler_paused

    def _new_store(self, trace: Trace) -> ClusterPodStore:
        return ClusterPodStore(self.cluster, self, trace, self.pods)

    @property
    def end_ns(self) -> int:
        """The time on the kernel's clock at which the results end. They leave out ``idle_ns``, a final time in which nothing happened."""
        return self.kernel.now_ns - self.idle_ns

    @property
    def faults(self) -> Injector | None:
        """The cluster's injector, if it has been used."""
        return self.cluster.faults if "faults" in vars(self.cluster) else None  # ``cluster.faults`` is created on first use

    @property
    def scheduler(self) -> SchedulingLoop:
        return self.cluster.parts.scheduler

    def run(self, until_ns: int | None = None, progress: Callable[[], object] | None = None) -> None:
        """Run until ``until_ns`` after the start of the trace, or to the end if it is None."""
        self._prepare_run(until_ns)
        try:
            if until_ns is not None:
                self.cluster.run_for(Nanoseconds(until_ns - self.now_ns), progress)
            elif not self.is_over:
                self.cluster.run_until_converged(Nanoseconds(TIMEOUT_NS), progress)
        except NotConverged as error:
            is_in_warnings = error.cause == PAUSED_AUTOSCALER  # the autoscaler has given that warning itself
            if not (self.is_over or is_in_warnings):  # once the replay is over, it does not matter that the cluster is still busy
                raise

    def tabulation(self) -> Callable[[], Results]:
        """Return the function that builds the results of the run so far."""
        return self._results

    def _results(self) -> Results:
        cluster = self.cluster
        store = self._store
        notes: list[object] = list(cluster.warnings)
        notes += self._stall_detector.warnings() if self._stall_detector else ()
        if self._has_survived_crash and cluster.config.lists_users_plugins:
            notes.append(PLUGINS_KEEP_STATE)
        if store.quota_rejected:
            first_location = self._location(store.quota_rejected[0])
            notes.append(
                CodedText(
                    "refused-by-quota", f"a ResourceQuota still refuses {len(store.quota_rejected):,} Pods, the first at {first_location}"
                )
            )
        if self.speeds is not None and (scripted := self._containers.scripted):
            pods = f"{format_count(len(scripted), 'Pod')}, the first at {self._location(min(scripted))}"
            notes.append(f"speed has no effect on Pods whose containers, annotations or model decide how long they run ({pods})")
        scaling = cluster.autoscaler.history if cluster.autoscaler else None
        return tabulate(self._recorder, self.end_ns, self.faults.log if self.faults else (), notes, scaling, self._submitted())

    def _submitted(self) -> Submitted:
        """Return what the results need to know of the trace: which of its Pods each attempt belongs to, and how long each has run."""
        trace = self.trace
        times = Times.of(self, self.idle_ns)
        pod_by_key = self._store.submitted  # for each attempt, by the key of its Pod object
        if isinstance(trace, ElasticTrace):
            # An allocator lets jobs grow with spare Pods, each of which serves several jobs in turn. But the results need one job for each
            # Pod. So ``settle`` builds a trace in which each job owns as many Pods as it ever had, and renumbers the Pods to match it.
            old_number_A = np.fromiter(pod_by_key.values(), np.int64)
            trace, new_number_A, times = trace.settle(old_number_A, times)
            pod_by_key = dict(zip(pod_by_key, new_number_A.tolist()))
        return Submitted(trace, self.origin_ns, pod_by_key, self._store.failed_by_fault, times)

    def _location(self, pod: int) -> str:
        """Return where a Pod's job is in the trace file, for messages."""
        return self.trace.location(self.trace.job_P[pod])

    # ---- Pods ----------------------------------------------------------------------------------------------------------------

    def _on_write(self, time_ns: int, request: Request, obj: Object, revision: int) -> None:
        """React to a write that the apiserver has stored: retry the Pods that a quota rejected, and call the ``Player``'s listeners.

        The ``on_nodes_change`` listeners also run for a Pod from outside the trace, since such a Pod changes what is free on its node.
        """
        if request.resource == "pods":
            self._on_pod_write(request, obj)
        elif request.resource == "nodes":
            self._nodes_changed()
        elif self._store.quota_rejected:  # a ResourceQuota has changed
            self._store.retry.set()

    def _on_pod_write(self, request: Request, obj: Object) -> None:
        pod = self._store.existing.get(key_of(obj))
        if pod is None:
            if request.user != USER:  # the replay itself writes as USER, so this Pod is not part of the trace
                self._nodes_changed()
        elif request.user == "kube-scheduler" and request.subresource == "binding":
            for callback in self.on_bind:
                callback(pod, obj["spec"]["nodeName"])

    def pods_of_node(self, node_name: str) -> list[int]:
        stored = (record.state for record in self._recorder.pods.values() if record.ended_ns is None)
        keys = (key_of(obj) for obj in stored if obj["spec"].get("nodeName") == node_name)
        return [self._store.existing[key] for key in keys if key in self._store.existing]

    def pod_of(self, info: PodInfo) -> int | None:
        """Return the index in the trace of a Pod that the scheduler has a record of, or None."""
        return self._store.existing.get(key_of(info.obj))

    def is_trace_pod(self, info: PodInfo) -> bool:
        """Return whether a Pod that the scheduler has a record of is, or was, an attempt of the trace."""
        return key_of(info.obj) in self._store.submitted

    # ---- nodes ---------------------------------------------------------------------------------------------------------------

    def node_labels(self, name: str) -> Mapping[str, str]:
        """Return the labels of a node that runs."""
        return labels_of(self.cluster.parts.kubelets.nodes[name].node)
