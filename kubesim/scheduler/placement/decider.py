"""The part of ``SchedulingEngine`` that decides about parsed Pods, one at a time or in *runs* of identical ones (runs.py).

The scheduling loop calls it directly.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from itertools import takewhile

from kubesim._core.scheduler.assumptions import Assumptions
from kubesim._core.scheduler.nominator import Nominator
from kubesim.scheduler.placement.placer import Placer
from kubesim.scheduler.placement.routes import Routes
from kubesim.scheduler.placement.runs import is_alike
from kubesim.scheduler.runtime.cycle import SignatureState, SignatureStateCache
from kubesim.scheduler.runtime.decision import SCHEDULED, ScheduleResult
from kubesim.scheduler.runtime.framework import Framework
from kubesim.scheduler.state import HOST_PORTS, STORAGE, PodInfo


class Decider:
    """Passes each Pod, or run of Pods, to the ``Placer`` of its profile. The engine sets the attributes."""

    nominator: Nominator
    assumptions: Assumptions
    frameworks: dict[str, Framework]
    placers: dict[str, Placer]
    _states: SignatureStateCache

    def decide(self, info: PodInfo, *, brief: bool = False) -> ScheduleResult:
        """Return the decision for a Pod without assuming it or evicting any victim. The Pod's profile must exist.

        With ``brief``, a rejection may lack its per-node diagnosis, and a preemption lists only the chosen candidate.
        """
        return self.placers[info.facts.scheduler_name].decide(info, brief)

    def decide_run(self, run: list[PodInfo]) -> list[ScheduleResult]:
        """Return the decisions for one or more leading Pods of a run (``run_of``).

        If ``place_run`` placed them, they are already assumed. Otherwise the caller must assume the Pod that got a node, if there is one.
        """
        placed_count = self.place_run(run)
        if not placed_count:
            return self.decide_first(run)
        return [ScheduleResult(info, SCHEDULED, info.node_name) for info in run[:placed_count]]

    def decide_first(self, run: list[PodInfo], *, brief: bool = False) -> list[ScheduleResult]:
        """Return the decision for the first Pod of a run, plus copies for the other Pods if the same rejection applies to them."""
        decision = self.decide(run[0], brief=brief)
        if not decision.node_name and len(run) > 1 and self._is_shared_rejection(decision, run):
            return [decision, *self._copies_of_rejection(decision, run[1:])]
        return [decision]

    def _copies_of_rejection(self, decision: ScheduleResult, pods: list[PodInfo]) -> list[ScheduleResult]:
        self.placers[decision.pod.facts.scheduler_name].count_copies(decision, len(pods))
        return list(map(decision.of, pods))

    def _is_shared_rejection(self, decision: ScheduleResult, run: list[PodInfo]) -> bool:
        """Return whether this rejection applies to the rest of the run too, because it changes no state."""
        outcome = decision.post_filter
        if outcome is not None and outcome.node_name:  # preemption nominated a node
            return False
        framework = self.frameworks[decision.pod.facts.scheduler_name]
        # A custom plugin may have read more Pod fields during this attempt, which can make the Pods of the run differ.
        if framework.custom:
            later_pods = run[run.index(decision.pod) + 1 :]
            if not all(map(self.alike(decision.pod), later_pods)):
                return False
        can_share_filter_results = framework.signature(decision.pod) is not None
        return can_share_filter_results and all(plugin.post_filter_is_shared for plugin in framework.post_filter)

    def run_of(self, infos: Sequence[PodInfo], start: int) -> list[PodInfo]:
        """Return the run that begins at ``start``: the Pods with the same template, labels, namespace and owner. O(its length)."""
        first = infos[start]
        run = [first]
        if first.facts.scheduler_name in self.frameworks:
            later_pods = map(infos.__getitem__, range(start + 1, len(infos)))  # a lazy infos[start + 1 :], which copies nothing
            run += takewhile(self.alike(first), later_pods)
        return run

    def alike(self, first: PodInfo) -> Callable[[PodInfo], bool]:
        """Return a predicate that tests whether a Pod can be in the same run as ``first``."""
        framework = self.frameworks.get(first.facts.scheduler_name)
        custom_plugins = framework.custom if framework else []
        if custom_plugins or self.nominator:  # the nominator is true while any Pod is nominated
            return partial(is_alike, custom_plugins, self.nominator, first)
        return first.is_equivalent

    def place_run(self, run: list[PodInfo]) -> int:
        """Choose nodes for the leading Pods of a run (``run_of``) and assume them, in one compiled loop. Return how many were placed.

        The loop stops at the first Pod that fits nowhere. It places none, and the caller must use ``decide``, if the run is one Pod, any
        Pod is nominated, the profile has custom plugins, or the Pods have host ports or storage or need Reserve, Permit or PreBind.
        """
        facts = run[0].facts
        framework = self.frameworks[facts.scheduler_name]
        if len(run) < 2 or self.nominator or framework.custom:
            return 0
        if facts.features & (HOST_PORTS | STORAGE) or framework.has_post_selection_plugins(run[0]):
            return 0
        return self.placers[facts.scheduler_name].place(run, self.assumptions.assume_at)

    def routes(self) -> Routes:
        """Return how many attempts so far were compiled, and why the others took the slower Python cycle."""
        placed = rejected = preempting = 0
        python: Counter[str] = Counter()
        for placer in self.placers.values():
            placed += placer.compiled.placed_count
            rejected += placer.compiled.rejected_count
            preempting += placer.compiled.preempting_count
            if placer.python_counts:
                python += placer.python_counts
        return Routes(placed=placed, rejected=rejected, preempting=preempting, python=dict(python.most_common()) if python else {})

    def _framework(self, info: PodInfo) -> Framework:
        framework = self.frameworks.get(info.facts.scheduler_name)
        if framework is None:
            raise ValueError(f"pod {info.key}: there is no profile {info.facts.scheduler_name!r}")
        return framework

    def _state(self, info: PodInfo) -> SignatureState:
        return self._states.of(self._framework(info), info)
