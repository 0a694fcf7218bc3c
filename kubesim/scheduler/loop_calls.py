"""``LoopCalls``: the steps of a decision, which a scheduling loop calls one by one through ``engine.loop_calls``.

They take parsed Pods, or a *run* of consecutive identical ones. Unlike ``SchedulingEngine.schedule``, they undo nothing after an exception.
"""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import takewhile

from kubesim.scheduler.contents import EngineState
from kubesim.scheduler.framework.contract import Rejection
from kubesim.scheduler.placement.runs import is_alike
from kubesim.scheduler.profile_set import ProfileSet
from kubesim.scheduler.runtime.decision import (
    ScheduleResult,
)
from kubesim.scheduler.state import (
    HOST_PORTS,
    STORAGE,
    PodInfo,
    WaitingPod,
)


class LoopCalls:
    """Decides on Pods, reserves their nodes, and runs Permit."""

    def __init__(self, engine: EngineState, profiles: ProfileSet) -> None:
        self._profiles = profiles
        self._frameworks = profiles.frameworks
        self._placers = profiles.placers
        self._nominator = engine.nominator
        self._waiting = engine.waiting

    def decide(self, info: PodInfo, *, brief: bool = False) -> ScheduleResult:
        """Return the decision for a Pod without assuming it or evicting any victim. The Pod's profile must exist.

        With ``brief``, a rejection may lack its per-node diagnosis, and a preemption lists only the chosen candidate.
        """
        return self._placers[info.facts.scheduler_name].decide(info, brief)

    def decide_first(self, run: list[PodInfo], *, brief: bool = False) -> list[ScheduleResult]:
        """Return the decision for the first Pod of a run, plus copies for the other Pods if the same rejection applies to them."""
        decision = self.decide(run[0], brief=brief)
        if decision.node_name or len(run) == 1:
            return [decision]
        return [decision, *self._placers[run[0].facts.scheduler_name].copies_of_rejection(decision, run, 1)]

    def run_of(self, infos: Sequence[PodInfo], start: int) -> list[PodInfo]:
        """Return the run that begins at ``start``: the Pods with the same template, labels, namespace and owner. O(its length)."""
        first = infos[start]
        run = [first]
        if first.facts.scheduler_name in self._frameworks:
            later_pods = map(infos.__getitem__, range(start + 1, len(infos)))  # a lazy infos[start + 1 :], which copies nothing
            run += takewhile(self.alike(first), later_pods)
        return run

    def alike(self, first: PodInfo) -> Callable[[PodInfo], bool]:
        """Return a predicate that tests whether a Pod can be in the same run as ``first``."""
        framework = self._frameworks.get(first.facts.scheduler_name)
        custom_plugins = framework.user_code.not_built_in if framework else []
        if custom_plugins or self._nominator:  # the nominator is true while any Pod is nominated
            return partial(is_alike, custom_plugins, self._nominator, first)
        return first.is_equivalent

    def place_run(self, run: list[PodInfo]) -> int:
        """Choose nodes for the leading Pods of a run (``run_of``) and assume them, in one compiled loop. Return how many were placed.

        The loop stops at the first Pod that fits nowhere. It places none, and the caller must use ``decide``, if the run is one Pod, any
        Pod is nominated, the profile has custom plugins, or the Pods have host ports or storage or need Reserve, Permit or PreBind.
        """
        facts = run[0].facts
        framework = self._frameworks[facts.scheduler_name]
        if len(run) < 2 or self._nominator or framework.user_code.not_built_in:
            return 0
        if facts.features & (HOST_PORTS | STORAGE) or framework.has_post_selection_plugins(run[0]):
            return 0
        return self._placers[facts.scheduler_name].place(run, self._assumer())

    def _assumer(self) -> Callable[[PodInfo, int], object]:
        return self._profiles.assumptions.assume_at

    def is_sure_to_reserve(self, info: PodInfo, row: int) -> bool:
        """Return True if a check of one row shows that ``reserve`` would succeed there. False means unknown."""
        placer = self._placers.get(info.facts.scheduler_name)
        return placer is not None and placer.is_sure_to_reserve(info, row)

    def reserve(self, info: PodInfo, node_name: str) -> tuple[str, Rejection] | None:
        """Drop a Pod's nomination, assume it on a node and run Reserve. If a plugin refuses, forget it and return (plugin, rejection)."""
        if not isinstance(info, PodInfo):  # compiled code would accept None unchecked
            raise TypeError(f"expected a Pod from parse, got a {type(info).__name__}")
        return self._profiles.assumptions.assume(info, node_name)

    def permit(self, info: PodInfo, now_ns: int) -> WaitingPod | tuple[str, Rejection] | None:
        """Run Permit for a reserved Pod. Return None if it may be bound, or its entry in ``engine.waiting`` if it must wait.

        If a plugin rejects the Pod, unreserve and forget it, and return (plugin, rejection).
        """
        framework = self._frameworks[info.facts.scheduler_name]
        if not (framework.permit and framework.has_post_selection_plugins(info)):
            return None
        outcome = framework.run_permit(info, info.row, now_ns)
        if isinstance(outcome, tuple):
            self._profiles.assumptions.forget(info, info.row)
            return outcome
        if not outcome:
            return None
        waiting = WaitingPod(info, info.row, outcome)
        self._waiting.add(waiting)
        return waiting
