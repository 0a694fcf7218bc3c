"""``Placing``: choose a node for each of some Pods in turn, on trial.

Dimension key: N rows of the node table.
"""

from collections.abc import Sequence
from typing import Self

import numpy as np

from kubesim.scheduler import PodInfo, SchedulingEngine
from kubesim.scheduler.state import Bools, Ints


class Placing:
    """Each Pod sees those before it on their nodes. ``close``, or the end of a ``with`` block, takes them off again.

    Args:
        engine: The scheduler's engine.
        infos: The Pods.
        limit_N: How many of them each node may take; None for no limit.

    Attributes:
        rows: The row of each Pod that has one so far.
    """

    def __init__(self, engine: SchedulingEngine, infos: Sequence[PodInfo], limit_N: Ints | None) -> None:
        self._engine, self.infos = engine, infos
        count = engine.table.row_count
        self._left_N = None if limit_N is None else np.append(limit_N, np.zeros(count, np.int64))[:count]
        self.rows: list[int] = []
        self.trial = engine.trial().__enter__()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def close(self) -> None:
        """Undo the placements."""
        self.trial.__exit__(None, None, None)

    @property
    def is_complete(self) -> bool:
        """Whether each Pod has a row."""
        return len(self.rows) == len(self.infos)

    @property
    def info(self) -> PodInfo:
        """The next Pod."""
        return self.infos[len(self.rows)]

    def feasible(self) -> Bools:
        """Return which rows can take the next Pod."""
        feasible_N = self._engine.feasible_N(self.info)
        return feasible_N if self._left_N is None else feasible_N & (self._left_N > 0)

    def choose(self, row: int | None) -> bool:
        """Put the next Pod on a feasible row, or with None on the scheduler's choice. Returns whether that worked."""
        row = self._best_row() if row is None else row
        if row < 0 or self.trial.reserve(self.info, str(self._engine.table.names[row])) is not None:
            return False
        self.rows.append(row)
        if self._left_N is not None:
            self._left_N[row] -= 1
        return True

    def complete(self) -> bool:
        """Leave the other Pods to the scheduler's choice. Returns whether all have a row."""
        while not self.is_complete and self.choose(None):
            pass
        return self.is_complete

    def _best_row(self) -> int:
        rows = None if self._left_N is None else np.flatnonzero(self.feasible())
        if rows is not None and len(rows) <= 1:
            return int(rows[0]) if len(rows) else -1
        node_name = self._engine.decide(self.info, brief=True).node_name
        row = self._engine.table.find(node_name) if node_name else -1
        if rows is None or row in rows:
            return row
        scores = self._engine.state(self.info.obj).scores().values()
        return int(rows[np.argmax(sum((scores_N[rows] for scores_N in scores), np.zeros(len(rows))))])
