"""Measure a workload: the time spent in scheduling cycles, the time of the whole phase, and where the measured Pods went."""

import hashlib
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from kubesim.types import Object
from kubesim.workload.scheduler_perf.testbed import Testbed

PERCENTS = (50, 90, 95, 99)
Selects = Callable[[Object], bool]


@dataclass(slots=True)
class Outcome:
    """What a run did with its measured Pods. Times in ns."""

    name: str
    node_count: int = 0
    pod_count: int = 0  # measured
    scheduled_count: int = 0
    unschedulable_count: int = 0
    victim_count: int = 0
    duration_ns: int = 0  # of all scheduling cycles while metrics were collected
    latencies_ns: list[int] = field(default_factory=list)  # of each measured Pod: its cycles, with the Pods decided in the same call
    digest: str = ""  # of every measured Pod's node
    problems: list[str] = field(default_factory=list)  # where the work was not what the workload expects
    total_ns: int = 0  # of everything while metrics were collected: also create, watch, queue, bind and Events

    @property
    def pods_per_second(self) -> float:
        """Measured Pods over the time of the cycles."""
        return self.pod_count / self.duration_ns * 1e9 if self.duration_ns else 0.0

    def percentiles(self) -> dict[str, int]:
        """Latencies in ns: p50, p90, p95, p99, max. Nearest rank."""
        ordered = sorted(self.latencies_ns)
        if not ordered:
            return {}
        found = {f"p{percent}": ordered[(len(ordered) * percent + 99) // 100 - 1] for percent in PERCENTS}
        return {**found, "max": ordered[-1]}


class Collector:
    """Fills an ``Outcome`` between ``start`` and ``stop``. ``measured`` has the latency of each measured Pod, by uid."""

    def __init__(self, testbed: Testbed, outcome: Outcome, clock_ns: Callable[[], int]) -> None:
        self._testbed, self._outcome, self._clock_ns = testbed, outcome, clock_ns
        self.measured: dict[str, int] = {}
        self._selects: Selects | None = None
        self._is_in_cycle = False
        engine = testbed.scheduler.engine
        self._time(engine, "decide", lambda pod, _: [pod])
        self._time(engine, "decide_first", lambda run, decisions: run[: len(decisions)])
        self._time(engine, "place_run", lambda run, count: run[:count])

    def _time(self, engine: object, method: str, pods_of: Callable[[Any, Any], Any]) -> None:
        """Wrap a method of this engine instance with a timer, so that unmeasured schedulers have no overhead."""
        untimed = getattr(engine, method)

        def timed(argument: Any, **options: Any) -> Any:
            if self._selects is None or self._is_in_cycle:
                return untimed(argument, **options)
            self._is_in_cycle, start_ns = True, self._clock_ns()
            result = untimed(argument, **options)
            self._is_in_cycle, elapsed_ns = False, self._clock_ns() - start_ns
            self._outcome.duration_ns += elapsed_ns
            for pod in pods_of(argument, result):
                if pod.uid in self.measured:
                    self.measured[pod.uid] += elapsed_ns
            return result

        setattr(engine, method, timed)

    def start(self, selects: Selects) -> None:
        """Measure the selected Pods among those that are offered from now on. Raises ValueError if that is being done already."""
        if self._selects is not None:
            raise ValueError("metrics are being collected already; expected stopCollectingMetrics first")
        self._selects = selects
        self._count(-1)

    def offer(self, pod: Object) -> None:
        """Measure a Pod if it is selected."""
        if self._selects is not None and self._selects(pod):
            self.measured.setdefault(pod["metadata"]["uid"], 0)

    def stop(self) -> None:
        """Stop the clocks. Raises ValueError without a ``start``."""
        if self._selects is None:
            raise ValueError("no metrics are being collected; expected startCollectingMetrics first")
        self._selects = None
        self._count(1)

    def _count(self, sign: int) -> None:
        self._outcome.total_ns += sign * self._clock_ns()
        self._outcome.victim_count += sign * self._testbed.victim_count

    def finish(self) -> None:
        """Count the measured Pods, without those that were deleted before they had a node."""
        if self._selects is not None:
            self.stop()
        testbed, outcome = self._testbed, self._outcome
        nodes = {uid: testbed.bound_to.get(uid, "") for uid in self.measured if uid in testbed.bound_to or uid in testbed.pending}
        outcome.node_count = testbed.scheduler.engine.table.node_count
        outcome.pod_count, outcome.scheduled_count = len(nodes), sum(map(bool, nodes.values()))
        outcome.unschedulable_count = outcome.pod_count - outcome.scheduled_count
        outcome.latencies_ns = [self.measured[uid] for uid in nodes]
        outcome.digest = hashlib.sha256("\n".join(nodes.values()).encode()).hexdigest()
