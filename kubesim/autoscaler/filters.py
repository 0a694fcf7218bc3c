"""The scheduler's filters as an autoscaler asks them: which rows allow a Pod, and why one does not.

A Pod is *plain* if only amounts and its node rules decide where it fits. Such Pods share one mask per set of rules, and a search
needs nothing else. All others go through every filter. Dimension key: N rows of the node table.
"""

from collections.abc import Hashable
from typing import Any
from weakref import WeakValueDictionary

import numpy as np

from kubesim._core.scheduler.relocation import Mask
from kubesim.autoscaler.records import Pod
from kubesim.scheduler.affinity_terms import REQUIRED_ANTI
from kubesim.scheduler.contract import Scope
from kubesim.scheduler.cycle import SignatureState, States
from kubesim.scheduler.diagnosis import FITS, Diagnosis
from kubesim.scheduler.engine import SchedulingEngine
from kubesim.scheduler.framework import Framework

CHANGED_ROWS_MAX = 16  # beyond this, one vector pass is cheaper than asking row by row
UNUSUAL_ARGUMENTS = frozenset(("ignoredResources", "ignoredResourceGroups", "defaultConstraints"))


class RuleMask(Mask):
    """The rows whose Node objects allow the Pods with one set of tolerations and node selectors."""

    def __init__(self, framework: Framework, pod: Pod) -> None:
        self._table = framework.table
        filters = SignatureState(framework, pod.elsewhere())
        self._filters = [(plugin, state) for plugin, state in filters.filters if plugin.filter_scope is Scope.NODE]
        self.array_N = np.zeros(0, bool)
        self.position = -1  # in the table's log of nodes

    def refresh(self) -> None:
        """Ask again about the nodes that changed."""
        table = self._table
        rows = table.node_log.since(self.position)
        self.position = table.node_log.end
        if rows is None or len(rows) > CHANGED_ROWS_MAX or len(self.array_N) != table.capacity:
            self.array_N = table.alive_N.astype(bool)
            for plugin, state in self._filters:
                self.array_N[: table.row_count] &= plugin.filter(state, None) == 0
            self.bind(self.array_N)
            return
        for row in set(rows):
            self.array_N[row] = table.nodes[row] is not None and not any(plugin.filter_row(state, row) for plugin, state in self._filters)


class Filters:
    """The filters of an engine. A Pod of an unknown scheduler is tried with the first profile."""

    def __init__(self, engine: SchedulingEngine) -> None:
        self._engine, self._table = engine, engine.table
        self._default = next(iter(engine.frameworks.values()))
        self._states = States()
        self._masks: WeakValueDictionary[Hashable, RuleMask] = WeakValueDictionary()
        self.has_plain_pods = all(map(_is_usual, engine.frameworks.values()))

    def _framework(self, pod: Pod) -> Framework:
        return self._engine.frameworks.get(pod.facts.scheduler_name, self._default)

    def plain_mask(self, pod: Pod) -> RuleMask | None:
        """The current mask of a plain Pod; None for any other."""
        mask: RuleMask | None = pod.mask or self.give_mask(pod)
        if mask is None or (self._table.index_of_pods.carriers and self._is_repelled(pod)):
            return None
        if mask.position != self._table.node_log.end:
            mask.refresh()
        return mask

    def give_mask(self, pod: Pod) -> RuleMask | None:
        """Give a Pod its mask, unless its spec needs all filters."""
        facts = pod.facts
        if facts.features or facts.node_rules.names_nodes or not self.has_plain_pods:
            return None
        rules = facts.node_rules
        mask = self._masks.get(key := (facts.scheduler_name, rules))
        if mask is None:
            mask = self._masks[key] = RuleMask(self._framework(pod), pod)
        pod.mask, pod.is_simple = mask, not rules.preferred and len(rules.required.terms or ()) <= 1
        return mask

    def refresh_masks(self) -> None:
        """Make the masks of all Pods current."""
        for mask in self._masks.values():
            if mask.position != self._table.node_log.end:
                mask.refresh()

    def _is_repelled(self, pod: Pod) -> bool:
        info = pod.info
        carriers = self._table.index_of_pods.meaning(info.namespace, info.labels, self._engine.objects.namespace_labels(info.namespace))
        return any(carrier.size and carrier.term.kind == REQUIRED_ANTI for carrier in carriers)

    def diagnosis(self, pod: Pod) -> Diagnosis:
        """The verdict of all filters on all rows, for the table as it is."""
        return self._states.of(self._framework(pod), pod.elsewhere()).diagnosis()

    def feasible_N(self, pod: Pod) -> Any:
        """The rows that pass all filters: a bool array (row_count,)."""
        return self.diagnosis(pod).filter_N == FITS


def _is_usual(framework: Framework) -> bool:
    """Whether the profile filters by amounts as the default one does, and has no custom filter."""
    if any(plugin in framework.filter or plugin in framework.pre_filter for plugin in framework.custom):
        return False
    arguments = {name for plugin in framework.profile.plugins for name, value in plugin.arguments.items() if value}
    return any(plugin.name == "NodeResourcesFit" for plugin in framework.filter) and UNUSUAL_ARGUMENTS.isdisjoint(arguments)
