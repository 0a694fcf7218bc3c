"""Translate a Pod into the steps of a compiled cycle (``_core/scheduler``), without O(nodes) work where its parts were seen before.

A plugin takes part in one of four ways:

1. NodeResourcesFit and NodeResourcesBalancedAllocation are the fused resource pass.
2. The plugins that read only ``NodeRules`` give steps that are cached per set of rules.
3. A plugin with ``group_filters`` or ``group_scores`` gives its own steps, over sparse counts and cached domains.
4. Any other plugin is called through its numpy methods, and its cached results become a mask or an addend.
"""

from typing import Any, TypeVar

import numpy as np

from kubesim._core.scheduler.resources import LEAST, ResourceScores
from kubesim._core.scheduler.scan import Step
from kubesim._core.scheduler.steps import Reject, Score
from kubesim.scheduler.arrays import grown
from kubesim.scheduler.contract import Normalization, Plugin, Prepared, Scope, Skip
from kubesim.scheduler.domains import Domains
from kubesim.scheduler.framework import Framework
from kubesim.scheduler.plugins.node_affinity import NodeAffinity
from kubesim.scheduler.plugins.node_resources_balanced_allocation import NodeResourcesBalancedAllocation
from kubesim.scheduler.plugins.node_resources_fit import NodeResourcesFit
from kubesim.scheduler.plugins.node_unschedulable import NodeUnschedulable
from kubesim.scheduler.plugins.taint_toleration import TaintToleration
from kubesim.scheduler.pod_facts import PodInfo

# Exact types: a subclass may have changed any method.
FUSED = (NodeResourcesFit, NodeResourcesBalancedAllocation)
BY_RULES = (NodeUnschedulable, TaintToleration, NodeAffinity)
P = TypeVar("P", bound=Plugin)


class Plan:
    """One Pod's cycle beside the resource pass.

    Attributes:
        late: score plugins that need the feasible rows in Python.
        node_names: the only nodes that PreFilter allows, or None.
        is_repeatable: the steps stay valid while equal Pods are placed.
    """

    __slots__ = ("filters", "is_repeatable", "late", "node_names", "scores")

    def __init__(self, filters: list[Step], scores: list[Step], node_names: frozenset[str] | None) -> None:
        self.filters = filters
        self.scores = scores
        self.node_names = node_names
        self.late: tuple[Plugin, ...] = ()
        self.is_repeatable = True


