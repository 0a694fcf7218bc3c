"""A workload with all its files read, so that it can run anywhere, on any variant of a cluster and any seed."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, NamedTuple

from kubesim.api.files import read_text
from kubesim.api.gpus import SHARE_LABEL
from kubesim.cluster.cluster import Cluster, NotConverged
from kubesim.cluster.config import ClusterConfig, Duration, configure, duration_ns
from kubesim.cluster.fault_target import ClusterTarget
from kubesim.drive.render import render
from kubesim.faults.scenario import parse_scenario
from kubesim.results import Results
from kubesim.scheduler.pod_facts import DEFAULT_SCHEDULER_NAME
from kubesim.studies.gpu_devices import GpuDevices
from kubesim.studies.plugins import with_plugins
from kubesim.studies.trace_player import TracePlayer, instant_containers, saturating, with_share_resource
from kubesim.types import Object
from kubesim.workload import generators, sources
from kubesim.workload.manifests import Manifest
from kubesim.workload.node_pool import price_of
from kubesim.workload.traces import SPAN_NS_MAX, Trace, is_trace, read_node_csv, read_trace

TIMEOUT, TRACE_TIMEOUT_NS = "24h", 10 * SPAN_NS_MAX


class Run(NamedTuple):
    """A cluster that has been given its workload."""

    cluster: Cluster
    until_ns: int | None
    player: TracePlayer | None
    warnings: Sequence[str]

    def finish(self, progress: Callable[[], object] | None = None) -> Results:
        """Run to the end and return the results."""
        warnings = list(self.warnings)
        try:
            if self.until_ns is not None:
                self.cluster.run_for(self.until_ns, progress)
            else:
                self.cluster.run_until_converged(TRACE_TIMEOUT_NS if self.player else TIMEOUT, progress)
        except NotConverged as error:
            if not (self.player and self.player.done):
                warnings.append(f"{str(error).splitlines()[0]}; set the length of the run with --until")
        results = self.cluster.results()
        return replace(results, warnings=[*warnings, *results.warnings])


@dataclass
class Workload:
    """What every run of a study shares. ``read_workload`` describes the fields."""

    trace: Trace | None = None
    manifest: Manifest | None = None
    pods: int = 0
    saturate: float | None = None
    faults: tuple[str, str] | None = None  # the text of a FaultScenario, and its file
    until_ns: int | None = None
    warnings: list[str] = field(default_factory=list)

    def __getstate__(self) -> dict[str, Any]:
        """Leave the YAML parser's state behind: line numbers are only needed for the checks before the first run."""
        items = tuple(replace(item, document=None) for item in self.manifest.items) if self.manifest else ()
        return {**vars(self), "manifest": self.manifest and replace(self.manifest, items=items)}

    def configure(self, options: Mapping[str, Any]) -> ClusterConfig:
        """Return the configuration that these arguments of ``Cluster`` mean for this workload. Raises ValueError."""
        try:
            config = configure(**{"timeline_entries_max": 0, **options, "nodes": self._nodes(options.get("nodes"))})
        except TypeError as error:
            raise ValueError(f"expected arguments of Cluster: {error}") from error
        for node in config.nodes:
            price_of(node)
        if self.trace is not None:
            config = _for_trace(config, self.trace)
        scheduler = with_plugins(config.scheduler, config.scheduler_plugins)
        names = [profile.scheduler_name for profile in scheduler.profiles]
        if DEFAULT_SCHEDULER_NAME not in names:  # else Pods that name no scheduler would wait for ever
            default = replace(scheduler.profiles[0], scheduler_name=DEFAULT_SCHEDULER_NAME)
            scheduler = replace(scheduler, profiles=(*scheduler.profiles, default))
        elif len(names) > 1:
            self.warnings.append(f"of the profiles {', '.join(names)}, Pods that name no scheduler use {DEFAULT_SCHEDULER_NAME}")
        return replace(config, scheduler=scheduler)

    def _nodes(self, nodes: Any) -> Any:
        own = self.trace.nodes if self.trace else []
        if nodes is None and self.trace and not own:
            raise ValueError("the trace has no nodes; expected --nodes-file FILE or --nodes N (nodes= in Python)")
        if nodes is None:
            return own or 10
        if isinstance(nodes, int) and own:
            return _spaced(own, nodes)
        is_rows = hasattr(nodes, "to_dict") or (isinstance(nodes, list) and any(isinstance(row, dict) and "cpu" in row for row in nodes))
        return read_node_csv(nodes, self.warnings.append) if is_rows or is_trace(nodes) else nodes

    def start(self, config: ClusterConfig, seed: int, reference_nodes: Sequence[Object] = ()) -> Run:
        """Build a cluster and give it the workload. Raises ValueError.

        A generated workload is sized for ``reference_nodes``, if given, so that it is the same on different nodes.
        """
        cluster, nodes = Cluster(config=replace(config, seed=seed)), reference_nodes or config.nodes
        if self.manifest is not None:
            cluster.apply(self.manifest)
        if self.pods:
            cluster.apply(generators.deployments(self.pods, nodes, cluster.kernel.rng("workload")))
        for fault in parse_scenario(self.faults[0], ClusterTarget(cluster), self.faults[1]) if self.faults else ():
            cluster.faults.schedule(fault)
        player = None
        if self.trace is not None:
            stays = self.trace.stays if self.saturate is None else saturating(self.trace.stays, nodes, self.saturate, seed)
            player = TracePlayer(cluster, stays, stop_when_done=self.until_ns is None)
        return Run(cluster, self.until_ns, player, self.warnings)


