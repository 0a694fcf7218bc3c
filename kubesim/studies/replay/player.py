"""``Player``: what a replay offers in both modes, to batch queues, autoscalers and callers that step through it."""

from collections.abc import Callable, Iterable, Iterator
from functools import cached_property
from typing import Any

import numpy as np

from kubesim._core.replay.feed import Feed
from kubesim.report.units import counted
from kubesim.results import Results
from kubesim.results.attempts import State
from kubesim.scheduler import PodInfo, SchedulingEngine
from kubesim.scheduler.loop import SchedulingLoop
from kubesim.scheduler.state import Ints
from kubesim.studies.replay.offers import Offers
from kubesim.studies.replay.trace_pods import TracePods
from kubesim.types import Object
from kubesim.workload.traces.reading import SPAN_NS_MAX, Trace

TIMEOUT_NS = 10 * SPAN_NS_MAX


class Player(Feed):
    """Creates the Pods of each job when it arrives. A Pod that is preempted or evicted is created again; in a gang, all of them are.

    Pods and jobs are their indices in ``trace``. Callbacks are called when an apiserver would store the change.

    Attributes:
        kernel (Kernel): The event loop. The trace's time 0 is at its ``origin_ns``.
        gate (Callable | None): Gets each arriving job in place of its creation, and calls ``submit`` or ``release`` then or later.
        requeue (Callable | None): Gets each interrupted Pod, or the first Pod of a gang, in place of its creation, and calls ``release``.
        on_bind (list): Called with a Pod and its node. Like the next, it runs inside a scheduling cycle: act from a timer.
        on_unschedulable (list): Called with a Pod and its nominated node or "", when its failure or its nomination changes.
        on_end (list): Called with a Pod and the ``State`` in which an attempt ended.
        on_job_end (list): Called with a job whose last Pod has ended for good.
    """

    trace: Trace
    pods: TracePods

    @property
    def scheduler(self) -> SchedulingLoop:
        """The scheduler."""
        raise NotImplementedError

    @property
    def engine(self) -> SchedulingEngine:
        """The scheduler's engine; its ``table`` has the node columns."""
        return self.scheduler.engine

    @cached_property
    def on_nodes_change(self) -> list[Callable[[], object]]:
        """Called when a node comes, goes or changes, or a Pod that is not the trace's does."""
        return []

    @cached_property
    def offers(self) -> Offers:
        """The Pods that the scheduler holds for a caller or a batch queue."""
        return Offers(self.scheduler, self._pod_of, self.unit_pods)

    @cached_property
    def row_P(self) -> Ints:
        """The row in the node table of each Pod, or -1. It is kept up to date from its first use on."""
        table, row_P = self.engine.table, np.full(self.trace.pod_count, -1, np.int64)
        for row in range(table.row_count):
            bound = set(self.pods_of_node(str(table.names[row]))) if table.names[row] and table.pods[row] else set()
            row_P[list(bound)] = row
        self.on_bind.append(lambda pod, node_name: row_P.put(pod, table.find(node_name)))
        self.on_end.append(lambda pod, state: row_P.put(pod, -1))
        return row_P

    @property
    def now_ns(self) -> int:
        """The time on the trace's clock."""
        return self.kernel.now_ns - self.origin_ns

    def at(self, time_ns: int, function: Callable[..., object], *arguments: Any) -> int:
        """Call a function at a time on the trace's clock. Returns a handle for ``kernel.cancel``."""
        return self.kernel.at(self.origin_ns + time_ns, function, *arguments)

    def pod(self, pod: int) -> Object:
        """Return a Pod as a read-only object without a node; its uid is ``namespace/name``."""
        obj = self.pods.submitted(pod)
        metadata = obj["metadata"]
        return {**obj, "metadata": {**metadata, "uid": f"{metadata['namespace']}/{metadata['name']}"}}

    def pending(self) -> list[int]:
        """Return the Pods that exist and have no node, in order of creation."""
        return self.pods_of_node("")

    def evict(self, pod: int) -> None:
        """End a Pod now; it is created again. Nothing happens if it does not exist."""
        self.interrupt(pod, State.EVICTED)

    def unit_pods(self, pod: int) -> range:
        """Return the Pods that start together with a Pod: its gang, or it alone."""
        trace = self.trace
        job = trace.job_P.item(pod)
        return range(first := trace.first_pod_J[job], first + trace.size_J[job]) if trace.gang_J[job] else range(pod, pod + 1)

    def confine(self, pod: int, limit_N: Ints) -> None:
        """Limit how many Pods of a Pod's unit each row of the node table may take, when the scheduler next tries it."""
        self.offers.confine(pod, limit_N)

    def suspend(self, pod: int, done_ns: int) -> None:
        """End a Pod now, with its gang. The next attempt is shorter than the job by ``done_ns``."""
        pods = self.unit_pods(pod)
        self.pods.resume_after(pods, done_ns)
        for each in pods:
            self.interrupt(each, State.SUSPENDED)

    def infos_on(self, row: int) -> Iterator[tuple[int, PodInfo]]:
        """Yield the trace's Pods that the scheduler counts on a row of the node table, with their records; the latest first."""
        for info in reversed(self.engine.table.pods[row].values()):
            if (pod := self._pod_of(info)) is not None:
                yield pod, info

    def set_node(self, node: Object) -> None:
        """Add a node, or replace the labels, taints and ``unschedulable`` of the one with its name."""
        raise NotImplementedError

    def remove_node(self, name: str) -> None:
        """Evict the Pods of a node, and remove it."""
        for pod in self.pods_of_node(name):
            self.evict(pod)
        self._remove_node(name)

    def run(self, until_ns: int | None = None, progress: Callable[[], object] | None = None) -> None:
        """Run until a time on the trace's clock, or else until every job has ended or nothing more happens."""
        raise NotImplementedError

    def results(self, warnings: Iterable[object] = ()) -> Results:
        """Return the run so far."""
        raise NotImplementedError

    def warnings(self, until_ns: int | None) -> Iterator[str]:
        """Yield what a reader of the results must know about the way in which the run went."""
        is_late = max(self.kernel.next_time() - self.origin_ns, self.now_ns) >= TIMEOUT_NS
        if until_ns is None and is_late and not self.done and not self.kernel.quiet:
            yield f"the run stopped at its limit of 100 years, and {counted(self.trace.job_count - self.ended_count, 'job')} had not ended"
        if self.offers.dead_ends:
            times = counted(self.offers.dead_ends, "time")
            yield f"the nodes chosen for the first Pods of a gang left no room for the others, so the scheduler placed it ({times})"

    def pods_of_node(self, node_name: str) -> list[int]:
        """Return the Pods on a node, or for "" those without one."""
        raise NotImplementedError

    def _remove_node(self, name: str) -> None:
        raise NotImplementedError

    def _pod_of(self, info: PodInfo) -> int | None:
        raise NotImplementedError

    def _nodes_changed(self) -> None:
        for callback in self.on_nodes_change:
            callback()

    # ---- stepping ------------------------------------------------------------------------------------------------------------

    def run_to_stop(self, until_ns: int | None) -> bool:
        """Run until something stops the kernel, and return True; or return False at the end of the replay, or at a time."""
        kernel, end_ns = self.kernel, self.origin_ns + (TIMEOUT_NS if until_ns is None else until_ns)
        self.stops_when_done = True
        next_ns = kernel.next_time()
        if self.done or (kernel.quiet and next_ns != kernel.now_ns) or next_ns > end_ns:
            return False
        kernel.stopped()
        kernel.drain(end_ns, until_quiet=True)
        kernel.stopped()
        return True

    def _prepare_run(self, until_ns: int | None) -> None:
        self.stops_when_done = until_ns is None
        self.offers.stop_asking()
        self.kernel.stopped()
