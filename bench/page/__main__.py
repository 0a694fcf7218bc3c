"""``python -m bench page``: measure every figure of docs/performance.md in one run, and print the tables.

Each ``*_rows`` function makes one table. A row has a workload and kubesim's time. Most also have the time of a *peer*, which is what a
user would run otherwise: the real control plane, etcd, another store, or a hand-written "plain loop". ``scale`` multiplies the sizes of
the large workloads. A ratio is the median of at least three rounds, in which kubesim and its peer take turns.

The measurements come from the other benchmarks of this folder, which also check that the work was done.
"""

import json
import os
import platform
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from random import Random

import click

import kubesim
from bench import shapes
from bench.__main__ import median_runs, run_in_child
from bench.cluster import selected_reads
from bench.cluster.inputs import owned_applications
from bench.cluster.workloads import WORKLOADS
from bench.engine import (
    cancelling,
    device_claims,
    episodes,
    failures,
    fair_share,
    large_replay,
    philly,
    plugins,
    racks,
    real_scheduler,
    replay,
    scores,
    studies,
    submissions,
)
from bench.etcd import etcd_puts, job_queue, quorum, store
from bench.figures import figure, markdown
from bench.peers.control_plane import missing_binaries
from bench.rounds import Seconds, alternate, median_round, ratio_text
from bench.shapes import Object
from kubesim.studies.replay.synthetic import generate_trace

Row = list[str]
HEAD = ("Workload", "kubesim", "Peer", "Peer's time", "Ratio (range)")
SEED = 1
ROUNDS = 3
SHORT_ROUNDS = 7  # for work of under a second


def duration(seconds: float) -> str:
    """Return a time in the largest unit in which it is at least 1."""
    if seconds >= 1:
        return f"{figure(seconds)} s"
    if seconds >= 1e-3:
        return f"{figure(seconds * 1e3)} ms"
    return f"{figure(seconds * 1e6)} µs"


def alone(workload: str, seconds: float) -> Row:
    """Return the row of a workload that has no peer."""
    return [workload, duration(seconds), "", "", ""]


def compared(workload: str, ours: Seconds, peer: str, theirs: Seconds) -> Row:
    """Return a row whose ratio is above 1 if kubesim is faster. Its times are those of one round, so their quotient is the ratio."""
    our_seconds, their_seconds = median_round(ours, theirs)
    return [workload, duration(our_seconds), peer, duration(their_seconds), ratio_text(ours, theirs)]


def beside_real(workload: str, name: str, scale: float, repetitions: int = 1) -> Row:
    """Return a row that compares the real control plane with kubesim on the same work.

    ``workload`` is the row's label, and ``name`` the real run's key in ``WORKLOADS``. If a run repeats the work, ``repetitions``
    divides both times.
    """

    def measure(key: str) -> float:
        click.echo(f"running {key}", err=True)
        return run_in_child(sys.executable, key, SEED, scale)["seconds"] / repetitions

    simulated = WORKLOADS[name].reference
    seconds = alternate({key: partial(measure, key) for key in (simulated, name)}, ROUNDS)
    return compared(workload, seconds[simulated], "Real control plane", seconds[name])


def three_control_planes_row(scale: float) -> Row:
    """Return the row of a rollout on three control planes. Its label has the cost as a multiple of one control plane's."""

    def measure(key: str) -> float:
        return run_in_child(sys.executable, key, SEED, scale)["seconds"]

    seconds = alternate({key: partial(measure, key) for key in ("simulated-rollout", "ha-rollout")}, ROUNDS)
    on_one, on_three = median_round(seconds["simulated-rollout"], seconds["ha-rollout"])
    count = round(WORKLOADS["ha-rollout"].count * scale)
    return alone(f"{count} applications rolled out on three control planes, at {on_three / on_one:.1f} times the cost of one", on_three)


