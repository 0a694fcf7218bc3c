"""The scheduler's filters as an autoscaler asks them: which rows allow a Pod, and why one does not.

A Pod is *plain* if only amounts, GPU shares and its node rules decide where it fits. Such Pods share one mask per set of rules, and
a search needs nothing else. All others go through every filter. Dimension key: N rows of the node table.
"""

from collections.abc import Callable, Hashable
from dataclasses import replace
from typing import Any

from kubesim._core.autoscaler.gpu_room import GpuRoom
from kubesim.autoscaler.records import Pod
from kubesim.scheduler import FITS, CycleError, Diagnosis, SchedulerConfig, SchedulingEngine
from kubesim.scheduler.runtime import Framework, NodeVerdicts, States
from kubesim.scheduler.state import DEVICES, REQUIRED_ANTI

UNUSUAL_ARGUMENTS = frozenset(("ignoredResources", "ignoredResourceGroups", "defaultConstraints"))


class Filters:
    """The filters of an engine. A Pod of an unknown scheduler is tried with the first profile. ``version`` moves with the objects."""

    def __init__(self, engine: SchedulingEngine, version: Callable[[], int]) -> None:
        self._engine, self._table, self._version = engine, engine.table, version
        self._default = next(iter(engine.frameworks.values()))
        self._states = States()
        self._known: dict[Hashable, Any] = {}
        self._known_at: object = None
        self.amounts_must_fit = all(map(_fits_all_amounts, engine.frameworks.values()))
        shares_gpus = {each.gpu_devices is not None for each in engine.frameworks.values()}
        is_built_in = len(shares_gpus) == 1 and not any(map(_has_custom_filter, engine.frameworks.values()))
        self.has_plain_pods = self.amounts_must_fit and is_built_in
        self.gpu_room = GpuRoom(engine.table) if shares_gpus == {True} and is_built_in else None

    def _framework(self, pod: Pod) -> Framework:
        return self._engine.frameworks.get(pod.facts.scheduler_name, self._default)

    def plain_mask(self, pod: Pod) -> NodeVerdicts | None:
        """The current mask of a plain Pod; None for any other."""
        mask = self.rule_mask(pod)
        return None if mask is None or (self._table.index_of_pods.carriers and self._is_repelled(pod)) else mask

    def rule_mask(self, pod: Pod) -> NodeVerdicts | None:
        """The same, whatever the anti-affinity of other Pods says."""
        mask: NodeVerdicts | None = pod.mask or self.give_mask(pod)
        if mask is not None and mask.position != self._table.node_log.end:
            mask.refresh()
        return mask

    def give_mask(self, pod: Pod) -> NodeVerdicts | None:
        """Give a Pod its mask, unless its spec needs all filters."""
        facts = pod.facts
        if facts.features or facts.node_rules.names_nodes or not self.has_plain_pods:
            return None
        rules, mask = facts.node_rules, self._framework(pod).verdicts.of(pod.info)
        pod.mask, pod.is_simple = mask, not rules.preferred and len(rules.required.terms or ()) <= 1
        return mask

    def _is_repelled(self, pod: Pod) -> bool:
        info = pod.info
        carriers = self._table.index_of_pods.meaning(info.namespace, info.labels, self._engine.objects.namespace_labels(info.namespace))
        return any(carrier.size and carrier.term.kind == REQUIRED_ANTI for carrier in carriers)

    def diagnosis(self, pod: Pod) -> Diagnosis:
        """The verdict of all filters on all rows, for the table as it is."""
        return self._states.of(self._framework(pod), pod.elsewhere()).diagnosis()

    def feasible_N(self, pod: Pod) -> Any:
        """The rows that pass all filters: a read-only bool array (row_count,). Equal Pods share it until anything changes."""
        if (key := self.likeness(pod)) is pod:
            return self._feasible_N(pod)
        if self._known_at != (state := (self._table.node_log.end, self._table.pod_log.end, self._version())):
            self._known_at, self._known = state, {}
        if key not in self._known:
            self._known[key] = self._feasible_N(pod)
        return self._known[key]

    def likeness(self, pod: Pod) -> Hashable:
        """A key that is equal for Pods which no filter can tell apart; the Pod itself if one may read its name."""
        facts = pod.facts
        is_alone = not self.has_plain_pods or facts.has_claims or facts.features & DEVICES
        return pod if is_alone else (facts, pod.info.group_key(), pod.owner)

    def _feasible_N(self, pod: Pod) -> Any:
        try:
            return self._engine.placers[self._framework(pod).profile.scheduler_name].feasible(pod.elsewhere())
        except CycleError:  # a filter failed on some node, which only rules out that one
            return self.diagnosis(pod).filter_N == FITS


def filters_only(config: SchedulerConfig) -> SchedulerConfig:
    """A configuration without extenders and scores."""
    profiles = (replace(each, points={**each.points, "preScore": (), "score": ()}) for each in config.profiles)
    return replace(config, extenders=(), profiles=tuple(profiles))


def _has_custom_filter(framework: Framework) -> bool:
    return any(plugin in framework.filter or plugin in framework.pre_filter for plugin in framework.custom)


def _fits_all_amounts(framework: Framework) -> bool:
    """Whether the profile filters by amounts as the default one does."""
    arguments = {name for plugin in framework.profile.plugins for name, value in plugin.arguments.items() if value}
    return any(plugin.name == "NodeResourcesFit" for plugin in framework.filter) and UNUSUAL_ARGUMENTS.isdisjoint(arguments)
