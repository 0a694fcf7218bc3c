"""Translate a Pod into a plan: the filter and score steps that the compiled cycle (``_core/scheduler``) runs over all nodes.

The scheduling cycle has two implementations: the fast *compiled cycle*, and the general *numpy cycle*, which calls each plugin's numpy
methods. A *step* is one operation of the compiled cycle, such as rejecting the nodes in a mask or adding an array of scores. Arrays with
the suffix ``_N`` have one entry per node, and ``pod.facts`` is a Pod's parsed spec, which all Pods of a template share.

Steps are cached, so a Pod that resembles an earlier one needs no O(nodes) work here. A plugin takes part in one of four ways:

1. NodeResourcesFit and NodeResourcesBalancedAllocation are fused into one loop over the nodes, the resource pass.
2. The plugins that read only node rules (tolerations, ``nodeSelector``, node affinity) give steps that are cached per set of rules.
3. A plugin with the method ``group_filters`` or ``group_scores`` builds its own steps. The steps of topology spread, Pod affinity and
   image locality are cached per Pod template.
4. Any other plugin is called through its numpy methods, and its cached results become a mask of rejected nodes or an array of scores.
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
from kubesim.scheduler.runtime.node_verdicts import NODE_RULE_PLUGINS
from kubesim.scheduler.state.arrays import grown
from kubesim.scheduler.state.domains import DomainCache
from kubesim.scheduler.state.pod_facts import FACTS_MAX, PodInfo

# These are compared as exact types, because a subclass may override any method.
FUSED_PLUGINS = (NodeResourcesFit, NodeResourcesBalancedAllocation)
TEMPLATE_CACHED_PLUGINS = (PodTopologySpread, InterPodAffinity, ImageLocality)
P = TypeVar("P", bound=Plugin)


class Plan:
    """The steps of one Pod's cycle, other than the resource pass.

    Attributes:
        python_scores: The score plugins that run in Python after filtering, because they need the feasible nodes.
        node_names: The only nodes that PreFilter allows, or None.
        version: For a plan that is cached per template, the state for which it is valid.
    """

    __slots__ = ("filters", "node_names", "python_scores", "scores", "version")

    def __init__(self, filters: tuple[Step, ...], scores: tuple[Step, ...], node_names: frozenset[str] | None) -> None:
        self.filters = filters
        self.scores = scores
        self.node_names = node_names
        self.python_scores: tuple[Plugin, ...] = ()
        self.version: object = None


class Stage(NamedTuple):
    """The plugins whose steps are cached in the same way. Each entry is (plugin, whether it builds its own compiled steps)."""

    filters: list[tuple[Plugin, bool]]
    scores: list[tuple[Plugin, bool]]


class Planner:
    """Makes the plans for one scheduler profile. ``fit`` is the profile's NodeResourcesFit filter, or None if that is disabled."""

    def __init__(self, framework: Framework) -> None:
        self._framework = framework
        self._table = framework.table
        self._domains = DomainCache(framework.table)  # caches topology domains and plans until a node changes
        # The results of ``_find_stages``, keyed by a bit mask of the scheduling features that apply to a Pod.
        self._stages: dict[int, list[Stage | None]] = {}
        self._empty_plan = Plan((), (), None)
        self.fit = _find(framework.filter, NodeResourcesFit)

    def resource_scores(self, is_portable: bool) -> ResourceScores:
        """Build the resource pass for the node table's current capacity. ``is_portable`` selects code that runs on any processor."""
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
        """Return the Pod's plan, or None if PreFilter rejects it or a filter may fail. Only the numpy cycle can report those cases."""
        self._domains.refresh()
        features = self._framework.features(pod)
        by_rules, by_template, by_pod = self._stages.get(features) or self._stages.setdefault(features, self._find_stages(pod))
        plan = self._rules_plan(pod, by_rules) if by_template is None else self._template_plan(pod, by_rules, by_template)
        return plan if by_pod is None else self._extended(plan, pod, by_pod)

    def fixed_plan(self, pod: PodInfo) -> Plan | None:
        """Return the plan that all Pods with this Pod's node rules share, or None if the plan depends on more than these rules.

        The plugin GpuDevices is ignored: it adds no step here, and does not prevent a result.
        """
        self._domains.refresh()
        features = self._framework.features(pod)
        by_rules, by_template, by_pod = self._stages.get(features) or self._stages.setdefault(features, self._find_stages(pod))
        others = [] if by_pod is None else [plugin for plugin, _ in by_pod.filters + by_pod.scores]
        if (
            by_template is not None
            or pod.facts.node_rules.selects_by_name
            or any(each is not self._framework.gpu_devices for each in others)
        ):
            return None
        return self._rules_plan(pod, by_rules)

    def _find_stages(self, pod: PodInfo) -> list[Stage | None]:
        """Return the Pod's plugins in three stages: cached per node rules, cached per template, and run per Pod. An empty one is None."""
        active = self._framework.plugins_for(pod)
        stages = [Stage([], []) for _ in range(3)]
        by_rules, by_template, by_pod = stages
        stage_of: dict[type[Plugin], Stage] = dict.fromkeys(FUSED_PLUGINS, Stage([], []))  # discarded: the resource pass covers these
        stage_of.update(dict.fromkeys(NODE_RULE_PLUGINS, by_rules) | dict.fromkeys(TEMPLATE_CACHED_PLUGINS, by_template))
        for plugin in dict.fromkeys(active.pre_filter + active.filter):
            has_steps = plugin in active.filter and "group_filters" in vars(type(plugin))
            stage_of.get(type(plugin), by_pod).filters.append((plugin, has_steps))
        for plugin in active.score:
            stage_of.get(type(plugin), by_pod).scores.append((plugin, "group_scores" in vars(type(plugin))))
        return [stage if any(stage) else None for stage in stages]

    def _rules_plan(self, pod: PodInfo, stage: Stage | None) -> Plan | None:
        return self._empty_plan if stage is None else self._domains.cached(pod.facts.node_rules, self._build_rules_plan, pod, stage)

    def _build_rules_plan(self, pod: PodInfo, stage: Stage) -> Plan | None:
        if pod.facts.node_rules.selects_by_name:  # PreFilter narrows the nodes, or rejects the Pod
            return self._extended(self._empty_plan, pod, stage)
        return Plan(*self._framework.verdicts.of(pod).steps(), None)

    def _template_plan(self, pod: PodInfo, by_rules: Stage | None, stage: Stage) -> Plan | None:
        plans = self._domains.plans
        self._table.index_of_pods.sweep()  # drops unused entries of the Pod index, which may change the version below
        plan: Plan | None = plans.get(pod.facts)
        if plan is None or plan.version != self._template_version(pod):
            plan = self._extended(self._rules_plan(pod, by_rules), pod, stage)
            if plan is not None:
                plan.version = self._template_version(pod)
                make_room(plans, FACTS_MAX)
                plans[pod.facts] = plan
        return plan

    def _template_version(self, pod: PodInfo) -> object:
        """Return everything other than the spec that a template's steps depend on."""
        table, labels = self._table, pod.labels
        owners = pod.obj["metadata"].get("ownerReferences")
        index, objects = table.index_of_pods, self._framework.objects
        terms = index.term_count(pod.namespace, labels)
        return pod.namespace, labels, owners, terms, index.generation, table.node_epoch, objects.signature_version

    def _extended(self, base: Plan | None, pod: PodInfo, stage: Stage) -> Plan | None:
        """Return a copy of ``base`` with the steps of a stage added, or None if the Pod cannot have a plan."""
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
        """Add a numpy filter to the plan as a mask. Return False if the Pod cannot have a plan."""
        framework, table = self._framework, self._table
        outcome = plugin.pre_filter(pod) if plugin in framework.pre_filter else Prepared(None)
        if not isinstance(outcome, Prepared) or plugin.may_fail:
            return isinstance(outcome, Skip)
        if outcome.node_names is not None:
            plan.node_names = outcome.node_names if plan.node_names is None else plan.node_names & outcome.node_names
            plan.filters += (Reject(grown(~table.named_N(outcome.node_names), table.capacity)),)
        if plugin in framework.filter:
            rejected_N = framework.row_results.codes(plugin, pod, outcome.state).values_N != 0
            # Checking for an empty mask pays off only for the node rules, whose plan is cached.
            if type(plugin) not in NODE_RULE_PLUGINS or np.count_nonzero(rejected_N):
                plan.filters += (Reject(rejected_N),)
        return True

    def _add_score(self, plan: Plan, plugin: Plugin, pod: PodInfo) -> None:
        """Add a numpy score to the plan: as a step over its cached raw scores if possible, else to ``plan.python_scores``."""
        kind = plugin.normalization
        if plugin.score_scope is Scope.CLUSTER or kind is Normalization.CUSTOM:
            plan.python_scores += (plugin,)
            return
        state = plugin.pre_score(pod, self._table.index(None)) if "preScore" in plugin.extends else None
        if isinstance(state, Skip):
            return
        raw_N, weight = self._framework.row_results.scores(plugin, pod, state).values_N, self._framework.weights[plugin.name]
        if plugin.checks is not None and plugin.checks.saw_out_of_range:  # allowed only on infeasible nodes, so check after filtering
            plan.python_scores += (plugin,)
        elif type(plugin) not in NODE_RULE_PLUGINS or np.count_nonzero(raw_N):
            plan.scores += (Score(raw_N, -weight if kind is Normalization.REVERSED else weight, kind is not Normalization.NONE),)


def _find(plugins: list[Plugin], kind: type[P]) -> P | None:
    return next((plugin for plugin in plugins if type(plugin) is kind), None)
