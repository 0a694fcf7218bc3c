"""The scheduling cycle of a profile with extenders.

1. The plugins, the nominated Pods and node sampling leave some nodes.
2. Each extender's filter verb gets the nodes that are left, and may keep any of them. With no node left, it is not called.
3. If several nodes remain, the scores of each prioritize verb are added to those of the plugins.

An extender may keep state, so none of its responses is reused. ``_N`` arrays have an item per row, and ``_F`` arrays one per feasible row.

Upstream: pkg/scheduler/schedule_one.go (findNodesThatPassExtenders, evaluateNominatedNode, prioritizeNodes).
"""

from collections.abc import Callable

import numpy as np

from kubesim._core.scheduler.score_range import feasible_rows
from kubesim._core.scheduler.steps import Reject
from kubesim.scheduler.framework.contract import UNRESOLVABLE, CycleError, Rejection
from kubesim.scheduler.framework.diagnosis import Diagnosis, RejectedRows
from kubesim.scheduler.framework.extender import ExtenderClient, ExtenderError
from kubesim.scheduler.placement import routes
from kubesim.scheduler.placement.placer import Placer
from kubesim.scheduler.placement.plan import Plan
from kubesim.scheduler.placement.post_filter import unschedulable
from kubesim.scheduler.runtime.decision import SCHEDULED, ScheduleResult, failed
from kubesim.scheduler.state import Bools, Ints, PodInfo


