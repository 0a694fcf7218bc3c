"""A workload with all its files read, so that it can run anywhere, on any variant of a cluster and any seed."""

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
from kubesim.studies.contents import TIMEOUT, Contents
from kubesim.studies.replay import dispatch
from kubesim.studies.replay.batch.assembly import Surroundings
from kubesim.studies.replay.decisions import Decisions, Policy
from kubesim.studies.replay.direct.player import DirectPlayer
from kubesim.studies.replay.dispatch import Queues, ReplayConfig
from kubesim.studies.replay.modes import AUTO, CLUSTER, DIRECT, choose_mode, cluster_needs
from kubesim.studies.replay.player import Player
from kubesim.studies.replay.saturation import saturating
from kubesim.types import Object
from kubesim.workload.node_pool import price_of
from kubesim.workload.node_sources import make_nodes
from kubesim.workload.traces.reading import Trace, read_trace
from kubesim.workload.traces.tables.headers import without_columns

if TYPE_CHECKING:  # clusters and dumps are half of all modules, and a direct replay imports none of them
    from kubesim.cluster.cluster import Cluster
    from kubesim.snapshot import Snapshot


class Run(NamedTuple):
    """A workload that is ready to run. It has a ``cluster`` unless the mode is direct, and a ``player`` if there is a trace."""

    cluster: "Cluster | None"
    until_ns: int | None
    player: Player | None
    warnings: Sequence[str]
    mode: str
    mode_reason: str
    policy: Policy | None = None
    queues: Queues | None = None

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
        if "faults" in vars(self.cluster):
            warnings += map(str, self.cluster.faults.without_effect())
        return self.results(warnings)

    def results(self, warnings: Sequence[str] = ()) -> Results:
        """Return the run so far."""
        source = self.player or self.cluster
        assert source is not None
        results = source.results()
        engine = self.player.engine if self.player else cast("Cluster", self.cluster).parts.scheduler.engine
        plugins = [plugin for framework in engine.frameworks.values() for plugin in framework.plugins]
        warnings = [*warnings, *dict.fromkeys(plugin.checks.warning for plugin in plugins if plugin.checks and plugin.checks.warning)]
        warnings += self.player.warnings(self.until_ns) if self.player else ()
        earlier = without_columns(self.warnings, self.queues.columns.read) if self.queues else self.warnings
        return replace(results, warnings=[*earlier, *warnings, *results.warnings], mode=self.mode, mode_reason=self.mode_reason)

    def _run(self, progress: Callable[[], object] | None) -> None:
        if self.player is not None:
            if self.policy is not None:
                Decisions(self.player, self.until_ns).follow(self.policy, progress)
            self.player.run(self.until_ns, progress)
        elif self.cluster is not None and self.until_ns is not None:
            self.cluster.run_for(Nanoseconds(self.until_ns), progress)
        elif self.cluster is not None:
            self.cluster.run_until_converged(TIMEOUT, progress)


