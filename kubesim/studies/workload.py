"""Read the inputs of ``replay`` and ``compare`` once, and start runs from them.

The input is a *trace* (a recorded list of batch jobs), Kubernetes manifests, or a *snapshot* (a dump of a real cluster).
``read_workload`` parses it into a ``Workload``, which can be pickled and sent to a worker process.
``Workload.configure`` builds a cluster configuration for it, and ``Workload.start`` returns a ``Run`` for one configuration and seed.
A trace runs either in *direct mode* (only the scheduler and a clock) or in *cluster mode* (a whole simulated cluster).
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, cast

from kubesim.api.meta import name_of
from kubesim.cluster.config import DEFAULT_NODES, ClusterConfig, Duration, configure, duration_ns
from kubesim.cluster.durations import unit_warning
from kubesim.collector import POSTPONEMENT
from kubesim.kernel.durations import Nanoseconds
from kubesim.kubelet.config import KubeletConfig
from kubesim.results import Results
from kubesim.studies import variant
from kubesim.studies.contents import TIMEOUT, ClusterContents
from kubesim.studies.replay import dispatch
from kubesim.studies.replay.batch.assembly import NodeInterference
from kubesim.studies.replay.decisions import DecisionLoop, Policy
from kubesim.studies.replay.direct.player import DirectPlayer
from kubesim.studies.replay.dispatch import Queues, ReplayConfig
from kubesim.studies.replay.modes import AUTO, CLUSTER, DIRECT, choose_mode, cluster_requirements
from kubesim.studies.replay.player import Player
from kubesim.studies.replay.saturation import saturating_trace
from kubesim.types import Object
from kubesim.workload.node_pool import price_of
from kubesim.workload.node_sources import make_nodes
from kubesim.workload.traces.reading import Trace, read_trace
from kubesim.workload.traces.tables.headers import drop_ignored_column_warnings

if TYPE_CHECKING:  # these import half of all modules, and direct mode needs none of them
    from kubesim.cluster.cluster import Cluster
    from kubesim.snapshot import Snapshot


class Run(NamedTuple):
    """A workload that is ready to run with one configuration and seed."""

    cluster: "Cluster | None"  # None in direct mode
    until_ns: int | None
    player: Player | None  # submits the jobs of the trace; None without a trace
    warnings: Sequence[str]
    mode: str
    mode_reason: str
    policy: Policy | None = None  # a user's function that chooses nodes
    queues: Queues | None = None  # the batch queue and quotas

    @property
    def digest(self) -> str:
        """A hash of the run so far. Equal runs in one mode have equal digests."""
        return self.player.digest if isinstance(self.player, DirectPlayer) else cast("Cluster", self.cluster).digest

    def finish(self, progress: Callable[[], object] | None = None) -> Results:
        """Run to the end and return the results."""
        if self.cluster is None:
            self._run(progress)
            return self.results()
        from kubesim.cluster.cluster import NotConverged

        warnings = []
        try:
            self._run(progress)
        except NotConverged as error:
            warnings.append(f"{str(error).splitlines()[0]}; set the length of the run with --until")
        if "faults" in vars(self.cluster):  # ``cluster.faults`` is created on first use
            warnings += map(str, self.cluster.faults.without_effect())
        return self.results(warnings)

    def results(self, warnings: Sequence[str] = ()) -> Results:
        """Return the results of the run so far."""
        source = self.player or self.cluster
        assert source is not None
        results = source.results()
        engine = self.player.engine if self.player else cast("Cluster", self.cluster).parts.scheduler.engine
        # Add the warnings that the checks of custom scheduler plugins have produced.
        plugins = [plugin for framework in engine.frameworks.values() for plugin in framework.plugins]
        warnings = [*warnings, *dict.fromkeys(plugin.checks.warning for plugin in plugins if plugin.checks and plugin.checks.warning)]
        warnings += self.player.warnings(self.until_ns) if self.player else ()
        # Do not report a trace's column as ignored if the user's function that orders the batch queue has read it.
        earlier = drop_ignored_column_warnings(self.warnings, self.queues.columns.read) if self.queues else self.warnings
        return replace(results, warnings=[*earlier, *warnings, *results.warnings], mode=self.mode, mode_reason=self.mode_reason)

    def _run(self, progress: Callable[[], object] | None) -> None:
        if self.player is not None:
            if self.policy is not None:
                DecisionLoop(self.player, self.until_ns).run_policy(self.policy, progress)
            self.player.run(self.until_ns, progress)
        elif self.cluster is not None and self.until_ns is not None:
            self.cluster.run_for(Nanoseconds(self.until_ns), progress)
        elif self.cluster is not None:
            self.cluster.run_until_converged(TIMEOUT, progress)


@dataclass
class Workload(ClusterContents):
    """The parsed inputs that all runs share. The docstring of ``compare`` describes the fields."""

    trace: Trace | None = None
    snapshot: "Snapshot | None" = None
    reschedule: bool = False  # whether the snapshot's Pods are made pending, and scheduled again
    saturate: float | None = None  # if set, jobs are repeated until they request this percentage of the scarcest resource
    until_ns: int | None = None  # the length of a run; None runs to the end
    mode: str = AUTO

    def __getstate__(self) -> dict[str, Any]:
        """Leave out what a worker process does not need.

        The manifests' source documents are needed only for validation, and each configuration has its own reference to the snapshot.
        """
        items = tuple(replace(item, document=None) for item in self.manifest.items) if self.manifest else ()
        return {**vars(self), "snapshot": None, "manifest": self.manifest and replace(self.manifest, items=items)}

    @POSTPONEMENT.during_call()  # postpones the slow passes of Python's garbage collector
    def configure(self, options: Mapping[str, Any]) -> ClusterConfig:
        """Return the configuration for running this workload with these ``Cluster`` and replay options. Raises ValueError if invalid."""
        replay_options = {name: options[name] for name in dispatch.OPTIONS if name in options}
        if replay_options and self.trace is None:
            raise ValueError(f"{' and '.join(replay_options)} can only be used with a trace, and there is none")
        arguments = {"timeline_entries_max": 0, **(self.snapshot.arguments if self.snapshot else {})}
        arguments |= {name: value for name, value in options.items() if name not in replay_options}
        arguments |= self._node_arguments(options.get("nodes"), options.get("pools") is not None)
        arguments |= variant.scheduler_arguments(options, self.trace, self.warnings.append)
        if self.snapshot:
            from kubesim.cluster.copies import lost_option_warnings

            self.warnings += lost_option_warnings(self.snapshot, options)
        try:
            config = configure(**arguments)
        except TypeError as error:
            raise ValueError(f"expected arguments of Cluster: {error}") from error
        for node in config.all_nodes:
            price_of(node)  # raises ValueError for an invalid price annotation
        config = variant.for_trace(config, self.trace, options.get("overcommit", 1)) if self.trace else config
        return ReplayConfig.of(config, options) if replay_options else config

    def _node_arguments(self, nodes: Any, has_pools: bool) -> dict[str, Any]:
        """Return the ``Cluster`` arguments that determine the nodes.

        If the trace or snapshot supplies nodes, ``nodes=None`` selects all of them, and a number selects that many.
        """
        uses_input_nodes = nodes is None or isinstance(nodes, int)
        if (snapshot := self.snapshot) is not None:
            if self.reschedule:
                from kubesim.studies import rescheduling

                kept: list[Object] = []
                if uses_input_nodes:
                    kept = variant.node_subset(snapshot.all("nodes"), nodes)
                    nodes = 0
                snapshot = rescheduling.with_pods_pending(snapshot, set(map(name_of, kept)))
            return {"nodes": 0 if nodes is None else nodes, "snapshot": snapshot, "start_ns": snapshot.now_ns}
        if has_pools and (nodes is None or (uses_input_nodes and not nodes)):  # the node pools define the initial nodes
            return {"nodes": 0}
        if self.trace and self.trace.nodes and uses_input_nodes:
            return {"nodes": variant.node_subset(self.trace.nodes, nodes)}
        if self.trace and nodes is None:
            raise ValueError("the trace has no nodes; expected --nodes-file FILE or --nodes N (nodes= in Python)")
        if nodes is None:
            self.warn_of_default_nodes(DEFAULT_NODES)
        return {"nodes": DEFAULT_NODES if nodes is None else nodes}

    def cluster_requirement(self, config: ClusterConfig) -> str:
        """Return the first feature of this workload or of ``config`` that requires cluster mode, or "" if none does."""
        if self.trace is None:
            return "a workload that is no trace"
        needs = {"manifests": self.manifest, "generated Deployments": self.pods, "faults": self.faults}
        return next((need for need, given in needs.items() if given), "") or next(cluster_requirements(config, self.trace), "")

    def start(self, config: ClusterConfig, seed: int, reference_nodes: Sequence[Object] = (), *, mode: str = "", need: str = "") -> Run:
        """Prepare a run. Raises ValueError.

        A generated workload is sized for ``reference_nodes``, if given, so that it is the same on different nodes. ``mode`` overrides
        ``self.mode``. ``need`` names a feature for which the caller requires cluster mode.
        """
        run = self._start(config, seed, reference_nodes, mode, need)
        if run.player is None or not isinstance(config, ReplayConfig):
            return run
        interference = NodeInterference(has_faults=self.faults is not None, has_other_pods=self.manifest is not None or bool(self.pods))
        queues = config.attach_queues(run.player, interference)
        return run._replace(warnings=[*run.warnings, *(queues.warnings if queues else ())], policy=config.policy, queues=queues)

    def _start(self, config: ClusterConfig, seed: int, reference_nodes: Sequence[Object], mode: str, need: str) -> Run:
        mode, reason = choose_mode(mode or self.mode, need or self.cluster_requirement(config))
        nodes = reference_nodes or config.all_nodes
        config = replace(config, seed=seed)
        trace = self.trace
        if trace is not None and self.saturate is not None:
            trace = saturating_trace(trace, nodes, self.saturate, seed)
        if trace is not None and mode == DIRECT:
            warnings = [*self.warnings, *map(str, config.all_warnings())]
            return Run(None, self.until_ns, DirectPlayer(config, trace), warnings, mode, reason)
        return self._start_cluster(config, trace, nodes, reason)

    def _start_cluster(self, config: ClusterConfig, trace: Trace | None, nodes: Sequence[Object], reason: str) -> Run:
        from kubesim.cluster.cluster import Cluster
        from kubesim.studies import rescheduling
        from kubesim.studies.replay.trace_player import ClusterPlayer

        if not self.cluster_requirement(config):
            # This is a plain trace, whose Pods all use one image. Reporting it in each Node's status would only slow down the run.
            config = replace(config, kubelet=KubeletConfig(report_images=False))
        cluster = Cluster(config=config)
        if self.reschedule:
            rescheduling.release(cluster)  # removes the scheduling gates that ``rescheduling.with_pods_pending`` added
        self.apply(cluster, nodes)
        return Run(cluster, self.until_ns, None if trace is None else ClusterPlayer(cluster, trace), self.warnings, CLUSTER, reason)


def read_workload(
    trace: Any = None,
    manifests: Any = None,
    snapshot: Any = None,
    reschedule: bool = False,
    *,
    pods: int = 0,
    limit: int | None = None,
    saturate: float | None = None,
    faults: str | Path | None = None,
    demand: Any = None,
    until: Duration | None = None,
    recursive: bool = False,
    create_namespaces: bool = False,
    mode: str = AUTO,
    nodes: Any = None,
    **trace_options: Any,
) -> Workload:
    """Read the inputs of ``replay`` or ``compare``, which document them. Raises ValueError.

    ``nodes`` are those that a trace is to run on, and ``trace_options`` has further arguments of ``read_trace``.
    """
    if trace is None and (limit is not None or saturate is not None):
        raise ValueError("limit and saturate apply to a trace, and there is none")
    if (snapshot and trace is not None) or (reschedule and not snapshot):
        raise ValueError("a trace cannot run on a dump; expected one of them" if snapshot else "reschedule needs a dump")
    if limit is not None and limit < 1:
        raise ValueError(f"limit is {limit}; expected 1 or more")
    workload = Workload.read(manifests, pods, faults, recursive, create_namespaces)
    workload.saturate = saturate
    workload.mode = mode
    workload.until_ns = None if until is None else duration_ns("until", until)
    if trace is not None and demand is not None:
        raise ValueError("demand applies to manifests or a dump; expected no trace beside it")
    demand_end_ns = workload.read_demand(demand)
    workload.until_ns = demand_end_ns if until is None else workload.until_ns
    if until is not None and (problem := unit_warning("until", until)):
        workload.warnings.append(str(problem))
    if trace is not None:
        # The nodes are built only if the trace's format needs their size.
        target = nodes if nodes is None or isinstance(nodes, int) else cache(partial(make_nodes, nodes, lambda _: None))
        needs_times = saturate is None or trace_options.get("window") is not None
        workload.trace = read_trace(
            trace, warn=workload.warnings.append, limit=limit, target=target, needs_times=needs_times, **trace_options
        )
    else:
        non_default = [name for name, value in trace_options.items() if value and (name, value) != ("load", 1)]
        if non_default:
            raise ValueError(f"{non_default[0]} applies to a trace, and there is none")
    if snapshot:
        from kubesim.snapshot import Snapshot, read_snapshot
        from kubesim.studies import rescheduling

        paths = snapshot if isinstance(snapshot, list | tuple) else [snapshot]
        workload.snapshot = snapshot if isinstance(snapshot, Snapshot) else read_snapshot(*paths)
        # A snapshot without any other input is always rescheduled.
        workload.reschedule = reschedule or not (manifests or pods or faults or workload.demand)
        workload.warnings += [*workload.snapshot.warnings, *([rescheduling.NOTE] if workload.reschedule else [])]
    return workload
