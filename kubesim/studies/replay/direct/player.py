"""Replay a workload trace in *direct mode*: with only the scheduler and a virtual clock, which is much faster than simulating a cluster.

``DirectPodStore`` stands in for the apiserver and the kubelets. Pods are identified by their index in the trace. A Pod that is preempted or
evicted is created again, and each creation is recorded as an *attempt*. Arrays with the suffix ``_A`` have one entry per attempt.
"""

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from hashlib import blake2b
from operator import attrgetter
from typing import TYPE_CHECKING

import numpy as np

from kubesim._core.replay.kubelets import DirectKubelets
from kubesim._core.replay.progress import Progress
from kubesim._core.replay.steps import Steps
from kubesim._core.replay.store import DirectPodStore
from kubesim.api.conditions import is_true
from kubesim.api.meta import labels_of, name_of
from kubesim.cluster.config import ClusterConfig
from kubesim.collector import long_call, long_creation
from kubesim.drive import virtual
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import MILLISECOND
from kubesim.kubelet.config import KubeletConfig
from kubesim.kubelet.interfaces.cni import NODE_COUNT_MAX
from kubesim.kubelet.registration import complete_node, with_node_defaults
from kubesim.observe.recorder import NodeState
from kubesim.results import Results
from kubesim.results.attempts import Attempts, Times
from kubesim.results.tabulate import tabulate_replay, with_scaling
from kubesim.scheduler import PodInfo
from kubesim.studies.fault_source import Scenario
from kubesim.studies.replay.direct.scheduler import DirectScheduler
from kubesim.studies.replay.elastic import ElasticTrace
from kubesim.studies.replay.player import TIMEOUT_NS, Player
from kubesim.studies.replay.stalled import StallDetector
from kubesim.studies.replay.trace_pods import TracePods
from kubesim.types import Object
from kubesim.workload.traces.reading import Trace

if TYPE_CHECKING:
    from kubesim.faults.injector import Injector
    from kubesim.studies.replay.direct.faults import DirectTarget

LATENCIES_NS = (0, MILLISECOND)  # the supported watch latencies; the default is 0 with a batch job queue, and otherwise 1 ms
# A simulated cluster takes this long, plus one watch latency, to start. Direct mode starts the trace at the same clock time, because
# scheduling back-offs end on whole seconds, and a different start would change the results.
BOOT_NS = 10 * MILLISECOND
KUBELET = KubeletConfig()


