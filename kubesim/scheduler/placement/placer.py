"""Choose a node for a Pod, as ``schedulePod`` does in upstream's pkg/scheduler/schedule_one.go.

Most Pods take a fast path that is entirely in Cython (``Placer.compiled``). For all others, ``Placer.choose`` works on a ``Scan``, which
holds one total score for each *row* (a node's index in the scheduler's node table):

1. Filter: set the total of each infeasible row to -inf, for example [0, -inf, 0].
2. Do the same where nominated Pods leave too little space, and for rows that ``percentageOfNodesToScore`` leaves out.
3. Score: add each plugin's weighted scores, for example [120, -inf, 180].
4. Select the row with the highest total.

The filters and scores are compiled steps, listed in the Pod's ``Plan`` (plan.py). Every plugin also has a slower numpy implementation,
which is the fallback. ``_F`` arrays have an item per feasible row.
"""

from collections import Counter
from collections.abc import Callable

import numpy as np

from kubesim._core.scheduler.availability import AvailabilityCache
from kubesim._core.scheduler.cycle import CompiledCycle, FixedPlan
from kubesim._core.scheduler.placement import Demand
from kubesim._core.scheduler.scan import UNDECIDED, Scan, Step
from kubesim.kernel.rng import Stream
from kubesim.scheduler.framework.diagnosis import Diagnosis
from kubesim.scheduler.framework.scored import scores_of
from kubesim.scheduler.placement import routes
from kubesim.scheduler.placement.cycle_source import CycleSource, as_decision
from kubesim.scheduler.placement.plan import Plan, Planner
from kubesim.scheduler.placement.sampling import ALL, Sampler
from kubesim.scheduler.preemption.nominations import Nominations
from kubesim.scheduler.runtime.cycle import SignatureState, SignatureStateCache
from kubesim.scheduler.runtime.decision import ScheduleResult
from kubesim.scheduler.runtime.framework import Framework
from kubesim.scheduler.state import DEVICES, STORAGE, Bools, Ints, PodInfo


