"""Word a rejection from the counts of nodes per reason, without a diagnosis.

The counts are one compiled pass, whereas a diagnosis runs every plugin. This holds where only NodeResourcesFit reads Pods and
preemption has nothing to try. The reference is ``SchedulingEngine.decide`` without ``brief``.

Dimension key: N rows of the node table.
"""

import re
from collections.abc import Hashable
from functools import lru_cache
from typing import Any

import numpy as np

from kubesim._core.scheduler.placement import FitKernel
from kubesim.api.memo import make_room
from kubesim.scheduler.contract import PostFilterResult, Prepared
from kubesim.scheduler.decision import UNSCHEDULABLE, Decision
from kubesim.scheduler.diagnosis import fit_message
from kubesim.scheduler.framework import Framework
from kubesim.scheduler.nominations import Nominations
from kubesim.scheduler.plugins.default_preemption import NOT_HELPFUL
from kubesim.scheduler.pod_facts import PodInfo
from kubesim.scheduler.preemption import NO_VICTIMS
from kubesim.scheduler.profile_filters import FIT, SPREAD, Filters

RULES_MAX = 256
PREEMPTION_WORDS = re.compile(r"preemption: 0/\d+ nodes are available: [^.]*\.")


class StaticVerdicts:
    """What the filters that read only Node objects say about the Pods with one set of node rules.

    Attributes:
        open_N: The nodes that reach NodeResourcesFit.
        histogram: How many of the others each reason rejects. Preemption helps on none of them.
        plugins: Who gives these reasons.
    """

    def __init__(self, framework: Framework, filters: Filters, pod: PodInfo) -> None:
        self._table, self._version = framework.table, -1
        static = (plugin for plugin in framework.filter if plugin in filters.static)
        prepared = [(plugin, plugin.pre_filter(pod) if "preFilter" in plugin.extends else Prepared(None)) for plugin in static]
        self._filters = [(plugin, outcome.state) for plugin, outcome in prepared if isinstance(outcome, Prepared)]

    def refresh(self) -> None:
        """Ask again if a node changed."""
        table = self._table
        if self._version == (version := table.node_log.end + table.row_count):  # neither ever falls
            return
        self._version, self.open_N = version, table.named_N(None)
        self.histogram: dict[str, int] = {}
        self.plugins: tuple[str, ...] = ()
        self.closed_count = 0
        for plugin, state in self._filters:
            codes_N = plugin.filter(state, None) * self.open_N
            if rejected_count := np.count_nonzero(codes_N):
                self.open_N &= codes_N == 0
                self.plugins, self.closed_count = (*self.plugins, plugin.name), self.closed_count + int(rejected_count)
                for code, count in enumerate(np.bincount(codes_N).tolist()):
                    for reason in plugin.rejection(state, code).reasons if code and count else ():
                        self.histogram[reason] = self.histogram.get(reason, 0) + count


class Rejections:
    """The rejections of one profile. What PostFilter says beside its counts is copied from the first full decision."""

    def __init__(self, framework: Framework, nominations: Nominations) -> None:
        self._framework, self._table, self._nominations, self._filters = framework, framework.table, nominations, Filters(framework)
        self._is_usable = _is_plain(framework, self._filters)
        self._verdicts: dict[Hashable, StaticVerdicts] = {}
        self._outcomes: dict[bool, PostFilterResult | None] = {}  # by whether the Pod may preempt

    def kernel(self, pod: PodInfo) -> FitKernel | None:
        """NodeResourcesFit's filter of a Pod, if all its other filters read only Node objects; else None."""
        table, facts, fit = self._table, pod.facts, self._filters.fit
        if fit is None or not self._is_usable or facts.features or table.index_of_pods.carriers:
            return None
        return None if pod.node_name or facts.node_rules.names_nodes else fit.filter_kernel(fit.without_ignored(table.demand(facts)))

    def _may_preempt(self, pod: PodInfo) -> bool:
        return self._filters.preempts and pod.facts.preemption_policy != "Never"

    def _counting_kernel(self, pod: PodInfo) -> FitKernel | None:
        """The ``kernel`` of a Pod whose rejection depends only on amounts and node rules."""
        if not self._table.node_count or pod.nominated_node or pod.uid in self._nominations.nominator:
            return None
        return None if self._may_preempt(pod) and self._table.has_pods_below(pod.facts.priority) else self.kernel(pod)

    def learn(self, decision: Decision) -> None:
        """Keep the words of PostFilter from a full decision."""
        if self._counting_kernel(decision.pod) is not None:
            self._outcomes[self._may_preempt(decision.pod)] = decision.post_filter

    def brief(self, pod: PodInfo) -> Decision | None:
        """The decision about a Pod without a feasible node; None if that takes a diagnosis."""
        kernel, may_preempt = self._counting_kernel(pod), self._may_preempt(pod)
        if kernel is None or may_preempt not in self._outcomes:
            return None
        static, table, outcome = self._static(pod), self._table, self._outcomes[may_preempt]
        full_count, hopeless_count, *lacking = kernel.counts(static.open_N, self._nominations.load(pod))
        histogram = {f"Insufficient {table.columns[column]}": count for column, count in lacking} | static.histogram
        if full_count:
            histogram["Too many pods"] = full_count
        if may_preempt and outcome is not None:
            outcome = _recounted(outcome, table.node_count, static.closed_count + hopeless_count)
        decision = Decision(pod, UNSCHEDULABLE, "", fit_message(table.node_count, "", histogram, outcome.message if outcome else ""))
        decision.post_filter = outcome
        decision.unschedulable_plugins = tuple(sorted((*static.plugins, FIT) if lacking or full_count else static.plugins))
        return decision

    def open_N(self, pod: PodInfo) -> Any:
        """The nodes that reach NodeResourcesFit."""
        return self._static(pod).open_N

    def _static(self, pod: PodInfo) -> StaticVerdicts:
        verdicts = self._verdicts.get(pod.facts.node_rules)
        if verdicts is None:
            make_room(self._verdicts, RULES_MAX)
            verdicts = self._verdicts[pod.facts.node_rules] = StaticVerdicts(self._framework, self._filters, pod)
        verdicts.refresh()
        return verdicts


@lru_cache(1024)
def _recounted(outcome: PostFilterResult, node_count: int, hopeless_count: int) -> PostFilterResult:
    """PostFilter's outcome with other counts in the words of a preemption that finds no victims."""
    counts = {NOT_HELPFUL.reasons[0]: hopeless_count, NO_VICTIMS.reasons[0]: node_count - hopeless_count}
    words = fit_message(node_count, "", {reason: count for reason, count in counts.items() if count}, "")
    return outcome._replace(message=PREEMPTION_WORDS.sub(f"preemption: {words}", outcome.message))


def _is_plain(framework: Framework, filters: Filters) -> bool:
    """Whether a Pod without features meets only the static filters and then NodeResourcesFit."""
    names = [plugin.name for plugin in framework.filter]
    if filters.fit is None or any(names.index(plugin.name) > names.index(FIT) for plugin in filters.static):
        return False
    if any(plugin.arguments for plugin in framework.plugins if plugin.name in (SPREAD, "NodeAffinity")):  # they add constraints
        return False
    return not any(plugin in framework.custom for plugin in (*framework.pre_filter, *framework.filter, *framework.post_filter))
