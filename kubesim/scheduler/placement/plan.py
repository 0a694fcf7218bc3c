"""Translate a Pod into the steps of a compiled cycle (``_core/scheduler``), without O(nodes) work where its parts were seen before.

A plugin takes part in one of four ways:

1. NodeResourcesFit and NodeResourcesBalancedAllocation are the fused resource pass.
2. The plugins that read only ``NodeRules`` give steps that are kept per set of rules (``node_verdicts``).
3. A plugin with ``group_filters`` or ``group_scores`` gives its own steps, over sparse counts and cached domains. Those of spreading,
   Pod affinity and images are cached per Pod template.
4. Any other plugin is called through its numpy methods, and its cached results become a mask or an addend.
"""

from typing import NamedTuple, TypeVar

import numpy as np

from kubesim._core.scheduler.resources import LEAST, ResourceScores
from kubesim._core.scheduler.scan import Step
from kubesim._core.scheduler.steps import Reject, Score
from kubesim.api.memo import make_room
from kubesim.scheduler.framework.contract import Normalization, Plugin, Prepared, Scope, Skip
from kubesim.scheduler.plugins.image_locality import ImageLocality
from kubesim.scheduler.plugins.inter_pod_affinity import InterPodAffinity
from kubesim.scheduler.plugins.node_resources_balanced_allocation import NodeResourcesBalancedAllocation
from kubesim.scheduler.plugins.node_resources_fit import NodeResourcesFit
from kubesim.scheduler.plugins.pod_topology_spread import PodTopologySpread
from kubesim.scheduler.runtime.framework import Framework
from kubesim.scheduler.runtime.node_verdicts import BY_RULES
from kubesim.scheduler.state.arrays import grown
from kubesim.scheduler.state.domains import Domains
from kubesim.scheduler.state.pod_facts import FACTS_MAX, PodInfo

# Exact types: a subclass may have changed any method.
FUSED = (NodeResourcesFit, NodeResourcesBalancedAllocation)
BY_TEMPLATE = (PodTopologySpread, InterPodAffinity, ImageLocality)
P = TypeVar("P", bound=Plugin)


class Plan:
    """One Pod's cycle beside the resource pass.

    Attributes:
        late: score plugins that need the feasible rows in Python.
        node_names: the only nodes that PreFilter allows, or None.
        version: what a cached plan was made for.
    """

    __slots__ = ("filters", "late", "node_names", "scores", "version")

    def __init__(self, filters: tuple[Step, ...], scores: tuple[Step, ...], node_names: frozenset[str] | None) -> None:
        self.filters = filters
        self.scores = scores
        self.node_names = node_names
        self.late: tuple[Plugin, ...] = ()
        self.version: object = None


class Stage(NamedTuple):
    """Plugins that add to a plan, each with whether its own steps are used."""

    filters: list[tuple[Plugin, bool]]
    scores: list[tuple[Plugin, bool]]


