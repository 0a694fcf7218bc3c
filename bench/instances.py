"""The instances of Alibaba's batch tasks, beside a generated trace with a queue: CPU time per Pod, from the file to the metrics."""

import time
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import click
import numpy as np

import kubesim
from bench.figures import figure, markdown

TARGET = 2
QUEUE_PODS, QUEUE_LOAD, MEAN_SECONDS, MEAN_CORES = 10_000, 1.1, 1800, 3
QUEUE_NODES = [{"name": f"pool-{cores}", "count": 8, "cpu": cores, "memory_gib": 4 * cores} for cores in (16, 32, 64, 96)]


def write_queue_trace(path: Path) -> None:
    """Poisson arrivals that overload the nodes, log-normal durations, and requests that rarely repeat."""
    rng, cores = np.random.default_rng(1), sum(pool["count"] * pool["cpu"] for pool in QUEUE_NODES)
    columns = {
        "arrival": rng.exponential(MEAN_CORES * MEAN_SECONDS / (QUEUE_LOAD * cores), QUEUE_PODS).cumsum().round(3),
        "duration": (1 + rng.lognormal(np.log(MEAN_SECONDS) - 0.5, 1, QUEUE_PODS)).round(3),
        "cpu_milli": rng.integers(100, 5900, QUEUE_PODS),
        "memory_mib": rng.integers(256, 16384, QUEUE_PODS),
    }
    kubesim.Table({"name": [f"task-{number}" for number in range(QUEUE_PODS)], **columns}).to_csv(path)


def measure(trace: Path, nodes: Any, **options: Any) -> tuple[int, float, float]:
    """The Pods, the CPU microseconds for each, and the share of them that waited."""
    start = time.process_time()
    results = kubesim.replay(trace, nodes, tie_break="first", **options)
    seconds, metrics = time.process_time() - start, results.metrics
    assert metrics["pods_unscheduled"] == 0 and metrics["makespan_seconds"], metrics
    return metrics["pods"], 1e6 * seconds / metrics["pods"], float((results.pods.array("wait") > 1).mean())


@click.command()
@click.argument("tasks", type=click.Path(exists=True, path_type=Path))
@click.option("--nodes", default=1313, help="Machines of 64 cores; by default as many as Alibaba's cluster had.")
@click.option("--limit", type=int, help="Use only the first Pods.")
def main(tasks: Path, nodes: int, limit: int | None) -> None:
    """Replay both, and check that every Pod runs. TASKS is CloudSimPy's jobs.csv."""
    with TemporaryDirectory() as folder:
        write_queue_trace(path := Path(folder, "queue.csv"))
        queue = min(measure(path, QUEUE_NODES) for _ in range(3))
    batch = measure(tasks, [{"count": nodes, "cpu": 64, "memory": "256Gi"}], limit=limit)
    named = {"queue": queue, "batch tasks": batch}
    rows = [[name, f"{pods:,}", f"{waited:.0%}", figure(cost), figure(cost / queue[1])] for name, (pods, cost, waited) in named.items()]
    click.echo(markdown(("trace", "Pods", "waited", "µs per Pod", f"ratio (at most {TARGET})"), rows))
