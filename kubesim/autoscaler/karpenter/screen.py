"""Most consolidation trials fail. For nodes with only simple Pods, a compiled first fit says so without a batch.

It never rules out a trial that would succeed. Dimension key: N rows of the node table, K candidates, C choices, R resources.
"""

from collections.abc import Container, Iterator, Sequence
from itertools import chain
from operator import attrgetter
from typing import Any

import numpy as np

from kubesim._core.scheduler.relocation import Mask, Search, Vacancy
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
        view.filters.refresh_masks()
        self._is_usable = all(pod.is_simple and view.filters.plain_mask(pod) for pod in others)
        self._vacancy = Vacancy(settled, everywhere, others, Mask(view.columns.phase_N == UPCOMING), *state.rooms())
        self._keeps_spot = state.keeps_spot_nodes

    def _prices_K(self, rows: Any) -> Any:
        """What a replacement of each node must stay below."""
        view, columns = self._view, self._view.columns
        is_simple_K = (columns.intricate_count_N[rows] == 0) & self._is_usable
        if view.table.index_of_pods.carriers:
            for index in is_simple_K.nonzero()[0].tolist():
                is_simple_K[index] = all(map(view.filters.plain_mask, view.at[rows[index]].movable.values()))
        return np.where(is_simple_K, columns.price_N[rows], UNKNOWN)

    def allows(self, nodes: Sequence[Node]) -> bool:
        """Whether the trial of these nodes together may succeed."""
        rows = [node.row for node in nodes]
        prices = self._prices_K(np.array(rows)).tolist()
        if UNKNOWN in prices:
            return True
        price = 0 if self._keeps_spot and self._view.columns.is_spot_N[rows].all() else sum(prices)
        return self._vacancy.is_possible(rows, sorted(chain.from_iterable(node.largest_first() for node in nodes), key=BY_SIZE), price)

    def singles(self, rows: Any, explained: Container[str] | None) -> Iterator[int]:
        """Those of the rows whose trial alone may succeed. Nodes that are not yet ``explained`` get a trial, for its Event."""
        price_K, nodes = self._prices_K(rows), list(map(self._view.at.__getitem__, rows.tolist()))
        if self._keeps_spot:
            price_K[self._view.columns.is_spot_N[rows] & (price_K > 0)] = 0
        if explained is not None:
            price_K[[node.name not in explained for node in nodes]] = UNKNOWN
        index = -1
        while (index := self._vacancy.first_possible(nodes, price_K, index + 1)) < len(nodes):
            yield nodes[index].row
