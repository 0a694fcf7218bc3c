"""Supply the scheduler's Cython fast path (the *compiled cycle*, ``_core/scheduler/cycle.pyx``) with results from the Python plugins.

The compiled cycle calls no plugin for each Pod. For the first Pod with a given set of *node rules* (tolerations, ``nodeSelector`` and node
affinity), it calls ``CycleSource`` and caches what that returns:

- ``mask``: which nodes the rules allow.
- ``fixed_plan``: the compiled filter and score steps to run.
- ``failure_messages``: how to word the FailedScheduling message if no node fits.

``fitted`` gives the requests of a Pod that must fit on a node. ``own_plan`` and ``limits`` cover its host ports, volumes and devices.
In place of what it cannot describe, a method returns the reason (routes.py).
"""

from collections.abc import Callable
from functools import cached_property, partial
from typing import cast

from kubesim._core.scheduler.cycle_inputs import FixedPlan
from kubesim._core.scheduler.failure import Failure
from kubesim._core.scheduler.fits import filter_codes
from kubesim._core.scheduler.messages import FailureMessages
from kubesim._core.scheduler.placement import Demand
from kubesim._core.scheduler.post_filter import PostFilter
from kubesim.kernel.rng import Stream
from kubesim.scheduler.framework.contract import PostFilterResult, Prepared
from kubesim.scheduler.framework.diagnosis import Diagnosis, histogram_of
from kubesim.scheduler.placement import routes
from kubesim.scheduler.placement.limit_source import LIMIT_MESSAGES, LimitSource
from kubesim.scheduler.placement.plan import Plan
from kubesim.scheduler.placement.relation_source import RELATION_PLUGINS
from kubesim.scheduler.plugins.default_preemption import NOT_HELPFUL, DefaultPreemption
from kubesim.scheduler.plugins.dynamic_resources import NOTHING_TO_DEALLOCATE, DynamicResources
from kubesim.scheduler.plugins.gpu_devices import NO_FREE_GPU, GpuDevices
from kubesim.scheduler.plugins.node_resources_fit import NodeResourcesFit
from kubesim.scheduler.preemption.candidates import NO_VICTIMS, Candidate
from kubesim.scheduler.preemption.dry_runs import Preemption
from kubesim.scheduler.runtime.decision import UNSCHEDULABLE, ScheduleResult
from kubesim.scheduler.runtime.framework import Framework
from kubesim.scheduler.runtime.node_verdicts import NODE_RULE_PLUGINS, FrozenVerdicts, NodeVerdicts
from kubesim.scheduler.state import POD_TERMS, SPREAD, NodeTable, PodInfo

# The reasons that a FailedScheduling message may list for GPUs and for preemption.
REASONS = (NO_FREE_GPU.reasons[0], NO_VICTIMS.reasons[0], NOT_HELPFUL.reasons[0])


