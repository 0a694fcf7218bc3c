"""``Offers``: the Pods that the scheduler holds back, so that a caller can choose their nodes or a batch queue can limit them."""

from collections.abc import Callable

from kubesim.scheduler import PodInfo
from kubesim.scheduler.loop import SchedulingLoop
from kubesim.scheduler.state import Bools, Ints
from kubesim.studies.replay.placing import Placing


class Offers:
    """A gang is offered Pod by Pod once all of it fits. Its Pods are on trial until the last has a node, and are then bound together.

    Args:
        scheduler: The scheduler.
        pod_of: Returns a Pod's index in the trace, or None if it is not the trace's.
        unit_pods: Returns the Pods that start together with one.

    Attributes:
        dead_ends: How often the nodes that were chosen for the first Pods of a gang left no room for the others.
    """

    def __init__(self, scheduler: SchedulingLoop, pod_of: Callable[[PodInfo], int | None], unit_pods: Callable[[int], range]) -> None:
        self._scheduler, self._engine = scheduler, scheduler.engine
        self._pod_of, self._unit_pods = pod_of, unit_pods
        self._is_asking = False
        self._limits: dict[int, Ints] = {}  # by the first Pod of a unit
        self._placing: Placing | None = None
        self._is_overruled = False  # the present placing differs from the scheduler's
        self.dead_ends = 0
        scheduler.on_hold = self._held

    def start_asking(self) -> None:
        """Stop the kernel at each Pod from now on."""
        self._is_asking = self._scheduler.pauses = True

    def stop_asking(self) -> None:
        """Leave the present Pod, and all further ones, to the scheduler."""
        self._is_asking = False
        self._scheduler.pauses = bool(self._limits)
        self._leave_all()

    def confine(self, unit: int, limit_N: Ints) -> None:
        """Limit how many Pods of a unit each row may take."""
        self._limits[unit] = limit_N
        self._scheduler.pauses = True

    def next_offer(self) -> tuple[int, Bools] | None:
        """Return a held Pod that some node can take, and which rows can; None if no Pod is held. Others are left to the scheduler."""
        while (held := self._scheduler.held) is not None:
            pod = self._pod_of(held.info)
            if pod is not None and self._placing is None and (held.info.facts.group or self._limits):
                self._placing = self._open(pod)
            if self._placing is not None:
                pod, feasible_N = self._pod_of(self._placing.info), self._placing.feasible()
            elif pod is not None and not held.info.facts.group:
                feasible_N = self._engine.feasible_N(held.info)
            else:
                pod = None
            if pod is not None and b"\1" in feasible_N.tobytes():  # several times as fast as any()
                return pod, feasible_N
            self.choose(None)
        return None

    def choose(self, row: int | None) -> None:
        """Give the offered Pod a feasible row, or with None the scheduler's choice."""
        placing, names = self._placing, self._engine.table.names
        if placing is None:
            self._resume(None if row is None else [str(names[row])])
            return
        self._is_overruled |= row is not None
        if placing.choose(row) and not placing.is_complete:
            return
        placing.close()
        self._placing = None
        self.dead_ends += not placing.is_complete
        self._resume([str(names[each]) for each in placing.rows] if placing.is_complete and self._is_overruled else None)

    def _open(self, pod: int) -> Placing | None:
        """A placing for the unit of a Pod; None if it needs none, or does not fit."""
        pods, infos = self._unit_pods(pod), self._scheduler.held_pods()
        limit_N = self._limits.pop(pods[0], None)
        self._is_overruled = limit_N is not None
        if len(infos) != len(pods) or (limit_N is None and (len(pods) == 1 or not self._is_asking)):
            return None
        if self._is_asking and len(pods) > 1:
            with Placing(self._engine, infos, limit_N) as placing:
                if not placing.complete():
                    return None
        return Placing(self._engine, infos, limit_N)

    def _resume(self, node_names: list[str] | None) -> None:
        self._scheduler.pauses = self._is_asking or bool(self._limits)
        self._scheduler.resume(node_names)

    def _held(self) -> None:
        if self._is_asking:
            self._scheduler.kernel.stop()
        else:
            self._scheduler.kernel.soon(self._leave_all)

    def _leave_all(self) -> None:
        while (held := self._scheduler.held) is not None:
            if self._placing is None and (pod := self._pod_of(held.info)) is not None:
                self._placing = self._open(pod)
            self.choose(None)
