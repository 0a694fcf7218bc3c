"""Cache the results of the scheduler's filter and score plugins that read only Node objects.

These results depend only on a Pod's *node rules*: its tolerations, ``nodeSelector`` and node affinity. So they are cached per set of rules.
Only changed nodes are evaluated again, and adding or removing a node costs no pass over all of them. ``Placer.check`` verifies the cached
results against the plugins.

Arrays with the suffix ``_N`` have one entry per row, up to the table's capacity. A node's *verdict* is an integer that encodes whether it
passes these filters, and if not, why. ``plugin.filter``, ``plugin.score`` and ``table.index`` take a selection of rows, where None means
all rows.
"""

from collections import Counter
from collections.abc import Hashable, Iterable, Iterator, Mapping
from typing import Any

import numpy as np

from kubesim._core.scheduler.scan import Step
from kubesim._core.scheduler.steps import Reject, Score
from kubesim._core.scheduler.verdicts import Mask
from kubesim.api.memo import evict_if_full
from kubesim.scheduler.framework.contract import Normalization, Plugin, Prepared, Rejection, Skip
from kubesim.scheduler.plugins.node_affinity import NodeAffinity
from kubesim.scheduler.plugins.node_unschedulable import NodeUnschedulable
from kubesim.scheduler.plugins.taint_toleration import TaintToleration
from kubesim.scheduler.state import Bools, Ints, NodeTable, PodInfo

NODE_RULE_PLUGINS = (NodeUnschedulable, TaintToleration, NodeAffinity)  # exact types: a subclass may override any method
CACHED_RULE_SETS_MAX = 256
CHANGED_ROWS_MAX = 16  # beyond this, one vector pass is cheaper than evaluating row by row; shrinks to 1
# A row's verdict is PASSED, NO_NODE, or CODES_PER_FILTER * (the index of the first filter that rejects it) + that filter's reason code.
PASSED = 0
NO_NODE = -1  # the row has no Node, or PreFilter rejected the Pod
CODES_PER_FILTER = 256


class _RawScores:
    """One plugin's scores before they are normalized."""

    def __init__(self, plugin: Plugin, state: Any, weight: int, table: NodeTable) -> None:
        self._plugin, self._state = plugin, state
        self._raw_N = np.zeros(table.capacity)
        self._raw_N[: table.row_count] = plugin.score(state, None)
        self.nonzero_count = int(np.count_nonzero(self._raw_N))
        # With reversed normalization a higher raw score is worse, so the weight is negated.
        self._weight = -weight if plugin.normalization is Normalization.REVERSED else weight
        self._make_step()

    def _make_step(self) -> None:
        """Make the step of the compiled cycle that normalizes these scores by their maximum, and adds them. It lasts until one changes."""
        self.step = Score(self._raw_N, self._weight, by_maximum=True, is_reused=True)

    def update(self, row: int) -> None:
        old, new = self._raw_N.item(row), self._plugin.score_row(self._state, row)
        if old != new:
            self._raw_N[row] = new
            self.nonzero_count += bool(new) - bool(old)
            self._make_step()


class FrozenVerdicts:
    """A copy of a ``NodeVerdicts``, which later changes of the nodes do not affect."""

    def __init__(self, table: NodeTable, filters: list[tuple[Plugin, Any]], verdict_N: Ints) -> None:
        self.filters, self._verdicts = filters, verdict_N[: table.row_count].copy()
        self.row_count, self.node_count, self.alive_N = table.row_count, table.node_count, table.alive_N.copy()

    def codes(self) -> dict[int, Ints]:
        """Return, by the index of each filter, its reason code on the rows that it is the first to reject."""
        index_N, code_N = np.divmod(self._verdicts, CODES_PER_FILTER)
        return {index: np.where(index_N == index, code_N, 0) for index in range(len(self.filters))}


