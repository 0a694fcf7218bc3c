"""Choose a node for a Pod: run its plan, with nominated Pods and sampling between the filters and the scores.

Dimension key: N rows, F feasible rows. Upstream: pkg/scheduler/schedule_one.go (schedulePod).
"""

from collections.abc import Callable

import numpy as np

from kubesim._core.scheduler.cycle import CompiledCycle, FixedPlan
from kubesim._core.scheduler.placement import Demand
from kubesim._core.scheduler.room import Rooms
from kubesim._core.scheduler.scan import UNDECIDED, Scan, Step
from kubesim.kernel.rng import Stream
from kubesim.scheduler.framework.scored import scores_of
from kubesim.scheduler.placement.cycle_source import CycleSource, as_decision
from kubesim.scheduler.placement.plan import Plan, Planner
from kubesim.scheduler.placement.sampling import ALL, Sampler
from kubesim.scheduler.preemption.nominations import Nominations
from kubesim.scheduler.runtime.cycle import SignatureState, States
from kubesim.scheduler.runtime.decision import ScheduleResult
from kubesim.scheduler.runtime.framework import Framework
from kubesim.scheduler.state.arrays import Bools, Ints
from kubesim.scheduler.state.pod_facts import PodInfo


class Placer:
    """Chooses nodes for one profile, and changes nothing. ``stream`` breaks ties; ``percentage`` of the nodes are sampled.

    Attributes:
        compiled: The cycle of simple Pods. Every method tries it first.
        scan: The scratch space of a cycle.
    """

    is_portable = False  # use the fallback kernels on any processor

    def __init__(
        self,
        framework: Framework,
        rooms: Rooms,
        states: States,
        nominations: Nominations,
        stream: Stream | None,
        sampler: Sampler,
        percentage: int,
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
        source = CycleSource(framework, stream, self._fixed_plan)
        self.compiled = CompiledCycle(source, rooms, framework.objects, framework.gpu_devices is not None)

    def _new_scan(self) -> None:
        self._layout = self._table.layout
        self.scan = Scan(self._planner.resource_scores(self.is_portable), self._stream)

    def choose(self, pod: PodInfo) -> int:
        """Return the best row, or NO_ROW if no node can take the Pod. Raises CycleError."""
        row = self.compiled.choose(pod)
        if row != UNDECIDED:
            return row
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
        step = self.compiled.filter_step(pod)
        if step is None:
            self._nominations.close(self.scan.totals_N, pod, lambda: self._states.of(self._framework, pod))
        else:
            self.scan.apply((step,))

    def fits(self, pod: PodInfo, node_name: str) -> bool:
        """Return whether one node takes the Pod, beside those that are nominated to it."""
        answer = self.compiled.fits(pod, self._table.find(node_name))
        if answer == UNDECIDED:
            return self._nominations.fits(self._states.of(self._framework, pod), pod, node_name)
        return bool(answer)

    def rejection(self, pod: PodInfo) -> ScheduleResult | None:
        """Return the decision about a simple Pod that fits nowhere, without a diagnosis; None for any other Pod."""
        failure = self.compiled.reject(pod)
        return None if failure is None else as_decision(pod, failure, self._framework)

    def feasible(self, pod: PodInfo) -> Bools:
        """Return whether each row can take the Pod now: (row_count,). Raises CycleError."""
        feasible_N = self.compiled.feasible(pod)
        if feasible_N is not None:
            return feasible_N
        self._filter(pod)
        if self._nominations.nominator:
            self._close_nominated(pod)
        return self.scan.totals_N[: self._table.row_count] > -np.inf

    def place(self, pods: list[PodInfo], assume: Callable[[PodInfo, int], object]) -> int:
        """Choose rows for equal Pods in turn, and call ``assume`` with each; return how many got one.

        Only for Pods that change nothing but amounts and Pod counts, under built-in plugins, and without nominated Pods.
        """
        plan = self._planner.plan(pods[0])
        if plan is None or plan.late:
            return 0
        demand, fitted = self._demands(pods[0])
        return self.scan.place(demand, fitted, plan.filters + self._sampling(plan), plan.scores, pods, assume)

    def _fixed_plan(self, pod: PodInfo) -> FixedPlan | None:
        self._demands(pod)
        fit, plan = self._planner.fit, self._planner.fixed_plan(pod)
        if fit is None or fit.ignores_resources or plan is None:
            return None
        return FixedPlan(self.scan, plan.filters, self._sampling(plan) + plan.scores, self._percentage != ALL)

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

    def _feasible_rows(self) -> Ints:
        return np.flatnonzero(self.scan.totals_N > -np.inf)

    def check(self, pod: PodInfo) -> None:
        """Compare the Pod's feasible rows and totals with those of the numpy plugins. Raises AssertionError. O(N) and more."""
        self._score(pod, self._filter(pod))
        reference = SignatureState(self._framework, pod, is_plain=True)
        feasible = reference.diagnosis().feasible_rows()
        assert self._feasible_rows().tolist() == feasible.tolist(), f"{pod}: feasible {self._feasible_rows()}, expected {feasible}"
        offsets_F = self.scan.totals_N[feasible] - sum(scores_N[feasible] for scores_N in reference.scores().values())
        assert len(np.unique(offsets_F)) <= 1, f"{pod}: the totals of rows {feasible} differ by {offsets_F}, expected a constant"
