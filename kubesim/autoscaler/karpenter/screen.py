"""Most consolidation trials fail. For nodes with only simple Pods, a compiled first fit says so without a batch.

It never rules out a trial that would succeed. Dimension key: N rows of the node table, K candidates, C choices, R resources.
"""

from collections.abc import Container, Iterator
from itertools import chain
from operator import attrgetter
from typing import Any

import numpy as np

from kubesim._core.scheduler.relocation import Search, Vacancy
from kubesim._core.scheduler.verdicts import Mask
from kubesim.autoscaler.karpenter.state import State
from kubesim.autoscaler.records import DELETING, UPCOMING, Node

UNKNOWN = -1.0  # in place of a price: only a batch can tell
BY_SIZE = attrgetter("order")


class Screen:
    """The screen at one moment. ``settled`` are the destinations of the candidates' Pods, ``everywhere`` those of other Pods."""

    def __init__(self, state: State, settled: Search, everywhere: Search) -> None:
        view = self._view = state.view
        leaving = (pod for row in view.rows(DELETING).tolist() for pod in view.at[row].movable.values())
        others = sorted(chain(state.hopeful_pods(), leaving), key=BY_SIZE)
        is_usable = all(pod.is_simple and view.filters.plain_mask(pod) for pod in others)
        self._price_N = np.where(view.columns.intricate_count_N if is_usable else True, UNKNOWN, view.columns.price_N)
        self._vacancy = Vacancy(view.table.node_log, settled, everywhere, others, Mask(view.columns.phase_N == UPCOMING), *state.rooms())
        self._keeps_spot = state.keeps_spot_nodes

    def _prices_K(self, rows: Any) -> Any:
        """What a replacement of each node must stay below."""
        view, price_K = self._view, self._price_N[rows]
        for index in (price_K >= 0).nonzero()[0].tolist() if view.table.index_of_pods.carriers else ():
            if not all(map(view.filters.plain_mask, view.at[rows[index]].movable.values())):
                price_K[index] = UNKNOWN
        return price_K

    def allows(self, nodes: list[Node]) -> bool:
        """Whether the trial of these nodes together may succeed."""
        rows = [node.row for node in nodes]
        prices = self._prices_K(rows).tolist()
        if UNKNOWN in prices:
            return True
        return self._vacancy.is_possible(nodes, 0 if self._keeps_spot and self._view.columns.is_spot_N[rows].all() else sum(prices))

    def singles(self, rows: Any, explained: Container[str] | None) -> Iterator[int]:
        """Those of the rows whose trial alone may succeed. Nodes that are not yet ``explained`` get a trial, for its Event."""
        price_K, at = self._prices_K(rows), self._view.at
        if self._keeps_spot:
            price_K[self._view.columns.is_spot_N[rows] & (price_K > 0)] = 0
        if explained is not None:
            price_K[[at[row].name not in explained for row in rows.tolist()]] = UNKNOWN
        index = -1
        while (index := self._vacancy.first_possible(at, rows, price_K, index + 1)) < len(rows):
            yield int(rows[index])