class NodeVerdicts(Mask):
    """The verdicts for one set of node rules, as of the last ``refresh``. The arrays change in place until the table grows.

    Attributes:
        open_N: The nodes that all of the filters allow.
        rejected_count: The number of nodes that a filter rejects.
        position: How far the table's log of changed nodes has been read.
    """

    def __init__(self, table: NodeTable, filters: Iterable[Plugin], weights: Mapping[Plugin, int], pod: PodInfo) -> None:
        self._table = table
        states = [(plugin, plugin.pre_score(pod, table.index(None)), weight) for plugin, weight in weights.items()]
        self._scoring = [(plugin, state, weight) for plugin, state, weight in states if not isinstance(state, Skip)]
        prepared = [(plugin, plugin.pre_filter(pod)) for plugin in filters]
        self._filters = [(plugin, outcome.state) for plugin, outcome in prepared if isinstance(outcome, Prepared)]
        self._failed_pre_filter = any(isinstance(outcome, Rejection) for _, outcome in prepared)
        self._frozen: FrozenVerdicts | None = None
        self._reject: Reject | None = None  # made when it is first needed after a change
        self._scores: list[_RawScores] = []
        self._evaluate_all()
        self.position = table.node_log.end

    def refresh(self) -> None:
        """Evaluate the nodes that changed."""
        table = self._table
        rows = table.node_log.since(self.position)  # None if the log no longer reaches back that far
        self.position, self._frozen = table.node_log.end, None
        if rows is None or len(rows) > CHANGED_ROWS_MAX or len(self._verdicts) != table.capacity:
            self._evaluate_all()
            return
        for row in set(rows):
            for scores in self._scores:
                scores.update(row)
            old, new = self._verdicts.item(row), self._evaluate(row)
            if old != new:
                self._verdicts[row] = new
                self.open_N[row] = new == PASSED
                self._reject = None
                self._counts[old] -= 1
                self._counts[new] += 1
                self.rejected_count += (new > PASSED) - (old > PASSED)

    def _evaluate(self, row: int) -> int:
        if self._table.nodes[row] is None or self._failed_pre_filter:
            return NO_NODE
        for index, (plugin, state) in enumerate(self._filters):
            if code := plugin.filter_row(state, row):
                return CODES_PER_FILTER * index + code
        return PASSED

    def _evaluate_all(self) -> None:
        table = self._table
        verdict_N = np.where(table.alive_N & (not self._failed_pre_filter), PASSED, NO_NODE)
        in_use = verdict_N[: table.row_count]
        for index, (plugin, state) in enumerate(self._filters):
            code_N = plugin.filter(state, None)  # a reason code per row; 0 for the rows that pass
            if code_N.any():
                np.copyto(in_use, CODES_PER_FILTER * index + code_N, where=(in_use == PASSED) & (code_N != 0))
        self._verdicts: Ints = verdict_N
        self.open_N: Bools = verdict_N == PASSED
        rejecting_verdicts = verdict_N[verdict_N > PASSED]
        counts = np.bincount(rejecting_verdicts)
        self._counts = Counter({verdict: counts.item(verdict) for verdict in counts.nonzero()[0].tolist()})  # the rows of each verdict
        self.rejected_count = len(rejecting_verdicts)
        self._reject = None
        self._scores = [_RawScores(*each, table) for each in self._scoring]
        self.bind(self.open_N)  # compiled code reads this array through the base class ``Mask``

    def steps(self) -> tuple[tuple[Step, ...], tuple[Step, ...]]:
        """Return (filter steps, score steps) for the compiled cycle, without the steps that would have no effect."""
        scores = tuple(each.step for each in self._scores if each.nonzero_count)
        if not self.rejected_count:
            return (), scores
        self._reject = self._reject or Reject(~self.open_N)
        return (self._reject,), scores

    def frozen(self) -> FrozenVerdicts:
        """Return a copy of the current verdicts. O(N) after a node has changed."""
        if self._frozen is None:
            self._frozen = FrozenVerdicts(self._table, self._filters, self._verdicts)
        return self._frozen

    def rejections(self) -> Iterator[tuple[str, Rejection, int]]:
        """Yield (plugin name, rejection, number of nodes) for each distinct rejection."""
        for verdict, count in self._counts.items():
            if count and verdict > PASSED:
                plugin, state = self._filters[verdict // CODES_PER_FILTER]
                yield plugin.name, plugin.rejection(state, verdict % CODES_PER_FILTER), count


class NodeVerdictCache:
    """One scheduler profile's cache of ``NodeVerdicts``, by node rules. When it is full, it evicts the oldest entries."""

    def __init__(self, table: NodeTable, filters: Iterable[Plugin], weights: Mapping[Plugin, int]) -> None:
        self._table = table
        self._filters = [plugin for plugin in filters if type(plugin) in NODE_RULE_PLUGINS]
        self._weights = {plugin: weight for plugin, weight in weights.items() if type(plugin) in NODE_RULE_PLUGINS}
        self._by_rules: dict[Hashable, NodeVerdicts] = {}

    def of(self, pod: PodInfo) -> NodeVerdicts:
        """The current verdicts for a Pod's node rules."""
        table, found = self._table, self._by_rules.get(pod.facts.node_rules)
        if found is None:
            evict_if_full(self._by_rules, CACHED_RULE_SETS_MAX)
            found = self._by_rules[pod.facts.node_rules] = NodeVerdicts(table, self._filters, self._weights, pod)
        elif found.position != table.node_log.end or len(found.open_N) != table.capacity:
            found.refresh()
        return found
