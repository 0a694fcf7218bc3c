"""What the filters that read only node rules and Node objects say about each row. All Pods with one set of rules share it.

A changed node is judged alone, so a cluster whose nodes come and go does not pay for all of them each time. ``Placer.check`` compares
the result with the plugins' numpy methods. Dimension key: N rows of the node table, up to its capacity.
"""

from collections import Counter
from collections.abc import Hashable, Iterable, Iterator
from typing import Any

import numpy as np

from kubesim._core.scheduler.steps import Reject
from kubesim._core.scheduler.verdicts import Mask
from kubesim.api.memo import make_room
from kubesim.scheduler.contract import Plugin, Prepared, Rejection
from kubesim.scheduler.node_table import NodeTable
from kubesim.scheduler.plugins.node_affinity import NodeAffinity
from kubesim.scheduler.plugins.node_unschedulable import NodeUnschedulable
from kubesim.scheduler.plugins.taint_toleration import TaintToleration
from kubesim.scheduler.pod_facts import PodInfo

BY_RULES = (NodeUnschedulable, TaintToleration, NodeAffinity)  # exact types: a subclass may have changed any method
RULES_MAX = 256
CHANGED_ROWS_MAX = 16  # beyond this, one vector pass is cheaper than asking row by row
# A verdict is one of these two, or CODES * (the index of the first filter that rejects the row) + its code.
OPEN, NO_NODE, CODES = 0, -1, 256


class NodeVerdicts(Mask):
    """The verdicts for one set of node rules, as of the last ``refresh``. The arrays change in place until the table grows.

    Attributes:
        open_N: The nodes that all of the filters allow.
        closed_count: The number of the other nodes.
        step: Closes those in a compiled cycle.
    """

    def __init__(self, table: NodeTable, plugins: Iterable[Plugin], pod: PodInfo) -> None:
        self._table = table
        prepared = [(plugin, plugin.pre_filter(pod)) for plugin in plugins]
        self._filters = [(plugin, outcome.state) for plugin, outcome in prepared if isinstance(outcome, Prepared)]
        self._is_refused = any(isinstance(outcome, Rejection) for _, outcome in prepared)
        self._judge_all()
        self.position = table.node_log.end

    def refresh(self) -> None:
        """Ask again about the nodes that changed."""
        table = self._table
        rows = table.node_log.since(self.position)
        self.position = table.node_log.end
        if rows is None or len(rows) > CHANGED_ROWS_MAX or len(self._verdicts) != table.capacity:
            self._judge_all()
            return
        for row in rows:
            old, new = self._verdicts[row], self._judge(row)
            if old != new:
                self._verdicts[row], self.open_N[row], self._closed_N[row] = new, new == OPEN, new != OPEN
                self._counts[old] -= 1
                self._counts[new] += 1
                self.closed_count += (new > OPEN) - (old > OPEN)

    def _judge(self, row: int) -> int:
        if self._table.nodes[row] is None or self._is_refused:
            return NO_NODE
        for index, (plugin, state) in enumerate(self._filters):
            if code := plugin.filter_row(state, row):
                return CODES * index + code
        return OPEN

    def _judge_all(self) -> None:
        table = self._table
        verdict_N = np.where(table.alive_N & (not self._is_refused), OPEN, NO_NODE)
        in_use = verdict_N[: table.row_count]
        for index, (plugin, state) in enumerate(self._filters):
            if (code_N := plugin.filter(state, None)).any():
                np.copyto(in_use, CODES * index + code_N, where=(in_use == OPEN) & (code_N != 0))
        self._verdicts: list[int] = verdict_N.tolist()
        self.open_N: Any = verdict_N == OPEN
        self._closed_N = ~self.open_N
        closed = verdict_N[verdict_N > OPEN].tolist()
        self._counts, self.closed_count = Counter(closed), len(closed)
        self.step = Reject(self._closed_N)
        self.bind(self.open_N)

    def rejections(self) -> Iterator[tuple[str, Rejection, int]]:
        """Each rejection with its plugin and its number of nodes."""
        for verdict, count in self._counts.items():
            if count and verdict > OPEN:
                plugin, state = self._filters[verdict // CODES]
                yield plugin.name, plugin.rejection(state, verdict % CODES), count


class SharedVerdicts:
    """The cache of one profile with these filters; at most ``RULES_MAX`` sets of rules, the oldest out first."""

    def __init__(self, table: NodeTable, filters: Iterable[Plugin]) -> None:
        self._table = table
        self.plugins = [plugin for plugin in filters if type(plugin) in BY_RULES]
        self._known: dict[Hashable, NodeVerdicts] = {}

    def of(self, pod: PodInfo) -> NodeVerdicts:
        """The current verdicts for a Pod's node rules."""
        table, found = self._table, self._known.get(pod.facts.node_rules)
        if found is None:
            make_room(self._known, RULES_MAX)
            found = self._known[pod.facts.node_rules] = NodeVerdicts(table, self.plugins, pod)
        elif found.position != table.node_log.end or len(found.open_N) != table.capacity:
            found.refresh()
        return found