def scheduling_rows(scale: float) -> Iterator[Row]:
    """Measure the whole cluster, and then the scheduler alone."""
    yield beside_real("500 applications with Services, started and rolled out on 500 nodes", "real-rollout", scale)
    for workload, name, rounds in (
        ("2,000 applications", "cluster-apps", ROUNDS),
        ("Deployments of 100 replicas", "cluster-uniform", ROUNDS),
        ("The largest cluster", "65000-nodes", 1),
    ):
        result = median_runs([name], baseline="", rounds=rounds, seed=SEED, scale=scale)[name]
        megabytes = figure(result["peak_memory_bytes"] / 1e6)
        yield alone(f"{workload}: {result['pods']:,} Pods on {result['nodes']:,} nodes, in {megabytes} MB", result["seconds"])

    nodes = shapes.nodes(round(5000 * scale), Random(SEED))
    clocks = {"cpu_seconds": "CPU time", "algorithm_seconds": "wall time of its algorithm"}
    objects = owned_applications(round(500 * scale), Random(SEED))
    yield from beside_real_scheduler("The scheduler alone: one Pod on 5,000 nodes", nodes, objects, clocks)
    nodes = nodes[:500]
    objects = device_claims.claiming_applications(nodes, round(40 * scale), Random(SEED))
    yield from beside_real_scheduler("The scheduler alone: one Pod with a claim on 500 nodes", nodes, objects, {"cpu_seconds": "CPU time"})

    for workload, with_plugin, loop, in_loop in plugins.measure(SHORT_ROUNDS):
        yield compared(workload, with_plugin, loop, in_loop)


def beside_real_scheduler(workload: str, nodes: list[Object], objects: list[Object], clocks: dict[str, str]) -> Iterator[Row]:
    """Measure the engine and kube-scheduler, and yield a row for each of the latter's clocks."""
    peer = real_scheduler.DEFAULT_PEER
    in_kubesim = partial(real_scheduler.simulated, nodes, objects)
    in_peer = partial(real_scheduler.real, nodes, objects, real_scheduler.PERCENTAGES[peer])
    runs = alternate({"kubesim": in_kubesim, peer: in_peer}, ROUNDS)
    ours = [run["cpu_seconds"] for run in runs["kubesim"]]
    for key, clock in clocks.items():
        yield compared(workload, ours, f"{peer}: {clock}", [run[key] for run in runs[peer]])


def score_rows(scale: float) -> Iterator[Row]:
    """Measure a replay with a user's score."""
    for measured in scores.measure(SHORT_ROUNDS, min(scale, 1)):
        yield compared(*measured)


def testing_rows(scale: float) -> Iterator[Row]:
    """Measure what a test suite pays for its clusters."""
    yield beside_real("A first test with one Deployment, in a new process", "real-new", scale)
    test_count = round(WORKLOADS["real-reused"].count * scale)
    yield beside_real("Each later test", "real-reused", scale, repetitions=test_count)
    yield beside_real("1,800 writes of Deployments over HTTPS, without controllers", "real-writes", scale)
    yield three_control_planes_row(scale / 5)
    _, seconds = replay.timed(partial(quorum.failures, skips=True), SHORT_ROUNDS)
    yield alone("Three control plane nodes lose a host and then a node, in 8 virtual minutes", seconds)