def read_workload(
    trace: Any = None,
    manifests: Any = None,
    *,
    pods: int = 0,
    limit: int | None = None,
    saturate: float | None = None,
    faults: str | Path | None = None,
    until: Duration | None = None,
    recursive: bool = False,
) -> Workload:
    """Read the inputs of ``replay`` or ``compare``, which document them. Raises ValueError."""
    workload = Workload(pods=pods, saturate=saturate, until_ns=None if until is None else duration_ns("until", until))
    if trace is None and (limit is not None or saturate is not None):
        raise ValueError("limit and saturate apply to a trace, and there is none")
    if limit is not None and limit < 1:
        raise ValueError(f"limit is {limit}; expected 1 or more")
    if trace is not None:
        trace = trace if isinstance(trace, Trace) else read_trace(trace, warn=workload.warnings.append)
        workload.trace = Trace(trace.nodes, trace.stays[:limit])
    if manifests:
        workload.manifest = sources.load(manifests, render=render, recursive=recursive)
    if faults is not None:
        workload.faults = read_text(faults), str(faults)
    return workload


def _for_trace(config: ClusterConfig, trace: Trace) -> ClusterConfig:
    plugins = config.scheduler_plugins
    has_shares = any(SHARE_LABEL in stay.pod["metadata"].get("labels", ()) for stay in trace.stays)
    if has_shares and not any(issubclass(plugin, GpuDevices) for plugin in plugins):
        plugins = (GpuDevices, *plugins)
    model = config.model or (config.kubelet and config.kubelet.model) or instant_containers()
    return replace(config, nodes=tuple(map(with_share_resource, config.nodes)), scheduler_plugins=plugins, model=model)


def _spaced(nodes: Sequence[Object], count: int) -> list[Object]:
    """``count`` of the nodes, with about the same mix of sizes."""
    if not 1 <= count <= len(nodes):
        raise ValueError(f"nodes is {count}; expected 1 to {len(nodes):,}, a part of the workload's own nodes, or a file of nodes")
    by_size = sorted(range(len(nodes)), key=lambda index: sorted(nodes[index]["status"]["capacity"].items(), reverse=True))
    return [nodes[index] for index in sorted(by_size[(2 * step + 1) * len(nodes) // (2 * count)] for step in range(count))]
