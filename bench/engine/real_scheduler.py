"""``python -m bench real-scheduler``: how long kubesim's ``SchedulingEngine`` and the real kube-scheduler take to place the same Pods.

kube-scheduler's figure is its own metric for the scheduling algorithm: the wall time of filters and scores, without binding. Its threads
share the cores with the apiserver, so run this on an idle machine. All Pods exist before it starts.
"""

import json
import os
import re
from contextlib import ExitStack
from random import Random
from statistics import median

import click

from bench import shapes
from bench.cluster.inputs import owned_applications
from bench.cluster.runs import on_engine
from bench.engine.device_claims import claiming_applications
from bench.figures import cpu_seconds, figure, markdown
from bench.peers.control_plane import PATHS, PODS, ControlPlane, missing_binaries
from bench.shapes import Object

# The two lines of kube-scheduler's /metrics that have the total seconds and the number of attempts.
ALGORITHM = re.compile(r"^scheduler_scheduling_algorithm_duration_seconds_(sum|count) (\S+)$", re.MULTILINE)
# The percentageOfNodesToScore for each row of the table. With 0, kube-scheduler chooses it by the size of the cluster.
DEFAULT_PEER = "kube-scheduler, its default share of the nodes"
PERCENTAGES = {"kube-scheduler, all nodes": 100, DEFAULT_PEER: 0}
OURS = "kubesim, all nodes"
ENGINE_ROUNDS = 7


def simulated(nodes: list[Object], objects: list[Object]) -> dict[str, float]:
    """Return the engine's CPU time per Pod, under both keys of ``real``. It includes parsing the Pod, and adding it to its node."""
    # Each round gets a deep copy, as if read from a file, so that the engine gains nothing from dicts that the Pods share.
    runs = [on_engine(nodes, shapes.unshared(objects)) for _ in range(ENGINE_ROUNDS)]
    seconds = median(run["seconds"] / run["pods"] for run in runs)
    return {"algorithm_seconds": seconds, "cpu_seconds": seconds}


def real(nodes: list[Object], objects: list[Object], percentage: int) -> dict[str, float]:
    """Let kube-scheduler bind all Pods. Return its algorithm's wall time per attempt, and its CPU time per Pod once it has started."""
    pod_count = sum(each["kind"] == "Pod" for each in objects)
    with ExitStack() as stack:
        plane = ControlPlane(stack)
        # Pods need this ServiceAccount, and no controller runs that would create it.
        plane.call("POST", "/api/v1/namespaces/default/serviceaccounts", {"metadata": {"name": "default"}})
        for each in nodes + objects:
            plane.call("POST", PATHS[each["kind"]], each)
        read_metrics = plane.start_scheduler(shapes.SCHEDULER_CONFIG | {"percentageOfNodesToScore": percentage})

        def algorithm_totals() -> dict[str, float]:
            return {name: float(value) for name, value in ALGORITHM.findall(read_metrics())}

        # kubesim's time leaves out the reading of the nodes, so the count begins after kube-scheduler's first attempts.
        scheduler_pid = plane.processes[-1].pid
        plane.wait(lambda: algorithm_totals().get("count"))
        early_count = algorithm_totals()["count"]
        early_seconds = cpu_seconds(scheduler_pid)
        if early_count >= pod_count:
            click.echo("These few Pods were placed at once, so kube-scheduler's CPU time includes its start.", err=True)
            early_count = early_seconds = 0

        # Wait until there has been an attempt for each Pod, and then until no Pod is without a node.
        plane.wait(lambda: algorithm_totals().get("count", 0) >= pod_count)
        plane.wait(lambda: not plane.items(f"{PODS}?fieldSelector=spec.nodeName%3D"))
        totals = algorithm_totals()
        return {
            "algorithm_seconds": totals["sum"] / totals["count"],
            "cpu_seconds": (cpu_seconds(scheduler_pid) - early_seconds) / (pod_count - early_count),
        }


def table(results: dict[str, dict[str, float]]) -> str:
    """The microseconds of each scheduler, and their ratio to the engine's."""
    rows = []
    for name, result in results.items():
        ratio = result["algorithm_seconds"] / results[OURS]["algorithm_seconds"]
        algorithm_us = 1e6 * result["algorithm_seconds"]
        cpu_us = 1e6 * result["cpu_seconds"]
        rows.append([name, figure(algorithm_us), figure(ratio), figure(cpu_us)])
    return markdown(("scheduler", "algorithm, µs a Pod", "ratio", "CPU µs a Pod"), rows)


@click.command()
@click.option("--binaries", type=click.Path(exists=True), metavar="DIR", help="Look here, before PATH, for the real control plane.")
@click.option("--nodes", "node_count", type=click.IntRange(60), default=5000, show_default=True)
@click.option("--applications", type=click.IntRange(1), default=500, show_default=True, help="Each is a ReplicaSet of 1 to 8 Pods.")
@click.option("--claims", is_flag=True, help="Each Pod claims GPUs. kube-scheduler then runs only with its default share of the nodes.")
@click.option("--seed", default=1, help="Seed of the inputs.")
@click.option("--json", "as_json", is_flag=True, help="Print the figures as JSON.")
def main(binaries: str | None, node_count: int, applications: int, claims: bool, seed: int, as_json: bool) -> None:
    """Place the Pods of small applications with kubesim and with kube-scheduler.

    Example: python -m bench real-scheduler --binaries k8s/bin
    """
    if binaries:
        os.environ["PATH"] = os.pathsep.join((os.path.abspath(binaries), os.environ["PATH"]))
    if missing := missing_binaries():
        raise click.UsageError(f"needs {', '.join(missing)} on PATH or in --binaries (bench/README.md)")
    nodes = shapes.nodes(node_count, Random(seed))
    objects = claiming_applications(nodes, applications, Random(seed)) if claims else owned_applications(applications, Random(seed))
    results = {OURS: simulated(nodes, objects)}
    for name in [DEFAULT_PEER] if claims else PERCENTAGES:
        click.echo(f"running {name}", err=True)
        results[name] = real(nodes, objects, PERCENTAGES[name])
    click.echo(json.dumps(results, indent=2) if as_json else table(results))
