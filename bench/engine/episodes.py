"""Time short replays in kubesim's compiled array loop against hand-written simulators, the *plain loops* of ``bench/peers``.

An *episode* is one replay, such as 100 jobs on 20 nodes. A *contender* is one implementation of it: a call of kubesim, or a plain loop.
The contenders take turns for several rounds, and all must give the same result. For example, ``episode_seconds`` times
``CONTENDERS["packing"][name](jobs, 20)`` for each name, on jobs that were drawn before. ``main`` prints three things:

1. The peak memory over many episodes.
2. The time of an episode for each contender, without and with a batch queue.
3. The time of one choice of a node in a *vector environment*, which steps many episodes at once for reinforcement learning.
"""

import os
from collections.abc import Callable, Mapping
from functools import cache, partial
from importlib.util import find_spec
from statistics import median
from typing import Any

import click
import numpy as np

import kubesim
from bench.figures import figure, peak_memory_bytes
from bench.peers.default_scores import default_scores_loop
from bench.peers.episode_loops import NODE_GIB, NODE_MILLI, Jobs, by_bound, by_numpy, event_loop, fifo_loop, fullest
from bench.peers.sorted_loops import BackfillLoop, sorted_fifo_loop
from bench.peers.vector_loop import PlainVectorEnv
from bench.rounds import Seconds, alternate, ratio_text, timed_call

FEW_NODES = 20
LIGHT_LOAD = 0.4  # the share of all cores that the jobs ask for; every job then fits on arrival
# Most plain loops choose the node whose cpu is fullest. This profile makes kubesim's scheduler do the same.
PACKING = {"scoringStrategy": {"type": "MostAllocated", "resources": [{"name": "cpu", "weight": 1}]}}
SCORES = {"score": {"disabled": [{"name": "*"}], "enabled": [{"name": "NodeResourcesFit"}]}}
PROFILE = {"plugins": SCORES, "pluginConfig": [{"name": "NodeResourcesFit", "args": PACKING}]}
CONFIG = {"percentageOfNodesToScore": 100, "profiles": [PROFILE]}
JOBS_PER_ROUND = 5000
WARM_UP_RESETS = 2  # the first resets build the scheduling engines, which is not timed
VECTOR_SIZES = ((8, 100), (64, 100), (16, 1000))  # (environments, jobs)


@cache
def nodes_of(count: int) -> list[dict[str, Any]]:
    """Return equal nodes, each named after its row."""
    return [{"name": f"{row:03}", "cpu_milli": NODE_MILLI, "memory_gib": NODE_GIB} for row in range(count)]


def draw_jobs(rng: np.random.Generator, count: int, node_count: int = FEW_NODES, load: float = LIGHT_LOAD) -> Jobs:
    """Return jobs that arrive on even seconds and last an odd number, so that no end meets an arrival unless a job waits."""
    # A job of 6 cores arrives every 14 s, so a mean duration of 75 s fills one node of 32 cores.
    mean_seconds = round(75 * node_count * load)
    return {
        "arrival": 2 * rng.geometric(1 / 7, count).cumsum(),
        "duration": 2 * rng.integers(0, mean_seconds, count) + 1,
        "cpu_milli": 100 * rng.integers(1, 120, count),
        "memory_gib": rng.integers(1, 24, count),
    }


def replayed(jobs: Jobs, node_count: int = FEW_NODES, reads_metrics: bool = False, config: Any = CONFIG, **options: Any) -> Any:
    """Return the name of each job's node."""
    results = kubesim.replay(jobs, nodes_of(node_count), scheduler_config=config, tie_break="first", **options)
    if reads_metrics:
        assert results.metrics["jobs_unfinished"] == 0
    return results.pods["node"]


def replayed_waits(jobs: Jobs, node_count: int, queue: str) -> Any:
    """Return the wait of each job in a batch queue. As in the plain loops, there is no latency."""
    results = kubesim.replay(jobs, nodes_of(node_count), scheduler_config=CONFIG, tie_break="first", queue=queue, watch_latency=0)
    return results.jobs.array("wait").round()


def choose_fullest(decision: Any) -> Any:
    """Choose as the numpy loop does, but as a ``policy`` of kubesim."""
    return fullest(decision.free("cpu"), decision.request("cpu"), decision.feasible)


def sorted_loop_nodes(jobs: Jobs, node_count: int) -> list[int]:
    """Return the node of each job, from the plain loop that keeps its nodes sorted."""
    nodes, _waits = sorted_fifo_loop(jobs, node_count)
    return nodes


def sorted_loop_waits(jobs: Jobs, node_count: int) -> list[int]:
    """Return the wait of each job, from the same loop."""
    _nodes, waits = sorted_fifo_loop(jobs, node_count)
    return waits


