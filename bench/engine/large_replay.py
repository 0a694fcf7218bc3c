"""Time a million jobs on 10,000 nodes, beside the fastest hand-written loop that chooses the same nodes.

The jobs, the nodes and the *contenders* are those of ``episodes.py``. So the time includes reading each job's node from the results, but
not setting up the nodes, which a first call has done.
"""

from functools import partial
from typing import NamedTuple

import click
import numpy as np

from bench.engine.episodes import CONTENDERS, HAS_NUMBA, draw_jobs, round_seconds
from bench.figures import figure
from bench.rounds import Seconds, median_round, ratio_text

NODE_COUNT = 10_000
JOB_COUNT = 1_000_000
WORKLOADS = {"packing": "A million jobs on 10,000 nodes", "default scores": "The same with the default scores"}
# For each case, the fastest contender at this size, and its label. Sorted nodes need no pass over all nodes, but suit only one resource.
PEERS = {
    "packing": ("Sorted nodes", "Plain loop"),
    "default scores": ("numba", "Loop compiled by numba") if HAS_NUMBA else ("numpy", "Plain loop"),
}


class Times(NamedTuple):
    """The CPU seconds of each round."""

    ours: Seconds
    peer: str
    theirs: Seconds


def measure(case: str, node_count: int, job_count: int, rounds: int) -> Times:
    """Time kubesim and its peer in turns. Both must choose the same node for each job."""
    jobs = draw_jobs(np.random.default_rng(0), job_count, node_count)
    peer, label = PEERS[case]
    contenders = {name: partial(CONTENDERS[case][name], jobs, node_count) for name in ("`replay`", peer)}
    seconds = round_seconds(contenders, rounds, unit_count=1)
    return Times(seconds["`replay`"], label, seconds[peer])


@click.command()
@click.option("--rounds", type=click.IntRange(1), default=3, show_default=True, help="The round with the median ratio counts.")
@click.option("--scale", type=click.FloatRange(0.02), default=1.0, help="Shrink the numbers of jobs and nodes, to try the set-up.")
def main(rounds: int, scale: float) -> None:
    """Print two rows of docs/performance.md."""
    for case, workload in WORKLOADS.items():
        ours, peer, theirs = measure(case, round(NODE_COUNT * scale), round(JOB_COUNT * scale), rounds)
        our_seconds, their_seconds = median_round(ours, theirs)
        click.echo(f"| {workload} | {figure(our_seconds)} s | {peer} | {figure(their_seconds)} s | {ratio_text(ours, theirs)} |")
