"""Short replays from arrays, against a plain numpy loop that makes the same choices; and the memory of many episodes."""

import heapq
import os
import time
from collections.abc import Callable
from functools import partial
from typing import Any

import click
import numpy as np

import kubesim
from bench.figures import peak_memory_bytes

NODE_COUNT, NODE_MILLI, NODE_GIB = 20, 32_000, 128
NODES = [{"name": f"{row:02}", "cpu_milli": NODE_MILLI, "memory_gib": NODE_GIB} for row in range(NODE_COUNT)]
PACKING = {"scoringStrategy": {"type": "MostAllocated", "resources": [{"name": "cpu", "weight": 1}]}}
SCORES = {"score": {"disabled": [{"name": "*"}], "enabled": [{"name": "NodeResourcesFit"}]}}
CONFIG = {"profiles": [{"plugins": SCORES, "pluginConfig": [{"name": "NodeResourcesFit", "args": PACKING}]}]}
Jobs = dict[str, Any]


def draw_jobs(rng: np.random.Generator, count: int) -> Jobs:
    """Return jobs that fill 40 % of the nodes. They arrive on even seconds and last an odd number, so no end meets an arrival."""
    times = {"arrival": 2 * rng.geometric(1 / 7, count).cumsum(), "duration": 2 * rng.integers(0, 600, count) + 1}
    return times | {"cpu_milli": 100 * rng.integers(1, 120, count), "memory_gib": rng.integers(1, 24, count)}


def fullest(free_milli: Any, milli: int, feasible: Any) -> int:
    """Return the feasible node whose cpu is then used most, in whole percent."""
    return int(np.where(feasible, 100 * (NODE_MILLI - free_milli + milli) // NODE_MILLI, -1).argmax())


def plain_loop(jobs: Jobs) -> list[int]:
    """Return each job's node. It has no queue, since every job fits on arrival."""
    cpu, memory = np.full(NODE_COUNT, NODE_MILLI), np.full(NODE_COUNT, NODE_GIB)
    running: list[tuple[int, int, int, int]] = []
    rows = []
    for arrival, duration, milli, gib in zip(*(column.tolist() for column in jobs.values())):
        while running and running[0][0] <= arrival:
            _, row, freed_milli, freed_gib = heapq.heappop(running)
            cpu[row] += freed_milli
            memory[row] += freed_gib
        row = fullest(cpu, milli, (cpu >= milli) & (memory >= gib))
        cpu[row] -= milli
        memory[row] -= gib
        heapq.heappush(running, (arrival + duration, row, milli, gib))
        rows.append(row)
    return rows


def replayed(jobs: Jobs, reads_metrics: bool = False, **options: Any) -> list[int]:
    """Return each job's node."""
    results = kubesim.replay(jobs, NODES, scheduler_config=CONFIG, tie_break="first", **options)
    assert not reads_metrics or results.metrics["jobs_unfinished"] == 0
    return list(map(int, results.pods["node"]))


WAYS: dict[str, Callable[[Jobs], list[int]]] = {
    "Plain loop": plain_loop,
    "`replay`": replayed,
    "With all metrics": partial(replayed, reads_metrics=True),
    "With a `policy`": partial(replayed, policy=lambda decision: fullest(decision.free("cpu"), decision.request("cpu"), decision.feasible)),
}


def milliseconds(workloads: list[Jobs]) -> list[float]:
    """Return the CPU time of an episode in each way, and check that all choose the same nodes."""
    times, choices = [], []
    for way in WAYS.values():
        start = time.process_time()
        choices.append(list(map(way, workloads)))
        times.append(1000 * (time.process_time() - start) / len(workloads))
    assert all(each == choices[0] for each in choices)
    return times


@click.command()
@click.option("--rounds", default=5, help="The best round counts.")
@click.option("--episodes", default=10_000, help="Episodes for the measurement of memory.")
def main(rounds: int, episodes: int) -> None:
    """Print the peak memory after each fifth of many episodes, and then the time of an episode of 100, 1,000 and 10,000 jobs."""
    rng = np.random.default_rng(0)
    for number in range(1, episodes + 1):
        replayed(draw_jobs(rng, 100), reads_metrics=True)
        if 5 * number % episodes == 0:
            click.echo(f"{number:,} episodes: {peak_memory_bytes(os.getpid()) / 1e6:.1f} MB")
    click.echo(f"| Jobs | {' | '.join(WAYS)} |")
    for count in (100, 1000, 10_000):
        times = [milliseconds([draw_jobs(rng, count) for _ in range(10_000 // count)]) for _ in range(rounds)]
        click.echo(f"| {count:,} | {' | '.join(f'{each:.3g} ms' for each in np.min(times, axis=0))} |")
