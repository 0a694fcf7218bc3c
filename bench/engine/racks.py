"""Time gangs in segments with `backfill`, against a plain loop with the same starts, and against the same replay without `topology`."""

from collections.abc import Iterator
from functools import partial
from typing import Any

import click
import numpy as np

import kubesim
from bench.figures import figure
from bench.peers.rack_loop import RACK_SIZE, Jobs, backfill_starts
from bench.rounds import Seconds, alternate, median_round, ratio_text, timed_call

JOB_COUNT = 3000
RACK_COUNT = 56
LOAD = 0.85  # of the nodes, with Poisson arrivals
SEGMENT_MAX = 16
PEER = "Plain loop with a count for each rack"
UNCONSTRAINED = "The same replay without `topology`"


def draw_jobs(count: int, rack_count: int) -> Jobs:
    """Return the columns of a trace, in whole seconds."""
    rng = np.random.default_rng(0)
    sizes = rng.choice([1, 2, 4, 8, 16, 32, 64, 128], count, p=[0.2, 0.15, 0.15, 0.15, 0.15, 0.1, 0.07, 0.03])
    durations = rng.integers(600, 36_000, count)
    gap_seconds = np.mean(sizes * durations) / (LOAD * RACK_SIZE * rack_count)
    arrivals = rng.exponential(gap_seconds, count).cumsum().astype(int)
    return {"arrival": arrivals - arrivals[0], "duration": durations, "instances": sizes, "segment": np.minimum(sizes, SEGMENT_MAX)}


def replayed_starts(jobs: Jobs, rack_count: int, topology: str) -> Any:
    """Return the start of each job."""
    count = len(jobs["arrival"])
    table = {name: jobs[name] for name in ("arrival", "duration", "instances")}
    table |= {"gpu": np.full(count, 4), "gang": np.full(count, True), "topology": [topology] * count}
    nodes = [{"count": RACK_SIZE * rack_count, "rack_size": RACK_SIZE, "cpu": 144, "memory_gib": 960, "gpu": 4}]
    return kubesim.replay(table, nodes, queue="backfill", tie_break="first").jobs.array("started")


def measure(job_count: int, rack_count: int, rounds: int) -> Iterator[tuple[str, Seconds, str, Seconds]]:
    """Yield the workload, its times, a peer and its times. Raises AssertionError if the plain loop starts a job at another time."""
    workload = f"{job_count:,} gangs in segments on {RACK_SIZE * rack_count:,} nodes, with `backfill`"
    jobs = draw_jobs(job_count, rack_count)
    contenders = {
        "ours": partial(replayed_starts, jobs, rack_count, f"rack:{SEGMENT_MAX}"),
        PEER: partial(backfill_starts, jobs, rack_count),
        UNCONSTRAINED: partial(replayed_starts, jobs, rack_count, ""),
    }
    timed = alternate({name: partial(timed_call, function) for name, function in contenders.items()}, rounds)
    assert np.array_equal(timed["ours"][0][0], timed[PEER][0][0]), "the plain loop has other starts"
    seconds = {name: [each for _, each in results] for name, results in timed.items()}
    for peer in (PEER, UNCONSTRAINED):
        yield workload, seconds["ours"], peer, seconds[peer]


@click.command()
@click.option("--jobs", type=click.IntRange(1), default=JOB_COUNT, show_default=True)
@click.option("--racks", type=click.IntRange(8), default=RACK_COUNT, show_default=True, help=f"Each has {RACK_SIZE} nodes.")
@click.option("--rounds", type=click.IntRange(1), default=7, show_default=True, help="The round with the median ratio is printed.")
def main(jobs: int, racks: int, rounds: int) -> None:
    """Print a row for each peer."""
    for workload, ours, peer, theirs in measure(jobs, racks, rounds):
        our_ms, their_ms = (figure(1e3 * seconds) for seconds in median_round(ours, theirs))
        click.echo(f"| {workload} | {our_ms} ms | {peer} | {their_ms} ms | {ratio_text(ours, theirs)} |")
