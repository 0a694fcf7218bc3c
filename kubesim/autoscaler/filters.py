"""Run the scheduler's filters for an autoscaler: find the nodes that accept a Pod, and the reasons of those that do not.

A Pod is *plain* if only resource requests, GPU shares and its node rules (node selector, node affinity and tolerations) decide where it
fits. Plain Pods with equal rules share one *mask* (a ``NodeVerdicts``), the set of nodes that those rules allow, so a search only has to
compare resources. All other Pods go through every filter. A plain Pod is also *simple* if it has no preferred node affinity and at most one
required term.
"""

from collections.abc import Callable, Hashable
from dataclasses import replace
from typing import Any

from kubesim._core.autoscaler.gpu_fit import GpuFitChecker
from kubesim.autoscaler.records import Pod
from kubesim.scheduler import Diagnosis, SchedulerConfig, SchedulingEngine
from kubesim.scheduler.runtime import NodeVerdicts
from kubesim.scheduler.state import DEVICES


class Filters:
    """The filters of a scheduling engine. A Pod with an unknown scheduler name is checked with the first profile.

    ``version`` returns a number that changes whenever the objects that the filters read change.

    Attributes:
        checks_all_resources: Whether every profile checks all resource requests.
        allows_plain_pods: Whether the scheduler's configuration lets any Pod be plain. A custom filter, for example, does not.
        claim_moves: Returns what moves the devices of a Pod along with it.
        gpu_checker: Checks whether a Pod's GPU share fits on a node. None unless all profiles share GPUs and have no custom filter.
    """

    def __init__(self, engine: SchedulingEngine, version: Callable[[], int]) -> None:
        self._queries, self._table, self._version = engine.filters, engine.node_table(), version
        self.claim_moves = engine.filters.claim_moves
        self._feasible_cache: dict[Hashable, Any] = {}
        self._cache_version: object = None
        self.checks_all_resources = engine.filters.checks_all_resources
        shares_gpus = engine.filters.shares_gpus  # for each profile
        profiles_agree_on_gpus = all(shares_gpus) or not any(shares_gpus)
        has_standard_filters = profiles_agree_on_gpus and not engine.filters.has_custom_filter
        self.allows_plain_pods = self.checks_all_resources and has_standard_filters
        self.gpu_checker = GpuFitChecker(self._table) if all(shares_gpus) and has_standard_filters else None

    def node_rule_verdicts(self, pod: Pod) -> NodeVerdicts | None:
        """Return the up-to-date mask of a plain Pod. Return None for any other Pod, or if another Pod's anti-affinity selects it."""
        mask = self.rule_mask(pod)
        if mask is None:
            return None
        existing_terms = self._table.index_of_pods.counts_by_term  # the affinity and anti-affinity terms of the Pods on nodes
        return None if existing_terms and self._queries.is_repelled(pod.info) else mask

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
        mask = self._queries.node_rule_mask(pod.info)
        pod.mask = mask
        pod.has_simple_constraints = not rules.preferred and len(rules.required.terms or ()) <= 1
        return mask

    def diagnosis(self, pod: Pod) -> Diagnosis:
        """Return the results of all filters on all nodes, for the current state of the node table."""
        return self._queries.diagnosis(pod.unbound_info())

    def feasible_N(self, pod: Pod) -> Any:
        """Return a read-only bool array of the rows that pass all filters. Equivalent Pods share the array until anything changes."""
        key = self.equivalence_key(pod)
        if key is pod:  # no other Pod is equivalent, so caching would not help
            return self._queries.feasible_N(pod.unbound_info())
        version = (self._table.node_log.end, self._table.pod_log.end, self._version())
        if self._cache_version != version:
            self._cache_version = version
            self._feasible_cache = {}
        if key not in self._feasible_cache:
            self._feasible_cache[key] = self._queries.feasible_N(pod.unbound_info())
        return self._feasible_cache[key]

    def equivalence_key(self, pod: Pod) -> Hashable:
        """Return a key that is equal for Pods that all filters treat alike, or the Pod itself if a filter may read its name."""
        return replica_key(pod) if self.allows_plain_pods else pod


def replica_key(pod: Pod) -> Hashable:
    """Return a key that is equal for Pods that the built-in filters treat alike. Random draws follow it, so an idle plugin changes none."""
    facts = pod.facts
    return pod if facts.has_claims or facts.features & DEVICES else (facts, pod.info.group_key(), pod.owner)


def filters_only(config: SchedulerConfig) -> SchedulerConfig:
    """Return the scheduler configuration without extenders and score plugins."""
    profiles = (replace(each, points={**each.points, "preScore": (), "score": ()}) for each in config.profiles)
    return replace(config, extenders=(), profiles=tuple(profiles))
