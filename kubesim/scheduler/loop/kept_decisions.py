"""Keep the explanation of each scheduling decision, for the option ``keep_decisions``.

The scheduler decides as it always does, and that yields only a node. To get each plugin's result, the built-in plugins run again right
afterwards, before the Pod counts on its node. The users' code is not called again: its ``Answers`` were noted during the attempt.
"""

from collections.abc import Callable, Container
from contextlib import suppress
from copy import copy
from typing import TYPE_CHECKING, Any

import numpy as np

from kubesim._core.scheduler.score_range import feasible_rows
from kubesim.api.meta import uid_of
from kubesim.scheduler.framework.contract import UNRESOLVABLE, CycleError, Rejection
from kubesim.scheduler.framework.diagnosis import Diagnosis, RejectedRows
from kubesim.scheduler.loop_calls import LoopCalls
from kubesim.scheduler.profile_set import samples_nodes
from kubesim.scheduler.runtime.answers import Answers
from kubesim.scheduler.runtime.cycle import SignatureState
from kubesim.scheduler.runtime.decision import ScheduleResult
from kubesim.scheduler.runtime.explanation import NOT_NOMINATED, NOT_SAMPLED, Explanation
from kubesim.scheduler.state import Ints, PodInfo
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.scheduler.loop.scheduling_loop import SchedulingLoop

KEPT_NODES_MAX = 20  # a decision keeps so many of its best nodes, and as many rejected ones
# Why a node that was tried, and that no filter is known to have rejected, was not scored.
CUSTOM_FILTER = ("Filter", Rejection(UNRESOLVABLE, ("rejected by a custom plugin",)))


class KeptDecisions:
    """The decisions about the Pods that exist, by uid. A scheduler that restarts takes them over.

    Attributes:
        matched_keys: After ``keep_only``, the keys of the matching Pods that were scheduled. Only one of them has its decision.
    """

    def __init__(self) -> None:
        self._explanations: dict[str, Explanation] = {}
        self._victims: dict[str, dict[str, str]] = {}  # the preemptor's uid -> a victim's key -> its node
        self._is_asked_for: Callable[[str], bool] | None = None
        self.matched_keys: set[str] = set()

    def keep_only(self, is_asked_for: Callable[[str], bool]) -> None:
        """From now on keep a single decision, but with all its nodes.

        ``is_asked_for`` tests a Pod's key, "namespace/name". If several Pods match, the alphabetically first one is kept.
        """
        self._is_asked_for = is_asked_for
        self._explanations = {uid: each for uid, each in self._explanations.items() if is_asked_for(each.pod)}

    def of(self, pod: Object) -> Explanation | None:
        """Return the decision that has put a Pod on its node, or None."""
        kept = self._explanations.get(uid_of(pod))
        if kept is None or kept.bound_to != pod["spec"].get("nodeName"):  # its binding may have failed
            return None
        explanation = copy(kept)
        explanation._date_back(pod, self._victims.get(uid_of(pod), {}))
        return explanation

    def add(self, pod: PodInfo, explain: Callable[[int | None], Explanation]) -> None:
        """Keep a decision, if it is wanted. ``explain(nodes_max)`` builds its explanation; None means all nodes."""
        self._explanations.pop(pod.uid, None)
        if self._is_asked_for is None:
            self._explanations[pod.uid] = explain(KEPT_NODES_MAX)
        elif self._is_asked_for(pod.key):
            keys = [each.pod for each in self._explanations.values()]
            self.matched_keys.update(keys, [pod.key])
            if all(pod.key < key for key in keys):
                self._explanations = {pod.uid: explain(None)}

    def add_victim(self, preemptor: PodInfo, victim: PodInfo, node_name: str) -> None:
        """Note that a Pod has preempted another."""
        if self._is_asked_for is None or self._is_asked_for(preemptor.key):
            self._victims.setdefault(preemptor.uid, {})[victim.key] = node_name

    def drop(self, uid: str) -> None:
        """Forget a Pod."""
        self._explanations.pop(uid, None)
        self._victims.pop(uid, None)

    def drop_all_but(self, uids: Container[str]) -> None:
        """Forget the Pods that were deleted while no scheduler ran."""
        for uid in [*self._explanations, *self._victims]:
            if uid not in uids:
                self.drop(uid)