Contenders = dict[str, Callable[[Jobs, int], Any]]  # by name, a function of the jobs and the number of nodes
# For each case, the implementations that must agree.
CONTENDERS: dict[str, Contenders] = {
    # No job waits, and each goes to the fullest node. These return the nodes.
    "packing": {
        "Lists, pruned": partial(event_loop, choose=by_bound),  # scores only the nodes that could beat the best so far
        "Sorted nodes": sorted_loop_nodes,
        "numpy": partial(event_loop, choose=by_numpy),
        "`replay`": replayed,
        "With all metrics": partial(replayed, reads_metrics=True),
        "With a `policy`": partial(replayed, policy=choose_fullest),
    },
    # The same with kube-scheduler's default scores.
    "default scores": {
        "`replay`": partial(replayed, config={"percentageOfNodesToScore": 100}),
        "numpy": default_scores_loop,
    },
    # Jobs wait in a batch queue, without and with backfilling. These return the waits.
    "fifo": {
        "`replay`": partial(replayed_waits, queue="fifo"),
        "Lists, pruned": fifo_loop,
        "Sorted nodes": sorted_loop_waits,
    },
    "backfill": {
        "`replay`": partial(replayed_waits, queue="backfill"),
        "Sorted nodes": lambda jobs, node_count: BackfillLoop(jobs, node_count).run(),
    },
}
PLAIN_LOOPS = ("Lists, pruned", "Sorted nodes", "numpy")  # the contenders that are hand-written Python
HAS_NUMBA = find_spec("numba") is not None
if HAS_NUMBA:
    from bench.peers.numba_loop import numba_default_scores_loop, numba_loop

    CONTENDERS["packing"]["numba"] = numba_loop
    CONTENDERS["default scores"]["numba"] = numba_default_scores_loop


def round_seconds(contenders: Mapping[str, Callable[[], Any]], rounds: int, unit_count: int) -> dict[str, Seconds]:
    """Return each contender's CPU time for one of the ``unit_count`` episodes or decisions of a call. All must give the same result."""

    def measure(name: str) -> float:
        result, seconds = timed_call(contenders[name])
        assert np.array_equal(np.array(result, int), expected), name
        return seconds / unit_count

    # A first call builds kubesim's engine, or compiles numba's loop.
    first_results = [contender() for contender in contenders.values()]
    expected = np.array(first_results[0], int)
    return alternate({name: partial(measure, name) for name in contenders}, rounds)


