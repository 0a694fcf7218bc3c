"""Measure what a custom scheduler plugin costs per Pod, beside a hand-written loop that applies the same rule without kubesim.

The rule is *best fit*: the less CPU and memory a Pod leaves free on a node, the higher that node scores. It is written twice, in plain
Python and in numpy. An array with the suffix ``_N`` has one value per node.
"""

from collections.abc import Callable, Iterator
from functools import partial
from random import Random
from typing import Any

import click
import numpy as np

from bench.figures import figure, markdown
from bench.rounds import Seconds, alternate, median_round, ratio_text, timed_call
from kubesim import SchedulingEngine
from kubesim.api.resources import pod_requests
from kubesim.scheduler import Plugin, ScalarPlugin, Scope
from kubesim.testing import builders

Amounts = tuple[int, int]  # millicores and bytes
Loop = Callable[[list[Amounts], list[Amounts], list[int]], list[int]]
MEBIBYTE = 2**20
NODE_SIZES = [(1000 * cores, gibibytes * 2**30) for cores, gibibytes in ((16, 64), (32, 128), (64, 256), (32, 64))]
NODE_COUNT = 500
PODS_MAX = 110  # per node
# The engine also runs the default score plugins, which the loops lack. This weight is so large that those only break ties.
WEIGHT = 10_000


def best_fit(cpu_left: Any, cpu: Any, memory_left: Any, memory: Any) -> Any:
    """Return the score of one node, or of arrays of nodes: 100 if the Pod fills it, and near 0 if it stays almost empty."""
    return 100 - 50 * (cpu_left / cpu + memory_left / memory)


class ScalarBestFit(ScalarPlugin):
    name, weight = "BestFit", WEIGHT

    def score_node(self, pod: dict[str, Any], node: Any) -> int:
        requests = pod_requests(pod["spec"])
        cpu_left = node.free("cpu") - requests["cpu"]
        memory_left = node.free("memory") - requests["memory"]
        return int(best_fit(cpu_left, node.allocatable("cpu"), memory_left, node.allocatable("memory")))


class NumpyBestFit(Plugin):
    name, weight = "BestFit", WEIGHT
    extends = frozenset({"preScore", "score"})
    score_scope = Scope.ROW

    def signature(self, pod: Any) -> Amounts:
        return pod.facts.requests.real["cpu"], pod.facts.requests.real["memory"]

    def pre_score(self, pod: Any, feasible_rows: Any) -> Amounts:
        return self.signature(pod)

    def score(self, state: Amounts, rows: Any) -> Any:
        table = self.table
        cpu_request, memory_request = state
        cpu, memory = table.column("cpu"), table.column("memory")
        size = table.take(table.allocatable_NR, rows)
        used = table.take(table.used_NR, rows)
        cpu_left = size[:, cpu] - used[:, cpu] - cpu_request
        memory_left = size[:, memory] - used[:, memory] - memory_request
        return best_fit(cpu_left, size[:, cpu], memory_left, size[:, memory])


def python_loop(sizes: list[Amounts], requests: list[Amounts], chosen: list[int]) -> list[int]:
    """Score all nodes for each Pod, and return the best scores. Assert that the node which the engine has ``chosen`` has that score.

    The Pod then goes to the engine's node, since the loop might break a tie in another way.
    """
    free = [[*size, PODS_MAX] for size in sizes]  # each node's CPU, memory and number of Pods
    best_scores = []
    for (cpu, memory), row in zip(requests, chosen):
        scores = [
            int(best_fit(left[0] - cpu, size[0], left[1] - memory, size[1])) if left[0] >= cpu and left[1] >= memory and left[2] else -1
            for left, size in zip(free, sizes)
        ]
        best_scores.append(max(scores))
        assert scores[row] == best_scores[-1]
        free[row] = [free[row][0] - cpu, free[row][1] - memory, free[row][2] - 1]
    return best_scores


class PlainNode:
    """What ``score_node`` reads of a node, in two dicts."""

    def __init__(self, cpu: int, memory: int) -> None:
        self.sizes = {"cpu": cpu, "memory": memory, "pods": PODS_MAX}
        self.left = dict(self.sizes)

    def allocatable(self, resource: str) -> int:
        return self.sizes[resource]

    def free(self, resource: str) -> int:
        return self.left[resource]


def calling_loop(sizes: list[Amounts], requests: list[Amounts], chosen: list[int]) -> list[int]:
    """Do what ``python_loop`` does, but get each score from the plugin's own ``score_node``."""
    score_node = ScalarBestFit.__new__(ScalarBestFit).score_node  # it reads no attribute, so the plugin needs no engine
    nodes = [PlainNode(*size) for size in sizes]
    best_scores = []
    for (cpu, memory), row in zip(requests, chosen):
        pod = {"spec": {"containers": [{"resources": {"requests": {"cpu": f"{cpu}m", "memory": str(memory)}}}]}}
        scores = [
            score_node(pod, node) if node.left["cpu"] >= cpu and node.left["memory"] >= memory and node.left["pods"] else -1
            for node in nodes
        ]
        best_scores.append(max(scores))
        assert scores[row] == best_scores[-1]
        for resource, amount in (("cpu", cpu), ("memory", memory), ("pods", 1)):
            nodes[row].left[resource] -= amount
    return best_scores