class KeepingCalls(LoopCalls):
    """Takes the place of a loop's ``engine.loop_calls``, and adds each decision to ``decisions``.

    A Pod gets its node in one of three ways: from ``decide``, from a compiled attempt (``_attempt_compiled``), or together with equal
    Pods from ``place_run`` (``_assumer``).
    """

    def __init__(self, loop: "SchedulingLoop", decisions: KeptDecisions) -> None:
        super().__init__(loop.engine, loop.engine.profile_set)
        self._decisions = decisions
        self._queue = loop.queue
        self._samples_nodes = samples_nodes(loop.config)
        self._built_in = {name: framework.without_users_code() for name, framework in self._frameworks.items()}
        self._answers = Answers(loop.engine.table)
        for framework in self._frameworks.values():
            framework.answers = self._answers
            if framework.score_step is not None:
                framework.score_step.on_scores = self._answers.add_function_scores
        loop.batches.measure = self._attempt_compiled  # the hook around each compiled attempt

    def decide(self, info: PodInfo, *, brief: bool = False) -> ScheduleResult:
        """Decide on a Pod, and keep the decision if it has found a node."""
        self._answers.clear()
        decision = super().decide(info, brief=brief)
        if decision.node_name and info.uid in self._queue.pods:  # any other Pod is that of a dry run
            self._keep(info, decision.node_name)
        return decision

    def _attempt_compiled(self, attempt: Callable[[PodInfo], Any], info: PodInfo) -> Any:
        self._answers.clear()
        outcome = attempt(info)
        if isinstance(outcome, str):  # the name of a node
            self._keep(info, outcome)
        return outcome

    def _assumer(self) -> Callable[[PodInfo, int], object]:
        def keep_and_assume(info: PodInfo, row: int) -> None:
            self._keep(info, self._profiles.frameworks[info.facts.scheduler_name].table.names[row] or "")
            self._profiles.assumptions.assume_at(info, row)

        self._answers.clear()
        return keep_and_assume

    def _keep(self, pod: PodInfo, node_name: str) -> None:
        with suppress(CycleError):  # a score may fail here that the attempt has skipped; then nothing is kept
            self._decisions.add(pod, lambda nodes_max: self._explain(pod, node_name, nodes_max))

    def _explain(self, pod: PodInfo, node_name: str, nodes_max: int | None) -> Explanation:
        state = SignatureState(self._built_in[pod.facts.scheduler_name], pod, bypasses_caches=True)
        diagnosis = self._profiles.nominations.diagnosis(state, pod)
        is_nominated = node_name == pod.nominated_node
        passing_rows = diagnosis.feasible_rows()
        if is_nominated or len(passing_rows) == 1:  # there was no choice, so the last scan may be another Pod's
            scored_rows = np.array([state.table.find(node_name)])
        elif self._answers.feasible_rows is not None:
            scored_rows = self._answers.feasible_rows
        else:
            scored_rows = feasible_rows(self._placers[pod.facts.scheduler_name].scanner.scan)
        if len(scored_rows) < len(passing_rows):
            diagnosis = self._with_rejections(diagnosis, np.setdiff1d(passing_rows, scored_rows), is_nominated)
        return Explanation(pod, state.with_diagnosis(diagnosis), node_name, self._answers.scores(scored_rows), nodes_max)

    def _with_rejections(self, diagnosis: Diagnosis, rows: Ints, is_nominated: bool) -> Diagnosis:
        """Add the reasons why some rows were not scored, although they pass the built-in filters."""
        unknown = NOT_NOMINATED if is_nominated else NOT_SAMPLED if self._samples_nodes else CUSTOM_FILTER
        by_name: dict[str, dict[int, Rejection]] = {}
        for row in rows.tolist():
            verdicts = (verdict_at(row) for verdict_at in self._answers.filters.values())
            name, rejection = next(filter(None, verdicts), unknown)
            by_name.setdefault(name, {})[row] = rejection
        return diagnosis.with_rejections([RejectedRows(*each) for each in by_name.items()])