class ExtendedPlacer(Placer):
    """A ``Placer`` that also calls the extenders. A Pod in which no extender is interested takes the cycle of the base class."""

    def _extenders_of(self, pod: PodInfo) -> list[ExtenderClient]:
        return [extender for extender in self._framework.extenders if extender.is_interested(pod)]

    # ---- attempts ------------------------------------------------------------------------------------------------------------

    def decide(self, pod: PodInfo, brief: bool) -> ScheduleResult:
        """Make and count one attempt."""
        if not self._extenders_of(pod):
            return super().decide(pod, brief)
        try:
            with self._framework.attempt:
                decision = self._try_nominated_node(pod) or self._search(pod)
        except CycleError as error:
            decision = failed(pod, error)
        decision.python_reason = routes.CUSTOM
        self.python_counts[routes.CUSTOM] += 1
        return decision

    def _try_nominated_node(self, pod: PodInfo) -> ScheduleResult | None:
        """Offer the Pod's nominated node alone. As upstream, the search of all nodes follows even if a call fails."""
        if not pod.nominated_node or not self.fits(pod, pod.nominated_node):
            return None
        offered = np.array([self._table.find(pod.nominated_node)])
        rows, _ = self._ask_extenders(pod, offered, failure_rejects=True)
        if not len(rows):
            return None
        decision = ScheduleResult(pod, SCHEDULED, pod.nominated_node)
        decision.is_nominated = True
        return decision

    def _search(self, pod: PodInfo) -> ScheduleResult:
        plan = self._filter(pod)
        self.scanner.sample(plan)
        rows, rejected = self._ask_extenders(pod, feasible_rows(self.scanner.scan), failure_rejects=False)
        if self._framework.answers is not None:
            self._framework.answers.add_extenders(rejected, rows)
        if len(rows):
            return ScheduleResult(pod, SCHEDULED, self._table.names[self._best_row(pod, plan, rows)] or "")
        state = self._states.of(self._framework, pod)
        return unschedulable(pod, state, self._nominations.diagnosis(state, pod).with_rejections(rejected))

    def _ask_extenders(self, pod: PodInfo, rows: Ints, failure_rejects: bool) -> tuple[Ints, list[RejectedRows]]:
        """Pass the rows through each filter verb. Return those that are left, and each extender's rejections.

        A failed call raises ExtenderError. With ``failure_rejects``, it rejects all rows instead.
        """
        rejected = []
        remaining = rows.tolist()
        for extender in self._extenders_of(pod):
            if not remaining:
                break
            try:
                by_row = extender.filter(pod, remaining)
            except ExtenderError as error:
                if not failure_rejects:
                    raise
                if not error.plugins:  # ``plugins`` is set only without a transport, which has its own warning
                    extender.warn_once("query", f"has failed, which counted as the rejection of the offered nodes: {error}")
                by_row = dict.fromkeys(remaining, Rejection(UNRESOLVABLE, (str(error),)))
            rejected.append(RejectedRows(extender.name, by_row))
            remaining = [row for row in remaining if row not in by_row]
        return np.array(remaining, np.int64), rejected

    def _best_row(self, pod: PodInfo, plan: Plan, rows: Ints, extender_scores_F: Ints | None = None) -> int:
        """Score some rows of the scan that ``_filter`` has started, and return one of the best. Ask the extenders, unless that is done."""
        if len(rows) == 1:
            return int(rows[0])
        scan = self.scanner.scan
        is_rejected_N = np.ones(self._table.capacity, bool)
        is_rejected_N[rows] = False
        scan.apply((Reject(is_rejected_N),))
        # An extender's scores have no limit, so they are added as integers, outside the scan.
        sum_N = self.scanner.sums(pod, plan)
        if self._framework.score_step is not None:  # it has left only the best rows, and no extender scores together with it
            return scan.select()
        whole_F, fraction_F = np.divmod(sum_N[rows], 1)
        total_F = whole_F.astype(np.int64) + (self._extender_scores(pod, rows) if extender_scores_F is None else extender_scores_F)
        is_best_F = total_F == total_F.max()
        is_best_F &= fraction_F == fraction_F[is_best_F].max()
        scan.start_with(rows[is_best_F])
        return scan.select()  # breaks the tie

    def _extender_scores(self, pod: PodInfo, rows: Ints) -> Ints:
        """Call the prioritize verbs, and return the sum of their scores for each of the rows."""
        total_F = np.zeros(len(rows), np.int64)
        if not self._framework.user_code.skips.stateful_scores:
            for extender in self._extenders_of(pod):
                if (scores_F := extender.prioritize(pod, rows.tolist())) is not None:
                    total_F += scores_F
                    if self._framework.answers is not None:
                        self._framework.answers.scores_F[extender.name] = np.asarray(scores_F)
        return total_F

    # ---- the shortcuts for equal Pods, which would skip calls ----------------------------------------------------------------

    def place(self, pods: list[PodInfo], assume: Callable[[PodInfo, int], object]) -> int:
        """Place a batch, unless an extender must be called for each Pod."""
        return 0 if self._extenders_of(pods[0]) else super().place(pods, assume)

    def copies_of_rejection(self, decision: ScheduleResult, run: list[PodInfo], start: int) -> list[ScheduleResult]:
        """Share a rejection, unless an extender must be called for each Pod."""
        return [] if self._extenders_of(decision.pod) else super().copies_of_rejection(decision, run, start)

    def is_sure_to_reserve(self, pod: PodInfo, row: int) -> bool:
        """Return False if an extender could reject the row."""
        return not self._extenders_of(pod) and super().is_sure_to_reserve(pod, row)

    # ---- queries outside an attempt ------------------------------------------------------------------------------------------

    def passing_extenders(self, pod: PodInfo, offered_N: Bools) -> Bools:
        """Call the filter verbs, and return which of the offered rows pass."""
        rows, _ = self._ask_extenders(pod, np.flatnonzero(offered_N), failure_rejects=True)
        passes_N = np.zeros(len(offered_N), bool)
        passes_N[rows] = True
        return passes_N

    def choose_among(self, pod: PodInfo, rows: Ints) -> int:
        """Choose one of these rows, which the filter verbs have passed already. Return -1 if a filter plugin fails."""
        scores_F = self._extender_scores(pod, rows)
        try:
            if scores_F.min() == scores_F.max():  # the extenders prefer no row, so a tie must be drawn as it is without them
                return super().choose_among(pod, rows)
            return self._best_row(pod, self._filter(pod), rows, scores_F)
        except CycleError:
            return -1

    def with_extenders(self, diagnosis: Diagnosis, pod: PodInfo) -> Diagnosis:
        """Call the filter verbs with the feasible rows, and return the diagnosis with their rejections."""
        _, rejected = self._ask_extenders(pod, diagnosis.feasible_rows(), failure_rejects=True)
        return diagnosis.with_rejections(rejected)
