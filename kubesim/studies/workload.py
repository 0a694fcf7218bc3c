"""A workload with all its files read, so that it can run anywhere, on any variant of a cluster and any seed."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, NamedTuple

from kubesim.api.files import read_text
from kubesim.api.meta import name_of
from kubesim.cluster.cluster import Cluster, NotConverged
from kubesim.cluster.config import DEFAULT_NODES, ClusterConfig, Duration, configure, duration_ns
from kubesim.cluster.fault_target import ClusterTarget
from kubesim.drive.render import render
from kubesim.faults.scenario import parse_scenario
from kubesim.results import Results
from kubesim.snapshot import Snapshot, read_snapshot
from kubesim.studies import rescheduling, variant
from kubesim.studies.trace_player import TracePlayer, saturating
from kubesim.types import Object
from kubesim.workload import generators, sources
from kubesim.workload.manifests import Manifest
from kubesim.workload.node_pool import price_of
from kubesim.workload.traces import SPAN_NS_MAX, Trace, read_trace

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
    """What every run of a study shares. ``compare`` describes the fields."""

    trace: Trace | None = None
    manifest: Manifest | None = None
    snapshot: Snapshot | None = None
    reschedule: bool = False
    pods: int = 0
    saturate: float | None = None
    faults: tuple[str, str] | None = None  # the text of a FaultScenario, and its file
    until_ns: int | None = None
    warnings: list[str] = field(default_factory=list)

    def __getstate__(self) -> dict[str, Any]:
        """Leave behind what only the checks before the first run need: line numbers, and the dump (each variant has its own)."""
        items = tuple(replace(item, document=None) for item in self.manifest.items) if self.manifest else ()
        return {**vars(self), "snapshot": None, "manifest": self.manifest and replace(self.manifest, items=items)}

    def configure(self, options: Mapping[str, Any]) -> ClusterConfig:
        """Return the configuration that these arguments of ``Cluster`` mean for this workload. Raises ValueError."""
        arguments = {"timeline_entries_max": 0, **(self.snapshot.options if self.snapshot else {}), **options}
        arguments |= self._machines(options.get("nodes")) | variant.scheduler_arguments(options, self.trace, self.warnings.append)
        try:
            config = configure(**arguments)
        except TypeError as error:
            raise ValueError(f"expected arguments of Cluster: {error}") from error
        for node in config.all_nodes:
            price_of(node)
        return variant.for_trace(config) if self.trace else config

    def _machines(self, nodes: Any) -> dict[str, Any]:
        """The arguments of ``Cluster`` that decide its nodes."""
        takes_own = nodes is None or isinstance(nodes, int)
        if (snapshot := self.snapshot) is not None:
            if self.reschedule:
                kept, nodes = (variant.part_of(snapshot.all("nodes"), nodes), 0) if takes_own else ([], nodes)
                snapshot = rescheduling.unbound(snapshot, set(map(name_of, kept)))
            return {"nodes": 0 if nodes is None else nodes, "snapshot": snapshot, "start_ns": snapshot.now_ns}
        if self.trace and self.trace.nodes and takes_own:
            return {"nodes": variant.part_of(self.trace.nodes, nodes)}
        if self.trace and nodes is None:
            raise ValueError("the trace has no nodes; expected --nodes-file FILE or --nodes N (nodes= in Python)")
        return {"nodes": DEFAULT_NODES if nodes is None else nodes}

    def start(self, config: ClusterConfig, seed: int, reference_nodes: Sequence[Object] = ()) -> Run:
        """Build a cluster and give it the workload. Raises ValueError.

        A generated workload is sized for ``reference_nodes``, if given, so that it is the same on different nodes.
        """
        cluster, nodes = Cluster(config=replace(config, seed=seed)), reference_nodes or config.all_nodes
        if self.reschedule:
            rescheduling.release(cluster)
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
    snapshot: Any = None,
    reschedule: bool = False,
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
    if (snapshot and trace is not None) or (reschedule and not snapshot):
        raise ValueError("a trace cannot run on a dump; expected one of them" if snapshot else "reschedule needs a dump")
    if limit is not None and limit < 1:
        raise ValueError(f"limit is {limit}; expected 1 or more")
    if trace is not None:
        trace = trace if isinstance(trace, Trace) else read_trace(trace, warn=workload.warnings.append)
        workload.trace = Trace(trace.nodes, trace.stays[:limit])
    if manifests:
        workload.manifest = sources.load(manifests, render=render, recursive=recursive)
    if snapshot:
        paths = snapshot if isinstance(snapshot, list | tuple) else [snapshot]
        workload.snapshot = snapshot if isinstance(snapshot, Snapshot) else read_snapshot(*paths)
        workload.reschedule = reschedule or not (manifests or pods or faults)
        workload.warnings += [*workload.snapshot.warnings, *([rescheduling.NOTE] if workload.reschedule else [])]
    if faults is not None:
        workload.faults = read_text(faults), str(faults)
    return workload