def episode_seconds(node_count: int, job_count: int, rounds: int, case: str = "packing", load: float = LIGHT_LOAD) -> dict[str, Seconds]:
    """Return the CPU time of an episode for each contender. ``load`` is the share of the cores that the jobs ask for."""

    def run_episodes(contender: Callable[[Jobs, int], Any]) -> Any:
        return [contender(jobs, node_count) for jobs in workloads]

    episode_count = max(JOBS_PER_ROUND // job_count, 1)
    workloads = [draw_jobs(np.random.default_rng(seed), job_count, node_count, load) for seed in range(episode_count)]
    return round_seconds({name: partial(run_episodes, contender) for name, contender in CONTENDERS[case].items()}, rounds, episode_count)


def fifo_seconds(job_count: int, rounds: int) -> dict[str, Seconds]:
    """Return the CPU time of an episode in which jobs wait in order."""
    return episode_seconds(FEW_NODES, job_count, rounds, "fifo", load=1.2)


def backfill_seconds(node_count: int, job_count: int, rounds: int) -> dict[str, Seconds]:
    """Return the CPU time of an episode with backfilling, in which a queue forms once the nodes are full."""
    return episode_seconds(node_count, job_count, rounds, "backfill", load=1.0)


def fastest_loop(seconds: Mapping[str, Seconds]) -> Seconds:
    """Return the times of the plain loop with the lowest median."""
    return min((times for name, times in seconds.items() if name in PLAIN_LOOPS), key=median)


def replay_row(node_count: int, job_count: int, rounds: int) -> str:
    """Return a table row: the milliseconds of an episode for each contender, and the fastest plain loop's time divided by kubesim's."""
    seconds = episode_seconds(node_count, job_count, rounds)
    ratio = ratio_text(seconds["`replay`"], fastest_loop(seconds))
    cells = " | ".join(figure(1e3 * median(each)) for each in seconds.values())
    return f"| {node_count} | {job_count:,} | {cells} | {ratio} |"


def vector_contender(mode: str, env_count: int, job_count: int) -> Callable[..., Any]:
    """Return a function that runs one episode in each environment.

    ``mode`` is "plain" for hand-written numpy, "vector_entry_point" for kubesim's ``SchedulingVectorEnv``, or "sync" for Gymnasium's
    ``SyncVectorEnv``, which steps single environments of kubesim in turn.
    """
    import gymnasium

    draw = partial(draw_jobs, count=job_count)
    if mode == "plain":
        envs = PlainVectorEnv(env_count, draw, FEW_NODES)
    else:
        env_id = "kubesim.studies.environment:kubesim/SchedulingVector-v0"
        envs = gymnasium.make_vec(env_id, env_count, mode, trace=draw, nodes=nodes_of(FEW_NODES))
    for _ in range(WARM_UP_RESETS):
        envs.reset()
    return partial(step_to_the_end, envs, job_count)


def step_to_the_end(envs: Any, job_count: int, seed: int | None = 0) -> Any:
    """Run one episode in each environment, always choosing the fullest node. Return the chosen rows."""
    observation, _ = envs.reset(seed=seed)
    rows = []
    for _ in range(job_count):
        # An observation has shares of a node, by [environment, node, resource]; cpu is resource 0. The last action is to wait.
        left_share = observation["free"][:, :, 0] - observation["request"][:, :1]
        left_milli = np.rint(NODE_MILLI * left_share).astype(int)
        rows.append(fullest(left_milli, 0, observation["action_mask"][:, :-1]))  # 0, since the request is already subtracted
        observation, _, terminated, _, _ = envs.step(rows[-1])
    assert terminated.all()
    return np.transpose(rows)


def decision_seconds(env_count: int, job_count: int, rounds: int) -> dict[str, Seconds]:
    """Return the CPU time of a decision for each contender, with the drawing of the jobs, the resets and the policy."""
    contenders = {mode: vector_contender(mode, env_count, job_count) for mode in ("plain", "vector_entry_point", "sync")}
    return round_seconds(contenders, rounds, env_count * job_count)


def vector_row(env_count: int, job_count: int, rounds: int) -> str:
    """Return the microseconds of a decision for each contender."""
    cells = " | ".join(figure(1e6 * median(each)) for each in decision_seconds(env_count, job_count, rounds).values())
    return f"| {env_count} | {job_count:,} | {cells} |"


def replay_ten(rng: np.random.Generator) -> None:
    """Replay ten new episodes, and read their metrics."""
    for _ in range(10):
        replayed(draw_jobs(rng, count=100), reads_metrics=True)


def print_memory(name: str, run_ten: Callable[[], object], episode_count: int) -> None:
    """Print the peak memory after each fifth of the episodes. A call of ``run_ten`` runs ten of them."""
    calls_per_fifth = episode_count // 5 // 10
    for fifth in range(1, 6):
        for _ in range(calls_per_fifth):
            run_ten()
        click.echo(f"{name}, {fifth * episode_count // 5:,} episodes: {peak_memory_bytes(os.getpid()) / 1e6:.1f} MB")


@click.command()
@click.option("--rounds", default=5, help="The median round counts; 0 measures only the memory.")
@click.option("--episodes", default=10_000, help="Episodes for the measurement of memory.")
@click.option("--nodes", "node_counts", multiple=True, type=int, default=(20, 100, 500), help="The sizes of the replays' clusters.")
def main(rounds: int, episodes: int, node_counts: tuple[int, ...]) -> None:
    """Print the peak memory over many episodes, the milliseconds of a replay, and the microseconds of a step."""
    if episodes:
        print_memory("replay", partial(replay_ten, np.random.default_rng(0)), episodes)
        step_ten = vector_contender("vector_entry_point", env_count=10, job_count=100)
        print_memory("vector environment", partial(step_ten, seed=None), episodes)
    if not rounds:
        return
    click.echo(f"| Nodes | Jobs | {' | '.join(CONTENDERS['packing'])} | The fastest plain loop over `replay` |")
    for node_count in node_counts:
        for job_count in (100, 1000, 10_000):
            click.echo(replay_row(node_count, job_count, rounds))
    for job_count in (100, 1000, 10_000):
        seconds = fifo_seconds(job_count, rounds)
        click.echo(f"fifo, {job_count:,} jobs: {ratio_text(seconds['`replay`'], fastest_loop(seconds))} as fast as a plain loop")
    seconds = backfill_seconds(node_count=300, job_count=8000, rounds=rounds)
    click.echo(f"backfill on 300 nodes: {ratio_text(seconds['`replay`'], fastest_loop(seconds))} as fast as a plain loop")
    click.echo("| Environments | Jobs | Plain numpy | `SchedulingVectorEnv` | `SyncVectorEnv` |")
    for env_count, job_count in VECTOR_SIZES:
        click.echo(vector_row(env_count, job_count, rounds))
