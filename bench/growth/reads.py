"""``python -m bench growth reads``: check that what a user's function reads costs no more in a longer trace.

The queue stays short, so each read returns as much in both traces. The reads are found by inspection, so a new one is measured too. They
are timed in the last decisions of a replay, when nearly all jobs have ended.
"""

import inspect
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property
from statistics import median
from typing import Any

import numpy as np

import kubesim

JOB_COUNT = 100_000  # of the longer trace
SIZE_FACTOR = 10
COST_FACTOR_MAX = 2  # a pass over the trace gives about ten
CHANCE_NS = 1000  # a smaller difference may be chance, or a cache miss
TIMED_JOBS = 200  # the reads are timed from the arrival of this many jobs before the end
NODES = [{"count": 4, "cpu": 8, "memory_gib": 32, "gpu": 4}]
RESOURCES = ("cpu", "gpu", "pods", "example.com/fpga")
HEADER = "class"  # of a further column

Read = Callable[[Any], object]
Jobs = dict[str, Any]  # the columns of a table


def reads_of(kind: type) -> dict[str, Read]:
    """Return a function for each property of a class, and for each of its methods with each resource."""
    reads: dict[str, Read] = {}
    for name, member in vars(kind).items():
        if name.startswith("_"):
            continue
        if isinstance(member, property | cached_property):
            reads[f"{kind.__name__}.{name}"] = lambda shown, name=name: getattr(shown, name)  # type: ignore[misc]
        elif inspect.isfunction(member):
            for resource in RESOURCES:
                reads[f"{kind.__name__}.{name}({resource!r})"] = lambda shown, call=member, of=resource: call(shown, of)  # type: ignore[misc]
    if kind is kubesim.QueuedJobs:
        reads[f"QueuedJobs[{HEADER!r}]"] = lambda jobs: jobs[HEADER]
    return reads


class Stopwatch:
    """Times all reads of the objects that it is shown, from a time of the trace on."""

    def __init__(self, from_seconds: float) -> None:
        self._from_seconds = from_seconds
        self._reads: dict[type, dict[str, Read]] = {}
        self.costs_ns: dict[str, list[int]] = defaultdict(list)

    def read(self, now: float, *objects: Any) -> None:
        """Make each read once."""
        if now < self._from_seconds:
            return
        for shown in objects:
            if type(shown) not in self._reads:
                self._reads[type(shown)] = reads_of(type(shown))
            for name, read in self._reads[type(shown)].items():
                self.time(name, read, shown)

    def time(self, name: str, function: Callable[[Any], Any], argument: Any) -> Any:
        """Call a function, and note its cost."""
        start_ns = time.perf_counter_ns()
        result = function(argument)
        self.costs_ns[name].append(time.perf_counter_ns() - start_ns)
        return result


def _play_rank(jobs: Jobs, stopwatch: Stopwatch) -> None:
    def rank(waiting: kubesim.QueuedJobs, now: float) -> Any:
        stopwatch.read(now, waiting, waiting.state)
        return waiting.arrival

    kubesim.replay(jobs, NODES, queue=kubesim.BatchQueue(rank=rank))


def _play_job_decisions(jobs: Jobs, stopwatch: Stopwatch) -> None:
    stepped = kubesim.SteppedReplay(jobs, NODES, decisions="job")
    decision: Any = stepped.reset()
    while decision is not None:
        stopwatch.read(decision.time, decision, decision.jobs, decision.state)
        # A step also builds the next decision's ``jobs`` and ``feasible``.
        decision = stopwatch.time("SteppedReplay.step", stepped.step, decision.feasible.argmax())


def _play_policy(jobs: Jobs, stopwatch: Stopwatch, queue: str = "kubernetes") -> None:
    kubesim.replay(jobs, NODES, queue=queue, policy=lambda decision: stopwatch.read(decision.time, decision))


def _play_allocator(jobs: Jobs, stopwatch: Stopwatch) -> None:
    def allocate(decision: kubesim.AllocationDecision) -> list[int]:
        stopwatch.read(decision.time, decision, decision.jobs, decision.state)
        return [int(position < 8) for position in range(len(decision.jobs))]

    kubesim.replay(jobs, NODES, queue=kubesim.Allocator(allocate))


CALLERS: dict[str, Callable[[Jobs, Stopwatch], None]] = {
    "rank": _play_rank,
    "job_decisions": _play_job_decisions,
    "policy": _play_policy,
    "policy_behind_queue": lambda jobs, stopwatch: _play_policy(jobs, stopwatch, "fifo"),
    "allocator": _play_allocator,
}
READS_WORDS = list(CALLERS)


def draw_jobs(count: int, seed: int) -> Jobs:
    """Return jobs that arrive in tens, and of which eight fit at once. Each ten have ended before the next arrive."""
    rng = np.random.default_rng(seed)
    jobs = {"arrival": np.arange(count) // 10 * 200, "duration": rng.integers(10, 90, count), "cpu": np.full(count, 4)}
    return jobs | {"gpu": rng.integers(0, 3, count), "owner": rng.integers(0, 6, count), HEADER: rng.integers(0, 3, count)}


def median_costs_ns(caller: str, job_count: int, seed: int) -> dict[str, float]:
    """Return the cost of each read. The median leaves out a first read, which may prepare the later ones."""
    jobs = draw_jobs(job_count, seed)
    stopwatch = Stopwatch(jobs["arrival"][max(job_count - TIMED_JOBS, 0)])
    CALLERS[caller](jobs, stopwatch)
    return {name: median(costs) for name, costs in stopwatch.costs_ns.items()}


def judge_reads(words: Sequence[str], job_count: int | None, seed: int) -> Iterator[tuple[bool, str]]:
    """Yield a failure for each read that grows, and a summary for each kind of caller. Naming no caller selects all."""
    large_count = job_count or JOB_COUNT
    small_count = large_count // SIZE_FACTOR
    for caller in [each for each in CALLERS if each in words] or CALLERS:
        small = median_costs_ns(caller, small_count, seed)
        large = median_costs_ns(caller, large_count, seed)
        texts = {
            name: f"{name} takes {small[name]:,.0f} ns at {small_count:,} jobs, and {large[name]:,.0f} at {large_count:,}" for name in large
        }
        growing = [name for name in large if large[name] > COST_FACTOR_MAX * small[name] + CHANCE_NS]
        for name in growing:
            yield False, f"{caller}: {texts[name]}"
        if not growing:
            steepest = max(large, key=lambda name: large[name] / small[name])
            yield True, f"{caller}: of {len(large)} reads, the steepest: {texts[steepest]}"