class CycleSource:
    """The callbacks of the compiled cycle for one scheduler profile (a configured set of plugins).

    Args:
        framework: The profile's plugins, and the table of nodes that they read.
        stream: The random generator that picks where preemption starts its search, and breaks its ties. With None, the first node wins.
        fixed_plan: A function that returns a Pod's filter and score steps if all Pods with the same node rules share them.
        own_plan: A function that returns the steps for a Pod's host ports, volumes and devices.
    """

    def __init__(
        self,
        framework: Framework,
        stream: Stream | None,
        fixed_plan: Callable[[PodInfo], FixedPlan | str],
        own_plan: Callable[[PodInfo], Plan | str],
    ) -> None:
        self._framework = framework
        self._stream = stream
        self.fixed_plan = fixed_plan
        self.own_plan = own_plan
        self.score_steps = framework.score_step and framework.score_step.steps_for

    @cached_property
    def limits(self) -> LimitSource:
        """Describes the filters that count other Pods."""
        return LimitSource(self._framework)

    @cached_property
    def _resources_fit_plugin(self) -> NodeResourcesFit | None:
        """The NodeResourcesFit plugin if the compiled cycle supports this profile, else None.

        A supported profile first runs the filters that check node rules, then NodeResourcesFit, and then at most those of topology spread,
        Pod affinity and GpuDevices.
        """
        framework = self._framework
        active = framework.plugins_with(SPREAD | POD_TERMS)  # the plugins that may run for a Pod without ports, volumes and so on
        resource_filters = [plugin for plugin in active.filter if type(plugin) not in NODE_RULE_PLUGINS]
        if not resource_filters:
            return None
        fit, *after_fit = resource_filters
        if type(fit) is not NodeResourcesFit:
            return None
        node_rules_come_first = active.filter[-len(resource_filters) :] == resource_filters
        only_known_follow = all(plugin is framework.gpu_devices or type(plugin) in RELATION_PLUGINS for plugin in after_fit)
        every_pre_filter_has_filter = all(plugin in active.filter or type(plugin) in RELATION_PLUGINS for plugin in active.pre_filter)
        adds_affinity = any(plugin.arguments for plugin in framework.plugins if plugin.name == "NodeAffinity")
        has_supported_filters = node_rules_come_first and only_known_follow and every_pre_filter_has_filter and not adds_affinity
        return fit if has_supported_filters and self._has_only_known_post_filters() else None

    def _has_only_known_post_filters(self) -> bool:
        framework = self._framework
        return all(
            type(plugin) is DefaultPreemption or (type(plugin) is DynamicResources and plugin in framework.pre_filter)
            for plugin in framework.post_filter
        )

    def later_diagnosis(self, pod: PodInfo, verdicts: bytes) -> Callable[[], Diagnosis]:
        """Return a function that builds the diagnosis of a Pod that was just rejected, whatever has changed by the time it is called."""
        return partial(self._diagnosis, pod, self._framework.verdicts.of(pod).frozen(), verdicts)

    def _diagnosis(self, pod: PodInfo, by_rules: FrozenVerdicts, verdicts: bytes) -> Diagnosis:
        filters, codes = list(by_rules.filters), by_rules.codes()
        *resource_codes, limit_reasons_N = filter_codes(verdicts)
        for plugin, codes_N in zip((self._resources_fit_plugin, self._framework.gpu_devices), resource_codes):
            if plugin is not None and isinstance(prepared := plugin.pre_filter(pod), Prepared):
                codes[len(filters)] = codes_N[: by_rules.row_count]
                filters.append((plugin, prepared.state))
        if limit_reasons_N.any():
            for rejecting, codes_N in self.limits.codes(limit_reasons_N[: by_rules.row_count]):
                codes[len(filters)] = codes_N
                filters.append((rejecting, None))  # these rejections need no state
        # A diagnosis whose codes are all known reads only which rows have a node, and ``by_rules`` has that.
        return Diagnosis(cast("NodeTable", by_rules), filters, node_names=None, restricting_plugins=(), pre_filter=None, known_codes=codes)

    def mask(self, pod: PodInfo) -> NodeVerdicts | str:
        """Return the nodes that a Pod's node rules allow."""
        framework = self._framework
        if self._resources_fit_plugin is None:
            plugins = framework.pre_filter + framework.filter + framework.post_filter
            return routes.CUSTOM if any(plugin in framework.user_code.not_built_in for plugin in plugins) else routes.PROFILE
        if pod.facts.node_rules.selects_by_name:
            return routes.NAMES_NODE
        return self._framework.verdicts.of(pod)

    def fitted(self, pod: PodInfo) -> Demand:
        """Return the requests that NodeResourcesFit checks, without the resources that it ignores. The Pod must have a ``mask``."""
        assert self._resources_fit_plugin is not None
        return self._resources_fit_plugin.without_ignored(self._framework.table.demand(pod.facts))

    def failure_messages(self, pod: PodInfo) -> FailureMessages:
        """Return the object that builds a Pod's FailedScheduling message. The Pod must have a ``mask``."""
        rejections = list(self._framework.verdicts.of(pod).rejections())
        histogram = histogram_of((rejection, count) for _, rejection, count in rejections)
        plugins = {plugin for plugin, _, _ in rejections}
        return FailureMessages(self._framework.table, histogram, plugins, NodeResourcesFit.name, GpuDevices.name, REASONS, LIMIT_MESSAGES)

    def post_filter(self) -> PostFilter:
        """Describe the profile's PostFilter plugins to the compiled cycle.

        Only DefaultPreemption acts on the Pods that the cycle handles. Any other plugin is DynamicResources, which only adds a fixed
        message.
        """
        plugins = self._framework.post_filter
        preemption = next((plugin for plugin in plugins if isinstance(plugin, DefaultPreemption)), None)
        before_count = len(plugins) if preemption is None else plugins.index(preemption)
        after_count = len(plugins[before_count + 1 :])
        messages_before_preemption = (NOTHING_TO_DEALLOCATE,) * before_count
        messages_after_preemption = (NOTHING_TO_DEALLOCATE,) * after_count
        return PostFilter(messages_before_preemption, messages_after_preemption, preemption, self._stream)


def as_decision(pod: PodInfo, failure: Failure, framework: Framework) -> ScheduleResult:
    """Convert a failure of the compiled cycle to a ``ScheduleResult``.

    Unlike a result of the general path, it has no per-node diagnosis, and lists only the preemption candidate that was chosen.
    """
    decision = ScheduleResult(pod, UNSCHEDULABLE, "", failure.message)
    decision.unschedulable_plugins = failure.plugins
    # ``failure.nominated`` is the node that preemption chose. An empty name means that the Pod's nomination is to be cleared.
    if failure.nominated:
        chosen = Candidate(framework.table.find(failure.nominated), failure.nominated, failure.victims, failure.violation_count)
        preemption = Preemption([chosen], [chosen], chosen)
        decision.post_filter = PostFilterResult("", chosen.node_name, "Success", preemption=preemption)
    elif framework.post_filter:
        decision.post_filter = PostFilterResult(failure.post_filter_message, clears_nomination=failure.nominated == "")
    return decision