@dataclass
class Workload(Contents):
    """What every run of a study shares. ``compare`` describes the fields."""

    trace: Trace | None = None
    snapshot: "Snapshot | None" = None
    reschedule: bool = False
    saturate: float | None = None
    until_ns: int | None = None
    mode: str = AUTO

    def __getstate__(self) -> dict[str, Any]:
        """Leave behind what only the checks before the first run need: line numbers, and the dump (each variant has its own)."""
        items = tuple(replace(item, document=None) for item in self.manifest.items) if self.manifest else ()
        return {**vars(self), "snapshot": None, "manifest": self.manifest and replace(self.manifest, items=items)}

    @POSTPONEMENT.during_call()
    def configure(self, options: Mapping[str, Any]) -> ClusterConfig:
        """Return the configuration that these arguments of ``Cluster`` mean for this workload. Raises ValueError."""
        own = {name: options[name] for name in dispatch.OPTIONS if name in options}
        if own and self.trace is None:
            raise ValueError(f"{' and '.join(own)} can only be used with a trace, and there is none")
        arguments = {"timeline_entries_max": 0, **(self.snapshot.arguments if self.snapshot else {})}
        arguments |= {name: value for name, value in options.items() if name not in own}
        arguments |= self._machines(options.get("nodes"), options.get("pools") is not None)
        arguments |= variant.scheduler_arguments(options, self.trace, self.warnings.append)
        if self.snapshot:
            from kubesim.cluster.copies import lost_option_warnings

            self.warnings += lost_option_warnings(self.snapshot, options)
        try:
            config = configure(**arguments)
        except TypeError as error:
            raise ValueError(f"expected arguments of Cluster: {error}") from error
        for node in config.all_nodes:
            price_of(node)
        config = variant.for_trace(config, self.trace, options.get("overcommit", 1)) if self.trace else config
        return ReplayConfig.of(config, options) if own else config

    def _machines(self, nodes: Any, has_pools: bool) -> dict[str, Any]:
        """The arguments of ``Cluster`` that decide its nodes."""
        takes_own = nodes is None or isinstance(nodes, int)
        if (snapshot := self.snapshot) is not None:
            if self.reschedule:
                from kubesim.studies import rescheduling

                kept, nodes = (variant.part_of(snapshot.all("nodes"), nodes), 0) if takes_own else ([], nodes)
                snapshot = rescheduling.unbound(snapshot, set(map(name_of, kept)))
            return {"nodes": 0 if nodes is None else nodes, "snapshot": snapshot, "start_ns": snapshot.now_ns}
        if has_pools and (nodes is None or (takes_own and not nodes)):  # the pools say which nodes there are at first
            return {"nodes": 0}
        if self.trace and self.trace.nodes and takes_own:
            return {"nodes": variant.part_of(self.trace.nodes, nodes)}
        if self.trace and nodes is None:
            raise ValueError("the trace has no nodes; expected --nodes-file FILE or --nodes N (nodes= in Python)")
        if nodes is None:
            self.warn_of_default_nodes(DEFAULT_NODES)
        return {"nodes": DEFAULT_NODES if nodes is None else nodes}

    def cluster_need(self, config: ClusterConfig) -> str:
        """Return the first part of this workload or the configuration that needs a cluster, or ""."""
        if self.trace is None:
            return "a workload that is no trace"
        needs = {"manifests": self.manifest, "generated Deployments": self.pods, "faults": self.faults}
        return next((need for need, given in needs.items() if given), "") or next(cluster_needs(config, self.trace), "")

    def start(self, config: ClusterConfig, seed: int, reference_nodes: Sequence[Object] = (), *, mode: str = "", need: str = "") -> Run:
        """Prepare a run. Raises ValueError.

        A generated workload is sized for ``reference_nodes``, if given, so that it is the same on different nodes. ``mode`` replaces the
        workload's, and ``need`` is what the caller needs a cluster for.
        """
        run = self._start(config, seed, reference_nodes, mode, need)
        if run.player is None or not isinstance(config, ReplayConfig):
            return run
        others = Surroundings(has_faults=self.faults is not None, has_other_pods=self.manifest is not None or bool(self.pods))
        queues = config.attach_queues(run.player, others)
        return run._replace(warnings=[*run.warnings, *(queues.warnings if queues else ())], policy=config.policy, queues=queues)

    def _start(self, config: ClusterConfig, seed: int, reference_nodes: Sequence[Object], mode: str, need: str) -> Run:
        mode, reason = choose_mode(mode or self.mode, need or self.cluster_need(config))
        config, nodes, trace = replace(config, seed=seed), reference_nodes or config.all_nodes, self.trace
        if trace is not None and self.saturate is not None:
            trace = saturating(trace, nodes, self.saturate, seed)
        if trace is not None and mode == DIRECT:
            warnings = [*self.warnings, *map(str, config.all_warnings())]
            return Run(None, self.until_ns, DirectPlayer(config, trace), warnings, mode, reason)
        return self._start_cluster(config, trace, nodes, reason)

    def _start_cluster(self, config: ClusterConfig, trace: Trace | None, nodes: Sequence[Object], reason: str) -> Run:
        from kubesim.cluster.cluster import Cluster
        from kubesim.studies import rescheduling
        from kubesim.studies.replay.trace_player import ClusterPlayer

        if not self.cluster_need(config):  # a report of the trace's one image could only prolong the run
            config = replace(config, kubelet=KubeletConfig(report_images=False))
        cluster = Cluster(config=config)
        if self.reschedule:
            rescheduling.release(cluster)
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
    **reading: Any,
) -> Workload:
    """Read the inputs of ``replay`` or ``compare``, which document them. Raises ValueError.

    ``nodes`` are those that a trace is to run on, and ``reading`` has further arguments of ``read_trace``.
    """
    if trace is None and (limit is not None or saturate is not None):
        raise ValueError("limit and saturate apply to a trace, and there is none")
    if (snapshot and trace is not None) or (reschedule and not snapshot):
        raise ValueError("a trace cannot run on a dump; expected one of them" if snapshot else "reschedule needs a dump")
    if limit is not None and limit < 1:
        raise ValueError(f"limit is {limit}; expected 1 or more")
    workload = Workload.read(manifests, pods, faults, recursive, create_namespaces)
    workload.saturate, workload.mode, workload.until_ns = saturate, mode, None if until is None else duration_ns("until", until)
    if trace is not None and demand is not None:
        raise ValueError("demand applies to manifests or a dump; expected no trace beside it")
    demand_end_ns = workload.read_demand(demand)
    workload.until_ns = demand_end_ns if until is None else workload.until_ns
    if until is not None and (problem := unit_warning("until", until)):
        workload.warnings.append(str(problem))
    if trace is not None:
        target = nodes if nodes is None or isinstance(nodes, int) else cache(partial(make_nodes, nodes, lambda _: None))
        needs_times = saturate is None or reading.get("window") is not None
        workload.trace = read_trace(trace, warn=workload.warnings.append, limit=limit, target=target, needs_times=needs_times, **reading)
    elif given := [name for name, value in reading.items() if value and (name, value) != ("load", 1)]:
        raise ValueError(f"{given[0]} applies to a trace, and there is none")
    if snapshot:
        from kubesim.snapshot import Snapshot, read_snapshot
        from kubesim.studies import rescheduling

        paths = snapshot if isinstance(snapshot, list | tuple) else [snapshot]
        workload.snapshot = snapshot if isinstance(snapshot, Snapshot) else read_snapshot(*paths)
        workload.reschedule = reschedule or not (manifests or pods or faults or workload.demand)
        workload.warnings += [*workload.snapshot.warnings, *([rescheduling.NOTE] if workload.reschedule else [])]
    return workload
