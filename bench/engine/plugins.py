"""Best fit as a custom scheduler plugin, in plain Python and in numpy, each beside a plain loop with the same rule: CPU time per Pod."""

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
MEBIBYTE = 2**20
SIZES = [(1000 * cores, gibibytes * 2**30) for cores, gibibytes in ((16, 64), (32, 128), (64, 256), (32, 64))]
NODE_COUNT, PODS_MAX = 500, 110
# The loops have no other scores. With this weight, those of the default profile only break ties, so both sides reach the same best score.
WEIGHT = 10_000


def best_fit(cpu_left: Any, cpu: Any, memory_left: Any, memory: Any) -> Any:
    return 100 - 50 * (cpu_left / cpu + memory_left / memory)


class ScalarBestFit(ScalarPlugin):
    name, weight = "BestFit", WEIGHT

    def score_node(self, pod: dict[str, Any], node: Any) -> int:
        requests = pod_requests(pod["spec"])
        cpu_left, memory_left = node.free("cpu") - requests["cpu"], node.free("memory") - requests["memory"]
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
        cpu, memory = table.column("cpu"), table.column("memory")
        size, used = table.take(table.allocatable_NR, rows), table.take(table.used_NR, rows)
        cpu_left, memory_left = size[:, cpu] - used[:, cpu] - state[0], size[:, memory] - used[:, memory] - state[1]
        return best_fit(cpu_left, size[:, cpu], memory_left, size[:, memory])


def python_loop(sizes: list[Amounts], requests: list[Amounts], chosen: list[int]) -> list[int]:
    """Return the best score of each Pod. The Pod goes to its ``chosen`` node, so that ties do not lead the two sides apart."""
    free, best_scores = [[*size, PODS_MAX] for size in sizes], []
    for (cpu, memory), row in zip(requests, chosen):
        scores = [
            int(best_fit(left[0] - cpu, size[0], left[1] - memory, size[1])) if left[0] >= cpu and left[1] >= memory and left[2] else -1
            for left, size in zip(free, sizes)
        ]
        best_scores.append(max(scores))
        assert scores[row] == best_scores[-1]
        free[row] = [free[row][0] - cpu, free[row][1] - memory, free[row][2] - 1]
    return best_scores


def numpy_loop(sizes: list[Amounts], requests: list[Amounts], chosen: list[int]) -> list[int]:
    """The same in numpy."""
    cpu_N, memory_N = np.array(sizes).T.copy()
    free_cpu_N, free_memory_N, free_pods_N, best_scores = cpu_N.copy(), memory_N.copy(), np.full(len(sizes), PODS_MAX), []
    for (cpu, memory), row in zip(requests, chosen):
        cpu_left_N, memory_left_N = free_cpu_N - cpu, free_memory_N - memory
        fits_N = (cpu_left_N >= 0) & (memory_left_N >= 0) & (free_pods_N > 0)
        scores_N = np.where(fits_N, best_fit(cpu_left_N, cpu_N, memory_left_N, memory_N), -1)
        best_scores.append(int(scores_N[scores_N.argmax()]))
        assert int(scores_N[row]) == best_scores[-1]
        free_cpu_N[row] -= cpu
        free_memory_N[row] -= memory
        free_pods_N[row] -= 1
    return best_scores


# The row's name -> the plugin, the loop, and the number of Pods.
CASES = {
    "Best fit as a `ScalarPlugin`": (ScalarBestFit, python_loop, 300),
    "Best fit as a numpy `Plugin`": (NumpyBestFit, numpy_loop, 3000),
}


def seconds_per_pod(plugin: type[Plugin], loop: Callable[..., list[int]], pod_count: int, rounds: int) -> tuple[Seconds, Seconds]:
    """Return the times of the engine and of the loop, which checks that each Pod got a node with the best score."""
    draw = Random(1).randint
    sizes = [SIZES[number % len(SIZES)] for number in range(NODE_COUNT)]
    requests = [(100 * draw(1, 40), 128 * MEBIBYTE * draw(1, 64)) for _ in range(pod_count)]  # 2,560 shapes, so few results are shared
    nodes = [builders.node(str(row), cpu=f"{cpu}m", memory=str(memory), pods=str(PODS_MAX)) for row, (cpu, memory) in enumerate(sizes)]
    pods = [builders.pod(f"pod-{number}", cpu=f"{cpu}m", memory=str(memory)) for number, (cpu, memory) in enumerate(requests)]
    chosen: list[int] = []

    def in_engine() -> float:
        engine = SchedulingEngine(scheduler_plugins=[plugin])
        for node in nodes:
            engine.add_node(node)
        decisions, seconds = timed_call(partial(engine.schedule_all, pods))
        chosen[:] = [int(decision.node_name) for decision in decisions]
        return seconds / pod_count

    def in_loop() -> float:
        return timed_call(partial(loop, sizes, requests, chosen))[1] / pod_count

    times = alternate({"engine": in_engine, "loop": in_loop}, rounds)
    return times["engine"], times["loop"]


def measure(rounds: int, scale: float = 1) -> Iterator[tuple[str, Seconds, Seconds]]:
    """Yield the name of each row, with the times of the engine and of the loop."""
    for name, (plugin, loop, pod_count) in CASES.items():
        yield f"{name}: one Pod on {NODE_COUNT} nodes", *seconds_per_pod(plugin, loop, max(round(pod_count * scale), 1), rounds)


@click.command()
@click.option("--rounds", type=click.IntRange(1), default=7, help="The median ratio of this many rounds counts.")
@click.option("--scale", type=click.FloatRange(0, 1, min_open=True), default=1.0, help="Shrink the numbers of Pods.")
def main(rounds: int, scale: float) -> None:
    """Time both plugins beside their loops. A ratio above 1 means that kubesim is faster.

    Example: python -m bench plugins --rounds 3
    """
    rows = [
        [name, *(figure(seconds * 1e6) for seconds in median_round(ours, theirs)), ratio_text(ours, theirs)]
        for name, ours, theirs in measure(rounds, scale)
    ]
    click.echo(markdown(("workload", "kubesim µs", "plain loop µs", "ratio (range)"), rows))
