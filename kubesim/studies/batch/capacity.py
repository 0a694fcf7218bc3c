"""How many Pods of a job the nodes can hold, by requests, selectors and taints.

This is an upper bound: the scheduler may still reject a Pod, for its affinity or through a custom plugin.

Dimension key: N rows of the node table, J jobs, R the trace's resources and then Pod slots.
"""

from typing import Any

import numpy as np

from kubesim.scheduler.contract import Prepared
from kubesim.scheduler.plan import BY_RULES
from kubesim.studies.batch.waiting import Jobs
from kubesim.studies.player import Player


class Capacity:
    """Reads the scheduler's node table. ``least_JR`` and ``most_JR`` bound the requests of each job's Pods, which may differ."""

    def __init__(self, player: Player, jobs: Jobs) -> None:
        self._player, self._trace = player, player.trace
        slots_J1 = np.ones((self._trace.job_count, 1), np.int64)
        self.least_JR, self.most_JR = (np.hstack((jobs.reduced(function), slots_J1)) for function in (np.minimum, np.maximum))
        self._version: object = None
        self._allowed: dict[int, Any] = {}  # by template
        self._empty_counts: dict[tuple[int, bytes], int] = {}

    def _table(self) -> Any:
        table = self._player.engine.table
        if self._version != (id(table), table.node_epoch, table.row_count):
            self._version = (id(table), table.node_epoch, table.row_count)
            self._columns = [table.column(name) for name in self._trace.resources]
            count = table.row_count
            self._size_NR = np.column_stack((table.allocatable_NR[:count, self._columns], table.pod_count_max_N[:count]))
            self._allowed.clear()
            self._empty_counts.clear()
        return table

    def free_NR(self) -> Any:
        """Return a new array of what is free on each node."""
        table = self._table()
        free_NR = self._size_NR.copy()
        free_NR[:, :-1] -= table.used_NR[: table.row_count, self._columns]
        free_NR[:, -1] -= table.pod_count_N[: table.row_count]
        return free_NR

    def copies_N(self, job: int, free_NR: Any, rows: Any = slice(None)) -> Any:
        """Return how many of the job's Pods each node can take. ``free_NR`` has only the given rows."""
        least_R = self.least_JR[job]
        is_requested_R = least_R > 0
        return np.maximum((free_NR[:, is_requested_R] // least_R[is_requested_R]).min(axis=1), 0) * self._allowed_N(job)[rows]

    def empty_count(self, job: int) -> int:
        """Return how many of the job's Pods the nodes could take if they were empty."""
        self._table()
        key = (int(self._trace.template_J[job]), self.least_JR[job].tobytes())
        if key not in self._empty_counts:
            self._empty_counts[key] = int(self.copies_N(job, self._size_NR).sum())
        return self._empty_counts[key]

    def _allowed_N(self, job: int) -> Any:
        template = int(self._trace.template_J[job])
        if template not in self._allowed:
            engine, table = self._player.engine, self._table()
            pod = engine.memo.info(self._player.pods.shown(int(self._trace.first_pod_J[job]), ""))
            framework = engine.frameworks.get(pod.facts.scheduler_name)
            allowed_N = table.alive_N[: table.row_count] != 0
            for plugin in framework.filter if framework else ():
                outcome = plugin.pre_filter(pod) if type(plugin) in BY_RULES else None
                if isinstance(outcome, Prepared):
                    allowed_N &= plugin.filter(outcome.state, None) == 0
            self._allowed[template] = allowed_N
        return self._allowed[template]
