"""Word a rejection from the counts of nodes per reason, without a diagnosis.

The counts are one compiled pass, whereas a diagnosis runs every plugin. This holds where only NodeResourcesFit reads Pods and
preemption has nothing to try. The reference is ``SchedulingEngine.decide`` without ``brief``.
"""

import re
from functools import lru_cache, partial
from typing import Any

from kubesim._core.scheduler.placement import FitKernel
from kubesim._core.scheduler.wording import Wording
from kubesim.scheduler.framework.contract import PostFilterResult
from kubesim.scheduler.framework.diagnosis import fit_message, histogram_of
from kubesim.scheduler.plugins.default_preemption import NOT_HELPFUL
from kubesim.scheduler.preemption.candidates import NO_VICTIMS
from kubesim.scheduler.preemption.nominations import Nominations
from kubesim.scheduler.runtime.decision import UNSCHEDULABLE, Decision
from kubesim.scheduler.runtime.framework import Framework
from kubesim.scheduler.runtime.profile_filters import FIT, SPREAD, Filters
from kubesim.scheduler.state.pod_facts import PodInfo

PREEMPTION_WORDS = re.compile(r"preemption: 0/\d+ nodes are available: [^.]*\.")


class Rejections:
    """The rejections of one profile. What PostFilter says beside its counts is copied from the first full decision."""

    def __init__(self, framework: Framework, nominations: Nominations) -> None:
        self._framework, self._table, self._nominations, self._filters = framework, framework.table, nominations, Filters(framework)
        self._is_usable = _is_plain(framework, self._filters)
        self._last: tuple[object, Wording | None] = (None, None)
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

    def wording(self, pod: PodInfo) -> Wording | None:
        """What words the rejections of Pods like this one, until a node changes or one of them could preempt; None for any other Pod."""
        may_preempt, table = self._may_preempt(pod), self._table
        if self._counting_kernel(pod) is None or may_preempt not in self._outcomes:
            return None
        verdicts, outcome = self._framework.verdicts.of(pod), self._outcomes[may_preempt]
        if self._last[0] != (key := (verdicts, verdicts.position, table.layout, table.rows.column_count, may_preempt, outcome)):
            rejections = list(verdicts.rejections())
            histogram, plugins = histogram_of(each[1:] for each in rejections), {each[0] for each in rejections}
            names = (tuple(sorted(plugins)), tuple(sorted((*plugins, FIT))))
            recounted = partial(_recounted, outcome, may_preempt, table.node_count, verdicts.closed_count)
            self._last = (key, Wording(table, verdicts.open_N, histogram, names, may_preempt, recounted))
        return self._last[1]

    def brief(self, pod: PodInfo) -> Decision | None:
        """The decision about a Pod without a feasible node; None if that takes a diagnosis."""
        wording, fitted = self.wording(pod), self._filters.fitted(pod)
        if wording is None or fitted is None:
            return None
        decision = Decision(pod, UNSCHEDULABLE, "", wording.message(fitted, self._nominations.load(pod)))
        decision.post_filter, decision.unschedulable_plugins = wording.post_filter, wording.plugins
        return decision

    def open_N(self, pod: PodInfo) -> Any:
        """The nodes that reach NodeResourcesFit."""
        return self._framework.verdicts.of(pod).open_N


@lru_cache(1024)
def _recounted(outcome: PostFilterResult | None, may_preempt: bool, node_count: int, closed_count: int, small_count: int) -> Any:
    """PostFilter's outcome with other counts in the words of a preemption that finds no victims. It helps on no closed or small node."""
    if outcome is None or not may_preempt:
        return outcome
    hopeless_count = closed_count + small_count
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
