"""Reuse the rejection of an earlier Pod whose message must be the same: equal node rules, and equal counts of nodes per reason.

The counts are one compiled pass, whereas a diagnosis runs every plugin. This holds where only NodeResourcesFit reads Pods and
preemption has nothing to try. The reference is ``SchedulingEngine.decide`` without ``brief``.

Dimension key: N rows of the node table.
"""

from collections.abc import Hashable
from typing import Any

from kubesim._core.scheduler.placement import FitKernel
from kubesim.api.memo import make_room
from kubesim.scheduler.decision import Decision
from kubesim.scheduler.framework import Framework
from kubesim.scheduler.nominations import Nominations
from kubesim.scheduler.pod_facts import PodInfo
from kubesim.scheduler.profile_filters import FIT, SPREAD, Filters, passes

DECISIONS_MAX, MASKS_MAX = 4096, 256


class Rejections:
    """The cache of one profile. The decisions in it have no diagnosis."""

    def __init__(self, framework: Framework, nominations: Nominations) -> None:
        self._table, self._nominations, self._filters = framework.table, nominations, Filters(framework)
        self._is_usable = _is_plain(framework, self._filters)
        self._decisions: dict[Hashable, Decision] = {}
        self._masks: dict[Hashable, Any] = {}
        self._version = -1

    def kernel(self, pod: PodInfo) -> FitKernel | None:
        """NodeResourcesFit's filter of a Pod, if all its other filters read only Node objects; else None."""
        table, facts, fit = self._table, pod.facts, self._filters.fit
        if fit is None or not self._is_usable or facts.features or table.index_of_pods.carriers:
            return None
        return None if pod.node_name or facts.node_rules.names_nodes else fit.filter_kernel(fit.without_ignored(table.demand(facts)))

    def key(self, pod: PodInfo) -> Hashable | None:
        """All that the rejection of a Pod without a feasible node depends on; None if that is more than amounts and node rules."""
        facts = pod.facts
        may_preempt = self._filters.preempts and facts.preemption_policy != "Never"
        if (may_preempt and self._table.has_pods_below(facts.priority)) or pod.nominated_node or pod.uid in self._nominations.nominator:
            return None
        kernel = self.kernel(pod)
        return kernel and (facts.node_rules, may_preempt, kernel.counts(self.open_N(pod), self._nominations.load(pod)))

    def get(self, key: Hashable, pod: PodInfo) -> Decision | None:
        """The rejection for a key, as one of this Pod."""
        known = self._decisions.get(key)
        return None if known is None else known.of(pod)

    def keep(self, key: Hashable, decision: Decision) -> None:
        """Cache a rejection."""
        make_room(self._decisions, DECISIONS_MAX)
        kept = self._decisions[key] = decision.of(decision.pod)
        kept.diagnosis = None

    def open_N(self, pod: PodInfo) -> Any:
        """The nodes that reach NodeResourcesFit."""
        table = self._table
        if self._version != table.node_log.end + table.row_count:  # neither ever falls
            self._version = table.node_log.end + table.row_count
            self._decisions.clear()
            self._masks.clear()
        open_N = self._masks.get(pod.facts.node_rules)
        if open_N is None:
            make_room(self._masks, MASKS_MAX)
            open_N = self._masks[pod.facts.node_rules] = table.named_N(None) & passes(self._filters.static, pod, table.index(None))
        return open_N


def _is_plain(framework: Framework, filters: Filters) -> bool:
    """Whether a Pod without features meets only the static filters and then NodeResourcesFit."""
    names = [plugin.name for plugin in framework.filter]
    if filters.fit is None or any(names.index(plugin.name) > names.index(FIT) for plugin in filters.static):
        return False
    if any(plugin.arguments for plugin in framework.plugins if plugin.name in (SPREAD, "NodeAffinity")):  # they add constraints
        return False
    return not any(plugin in framework.custom for plugin in (*framework.pre_filter, *framework.filter, *framework.post_filter))