def numpy_loop(sizes: list[Amounts], requests: list[Amounts], chosen: list[int]) -> list[int]:
    """Do what ``python_loop`` does, in numpy."""
    cpu_N, memory_N = np.array(sizes).T.copy()
    free_cpu_N = cpu_N.copy()
    free_memory_N = memory_N.copy()
    free_pods_N = np.full(len(sizes), PODS_MAX)
    best_scores = []
    for (cpu, memory), row in zip(requests, chosen):
        cpu_left_N = free_cpu_N - cpu
        memory_left_N = free_memory_N - memory
        fits_N = (cpu_left_N >= 0) & (memory_left_N >= 0) & (free_pods_N > 0)
        scores_N = np.where(fits_N, best_fit(cpu_left_N, cpu_N, memory_left_N, memory_N), -1)
        best_scores.append(int(scores_N[scores_N.argmax()]))
        assert int(scores_N[row]) == best_scores[-1]
        free_cpu_N[row] -= cpu
        free_memory_N[row] -= memory
        free_pods_N[row] -= 1
    return best_scores


SAME_RULE = "Plain loop with that rule"
SAME_FUNCTION = "Plain loop that calls the same function"
NO_PLUGIN = "The engine without a plugin"
# The name of a workload -> the plugin, its loops by their names, and the number of Pods.
CASES: dict[str, tuple[type[Plugin], dict[str, Loop], int]] = {
    "Best fit as a `ScalarPlugin`": (ScalarBestFit, {SAME_RULE: python_loop, SAME_FUNCTION: calling_loop}, 300),
    "Best fit as a numpy `Plugin`": (NumpyBestFit, {SAME_RULE: numpy_loop}, 3000),
}


def seconds_per_pod(plugin: type[Plugin], loops: dict[str, Loop], pod_count: int, rounds: int) -> dict[str, list[float]]:
    """Return each round's CPU seconds per Pod, for the "engine", for one without the plugin, and for each loop."""
    draw = Random(1).randint
    sizes = [NODE_SIZES[number % len(NODE_SIZES)] for number in range(NODE_COUNT)]
    requests = [(100 * draw(1, 40), 128 * MEBIBYTE * draw(1, 64)) for _ in range(pod_count)]  # 2,560 shapes, so few results are shared
    nodes = [builders.node(str(row), cpu=f"{cpu}m", memory=str(memory), pods=str(PODS_MAX)) for row, (cpu, memory) in enumerate(sizes)]
    pods = [builders.pod(f"pod-{number}", cpu=f"{cpu}m", memory=str(memory)) for number, (cpu, memory) in enumerate(requests)]
    chosen: list[int] = []  # the engine's node for each Pod, which the loop checks

    def in_engine(*plugins: type[Plugin]) -> float:
        engine = SchedulingEngine(scheduler_plugins=plugins)
        for node in nodes:
            engine.add_node(node)
        decisions, seconds = timed_call(partial(engine.schedule_all, pods))
        chosen[:] = [int(decision.node_name) for decision in decisions]
        return seconds / pod_count

    def in_loop(loop: Loop) -> float:
        return timed_call(partial(loop, sizes, requests, chosen))[1] / pod_count

    in_loops = {peer: partial(in_loop, loop) for peer, loop in loops.items()}
    # The loops check the nodes of the engine that has run last.
    return alternate({NO_PLUGIN: in_engine, "engine": partial(in_engine, plugin), **in_loops}, rounds)


def measure(rounds: int, scale: float = 1) -> Iterator[tuple[str, Seconds, str, Seconds]]:
    """Yield the workload of each row, the engine's times, the name of a loop, and its times."""
    for name, (plugin, loops, pod_count) in CASES.items():
        times = seconds_per_pod(plugin, loops, max(round(pod_count * scale), 1), rounds)
        peers = [*loops, NO_PLUGIN] if plugin is NumpyBestFit else loops
        for peer in peers:
            yield f"{name}: one Pod on {NODE_COUNT} nodes", times["engine"], peer, times[peer]


@click.command()
@click.option("--rounds", type=click.IntRange(1), default=7, help="The median ratio of this many rounds counts.")
@click.option("--scale", type=click.FloatRange(0, 1, min_open=True), default=1.0, help="Shrink the numbers of Pods.")
def main(rounds: int, scale: float) -> None:
    """Time both plugins beside their loops. A ratio above 1 means that kubesim is faster.

    Example: python -m bench plugins --rounds 3
    """
    rows = [
        [name, peer, *(figure(seconds * 1e6) for seconds in median_round(ours, theirs)), ratio_text(ours, theirs)]
        for name, ours, peer, theirs in measure(rounds, scale)
    ]
    click.echo(markdown(("workload", "peer", "kubesim µs", "peer's µs", "ratio (range)"), rows))
