"""Run the scheduler's filters for an autoscaler: find the nodes that accept a Pod, and the reasons of those that do not.

A Pod is *plain* if only resource requests, GPU shares and its node rules (node selector, node affinity and tolerations) decide where it
fits. Plain Pods with equal rules share one *mask* (a ``NodeVerdicts``), the set of nodes that those rules allow, so a search only has to
compare resources. All other Pods go through every filter. A plain Pod is also *simple* if it has no preferred node affinity and at most one
required term.

A *row* is a node's index in the scheduler's node table, and an array with the suffix ``_N`` has one entry per row. ``pod.facts`` is the
parsed Pod spec, and its ``features`` is a bit mask of the features that need more filters, such as Pod affinity.
"""

from collections.abc import Callable, Hashable
from dataclasses import replace
from typing import Any

from kubesim._core.autoscaler.gpu_fit import GpuFitChecker
from kubesim.autoscaler.records import Pod
from kubesim.scheduler import FITS, CycleError, Diagnosis, SchedulerConfig, SchedulingEngine
from kubesim.scheduler.runtime import Framework, NodeVerdicts, SignatureStateCache
from kubesim.scheduler.state import DEVICES, REQUIRED_ANTI_AFFINITY

# If a plugin of a profile has one of these arguments, comparing all resource requests may not give the filters' result.
NON_DEFAULT_ARGUMENTS = frozenset(("ignoredResources", "ignoredResourceGroups", "defaultConstraints"))


class Filters:
    """The filters of a scheduling engine. A Pod with an unknown scheduler name is checked with the first profile.

    ``version`` returns a number that changes whenever the objects that the filters read change.

    Attributes:
        checks_all_resources: Whether every profile checks all resource requests.
        allows_plain_pods: Whether the scheduler's configuration lets any Pod be plain. A custom filter, for example, does not.
        gpu_checker: Checks whether a Pod's GPU share fits on a node. None unless all profiles share GPUs and have no custom filter.
    """

    def __init__(self, engine: SchedulingEngine, version: Callable[[], int]) -> None:
        self._engine, self._table, self._version = engine, engine.table, version
        self._default = next(iter(engine.frameworks.values()))
        self._states = SignatureStateCache()
        self._feasible_cache: dict[Hashable, Any] = {}
        self._cache_version: object = None
        self.checks_all_resources = all(map(_checks_all_resources, engine.frameworks.values()))
        shares_gpus = [each.gpu_devices is not None for each in engine.frameworks.values()]  # for each profile
        profiles_agree_on_gpus = all(shares_gpus) or not any(shares_gpus)
        has_standard_filters = profiles_agree_on_gpus and not any(map(_has_custom_filter, engine.frameworks.values()))
        self.allows_plain_pods = self.checks_all_resources and has_standard_filters
        self.gpu_checker = GpuFitChecker(engine.table) if all(shares_gpus) and has_standard_filters else None

    def _framework(self, pod: Pod) -> Framework:
        return self._engine.frameworks.get(pod.facts.scheduler_name, self._default)

    def node_rule_verdicts(self, pod: Pod) -> NodeVerdicts | None:
        """Return the up-to-date mask of a plain Pod. Return None for any other Pod, or if another Pod's anti-affinity selects it."""
        mask = self.rule_mask(pod)
        if mask is None:
            return None
        existing_terms = self._table.index_of_pods.counts_by_term  # the affinity and anti-affinity terms of the Pods on nodes
        return None if existing_terms and self._matches_existing_anti_affinity(pod) else mask

    def rule_mask(self, pod: Pod) -> NodeVerdicts | None:
        """Like ``node_rule_verdicts``, but ignore the anti-affinity of other Pods."""
        mask: NodeVerdicts | None = pod.mask or self.assign_mask(pod)
        if mask is not None and mask.position != self._table.node_log.end:  # nodes have changed since the mask was computed
            mask.refresh()
        return mask

    def assign_mask(self, pod: Pod) -> NodeVerdicts | None:
        """Set and return ``pod.mask``, and set ``pod.has_simple_constraints``. Return None if the Pod needs all filters."""
        facts = pod.facts
        if facts.features or facts.node_rules.selects_by_name or not self.allows_plain_pods:
            return None
        rules = facts.node_rules
        mask = self._framework(pod).verdicts.of(pod.info)
        pod.mask = mask
        pod.has_simple_constraints = not rules.preferred and len(rules.required.terms or ()) <= 1
        return mask

    def _matches_existing_anti_affinity(self, pod: Pod) -> bool:
        info = pod.info
        namespace_labels = self._engine.objects.namespace_labels(info.namespace)
        term_counts = self._table.index_of_pods.terms_selecting(info.namespace, info.labels, namespace_labels)
        # ``size`` is the number of Pods that have the term.
        return any(counts.size and counts.term.kind == REQUIRED_ANTI_AFFINITY for counts in term_counts)

    def diagnosis(self, pod: Pod) -> Diagnosis:
        """Return the results of all filters on all nodes, for the current state of the node table."""
        return self._states.of(self._framework(pod), pod.unbound_info()).diagnosis()

    def feasible_N(self, pod: Pod) -> Any:
        """Return a read-only bool array of the rows that pass all filters. Equivalent Pods share the array until anything changes."""
        key = self.equivalence_key(pod)
        if key is pod:  # no other Pod is equivalent, so caching would not help
            return self._compute_feasible_N(pod)
        version = (self._table.node_log.end, self._table.pod_log.end, self._version())
        if self._cache_version != version:
            self._cache_version = version
            self._feasible_cache = {}
        if key not in self._feasible_cache:
            self._feasible_cache[key] = self._compute_feasible_N(pod)
        return self._feasible_cache[key]

    def equivalence_key(self, pod: Pod) -> Hashable:
        """Return a key that is equal for Pods that all filters treat alike, or the Pod itself if a filter may read its name."""
        facts = pod.facts
        is_unique = not self.allows_plain_pods or facts.has_claims or facts.features & DEVICES
        return pod if is_unique else (facts, pod.info.group_key(), pod.owner)

    def _compute_feasible_N(self, pod: Pod) -> Any:
        try:
            return self._engine.placers[self._framework(pod).profile.scheduler_name].feasible(pod.unbound_info())
        except CycleError:  # a filter raised an error on some node, which excludes only that node
            return self.diagnosis(pod).filter_N == FITS


def filters_only(config: SchedulerConfig) -> SchedulerConfig:
    """Return the scheduler configuration without extenders and score plugins."""
    profiles = (replace(each, points={**each.points, "preScore": (), "score": ()}) for each in config.profiles)
    return replace(config, extenders=(), profiles=tuple(profiles))


def _has_custom_filter(framework: Framework) -> bool:
    return any(plugin in framework.filter or plugin in framework.pre_filter for plugin in framework.custom)


def _checks_all_resources(framework: Framework) -> bool:
    """Return whether the profile checks every resource request, as the default profile does."""
    arguments = {name for plugin in framework.profile.plugins for name, value in plugin.arguments.items() if value}
    return any(plugin.name == "NodeResourcesFit" for plugin in framework.filter) and NON_DEFAULT_ARGUMENTS.isdisjoint(arguments)
