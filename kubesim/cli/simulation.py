"""The options and steps that ``run`` and ``explain`` share: build a cluster, apply manifests, run it."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

import click

from kubesim.cli import options as shared
from kubesim.cli.dumps import from_option, open_cluster
from kubesim.cli.errors import Interrupted
from kubesim.cli.progress import Progress
from kubesim.cli.reporting import print_error, print_warnings

if TYPE_CHECKING:
    from kubesim.cluster.cluster import Cluster
    from kubesim.observe.flow import Flow

CONVERGENCE_TIMEOUT = "24h"
simulation_options = shared.option_group(
    from_option(),
    shared.recursive_option,
    click.option("--create-namespaces", is_flag=True, help="Create the namespaces that the manifests use but do not define."),
    shared.cluster_options,
)


@dataclass(frozen=True)
class Simulation:
    """The values of ``simulation_options`` that are not arguments of ``Cluster``. The methods raise ValueError for bad input."""

    recursive: bool
    create_namespaces: bool
    faults: str | None
    until: str | None
    dumps: Sequence[str]

    def start(self, paths: Sequence[str], record: bool, follow: bool = False) -> tuple["Cluster", "Flow | None"]:
        """Build the cluster, apply all manifests as one, and schedule the faults."""
        from kubesim.api.problems import Problem
        from kubesim.drive.render import render
        from kubesim.workload.sources import load, missing_namespaces

        arguments = shared.cluster_arguments()
        cluster = open_cluster(self.dumps, timeline_entries_max=0, record=record, **arguments)
        flow, faults = cluster.follow() if follow else None, self.faults
        manifest = load(*paths, render=render, recursive=self.recursive)
        has_nodes = any(item.object["kind"] == "Node" for item in manifest.items)
        if "nodes" not in arguments and not self.dumps and has_nodes:
            text = f"the manifests' Nodes are added to {len(cluster.config.nodes)} generated ones; pass --nodes 0 to use only yours"
            cluster.warnings.append(Problem("--nodes", text))
        for flag, is_given in (("--recursive", self.recursive), ("--create-namespaces", self.create_namespaces)):
            cluster.warnings += [Problem(flag, "has no effect without a MANIFEST")] if is_given and not paths else []
        namespaces = missing_namespaces(manifest, cluster.objects("namespaces")) if self.create_namespaces else []
        try:
            if faults is not None and not has_nodes:
                cluster.inject_file(faults)
            cluster.apply(namespaces, manifest)
            if faults is not None and has_nodes:  # a fault may name them
                cluster.inject_file(faults)
        finally:  # a skipped folder may be the cause of an error
            print_warnings(cluster.warnings)
        return cluster, flow

    def run(self, cluster: "Cluster") -> None:
        """Run the cluster; say on stderr if it does not converge."""
        from kubesim.cli.convergence import converge
        from kubesim.kernel.time import format_duration, parse_duration

        printed, diagnosis = len(cluster.warnings), ""
        try:
            with Progress(cluster) as progress:
                if self.until is None:
                    diagnosis = converge(cluster, parse_duration(CONVERGENCE_TIMEOUT), progress.update)
                else:
                    cluster.run_for(self.until, progress=progress.update)
        except KeyboardInterrupt:
            passed = format_duration(cluster.kernel.now_ns - cluster.start_ns)
            raise Interrupted(f"interrupted after {passed} of virtual time, {cluster.metrics.running_count} Pods had started") from None
        if self.faults is not None:
            cluster.warnings += cluster.faults.without_effect()
        if diagnosis:
            print_error(diagnosis)
        print_warnings(cluster.warnings[printed:])