class Planner:
    """Makes the plans of one profile. ``fit`` is the filter that the resource pass applies, if it is enabled."""

    def __init__(self, framework: Framework) -> None:
        self._framework = framework
        self._table = framework.table
        self._domains = Domains(framework.table)
        self._per_pod: dict[Any, tuple[list[tuple[Plugin, bool]], list[tuple[Plugin, bool, int]]]] = {}
        self.fit = _find(framework.filter, NodeResourcesFit)

    def resource_scores(self, is_portable: bool) -> ResourceScores:
        """The resource pass, for the table's current capacity."""
        framework, column = self._framework, self._table.column
        fit, balance = _find(framework.score, NodeResourcesFit), _find(framework.score, NodeResourcesBalancedAllocation)
        return ResourceScores(
            self._table.rows,
            allocated=[(column(name), weight) for name, weight in fit.resources] if fit else [],
            allocation_weight=framework.weights[fit.name] if fit else 0,
            strategy=fit.strategy if fit else LEAST,
            shape=fit.shape_scores if fit else [],
            balanced=[column(name) for name, _ in balance.resources] if balance else [],
            balance_weight=framework.weights[balance.name] if balance else 0,
            is_portable=is_portable,
        )

    def plan(self, pod: PodInfo) -> Plan | None:
        """The Pod's plan; None when PreFilter rejects it or a filter may fail, which only the numpy cycle can report."""
        domains = self._domains
        domains.refresh()
        shared = domains.cached(pod.facts.node_rules, self._plan_rules, pod)
        if shared is None:
            return None
        plan = Plan(shared.filters.copy(), shared.scores.copy(), shared.node_names)
        filters, scores = self._per_pod.get((pod.facts.features, not pod.node_name)) or self._sort_plugins(pod)
        for plugin, has_steps in filters:
            steps = plugin.group_filters(pod, domains) if has_steps else None
            if steps:
                plan.filters += steps
            elif steps is None and not self._add_filter(plan, plugin, pod):
                return None
        for plugin, has_steps, weight in scores:
            steps = plugin.group_scores(pod, domains, weight) if has_steps else None
            if steps:
                plan.scores += steps
            elif steps is None:
                self._add_score(plan, plugin, pod)
        return plan

    def _sort_plugins(self, pod: PodInfo) -> tuple[list[tuple[Plugin, bool]], list[tuple[Plugin, bool, int]]]:
        """The filters and scores to call for each Pod with these features, and whether to use their own steps."""
        framework = self._framework
        active = framework.plugins_for(pod)
        filters = [
            (plugin, plugin in active.filter and "group_filters" in vars(type(plugin)))
            for plugin in dict.fromkeys(active.pre_filter + active.filter)
            if type(plugin) not in FUSED + BY_RULES
        ]
        scores = [
            (plugin, "group_scores" in vars(type(plugin)), framework.weights[plugin.name])
            for plugin in active.score
            if type(plugin) not in FUSED + BY_RULES
        ]
        return self._per_pod.setdefault((pod.facts.features, not pod.node_name), (filters, scores))

    def _plan_rules(self, pod: PodInfo) -> Plan | None:
        framework, plan = self._framework, Plan([], [], None)
        for plugin in dict.fromkeys(framework.pre_filter + framework.filter):
            if type(plugin) in BY_RULES and not self._add_filter(plan, plugin, pod):
                return None
        for plugin in framework.score:
            if type(plugin) in BY_RULES:
                self._add_score(plan, plugin, pod)
        return plan

    def _add_filter(self, plan: Plan, plugin: Plugin, pod: PodInfo) -> bool:
        """Add a numpy filter as a mask; false if the Pod cannot have a plan."""
        framework, table = self._framework, self._table
        outcome = plugin.pre_filter(pod) if plugin in framework.pre_filter else Prepared(None)
        if not isinstance(outcome, Prepared) or plugin.may_fail:
            plan.is_repeatable &= plugin.filter_scope is not Scope.CLUSTER
            return isinstance(outcome, Skip)
        if outcome.node_names is not None:
            plan.node_names = outcome.node_names if plan.node_names is None else plan.node_names & outcome.node_names
            plan.filters.append(Reject(grown(~table.named_N(outcome.node_names), table.capacity).astype(np.int64)))
        if plugin in framework.filter:
            codes_N = framework.answers.codes(plugin, pod, outcome.state).values_N
            if type(plugin) not in BY_RULES or codes_N.any():  # worth checking only for a plan that is cached
                plan.filters.append(Reject(codes_N))
        plan.is_repeatable &= type(plugin) in BY_RULES
        return True

    def _add_score(self, plan: Plan, plugin: Plugin, pod: PodInfo) -> None:
        """Add a numpy score as an addend."""
        kind = plugin.normalization
        if plugin.score_scope is Scope.CLUSTER or kind is Normalization.CUSTOM:
            plan.late += (plugin,)
            plan.is_repeatable = False
            return
        state = plugin.pre_score(pod, self._table.index(None)) if "preScore" in plugin.extends else None
        if isinstance(state, Skip):
            return
        raw_N, weight = self._framework.answers.scores(plugin, pod, state).values_N, self._framework.weights[plugin.name]
        if type(plugin) not in BY_RULES or raw_N.any():
            plan.scores.append(Score(raw_N, -weight if kind is Normalization.REVERSED else weight, kind is not Normalization.NONE))
        plan.is_repeatable &= type(plugin) in BY_RULES


def _find(plugins: list[Plugin], kind: type[P]) -> P | None:
    return next((plugin for plugin in plugins if type(plugin) is kind), None)
