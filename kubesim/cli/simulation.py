"""The options and steps that ``run`` and ``explain`` share: build a cluster, apply manifests, run it."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import click

from kubesim.cli.dumps import from_option, open_cluster
from kubesim.cli.errors import BadInput, Interrupted
from kubesim.cli.progress import Progress
from kubesim.cli.study_options import plugin_option, scheduler_options
from kubesim.cli.text import printable, warn

if TYPE_CHECKING:
    from kubesim.cluster.cluster import Cluster

CONVERGENCE_TIMEOUT = "24h"
DEFAULT_NODES = 10
_OPTIONS = (
    from_option(),
    click.option("-R", "--recursive", is_flag=True, help="Also read the subfolders of a folder."),
    click.option("--create-namespaces", is_flag=True, help="Create the namespaces that the manifests use but do not define."),
    click.option("--nodes", type=int, metavar="N", help=f"Add N nodes of 8 CPUs and 32 GiB.  [default: {DEFAULT_NODES}; 0 with --from]"),
    click.option("--nodes-file", metavar="FILE", help="Read the nodes from a file: Node objects, or {count: N, template: Node}."),
    click.option("--zones", type=int, default=0, metavar="N", help="Spread the nodes that have no zone label over N zones."),
    click.option("--scheduler-config", metavar="FILE", help="Configure the scheduler with a KubeSchedulerConfiguration."),
    plugin_option,
    click.option("--seed", type=int, default=0, show_default=True, metavar="S", help="Random seed; the same seed gives the same run."),
    click.option(
        "--until",
        default="converged",
        show_default=True,
        metavar="converged|DURATION",
        help=f'Run until the cluster is idle (at most {CONVERGENCE_TIMEOUT}), or for a virtual time such as "90s".',
    ),
)


def simulation_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options that are the fields of ``Simulation`` to a command."""
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


@dataclass(frozen=True)
class Simulation:
    """The values of the shared options. The methods raise ValueError for bad input."""

    recursive: bool
    create_namespaces: bool
    nodes: int | None
    nodes_file: str | None
    zones: int
    scheduler_config: str | None
    plugins: Sequence[str]
    seed: int
    until: str
    dumps: Sequence[str]

    def __post_init__(self) -> None:
        from kubesim.cluster.durations import RUN_NS_MAX, YEARS_MAX, duration_ns

        if self.nodes is not None and self.nodes_file is not None:
            raise BadInput("--nodes and --nodes-file are both given; expected one of them")
        if self.nodes is not None and self.nodes < 0:
            raise BadInput(f"--nodes is {self.nodes}; expected 0 or more")
        try:
            if self.until != "converged" and duration_ns("--until", self.until) >= RUN_NS_MAX:
                raise BadInput(f'--until is "{self.until}"; expected less than {YEARS_MAX} years')
        except ValueError:
            raise BadInput(f'--until is "{self.until}"; expected "converged" or a duration such as "90s" or "1h30m"') from None

    def cluster(self, **options: Any) -> "Cluster":
        """Build the cluster; ``options`` are further arguments of ``Cluster``."""
        default = 0 if self.dumps else DEFAULT_NODES
        nodes = self.nodes_file if self.nodes_file is not None else default if self.nodes is None else self.nodes
        options |= scheduler_options(self.scheduler_config, self.plugins)
        return open_cluster(self.dumps, nodes=nodes, seed=self.seed, zones=self.zones, timeline_entries_max=0, **options)

    def apply(self, cluster: "Cluster", paths: Sequence[str], faults: str | None = None) -> None:
        """Apply all manifests as one, and schedule the faults of a scenario file."""
        from kubesim.api.problems import Problem
        from kubesim.drive.render import render
        from kubesim.workload.sources import load, missing_namespaces

        manifest = load(*paths, render=render, recursive=self.recursive)
        has_nodes = any(item.object["kind"] == "Node" for item in manifest.items)
        if self.nodes is None and self.nodes_file is None and not self.dumps and has_nodes:
            text = f"the manifests' Nodes are added to {DEFAULT_NODES} generated ones; pass --nodes 0 to use only yours"
            cluster.warnings.append(Problem("--nodes", text))
        namespaces = missing_namespaces(manifest, cluster.objects("namespaces")) if self.create_namespaces else []
        try:
            if faults is not None and not has_nodes:
                cluster.inject_file(faults)
            cluster.apply(namespaces, manifest)
            if faults is not None and has_nodes:  # a fault may name them
                cluster.inject_file(faults)
        finally:  # a skipped folder may be the cause of an error
            warn(cluster.warnings)

    def run(self, cluster: "Cluster") -> None:
        """Run the cluster; say on stderr if it does not converge."""
        from kubesim.cli.convergence import converge
        from kubesim.kernel.time import format_duration, parse_duration

        printed, diagnosis = len(cluster.warnings), ""
        try:
            with Progress(cluster) as progress:
                if self.until == "converged":
                    diagnosis = converge(cluster, parse_duration(CONVERGENCE_TIMEOUT), progress.update)
                else:
                    cluster.run_for(self.until, progress=progress.update)
        except KeyboardInterrupt:
            passed = format_duration(cluster.kernel.now_ns - cluster.start_ns)
            raise Interrupted(f"interrupted after {passed} of virtual time, {cluster.metrics.running_count} Pods had started") from None
        if diagnosis:
            click.echo(f"kubesim: {printable(diagnosis)}", err=True)
        warn(cluster.warnings[printed:])