class Planner:
    """Makes the plans of one profile. ``fit`` is the filter that the resource pass applies, if it is enabled."""

    def __init__(self, framework: Framework) -> None:
        self._framework = framework
        self._table = framework.table
        self._domains = Domains(framework.table)
        self._stages: dict[int, list[Stage | None]] = {}  # by features: per rules, per template, per Pod
        self._empty = Plan((), (), None)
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
        self._domains.refresh()
        features = self._framework.features(pod)
        by_rules, by_template, by_pod = self._stages.get(features) or self._stages.setdefault(features, self._find_stages(pod))
        plan = self._of_rules(pod, by_rules) if by_template is None else self._of_template(pod, by_rules, by_template)
        return plan if by_pod is None else self._extended(plan, pod, by_pod)

    def fixed_plan(self, pod: PodInfo) -> Plan | None:
        """Return the plan of all Pods with this one's node rules, without GpuDevices; None if any other plugin adds to it."""
        self._domains.refresh()
        features = self._framework.features(pod)
        by_rules, by_template, by_pod = self._stages.get(features) or self._stages.setdefault(features, self._find_stages(pod))
        others = [] if by_pod is None else [plugin for plugin, _ in by_pod.filters + by_pod.scores]
        if by_template is not None or pod.facts.node_rules.names_nodes or any(each is not self._framework.gpu_devices for each in others):
            return None
        return self._of_rules(pod, by_rules)

    def _find_stages(self, pod: PodInfo) -> list[Stage | None]:
        active, stages = self._framework.plugins_for(pod), [Stage([], []) for _ in range(3)]
        stage_of: dict[type[Plugin], Stage] = dict.fromkeys(FUSED, Stage([], []))
        stage_of.update(dict.fromkeys(BY_RULES, stages[0]) | dict.fromkeys(BY_TEMPLATE, stages[1]))
        for plugin in dict.fromkeys(active.pre_filter + active.filter):
            has_steps = plugin in active.filter and "group_filters" in vars(type(plugin))
            stage_of.get(type(plugin), stages[2]).filters.append((plugin, has_steps))
        for plugin in active.score:
            stage_of.get(type(plugin), stages[2]).scores.append((plugin, "group_scores" in vars(type(plugin))))
        return [stage if any(stage) else None for stage in stages]

    def _of_rules(self, pod: PodInfo, stage: Stage | None) -> Plan | None:
        return self._empty if stage is None else self._domains.cached(pod.facts.node_rules, self._by_rules, pod, stage)

    def _by_rules(self, pod: PodInfo, stage: Stage) -> Plan | None:
        if pod.facts.node_rules.names_nodes:  # PreFilter narrows the nodes, or rejects the Pod
            return self._extended(self._empty, pod, stage)
        return Plan(*self._framework.verdicts.of(pod).steps(), None)

    def _of_template(self, pod: PodInfo, by_rules: Stage | None, stage: Stage) -> Plan | None:
        plans = self._domains.plans
        self._table.index_of_pods.sweep()
        plan: Plan | None = plans.get(pod.facts)
        if plan is None or plan.version != self._version(pod):
            plan = self._extended(self._of_rules(pod, by_rules), pod, stage)
            if plan is not None:
                plan.version = self._version(pod)
                make_room(plans, FACTS_MAX)
                plans[pod.facts] = plan
        return plan

    def _version(self, pod: PodInfo) -> object:
        """All that the steps of a template depend on, beside its spec."""
        table, labels, owners = self._table, pod.labels, pod.obj["metadata"].get("ownerReferences")
        index, objects = table.index_of_pods, self._framework.objects
        terms = index.term_count(pod.namespace, labels)
        return pod.namespace, labels, owners, terms, index.generation, table.node_epoch, objects.signature_version

    def _extended(self, base: Plan | None, pod: PodInfo, stage: Stage) -> Plan | None:
        """A new plan with the steps of more plugins."""
        if base is None:
            return None
        plan = Plan(base.filters, base.scores, base.node_names)
        for plugin, has_steps in stage.filters:
            steps = plugin.group_filters(pod, self._domains) if has_steps else None
            if steps:
                plan.filters += tuple(steps)
            elif steps is None and not self._add_filter(plan, plugin, pod):
                return None
        for plugin, has_steps in stage.scores:
            steps = plugin.group_scores(pod, self._domains, self._framework.weights[plugin.name]) if has_steps else None
            if steps:
                plan.scores += tuple(steps)
            elif steps is None:
                self._add_score(plan, plugin, pod)
        return plan

    def _add_filter(self, plan: Plan, plugin: Plugin, pod: PodInfo) -> bool:
        """Add a numpy filter as a mask; false if the Pod cannot have a plan."""
        framework, table = self._framework, self._table
        outcome = plugin.pre_filter(pod) if plugin in framework.pre_filter else Prepared(None)
        if not isinstance(outcome, Prepared) or plugin.may_fail:
            return isinstance(outcome, Skip)
        if outcome.node_names is not None:
            plan.node_names = outcome.node_names if plan.node_names is None else plan.node_names & outcome.node_names
            plan.filters += (Reject(grown(~table.named_N(outcome.node_names), table.capacity)),)
        if plugin in framework.filter:
            rejected_N = framework.answers.codes(plugin, pod, outcome.state).values_N != 0
            if type(plugin) not in BY_RULES or np.count_nonzero(rejected_N):  # worth checking only for a plan that is cached
                plan.filters += (Reject(rejected_N),)
        return True

    def _add_score(self, plan: Plan, plugin: Plugin, pod: PodInfo) -> None:
        """Add a numpy score as an addend."""
        kind = plugin.normalization
        if plugin.score_scope is Scope.CLUSTER or kind is Normalization.CUSTOM:
            plan.late += (plugin,)
            return
        state = plugin.pre_score(pod, self._table.index(None)) if "preScore" in plugin.extends else None
        if isinstance(state, Skip):
            return
        raw_N, weight = self._framework.answers.scores(plugin, pod, state).values_N, self._framework.weights[plugin.name]
        if plugin.checks is not None and plugin.checks.left_range:
            plan.late += (plugin,)
        elif type(plugin) not in BY_RULES or np.count_nonzero(raw_N):
            plan.scores += (Score(raw_N, -weight if kind is Normalization.REVERSED else weight, kind is not Normalization.NONE),)


def _find(plugins: list[Plugin], kind: type[P]) -> P | None:
    return next((plugin for plugin in plugins if type(plugin) is kind), None)
