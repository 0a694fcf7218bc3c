"""A policy that resizes jobs at each round, arrival and end, beside the same function in a plain event loop: jobs per CPU second."""

import time
from itertools import product
from random import Random

import click
import numpy as np

import kubesim
from bench.figures import figure, markdown
from tests.studies import plain_allocator

TARGET = 1
CORES, PODS_MAX, ROUND_SECONDS, RESUME_SECONDS = 8, 8, 360, 30
CLUSTERS = ((2, 0.8), (32, 0.8), (32, 1.2))  # nodes, and their load if each job ran with one Pod


def sizes(remaining: list[float], capacity: int) -> list[int]:
    """Give each job one Pod, the shortest first, and then double the jobs in that order for as long as there is room."""
    order = sorted(range(len(remaining)), key=remaining.__getitem__)[:capacity]
    found, free = [0] * len(remaining), capacity - len(order)
    for job in order:
        found[job] = 1
        while found[job] < PODS_MAX and found[job] <= free:
            free, found[job] = free - found[job], 2 * found[job]
    return found


def speed(nodes: list[str] | tuple[int, ...]) -> float:
    return float(len(nodes) ** 0.9 / len(set(nodes)) ** 0.1)


def in_kubesim(jobs: list[plain_allocator.Job], node_count: int, has_speed: bool) -> list[float]:
    table = {name: np.array([getattr(job, name) for job in jobs]) for name in ("arrival", "duration", "cpu")}
    allocator = kubesim.Allocator(
        lambda decision: sizes(decision.jobs.remaining.tolist(), CORES * node_count),
        interval=f"{ROUND_SECONDS}s",
        max_pods=PODS_MAX,
    )
    nodes = [{"count": node_count, "cpu": CORES, "memory": "8Gi"}]
    options = {"speed": lambda job, at: speed(at.nodes)} if has_speed else {}
    return kubesim.replay(table, nodes, queue=allocator, restart_cost=f"{RESUME_SECONDS}s", **options).jobs["ended"]


def in_the_loop(jobs: list[plain_allocator.Job], node_count: int, has_speed: bool) -> list[float | None]:
    def policy(now: float, is_round: bool, indexes: list[int], remaining: list[float], *others: object) -> list[int]:
        return sizes(remaining, CORES * node_count)

    options = {"speed": lambda job, nodes: speed(nodes)} if has_speed else {}
    plain_allocator.Loop(jobs, [CORES] * node_count, policy, interval=ROUND_SECONDS, resume_cost=RESUME_SECONDS, **options).run()
    return [job.ended for job in jobs]


def generated(count: int, node_count: int, load: float) -> list[plain_allocator.Job]:
    rng = Random(0)
    durations = [round(3600 * rng.lognormvariate(0, 1), 3) for _ in range(count)]
    span = sum(durations) / (load * CORES * node_count)
    arrivals = sorted(round(rng.uniform(0, span), 3) for _ in range(count))
    return [plain_allocator.Job(index, *times, size=1) for index, times in enumerate(zip(arrivals, durations))]


@click.command()
@click.option("--jobs", default=3000, help="The number of jobs.")
@click.option("--rounds", default=3, help="The best of this many runs counts.")
def main(jobs: int, rounds: int) -> None:
    """Run both on three clusters, without and with a speed function, and check that every job ends at the same time."""
    in_kubesim(generated(2, 1, 1), 1, has_speed=True)  # imports count on neither side
    rows = []
    for (node_count, load), has_speed in product(CLUSTERS, (False, True)):
        seconds, ends = {in_kubesim: [], in_the_loop: []}, {}
        for run in (in_kubesim, in_the_loop) * rounds:
            arguments, start = (generated(jobs, node_count, load), node_count, has_speed), time.process_time()
            ends[run] = run(*arguments)
            seconds[run].append(time.process_time() - start)
        assert np.allclose(ends[in_kubesim], ends[in_the_loop], rtol=0, atol=0.001)
        ours, plain = map(min, seconds.values())
        rows.append([str(node_count), str(load), "yes" if has_speed else "no", *map(figure, (jobs / ours, jobs / plain, plain / ours))])
    click.echo(markdown(("nodes", "load", "speed", "jobs/s", "plain loop", f"ratio (target {TARGET})"), rows))
