"""Measure a run of Kubernetes' benchmark scheduler_perf: the time in scheduling cycles, the total time, and each Pod's placement.

Only the *measured* Pods count: those that the benchmark's workload selects while it collects metrics. The ``Testbed`` contains the
scheduler under test.
"""

import hashlib
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from kubesim.scheduler import PluginWork
from kubesim.types import Object
from kubesim.workload.scheduler_perf.testbed import Testbed

PERCENTS = (50, 90, 95, 99)
PodPredicate = Callable[[Object], bool]


@dataclass(slots=True)
class Outcome:
    """The measurements of one workload. Times are in nanoseconds."""

    name: str
    node_count: int = 0
    pod_count: int = 0  # the number of measured Pods
    scheduled_count: int = 0
    unschedulable_count: int = 0
    victim_count: int = 0  # Pods that were preempted
    duration_ns: int = 0  # the time in scheduling cycles while metrics were collected
    # For each measured Pod, the time in its scheduling cycles. A Pod that is scheduled in a batch is charged for the whole batch.
    latencies_ns: list[int] = field(default_factory=list)
    digest: str = ""  # a hash of the node of every measured Pod
    problems: list[str] = field(default_factory=list)  # how the results differ from what the workload expects
    total_ns: int = 0  # all time while metrics were collected, including creates, watches, queueing, binds and Events
    plugins: dict[str, PluginWork] = field(default_factory=dict)  # of the whole workload, including the Pods that are not measured
    warnings: list[str] = field(default_factory=list)  # about custom plugins

    @property
    def pods_per_second(self) -> float:
        """The number of measured Pods divided by the time in scheduling cycles."""
        return self.pod_count / self.duration_ns * 1e9 if self.duration_ns else 0.0

    def percentiles(self) -> dict[str, int]:
        """Return the p50, p90, p95, p99 and maximum latency in nanoseconds, by the nearest-rank method."""
        ordered = sorted(self.latencies_ns)
        if not ordered:
            return {}
        found = {f"p{percent}": ordered[(len(ordered) * percent + 99) // 100 - 1] for percent in PERCENTS}
        return {**found, "max": ordered[-1]}


class Collector:
    """Fills an ``Outcome`` between ``start`` and ``stop``. ``measured`` has the latency of each measured Pod, by uid."""

    def __init__(self, testbed: Testbed, outcome: Outcome, clock_ns: Callable[[], int]) -> None:
        self._testbed = testbed
        self._outcome = outcome
        self._clock_ns = clock_ns
        self.measured: dict[str, int] = {}
        self.earlier_uids: set[str] = set()  # Pods that were pending at a ``start``, and may be mere background for later ones
        self._is_selected: PodPredicate | None = None  # None while no metrics are being collected
        self._is_in_cycle = False  # whether a timed call is in progress
        calls = testbed.scheduler.engine.loop_calls
        # A scheduling cycle runs either in compiled code, which has the hook ``measure``, or in one of three methods of the engine. Time
        # all four. ``decide`` takes one Pod, and the other two methods take a batch of similar Pods. Each lambda maps a call's argument
        # and result to the Pods that the call has handled. ``measure`` is called with the untimed function and a Pod.
        testbed.scheduler.batches.measure = partial(self._timed, lambda pod, _: [pod])
        self._wrap_with_timer(calls, "decide", lambda pod, _: [pod])
        self._wrap_with_timer(calls, "decide_first", lambda batch, decisions: batch[: len(decisions)])
        self._wrap_with_timer(calls, "place_run", lambda batch, count: batch[:count])

    def _wrap_with_timer(self, calls: object, method: str, pods_of: Callable[[Any, Any], Any]) -> None:
        """Wrap a method of this instance with a timer, so that unmeasured schedulers have no overhead."""
        setattr(calls, method, partial(self._timed, pods_of, getattr(calls, method)))

    def _timed(self, pods_of: Callable[[Any, Any], Any], untimed: Callable[..., Any], argument: Any, **options: Any) -> Any:
        """Call ``untimed``, and charge its time to the Pods that ``pods_of`` finds. A call within another one is not timed again."""
        if self._is_selected is None or self._is_in_cycle:
            return untimed(argument, **options)
        self._is_in_cycle = True
        start_ns = self._clock_ns()
        result = untimed(argument, **options)
        elapsed_ns = self._clock_ns() - start_ns
        self._is_in_cycle = False
        self._outcome.duration_ns += elapsed_ns
        for pod in pods_of(argument, result):
            if pod.uid in self.measured:
                self.measured[pod.uid] += elapsed_ns
        return result

    def start(self, is_selected: PodPredicate) -> None:
        """Start measuring the Pods that are passed to ``track`` and match ``is_selected``. Raises ValueError if already started."""
        if self._is_selected is not None:
            raise ValueError("metrics are being collected already; expected stopCollectingMetrics first")
        self._is_selected = is_selected
        self._start_ns = self._clock_ns()
        self._earlier_victim_count = self._testbed.victim_count

    def track(self, pod: Object) -> None:
        """Add a Pod to the measured Pods, if metrics are being collected and the Pod is selected."""
        if self._is_selected is not None and self._is_selected(pod):
            self.measured.setdefault(pod["metadata"]["uid"], 0)

    def stop(self) -> None:
        """Stop the clocks. Raises ValueError without a ``start``."""
        if self._is_selected is None:
            raise ValueError("no metrics are being collected; expected startCollectingMetrics first")
        self._is_selected = None
        self._outcome.total_ns += self._clock_ns() - self._start_ns
        self._outcome.victim_count += self._testbed.victim_count - self._earlier_victim_count

    def finish(self) -> None:
        """Fill in the counts, latencies and digest. Measured Pods that were deleted before they were bound are left out."""
        if self._is_selected is not None:
            self.stop()
        testbed = self._testbed
        outcome = self._outcome
        has_later_pods = not self.earlier_uids.issuperset(self.measured)
        pending = testbed.pending.keys() - (self.earlier_uids if has_later_pods else ())
        # The node of each measured Pod, or "" if it is pending.
        nodes = {uid: testbed.bound_to.get(uid, "") for uid in self.measured if uid in testbed.bound_to or uid in pending}
        outcome.node_count = testbed.scheduler.engine.node_count
        outcome.pod_count = len(nodes)
        outcome.scheduled_count = sum(map(bool, nodes.values()))
        outcome.unschedulable_count = outcome.pod_count - outcome.scheduled_count
        outcome.latencies_ns = [self.measured[uid] for uid in nodes]
        outcome.digest = hashlib.sha256("\n".join(nodes.values()).encode()).hexdigest()
