"""Choose a node for a Pod: run its plan, with nominated Pods and sampling between the filters and the scores.

Dimension key: N rows, F feasible rows. Upstream: pkg/scheduler/schedule_one.go (schedulePod).
"""

from functools import cached_property
from typing import Any

import numpy as np

from kubesim._core.scheduler.placement import Demand
from kubesim._core.scheduler.scan import Scan, Step
from kubesim.kernel.rng import Stream
from kubesim.scheduler.framework.scored import scores_of
from kubesim.scheduler.placement.plan import Plan, Planner
from kubesim.scheduler.placement.rejections import Rejections
from kubesim.scheduler.placement.sampling import ALL, Sampler
from kubesim.scheduler.preemption.nominations import Nominations
from kubesim.scheduler.runtime.cycle import SignatureState, States
from kubesim.scheduler.runtime.framework import Framework
from kubesim.scheduler.state.pod_facts import PodInfo


class Placer:
    """The compiled cycle of one profile. ``stream`` breaks ties; ``percentage`` of the nodes are sampled."""

    is_portable = False  # use the fallback kernels on any processor

    def __init__(
        self, framework: Framework, states: States, nominations: Nominations, stream: Stream | None, sampler: Sampler, percentage: int
    ) -> None:
        self._framework = framework
        self._table = framework.table
        self._planner = Planner(framework)
        self._states = states
        self._nominations = nominations
        self._stream = stream
        self._sampler = sampler
        self._percentage = percentage
        self._new_scan()

    @cached_property
    def rejections(self) -> Rejections:
        """Why Pods fit nowhere."""
        return Rejections(self._framework, self._nominations)

    def _new_scan(self) -> None:
        self._layout = self._table.layout
        self.scan = Scan(self._planner.resource_scores(self.is_portable), self._stream)

    def choose(self, pod: PodInfo) -> int:
        """The best row, -1 when no node can take the Pod. Raises CycleError."""
        has_nominations = bool(self._nominations.nominator)
        if pod.facts.node_rules.names_nodes and not has_nominations and (row := self._framework.only_row(pod)) >= 0:
            if self._percentage != ALL:
                self._sampler.restart()
            return row
        plan = self._filter(pod)
        if has_nominations:
            self._close_nominated(pod)
        if self._percentage != ALL:
            self.scan.apply(self._sampling(plan))
        if plan.scores or plan.late:
            self._score(pod, plan)
        return self.scan.select()

    def _close_nominated(self, pod: PodInfo) -> None:
        self._nominations.close(self.scan.totals_N, pod, lambda: self._states.of(self._framework, pod), self.rejections.kernel(pod))

    def fits(self, pod: PodInfo, node_name: str) -> bool:
        """Whether one node takes the Pod, beside those that are nominated to it."""
        kernel, row = self.rejections.kernel(pod), self._table.find(node_name)
        if kernel is None or row < 0:
            return self._nominations.fits(self._states.of(self._framework, pod), pod, node_name)
        return bool(self.rejections.open_N(pod)[row]) and self._nominations.has_room(pod, kernel, row)

    def fixed_steps(self, pod: PodInfo) -> tuple[Scan, tuple[Step, ...], tuple[Step, ...]] | None:
        """The scan, the filters and the later steps of ``choose`` for all Pods with this one's node rules, until a node changes.

        None if they depend on more, or if not all requests must fit. Only for a profile without custom plugins, and without nominations.
        """
        self._demands(pod)
        fit, plan = self._planner.fit, self._planner.plan(pod)
        if self._framework.features(pod) or fit is None or fit.ignores_resources or plan is None or plan.late or plan.node_names:
            return None
        return self.scan, plan.filters, self._sampling(plan) + plan.scores

    def feasible(self, pod: PodInfo) -> Any:
        """Whether each row can take the Pod now: bool (row_count,). Raises CycleError."""
        self._filter(pod)
        if self._nominations.nominator:
            self._close_nominated(pod)
        return self.scan.totals_N[: self._table.row_count] > -np.inf

    def place(self, pod: PodInfo, count: int) -> list[int]:
        """Choose rows for up to ``count`` Pods equal to this one, as ``choose`` and an assumption would in turn.

        Amounts and Pod counts are updated, and the caller enters the Pods. Only for Pods that change nothing else, and built-in plugins.
        """
        index, key, terms = self._table.index_of_pods, pod.group_key(), pod.facts.terms(pod.namespace)
        plan = self._planner.plan(pod)
        if plan is None or plan.late:
            return []
        demand, fitted = self._demands(pod)
        rows = self.scan.place(demand, fitted, plan.filters + self._sampling(plan), plan.scores, index.counted_by(key, terms), count)
        index.drop_if_empty(key)
        return rows

    def _demands(self, pod: PodInfo) -> tuple[Demand, Demand | None]:
        """What the Pod takes, and what of it must fit. Also makes the scan match the table."""
        if self._layout != self._table.layout:
            self._new_scan()
        demand, fit = pod.facts.demand or self._table.demand(pod.facts), self._planner.fit
        return demand, None if fit is None else fit.without_ignored(demand)

    def _filter(self, pod: PodInfo) -> Plan:
        """Begin the scan and close the infeasible rows. Without a plan, or with huge amounts, the numpy plugins do the whole cycle."""
        demand, fitted = self._demands(pod)
        plan = self._planner.plan(pod)
        if plan is not None and self.scan.start(demand, fitted):
            self.scan.apply(plan.filters)
            return plan
        state = self._states.of(self._framework, pod)
        if failure := state.failure():
            raise failure
        self.scan.start_with(state.diagnosis().feasible_rows())
        plan = Plan((), (), state.node_names)
        plan.late = tuple(self._framework.score)
        return plan

    def _sampling(self, plan: Plan) -> tuple[Step, ...]:
        return () if self._percentage == ALL else (self._sampler.step(plan.node_names, self._percentage, bool(self._framework.score)),)

    def _score(self, pod: PodInfo, plan: Plan) -> None:
        self.scan.apply(plan.scores)
        if plan.late and len(feasible := self._feasible_rows()) > 1:
            for plugin in plan.late:
                scores_F = scores_of(plugin, pod, feasible, self._framework.answers)
                if scores_F is not None:
                    self.scan.totals_N[feasible] += scores_F * self._framework.weights[plugin.name]

    def _feasible_rows(self) -> Any:
        return np.flatnonzero(self.scan.totals_N > -np.inf)

    def check(self, pod: PodInfo) -> None:
        """Compare the Pod's feasible rows and totals with those of the numpy plugins. Raises AssertionError. O(N) and more."""
        self._score(pod, self._filter(pod))
        reference = SignatureState(self._framework, pod, is_plain=True)
        feasible = reference.diagnosis().feasible_rows()
        assert self._feasible_rows().tolist() == feasible.tolist(), f"{pod}: feasible {self._feasible_rows()}, expected {feasible}"
        offsets_F = self.scan.totals_N[feasible] - sum(scores_N[feasible] for scores_N in reference.scores().values())
        assert len(np.unique(offsets_F)) <= 1, f"{pod}: the totals of rows {feasible} differ by {offsets_F}, expected a constant"
