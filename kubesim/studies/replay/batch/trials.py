"""What a batch queue asks the scheduler where amounts alone cannot tell: custom filters, Pod affinity, and gangs of unequal Pods.

Each question is a trial, which leaves the scheduler as it was. A unit is a gang or a single Pod, and has the number of its first Pod.
"""

from collections.abc import Iterable, Sequence
from itertools import groupby
from operator import itemgetter

import numpy as np

from kubesim._core.batch.jobs import ENDLESS_NS
from kubesim.api.meta import without_field
from kubesim.scheduler import PodInfo, Trial
from kubesim.scheduler.state import Bools, Ints
from kubesim.studies.replay.placing import Placing
from kubesim.studies.replay.player import Player


class Trials:
    """The compiled queue calls these methods. A limit says how many Pods of the unit each node may take."""

    def __init__(self, player: Player) -> None:
        self._player, self._engine = player, player.engine
        self.has_pods_below = player.engine.table.has_pods_below
        self._possible: dict[int, Bools] = {}
        self._possible_epoch = -1

    def fits(self, unit: int, limit_N: Ints | None) -> bool:
        """Return whether the scheduler can place a unit now."""
        return bool(self._rows(unit, limit_N))

    def fits_beside(self, unit: int, limit_N: Ints, first: int, gone: Sequence[int]) -> bool:
        """Return whether a unit fits now, and then ``first`` once the Pods in ``gone`` have ended. Narrows the limit to the nodes tried."""
        running = self._running()
        with Placing(self._engine, self._infos(unit), limit_N) as placing:
            if not placing.complete():
                return False
            _remove(placing.trial, running, gone)
            limit_N[:] = np.bincount(placing.rows, minlength=len(limit_N))
            return self.fits(first, None)

    def earliest(self, unit: int, start_ns: int, ends: Sequence[tuple[int, int]]) -> tuple[int, list[int]]:
        """Return when a unit fits, not before a start, and the row of each Pod. ``ends`` has (time, Pod), sorted."""
        running = self._running()
        with self._engine.trial() as trial:
            for end_ns, group in groupby(ends, itemgetter(0)):
                if end_ns > start_ns and (rows := self._rows(unit, None)):
                    return start_ns, rows
                _remove(trial, running, [pod for _, pod in group])
                start_ns = max(start_ns, end_ns)
            rows = self._rows(unit, None)
        return start_ns if rows else ENDLESS_NS, rows

    def possible_rows(self, unit: int, row_count: int) -> Bools:
        """Return the nodes that would take a unit's smallest Pod without the trace's other Pods."""
        if self._possible_epoch != self._engine.table.node_epoch:
            self._possible_epoch, self._possible = self._engine.table.node_epoch, {}
        if unit not in self._possible:
            running = self._running()
            with self._engine.trial() as trial:
                _remove(trial, running, running)
                self._possible[unit] = self._engine.feasible_N(self._infos(unit)[-1]).copy()
        return np.pad(self._possible[unit], (0, max(row_count - len(self._possible[unit]), 0)))

    def _rows(self, unit: int, limit_N: Ints | None) -> list[int]:
        """The row of each Pod, or none."""
        with Placing(self._engine, self._infos(unit), limit_N) as placing:
            return placing.rows if placing.complete() else []

    def _infos(self, unit: int) -> list[PodInfo]:
        shown = (self._player.pods.shown(pod, f"trial-{pod}") for pod in self._player.unit_pods(unit))
        return [self._engine.parse(without_field(obj, ("spec", "schedulingGroup"))) for obj in shown]

    def _running(self) -> dict[int, PodInfo]:
        return {pod: info for row in range(self._engine.table.row_count) for pod, info in self._player.infos_on(row)}


def _remove(trial: Trial, running: dict[int, PodInfo], pods: Iterable[int]) -> None:
    for pod in pods:
        if pod in running:
            trial.remove_pod(running[pod].obj)
