"""Pause the scheduler of a trace replay before it places a Pod, so that other code can influence the choice of node.

This serves two purposes. The paused Pod can be *offered* to user code: ``next_offer`` returns it, and ``choose`` takes the chosen node. Or
a batch queue can limit which nodes a job uses, with ``confine``, or keep it off all nodes, with ``forbid``.

Pods are identified by their index in the trace, and nodes by their row in the node table.
"""

from collections.abc import Callable, Sequence
from typing import Any

import numpy as np

from kubesim.scheduler import PodInfo
from kubesim.scheduler.loop import DryRun, Limits, SchedulingLoop
from kubesim.scheduler.state import Bools


class PodOffers:
    """Handles the Pod at which the scheduler has paused (``scheduler.pause.pod``).

    A single Pod without limits is offered as it is, and bound to the chosen node. A gang, or a unit with limits, goes through a
    *placement*: its Pods get tentative nodes one by one, while the scheduler stays paused, and are then bound together. A gang is offered
    only if all of it fits.

    Args:
        scheduler: The scheduler to pause.
        pod_of: Returns a Pod's index in the trace, or None if it is not part of the trace.
        gang_pods: Returns the Pods of a given Pod's unit.

    Attributes:
        dead_end_count: How often the rest of a gang did not fit after nodes had been chosen for its first Pods.
    """

    def __init__(
        self, scheduler: SchedulingLoop, pod_of: Callable[[PodInfo], int | None], gang_pods: Callable[[int], Sequence[int]]
    ) -> None:
        self._kernel = scheduler.kernel
        self._pause = scheduler.pause
        self._engine = scheduler.engine
        self._pod_of = pod_of
        self._node_names: list[Any] = self._engine.node_table().names
        self._gang_pods = gang_pods
        self._is_offering = False
        self._node_limits: dict[int, Limits] = {}  # by unit
        self._forbidden: dict[int, list[str]] = {}  # unit -> the uids of its Pods if the scheduler has parked them
        self._preemptors: set[int] = set()  # the forbidden units that the scheduler would have preempted for
        self._placement: DryRun | None = None  # of the unit at which the scheduler is paused, if it needs one
        self._only_row: int | None = None  # the node of the paused Pod, if its limits leave no other
        self.dead_end_count = 0
        self.on_park: Callable[[int], object] | None = None  # called with a forbidden unit that has been found to fit
        self._pause.on_begin = self._delegate_to_scheduler

    def start_offering(self) -> None:
        """From now on, stop the event loop at each Pod, so that ``next_offer`` can return it."""
        self._is_offering = True
        self._pause.set_enabled(True)
        self._pause.on_begin = self._kernel.stop

    def stop_offering(self) -> None:
        """Let the scheduler choose the node of the current Pod and of all later ones."""
        self._is_offering = False
        self._pause.on_begin = self._delegate_to_scheduler
        self._update_pausing()
        self._delegate_to_scheduler()

    def confine(self, unit: int, limits: Limits) -> None:
        """Limit where the Pods of a unit may go. The limits apply only to the scheduler's next attempt at that unit."""
        self._node_limits[unit] = limits
        self._pause.set_enabled(True)

    def forbid(self, unit: int) -> None:
        """Until ``allow``, keep the scheduler from binding a unit, and from preempting Pods of the trace for it."""
        self._forbidden.setdefault(unit, [])
        self._pause.set_enabled(True)

    def allow(self, unit: int) -> None:
        """Let the scheduler place a unit again."""
        self._preemptors.discard(unit)
        if parked_uids := self._forbidden.pop(unit, None):
            self._pause.unpark(parked_uids)

    def retry_forbidden(self) -> None:
        """Let the scheduler try the forbidden units that it has parked. Preempting only Pods from outside the trace may now be enough."""
        for unit, parked_uids in self._forbidden.items():
            if parked_uids:
                self._forbidden[unit] = []
                self._pause.unpark(parked_uids)

    def take_preemptors(self) -> list[int]:
        """Return the forbidden units that the scheduler would have preempted for since the last call."""
        units = sorted(self._preemptors)
        self._preemptors.clear()
        return units

    def _update_pausing(self) -> None:
        self._pause.set_enabled(self._is_offering or bool(self._node_limits or self._forbidden))

    def _resumes_forbidden(self, info: PodInfo) -> bool:
        """If the scheduler is paused at a forbidden unit, let it continue without placing that unit, and return True."""
        pod = self._pod_of(info) if self._forbidden else None
        if pod is None or (unit := self._gang_pods(pod)[0]) not in self._forbidden:
            return False
        trial = self._pause.dry_run()
        victims = [victim for placement in trial.placements.values() for victim in placement.victims]
        if not trial.placements:  # the attempt will fail, and report why
            self._resume(None)
        elif victims and all(self._pod_of(victim) is None for victim in victims):  # the queue has no say over Pods from outside the trace
            del self._forbidden[unit]
            self._resume(None)
        else:
            self._forbidden[unit] = [each.uid for each in self._pause.pods()]
            if victims:
                self._preemptors.add(unit)
            self._pause.park(trial)
            if self.on_park is not None:
                self.on_park(unit)
        return True

    def next_offer(self) -> tuple[int, Bools] | None:
        """Return the paused Pod and which nodes are feasible for it, or None if the scheduler is not paused.

        Pods that fit nowhere, and Pods that are not part of the trace, are left to the scheduler.
        """
        while (paused := self._pause.pod) is not None:
            if self._resumes_forbidden(paused.info):
                continue
            if offer := self._offer_at(paused.info):
                _, feasible_N = offer
                if b"\1" in feasible_N.tobytes():  # the same as feasible_N.any(), but several times as fast
                    return offer
            self.choose(None)
        return None

    def _offer_at(self, info: PodInfo) -> tuple[int, Bools] | None:
        """Return the Pod to offer while the scheduler is paused at ``info``, and its feasible nodes.

        Return None for a Pod from outside the trace, and for a gang that does not fit.
        """
        pod = self._pod_of(info)
        is_in_gang = bool(info.facts.group)  # ``facts`` is the parsed Pod spec, and ``group`` names its gang
        if pod is not None and (is_in_gang or self._node_limits):
            self._prepare(pod, info)
        if pod is not None and self._only_row is not None:
            feasible_N = np.zeros(self._engine.row_count, bool)
            feasible_N[self._only_row] = True
            return pod, feasible_N
        if self._placement is not None:
            next_pod = self._pod_of(self._placement.next_info)
            return None if next_pod is None else (next_pod, self._placement.feasible())
        if pod is None or is_in_gang:
            return None
        return pod, self._engine.filters.feasible_N(info)

    def choose(self, row: int | None) -> None:
        """Place the offered Pod on the feasible node at ``row``. If ``row`` is None, the scheduler chooses."""
        placement = self._placement
        if placement is None:
            row = self._only_row if row is None else row
            self._only_row = None
            self._resume(None if row is None else [self._node_names[row]])
            return
        is_placed = placement.place_next(row)
        if placement.is_complete or not is_placed:
            self._end_placement(placement)

    def _prepare(self, pod: int, info: PodInfo) -> None:
        """Begin the placement of the paused Pod's unit, unless that is done.

        After a suspension, the limits of a single Pod leave it one node. If it fits there, it needs no placement.
        """
        if self._placement is not None or self._only_row is not None:
            return
        limits = None if info.facts.group else self._node_limits.get(pod)
        rows = [] if limits is None or isinstance(limits, list) else (limits > 0).nonzero()[0].tolist()
        if len(rows) == 1 and self._engine.loop_calls.is_sure_to_reserve(info, rows[0]):
            self._only_row = rows[0]
            del self._node_limits[pod]
        else:
            self._placement = self._begin_placement(pod)

    def _begin_placement(self, pod: int) -> DryRun | None:
        """Start the placement of the Pod's unit. Return None if the unit needs none, or is a gang that does not fit."""
        pods = self._gang_pods(pod)
        infos = self._pause.pods()
        limits = self._node_limits.pop(pods[0], None)
        if len(infos) != len(pods):  # not all Pods of the unit wait in the scheduler
            return None
        if self._is_offering and len(pods) > 1:
            with DryRun(self._engine, infos, limits) as dry_run:
                needs_placement = dry_run.place_rest()  # whether the whole gang fits
        else:
            needs_placement = limits is not None
        return DryRun(self._engine, infos, limits, precedes_binding=True) if needs_placement else None

    def _end_placement(self, placement: DryRun) -> None:
        """Undo a placement that is complete or cannot continue, and resume the scheduler: with its nodes, if they are to be used."""
        uses_rows = placement.finish()
        self._placement = None
        if not placement.is_complete and len(placement.infos) > 1:
            self.dead_end_count += 1
        self._resume([self._node_names[row] for row in placement.rows] if uses_rows else None, placement.is_reserved)

    def _resume(self, node_names: list[str] | None, is_reserved: bool = False) -> None:
        """Let the scheduler continue, and bind the unit's Pods to these nodes. With None, it chooses them."""
        if not self._is_offering:
            self._update_pausing()
        self._pause.resume(node_names, is_reserved)

    def _delegate_to_scheduler(self) -> None:
        """Let the scheduler choose the nodes of the paused Pods, within any limits that ``confine`` has set.

        No event may come between the pause and this call, or the limits of one unit would change what the scheduler sees for another.
        """
        while (paused := self._pause.pod) is not None:
            if self._resumes_forbidden(paused.info):
                continue
            if (pod := self._pod_of(paused.info)) is not None:
                self._prepare(pod, paused.info)
            self.choose(None)