def engine_rows(scale: float, openb: Path, philly_trace: Path | None) -> Iterator[Row]:
    """Measure short episodes, a vector environment and whole traces.

    An *episode* is one short replay, as in reinforcement learning. ``openb`` is the folder of Alibaba's public trace of GPU Pods,
    and ``philly_trace`` the file of Microsoft's.
    """
    for job_count, node_count in ((100, 20), (1000, 20), (1000, 500)):
        seconds = episodes.episode_seconds(node_count, job_count, SHORT_ROUNDS)  # by implementation
        fastest_loop = episodes.fastest_loop(seconds)
        workload = f"An episode of {job_count:,} jobs on {node_count} nodes"
        yield compared(workload, seconds["`replay`"], "Plain loop", fastest_loop)
        if "numba" in seconds:
            yield compared(workload, seconds["`replay`"], "Loop compiled by numba", seconds["numba"])
    # This row uses the measurements of the last size above.
    workload = "1,000 jobs on 500 nodes, with a `policy` in Python"
    yield compared(workload, seconds["With a `policy`"], "Plain loop with that policy", seconds["numpy"])
    seconds = episodes.episode_seconds(500, 1000, SHORT_ROUNDS, "default scores")
    workload = "1,000 jobs on 500 nodes, with the default scores"
    yield compared(workload, seconds["`replay`"], "Plain loop", episodes.fastest_loop(seconds))
    if "numba" in seconds:
        yield compared(workload, seconds["`replay`"], "Loop compiled by numba", seconds["numba"])
    seconds = episodes.fifo_seconds(1000, SHORT_ROUNDS)
    yield compared("1,000 jobs that wait for 20 nodes, with `fifo`", seconds["`replay`"], "Plain loop", episodes.fastest_loop(seconds))
    seconds = episodes.backfill_seconds(300, 8000, SHORT_ROUNDS)
    yield compared("8,000 jobs that fill 300 nodes, with `backfill`", seconds["`replay`"], "Plain loop", episodes.fastest_loop(seconds))
    for measured in fair_share.measure(scale, SHORT_ROUNDS):
        yield compared(*measured)
    yield compared(*submissions.measure(scale, SHORT_ROUNDS))
    for measured in cancelling.measure(round(cancelling.REQUEST_COUNT * scale), SHORT_ROUNDS):
        yield compared(*measured)
    for measured in racks.measure(round(racks.JOB_COUNT * scale), racks.RACK_COUNT, SHORT_ROUNDS):
        yield compared(*measured)

    # "sync" is Gymnasium's wrapper around single environments, and "vector_entry_point" is kubesim's own vector environment.
    seconds = episodes.decision_seconds(env_count=64, job_count=100, rounds=SHORT_ROUNDS)
    for peer, mode in (("Plain environment in numpy", "plain"), ("`SyncVectorEnv`", "sync")):
        yield compared("One decision among 64 environments of 100 jobs", seconds["vector_entry_point"], peer, seconds[mode])

    yield compared(*failures.measure(scale, ROUNDS))

    ours, theirs = replay.openb_seconds(openb, SHORT_ROUNDS)
    yield compared("The openb trace, with shared GPUs", ours, "First fit in a plain loop", theirs)

    if philly_trace is not None:
        ours, theirs = philly.measure(philly_trace, ROUNDS)
        yield compared(philly.WORKLOAD, ours, "Plain loop", theirs)

    for case, workload in large_replay.WORKLOADS.items():
        times = large_replay.measure(case, round(large_replay.NODE_COUNT * scale), round(large_replay.JOB_COUNT * scale), ROUNDS)
        yield compared(workload, times.ours, times.peer, times.theirs)

    results, ours = replay.timed(lambda: kubesim.replay(generate_trace(round(1e6 * scale))), ROUNDS)
    assert not results.metrics["pods_unscheduled"]
    yield alone("A million generated Pods with a queue, on 500 nodes", ours)


def study_rows(scale: float) -> Iterator[Row]:
    """Measure studies, and lists and watches with a selector."""
    for module in (studies, selected_reads):
        for measured in module.measure(scale, SHORT_ROUNDS):
            yield compared(*measured)