class DirectPlayer(Player):
    """Replays a trace so that each Pod gets the same node and the same times as in a simulated cluster.

    ``modes.cluster_requirements`` lists the inputs that direct mode does not support.
    """

    has_indexed_infos = True  # the scheduler's record of a Pod has the Pod's index in the trace

    @long_creation
    def __init__(self, config: ClusterConfig, trace: Trace, faults: Scenario | None = None) -> None:
        kernel = Kernel(config.seed, config.start_ns)
        origin_ns = config.start_ns + BOOT_NS + (config.watch_latency_ns if config.nodes else 0)  # when the trace starts
        steps = Steps(kernel)
        progress = Progress(steps, trace)
        self.pods = TracePods(trace, origin_ns, progress)
        self._store = DirectPodStore(steps, self, trace.pod_count, config.watch_latency_ns)
        self._log = self._store.log
        self._kubelets = DirectKubelets(self._store, progress)
        self._scheduler = DirectScheduler(steps, config, self._store, trace, self.pods)
        kernel.run_due(origin_ns)
        # The states that each node has had. The names are sorted, as a cluster lists them.
        self._node_history: dict[str, list[NodeState]] = {name: [] for name in sorted(map(name_of, config.nodes))}
        for name in self._node_history:
            self._log.add_node(name)
        nodes_change = faults is not None or config.autoscaler is not None
        # Only a custom plugin, a selector for a beta label, a fault or an autoscaler can read the fields that a kubelet adds to its Node.
        selects_beta = any("beta.kubernetes.io" in repr(template.spec) for template in trace.templates)
        with_kubelet_fields = self.engine.has_custom_plugins or selects_beta or nodes_change
        nodes = [self._add_node(node, with_kubelet_fields) for node in config.nodes]
        self.autoscaler = None
        self._target: DirectTarget | None = None
        if nodes_change:  # before the base class schedules the arrivals, so that a fault precedes those of the same instant
            self._start_changes(config, trace, nodes, faults)
        super().__init__(trace, progress, self._store, config.watch_latency_ns)
        self._scheduler.begin()
        self._stall_detector = None if self.autoscaler is None else StallDetector(self, self.autoscaler)

    def _add_node(self, node: Object, with_kubelet_fields: bool) -> Object:
        """Add one of the first nodes and return it. With ``with_kubelet_fields``, first add what a kubelet would add at registration."""
        if with_kubelet_fields:
            index = self._log.node_numbers[name_of(node)] % NODE_COUNT_MAX
            node = complete_node(node, index, KUBELET.node_capacity, KUBELET.version, self._store.steps.kernel.now_ns)
        self._node_history[name_of(node)].append(NodeState(0, node, ready=True))
        self.engine.add_node(node)
        return node

    def _start_changes(self, config: ClusterConfig, trace: Trace, first_nodes: list[Object], faults: Scenario | None) -> None:
        """Start the autoscaler and the faults. Their modules are slow to import."""
        from kubesim.studies.replay.direct.nodes import DirectNodes

        nodes = DirectNodes(config, self._store, self._kubelets, first_nodes)
        nodes.api.nodes.on_write.append(self._record_node)
        nodes.api.nodes.handlers.append(self._scheduler.node_changed)
        if config.autoscaler is not None:
            from kubesim.studies.replay.direct.autoscaling import DirectEnvironment

            self.autoscaler = DirectEnvironment(config, trace, self.pods, self._store, nodes).autoscaler
        if faults is not None:
            from kubesim.studies.replay.direct.faults import DirectTarget

            self._target = DirectTarget(self.pods, self._store, nodes, self.autoscaler)
            self._target.faults.on_begin.append(self._on_fault)
            faults.schedule(self._target.faults)

    @property
    def scheduler(self) -> DirectScheduler:
        """The scheduler that places the trace's Pods."""
        return self._scheduler

    @property
    def faults(self) -> "Injector | None":
        """The injector of the replay's faults, if it has any."""
        return None if self._target is None else self._target.faults

    @property
    def digest(self) -> str:
        """A hash of the times, nodes and states of all attempts, as 32 hexadecimal digits."""
        digest = blake2b("\n".join(self._node_history).encode(), digest_size=16)
        for column_A in self._log.columns():
            digest.update(column_A.astype("<i8"))
        return digest.hexdigest()

    def run(self, until_ns: int | None = None, progress: Callable[[], object] | None = None) -> None:
        """Run until ``until_ns`` after the start of the trace, or to the end if it is None."""
        self._prepare_run(until_ns)
        self._set_horizon(until_ns)
        if until_ns is not None:
            virtual.run(self.kernel, self.origin_ns + until_ns, progress=progress)
        elif not self.is_over:
            virtual.run(self.kernel, self.origin_ns + TIMEOUT_NS, progress=progress, until_idle=True)

    def run_to_stop(self, until_ns: int | None) -> bool:
        """Run until something stops the event loop or ``until_ns`` is reached. Return False if there was nothing to run."""
        self._set_horizon(until_ns)
        return super().run_to_stop(until_ns)

    def _set_horizon(self, until_ns: int | None) -> None:
        """Tell the compiled steps where the run ends. Until then, they may move the clock on without a kernel event."""
        self._store.steps.horizon_ns = self.origin_ns + (TIMEOUT_NS if until_ns is None else until_ns)

    @long_call
    def results(self, warnings: Iterable[object] = ()) -> Results:
        """Return the results of the run so far."""
        return self.tabulation(warnings)()

    def tabulation(self, warnings: Iterable[object] = ()) -> Callable[[], Results]:
        """Return a function that builds the results of the run so far. It does not refer to the player, which can be freed first."""
        trace, attempts, times = self._records()
        fault_log = [entry._replace(time_ns=entry.time_ns - self.origin_ns) for entry in (self.faults.log if self.faults else ())]
        if self.autoscaler is None or self._stall_detector is None:
            notes = [*warnings, *(self._target.warnings if self._target else ())]
            return partial(tabulate_replay, trace, attempts, times, self._node_history, self.now_ns - self.idle_ns, notes, fault_log)
        history = self.autoscaler.history
        notes = [*warnings, *self.autoscaler.warnings, *self._stall_detector.warnings()]
        billed_nodes = history.states_for_billing(self._node_history, self.origin_ns)
        tabulate = partial(tabulate_replay, trace, attempts, times, billed_nodes, self.now_ns, notes, fault_log)
        return lambda: with_scaling(tabulate(), history)

    def _records(self) -> tuple[Trace, Attempts, Times]:
        """Return the trace, and the attempts and times of its Pods."""
        *columns, shared_gpu_A = self._log.columns() if self.done else self._log.columns().copy()
        # ``Attempts`` has the store's columns in the same order, with the list of wait reasons before the last one.
        attempts = Attempts._make((*columns, list(self._scheduler.wait_reasons), shared_gpu_A))
        trace = self.trace
        times = Times.of(self, self.idle_ns)
        if isinstance(trace, ElasticTrace):
            # Jobs that grew have borrowed spare Pods, and a spare Pod serves several jobs in turn. Number its attempts in the order
            # of borrowing, from which ``settle`` makes a trace in which each Pod belongs to one job.
            is_lent_A = attempts.pod_A >= trace.nominal.pod_count
            number_A = np.where(is_lent_A, trace.nominal.pod_count + is_lent_A.cumsum() - 1, attempts.pod_A)
            trace, pod_A, times = trace.settle(number_A, times)
            attempts = attempts._replace(pod_A=pod_A)
        return trace, attempts, times

    def pods_of_node(self, node_name: str) -> list[int]:
        """Return the Pods on a node."""
        return [attempt.pod for attempt in sorted(self._log.on_node(node_name), key=attrgetter("number"))]

    def pod_of(self, info: PodInfo) -> int | None:
        """Return the index in the trace of a Pod that the scheduler has a record of, or None."""
        return self._log.attempt(info.uid).pod

    def is_trace_pod(self, info: PodInfo) -> bool:
        """Return True, because direct mode has no other Pods."""
        return True

    # ---- nodes ---------------------------------------------------------------------------------------------------------------

    def _record_node(self, name: str, node: Object | None) -> None:
        """Add a state to a node's history if the node is new, is deleted (None), or has changed its readiness."""
        states = self._node_history.setdefault(name, [])
        is_ready = node is not None and is_true(node, "Ready")
        if not states or node is None or states[-1].ready != is_ready:
            states.append(NodeState(self.now_ns, node, is_ready))
        self._nodes_changed()

    def node_labels(self, name: str) -> Mapping[str, str]:
        """Return the labels of a node that runs, with those that its kubelet adds."""
        return labels_of(with_node_defaults(self._node_history[name][0].node or {}, index=0))
