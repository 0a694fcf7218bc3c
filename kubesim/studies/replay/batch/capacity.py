"""How many Pods of a job the nodes can hold, by requests, selectors and taints.

This is an upper bound: the scheduler may still reject a Pod, for its affinity or through a custom plugin.

Dimension key: N rows of the node table, J jobs, S some of them, R the trace's resources and then Pod slots.
"""

from typing import Any

import numpy as np

from kubesim.scheduler.framework.contract import Prepared
from kubesim.scheduler.placement.plan import BY_RULES
from kubesim.studies.replay.batch.waiting import Jobs
from kubesim.studies.replay.player import Player


class Capacity:
    """Reads the scheduler's node table. ``least_JR`` and ``most_JR`` bound the requests of each job's Pods, which may differ."""

    def __init__(self, player: Player, jobs: Jobs) -> None:
        self._player, self._trace = player, player.trace
        slots_J1 = np.ones((self._trace.job_count, 1), np.int64)
        self.least_JR, self.most_JR = (np.hstack((jobs.reduced(function), slots_J1)) for function in (np.minimum, np.maximum))
        self.version: object = None  # changes with the nodes
        self._allowed: dict[int, Any] = {}  # by template
        self._empty_counts: dict[tuple[int, bytes], int] = {}

    def _table(self) -> Any:
        table = self.table = self._player.engine.table
        if self.version != (table, table.node_epoch, table.row_count):
            self.version = (table, table.node_epoch, table.row_count)
            self._columns = [table.column(name) for name in self._trace.resources]
            count = table.row_count
            self._size_RN = np.vstack((table.allocatable_NR[:count, self._columns].T, table.pod_count_max_N[:count]))
            self._allowed.clear()
            self._empty_counts.clear()
        return table

    def free_RN(self) -> Any:
        """Return a new array of what is free on each node."""
        table = self._table()
        used_RN, count = np.empty_like(self._size_RN), table.row_count
        for resource, column in enumerate(self._columns):
            used_RN[resource] = table.used_NR[:count, column]
        used_RN[-1] = table.pod_count_N[:count]
        return np.maximum(self._size_RN - used_RN, 0, out=used_RN)

    def copies_N(self, job: int, free_RN: Any) -> Any:
        """Return how many of the job's Pods each node can take."""
        *amounts, _ = self.least_JR[job].tolist()
        copies_N = free_RN[-1] * self._allowed_N(job)
        for resource, amount in enumerate(amounts):
            if amount:
                np.minimum(copies_N, free_RN[resource] // amount, out=copies_N)
        return copies_N

    def copies_SN(self, jobs_S: Any, free_RN: Any, rows: Any) -> Any:
        """Return ``copies_N`` of several jobs, for these rows of the node table."""
        free_RN = free_RN[:, rows]
        templates = self._trace.template_J[jobs_S].tolist()
        slots = {template: self._allowed_N(job)[rows] * free_RN[-1] for template, job in dict(zip(templates, jobs_S.tolist())).items()}
        copies_SN = np.array([slots[template] for template in templates])
        for free_N, amount_S in zip(free_RN[:-1], self.least_JR[jobs_S].T):
            if np.count_nonzero(amount_S):
                np.minimum(copies_SN, free_N // np.maximum(amount_S, 1)[:, None], out=copies_SN, where=amount_S[:, None] > 0)
        return copies_SN

    def count(self, job: int, free_RN: Any) -> int:
        """Return how many of the job's Pods all nodes can take."""
        return int(np.add.reduce(self.copies_N(job, free_RN)))

    def empty_count(self, job: int) -> int:
        """Return how many of the job's Pods the nodes could take if they were empty."""
        self._table()
        key = (int(self._trace.template_J[job]), self.least_JR[job].tobytes())
        if key not in self._empty_counts:
            self._empty_counts[key] = self.count(job, self._size_RN)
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