def etcd_rows(scale: float) -> Iterator[Row]:
    """Measure the store, the simulated quorum and the server."""
    by_operation = store.store_seconds(round(store.KEY_COUNT * scale), SHORT_ROUNDS)
    for operation, by_store in by_operation.items():
        for peer in store.PEERS:
            yield compared(f"`Store`: {operation}", by_store[store.OURS], peer, by_store[peer])
    our_jobs, their_jobs = job_queue.queue_seconds(round(job_queue.JOB_COUNT * scale), SHORT_ROUNDS)
    yield compared("`Store`: add a job and take the oldest", our_jobs, job_queue.PEER, their_jobs)
    _, seconds = replay.timed(partial(quorum.puts, skips=True), SHORT_ROUNDS)
    yield alone("A simulated quorum of three members: put", seconds / quorum.PUTS)

    # A Go client sends each kind of write to both servers, which sync their logs to disk.
    etcd_puts.build_client()
    for write, flags in etcd_puts.WRITES.items():
        with etcd_puts.serving(etcd_puts.KUBESIM, is_synced=True) as own, etcd_puts.serving(["etcd"], is_synced=True) as real:
            ours, theirs = etcd_puts.compare([own, real], [*flags, "-callers=64"], etcd_puts.WRITES_PER_ROUND, ROUNDS)
        yield compared(f"`kubesim etcd`: {write}", [run.cpu_us / 1e6 for run in ours], "etcd", [run.cpu_us / 1e6 for run in theirs])
        our_latencies = [run.p99_ms / 1e3 for run in ours]
        their_latencies = [run.p99_ms / 1e3 for run in theirs]
        yield compared(f"`kubesim etcd`: {write}, 99th percentile of wall time", our_latencies, "etcd", their_latencies)


def conditions() -> str:
    """Return the versions, the machine and its load."""
    models = re.findall(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text(encoding="utf-8"))
    processor = models[0] if models else platform.machine()
    peers = [subprocess.check_output([name, "--version"], text=True).splitlines()[0] for name in ("kube-apiserver", "etcd")]
    machine = f"{os.cpu_count()} cores of {processor}, load {os.getloadavg()[0]:.2f}"
    return "; ".join([f"kubesim {kubesim.__version__}", f"Python {platform.python_version()}", *peers, machine])


@click.command()
@click.argument("names", nargs=-1, type=click.Choice(["scheduling", "scores", "testing", "engine", "studies", "etcd"]))
@click.option("--binaries", type=click.Path(exists=True), metavar="DIR", help="Look here, before PATH, for the real control plane.")
@click.option("--openb", required=True, type=click.Path(exists=True, path_type=Path), help="The folder of the openb trace.")
@click.option("--philly", "philly_trace", type=click.Path(exists=True, path_type=Path), help="The Philly trace, whose row needs it.")
@click.option("--scale", type=click.FloatRange(0.02), default=1.0, help="Shrink the large workloads, to try the set-up.")
@click.option("--json", "as_json", is_flag=True, help="Print a line of JSON for each table.")
def main(names: tuple[str, ...], binaries: str | None, openb: Path, philly_trace: Path | None, scale: float, as_json: bool) -> None:
    """Measure the named tables, or all six. It needs Go, and an idle machine.

    Example: python -m bench page --binaries k8s/bin --openb traces/openb --philly traces/trace_job_Philly_SLO.csv
    """
    if binaries:
        os.environ["PATH"] = os.pathsep.join((os.path.abspath(binaries), os.environ["PATH"]))
    if missing := missing_binaries():
        raise click.UsageError(f"needs {', '.join(missing)} on PATH or in --binaries (bench/README.md)")
    tables: dict[str, Callable[[float], Iterator[Row]]] = {
        "scheduling": scheduling_rows,
        "scores": score_rows,
        "testing": testing_rows,
        "engine": partial(engine_rows, openb=openb, philly_trace=philly_trace),
        "studies": study_rows,
        "etcd": etcd_rows,
    }
    click.echo(conditions(), err=as_json)
    if not episodes.HAS_NUMBA:
        click.echo("numba is not installed, so its rows are left out.", err=as_json)
    if scale != 1:
        click.echo(f"The large workloads run at {scale} of the sizes that their rows name.", err=as_json)
    for name in names or tables:
        rows = list(tables[name](scale))
        if as_json:
            click.echo(json.dumps({name: [dict(zip(HEAD, row, strict=True)) for row in rows]}))
        else:
            click.echo(f"\n## {name}\n\n{markdown(HEAD, rows)}")