class Placer:
    """Chooses nodes for the Pods of one scheduler profile. It is up to the caller to assume (record) a Pod on the chosen node.

    Args:
        framework: The profile's plugins and the node table.
        availability: The resources that are available on each node, by Pod priority.
        states: The numpy plugins' state after PreFilter, cached for equivalent Pods.
        nominations: The Pods that are nominated to nodes after a preemption, for which space must be kept.
        stream: The random numbers that break ties between nodes.
        sampler: Selects the nodes to score if ``percentage`` is not ``ALL``.
        percentage: The profile's ``percentageOfNodesToScore``.

    Attributes:
        compiled: The fast path, which is tried first.
        python_counts: How many attempts the fast path left to the Python cycle, by their reason.
        scan: The total scores of the current scheduling cycle.
    """

    is_portable = False  # if true, use the portable C kernels instead of the processor-specific ones

    def __init__(
        self,
        framework: Framework,
        availability: AvailabilityCache,
        states: SignatureStateCache,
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
        self._source = CycleSource(framework, stream, self._fixed_plan, self._planner.own_plan)
        filters_gpus = framework.gpu_devices is not None
        self.compiled = CompiledCycle(self._source, availability, self._planner.relations, filters_gpus)
        self.python_counts: Counter[str] = Counter()
        self._has_custom_choice = any(each in framework.custom for each in framework.pre_filter + framework.filter + framework.score)
        self._has_custom_post_filter = any(each in framework.custom for each in framework.post_filter)

    def _new_scan(self) -> None:
        self._layout = self._table.array_epoch  # the version of the table's array layout for which the scan is built
        self.scan = Scan(self._planner.resource_scores(self.is_portable), self._stream)

    def python_reason(self, pod: PodInfo, has_node: bool) -> str:
        """Return why the fast path could not decide the attempt that has just ended. ``has_node`` is whether that found a node."""
        if self._has_custom_choice or (self._has_custom_post_filter and not has_node):
            return routes.CUSTOM
        for feature, reason in ((DEVICES, routes.HAS_DEVICES), (STORAGE, routes.HAS_VOLUMES)):
            if pod.facts.features & feature:
                return reason
        if pod.node_name or pod.facts.node_rules.selects_by_name:
            return routes.NAMES_NODE
        if not self._table.node_count:
            return routes.NO_NODES
        is_supported = self._source.can_reject and self._source.limits.has_known_order
        return routes.OTHER if is_supported and self._fixed_plan(pod) is not None else routes.PROFILE

    def count_copies(self, decision: ScheduleResult, count: int) -> None:
        """Count the attempts of further Pods that were given the same rejection."""
        if decision.python_reason:
            self.python_counts[decision.python_reason] += count
        else:
            self.compiled.rejected_count += count

    def later_diagnosis(self, pod: PodInfo) -> Callable[[], Diagnosis]:
        """Return a function that builds the diagnosis of a Pod that the fast path has just rejected."""
        return self._source.later_diagnosis(pod, self.compiled.verdicts(pod))

    def choose(self, pod: PodInfo) -> int:
        """Return the best row, or NO_ROW if no node can take the Pod. Raises CycleError."""
        row = self.compiled.choose(pod)
        if row != UNDECIDED:  # UNDECIDED means that the fast path cannot handle this Pod
            return row
        has_nominations = bool(self._nominations.nominator)  # the nominator is the collection of all nominated Pods
        if pod.facts.node_rules.selects_by_name and not has_nominations:  # as in a DaemonSet, the Pod may allow only one node
            row = self._framework.pinned_row(pod)
            if row >= 0:
                if self._percentage != ALL:
                    self._sampler.restart()  # as upstream, begin the next search at the first node after a search with one candidate
                return row
        plan = self._filter(pod)
        if has_nominations:
            self._filter_by_nominated_pods(pod)
        if self._percentage != ALL:
            self.scan.apply(self._sampling_steps(plan))
        if plan.scores or plan.python_scores:
            self._score(pod, plan)
        return self.scan.select()

    def _filter_by_nominated_pods(self, pod: PodInfo) -> None:
        """Mark the rows where the Pod does not fit beside the Pods that are nominated to them. Use a compiled step if there is one."""
        step = self.compiled.filter_step(pod)
        if step is None:
            self._nominations.mark_infeasible(self.scan.totals_N, pod, lambda: self._states.of(self._framework, pod))
        else:
            self.scan.apply((step,))

    def fits(self, pod: PodInfo, node_name: str) -> bool:
        """Return whether the Pod fits on one node, counting the Pods that are nominated to that node."""
        result = self.compiled.fits(pod, self._table.find(node_name))
        if result == UNDECIDED:
            return self._nominations.fits(self._states.of(self._framework, pod), pod, node_name)
        return bool(result)

    def rejection(self, pod: PodInfo) -> ScheduleResult | None:
        """Return the result, without a diagnosis, for a Pod that the fast path finds unschedulable; None for any other Pod."""
        failure = self.compiled.reject(pod)
        return None if failure is None else as_decision(pod, failure, self._framework)

    def feasible(self, pod: PodInfo) -> Bools:
        """Return a mask of the rows that can take the Pod now. Raises CycleError."""
        feasible_N = self.compiled.feasible(pod)
        if feasible_N is not None:
            return feasible_N
        self._filter(pod)
        if self._nominations.nominator:
            self._filter_by_nominated_pods(pod)
        return self.scan.totals_N[: self._table.row_count] > -np.inf

    def place(self, pods: list[PodInfo], assume: Callable[[PodInfo, int], object]) -> int:
        """Choose a row for each of these identical Pods in order, and call ``assume`` with it. Return how many Pods were placed.

        The profile must have only built-in plugins, no Pod may be nominated, and placing a Pod must change only resource totals and Pod
        counts.
        """
        plan = self._planner.plan(pods[0])
        if plan is None or plan.python_scores:
            return 0
        demand, checked_demand = self._demands(pods[0])
        filter_steps = plan.filters + self._sampling_steps(plan)
        count = self.scan.place(demand, checked_demand, filter_steps, plan.scores, pods, assume)
        self.compiled.placed_count += count
        return count

    def _fixed_plan(self, pod: PodInfo) -> FixedPlan | None:
        """Return the steps that the fast path can reuse for all Pods with this Pod's tolerations and node selectors, or None."""
        self._demands(pod)  # the result is not needed, but the call replaces ``self.scan`` if the table has grown
        fit = self._planner.fit  # the NodeResourcesFit plugin, if it is enabled
        plan = self._planner.fixed_plan(pod)
        if fit is None or fit.ignores_resources or plan is None:
            return None
        samples_nodes = self._percentage != ALL
        return FixedPlan(self.scan, plan.filters, self._sampling_steps(plan) + plan.scores, samples_nodes)

    def _demands(self, pod: PodInfo) -> tuple[Demand, Demand | None]:
        """Return the Pod's requests, and the part of them that NodeResourcesFit checks. Also replace the scan if the table has grown."""
        if self._layout != self._table.array_epoch:
            self._new_scan()
        demand = pod.facts.demand or self._table.demand(pod.facts)
        fit = self._planner.fit  # the NodeResourcesFit plugin, if it is enabled
        checked_demand = None if fit is None else fit.without_ignored(demand)
        return demand, checked_demand

    def _filter(self, pod: PodInfo) -> Plan:
        """Start the scan, mark the infeasible rows, and return the plan.

        If the Pod has no plan, or the amounts are too large for the compiled code, the numpy plugins run the whole cycle.
        """
        demand, checked_demand = self._demands(pod)
        plan = self._planner.plan(pod)
        fit = self._planner.fit
        fit_steps: tuple[Step, ...] = ()
        if pod.facts.features & DEVICES and fit is not None and checked_demand is not None:
            checked_demand, fit_steps = fit.split_device_requests(checked_demand)
        if plan is not None and self.scan.start(demand, checked_demand):
            self.scan.apply(fit_steps + plan.filters)
            return plan
        return self._filter_with_numpy(pod)

    def _filter_with_numpy(self, pod: PodInfo) -> Plan:
        """Start the scan with the results of the numpy filters. Return a plan that also leaves all scoring to the numpy plugins."""
        state = self._states.of(self._framework, pod)
        if failure := state.failure():
            raise failure
        self.scan.start_with(state.diagnosis().feasible_rows())
        plan = Plan(filters=(), scores=(), node_names=state.node_names)
        plan.python_scores = tuple(self._framework.score)
        return plan

    def _sampling_steps(self, plan: Plan) -> tuple[Step, ...]:
        """Return the step that applies ``percentageOfNodesToScore``, or no step if all nodes are scored."""
        if self._percentage == ALL:
            return ()
        has_score_plugins = bool(self._framework.score)
        return (self._sampler.step(plan.node_names, self._percentage, has_score_plugins),)

    def _score(self, pod: PodInfo, plan: Plan) -> None:
        """Add the scores to the scan's totals: first the compiled steps, then the plugins that must run in Python."""
        self.scan.apply(plan.scores)
        if not plan.python_scores:
            return
        feasible = self._feasible_rows()
        if len(feasible) <= 1:  # there is nothing to rank
            return
        for plugin in plan.python_scores:
            scores_F = scores_of(plugin, pod, feasible, self._framework.row_results)
            if scores_F is not None:
                self.scan.totals_N[feasible] += scores_F * self._framework.weights[plugin.name]

    def _feasible_rows(self) -> Ints:
        return np.flatnonzero(self.scan.totals_N > -np.inf)

    def check(self, pod: PodInfo) -> None:
        """Compare the Pod's feasible rows and totals with those of the numpy plugins. Raises AssertionError. At least O(N)."""
        self._score(pod, self._filter(pod))
        reference = SignatureState(self._framework, pod, bypasses_caches=True)
        feasible = reference.diagnosis().feasible_rows()
        assert self._feasible_rows().tolist() == feasible.tolist(), f"{pod}: feasible {self._feasible_rows()}, expected {feasible}"
        expected_totals_F = sum(scores_N[feasible] for scores_N in reference.scores().values())
        offsets_F = self.scan.totals_N[feasible] - expected_totals_F  # an offset that is equal on all rows does not affect the choice
        assert len(np.unique(offsets_F)) <= 1, f"{pod}: the totals of rows {feasible} differ by {offsets_F}, expected a constant"
