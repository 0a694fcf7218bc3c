"""``Player``: what a replay offers in both modes, to batch queues, autoscalers and callers that step through it."""

from collections.abc import Callable, Iterable
from typing import Any

import numpy as np

from kubesim._core.replay.feed import Feed
from kubesim.results import Results
from kubesim.results.attempts import State
from kubesim.scheduler import SchedulingEngine
from kubesim.scheduler.framework.contract import CycleError
from kubesim.scheduler.loop.scheduling_loop import SchedulingLoop
from kubesim.scheduler.state.pod_facts import PodInfo
from kubesim.studies.replay.trace_pods import TracePods
from kubesim.types import Object
from kubesim.workload.traces.reading import SPAN_NS_MAX, Trace

TIMEOUT_NS = 10 * SPAN_NS_MAX


class Player(Feed):
    """Creates the Pods of each job when it arrives. A Pod that is preempted or evicted is created again; in a gang, all of them are.

    Pods and jobs are their indices in ``trace``. Callbacks are called when an apiserver would store the change.

    Attributes:
        kernel (Kernel): The event loop. The trace's time 0 is at its ``origin_ns``.
        gate (Callable | None): Gets each arriving job in place of its creation, and calls ``submit`` then or later.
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

    def pods_of_node(self, node_name: str) -> list[int]:
        """Return the Pods on a node, or for "" those without one."""
        raise NotImplementedError

    def _remove_node(self, name: str) -> None:
        raise NotImplementedError

    def _pod_of(self, info: PodInfo) -> int | None:
        raise NotImplementedError

    # ---- stepping ------------------------------------------------------------------------------------------------------------

    def next_decision(self, until_ns: int | None = None) -> int | None:
        """Run until the scheduler has taken a Pod from its queue, and return it; None at the end or at a time. Gangs are not offered."""
        scheduler, end_ns = self.scheduler, self.origin_ns + (TIMEOUT_NS if until_ns is None else until_ns)
        scheduler.pauses, self.stops_when_done = True, True
        while True:
            if scheduler.held is not None:
                if not scheduler.held.info.facts.group and (pod := self._pod_of(scheduler.held.info)) is not None:
                    return pod
                self.decide()
            elif self.done or self._is_over(end_ns):
                return None
            else:
                self.kernel.drain(end_ns, until_quiet=True)
                self.kernel.stopped()

    def _is_over(self, end_ns: int) -> bool:
        next_ns = self.kernel.next_time()
        return (self.kernel.quiet and next_ns != self.kernel.now_ns) or (next_ns or 0) > end_ns

    def feasible(self) -> Any:
        """Return whether each row of the node table can take the Pod of ``next_decision``: a bool array."""
        info = self._held()
        try:
            return self.engine.placers[info.facts.scheduler_name].feasible(info)
        except CycleError:
            return np.zeros(self.engine.table.row_count, bool)

    def decide(self, row: int | None = None, feasible: Any = None) -> None:
        """Bind the Pod of ``next_decision`` to a feasible row, or leave it to the scheduler. Raises ValueError for another row.

        ``feasible`` is the answer of ``feasible()``, if the caller has it.
        """
        info, scheduler = self._held(), self.scheduler
        table = scheduler.engine.table
        if row is not None and not (0 <= row < table.row_count and (self.feasible() if feasible is None else feasible)[row]):
            raise ValueError(f"row {row} cannot take the Pod {info.key}; expected a row for which feasible() is true, or None")
        scheduler.resume(None if row is None else [str(table.names[row])])
        self.kernel.stopped()

    def _held(self) -> PodInfo:
        if self.scheduler.held is None:
            raise RuntimeError("no Pod awaits a decision; call next_decision first")
        return self.scheduler.held.info

    def _prepare_run(self, until_ns: int | None) -> None:
        """Give all further decisions back to the scheduler."""
        self.scheduler.pauses, self.stops_when_done = False, until_ns is None
        if self.scheduler.held is not None:
            self.decide()
