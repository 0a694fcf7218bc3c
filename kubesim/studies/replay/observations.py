"""The observations and actions of the Gymnasium environment ``SchedulingEnv``.

The environment pauses a trace replay at each decision. ``NodeChoice`` handles decisions that choose a Pod's node, and ``JobChoice``
those that choose the next job to start. Each has the shapes of the arrays, and gives every episode a compiled encoder that fills them.

Array suffixes give the dimensions: N nodes, R resources of the trace, P Pods, K slots (the waiting jobs that the agent is shown).
"""

from collections.abc import Sequence
from typing import Any

import numpy as np

from kubesim._core.replay.encoders import JobEncoder, NodeEncoder
from kubesim.kernel.time import HOUR, SECOND
from kubesim.scheduler.state import Ints
from kubesim.studies.replay.batch.jobs import JobColumns
from kubesim.studies.replay.player import Player

Observation = dict[str, Any]
Bounds = dict[str, tuple[float, tuple[int, ...]]]  # the name of an observation's array -> (its largest value, its shape)
HOUR_SECONDS = HOUR // SECOND
HOURS_MAX = 1e6  # more than a replay can last; also the duration of a job that never ends
QUEUED_MAX = 1e8


class _Choice:
    """The nodes of an environment, and the resources that it shows."""

    action_count: int
    bounds: Bounds

    def __init__(self, player: Player, resources: Sequence[str]) -> None:
        self._resources = resources
        self._capacity_NR = self._capacity(player)

    def _columns(self, player: Player) -> Ints:
        return np.array([player.engine.resource_column(name) for name in self._resources])

    def _capacity(self, player: Player) -> Ints:
        columns = self._columns(player)  # first, since adding a column may replace the array
        return player.amounts.table.allocatable_NR[: player.engine.row_count].take(columns, axis=1)

    def check_nodes(self, player: Player) -> None:
        """Raise ValueError if a replay has other nodes than the first one."""
        if not np.array_equal(self._capacity(player), self._capacity_NR):
            raise ValueError("an environment has fixed spaces, but this episode's trace has other nodes; pass nodes= to SchedulingEnv")

    def _blank_observation(self) -> Observation:
        mask = np.zeros(self.action_count, np.int8)
        mask[-1] = True
        return {name: np.zeros(shape, np.float32) for name, (_, shape) in self.bounds.items()} | {"action_mask": mask}


class NodeChoice(_Choice):
    """An action for each node. Each amount is a fraction of the largest node's amount of that resource."""

    def __init__(self, player: Player, resources: Sequence[str]) -> None:
        super().__init__(player, resources)
        self._largest_R = np.maximum(self._capacity_NR.max(axis=0, initial=0), 1).astype(float)
        shape = self._capacity_NR.shape
        self.action_count = shape[0] + 1
        self.bounds = {"request": (1, shape[1:]), "free": (1, shape), "allocatable": (1, shape)}
        self._blank = self._blank_observation()
        self._blank["allocatable"][:] = self._capacity_NR.astype(np.float32) / self._largest_R.astype(np.float32)

    def encoder(self, player: Player) -> NodeEncoder:
        """Return the encoder of an episode."""
        request_PR = np.array([player.amounts.requests_P(name) for name in self._resources]).T
        features = np.ascontiguousarray(request_PR * (1 / self._largest_R), np.float32)
        return NodeEncoder(player, self._blank, self._columns(player), self._largest_R, features)


class JobChoice(_Choice):
    """An action for each slot. Amounts are fractions of the whole cluster, times are hours, and empty slots are 0.

    The slots contain waiting jobs in the queue's order. If more than K jobs wait, those that can start are preferred.
    """

    def __init__(self, player: Player, resources: Sequence[str], slots: int) -> None:
        super().__init__(player, resources)
        self._total_R = np.maximum(self._capacity_NR.sum(axis=0, dtype=float), 1)
        width = len(self._total_R)
        self.action_count = slots + 1
        self.bounds = {"request": (1, (slots, width)), "free": (1, (width,)), "queued": (QUEUED_MAX, (1,))}
        self.bounds |= {"duration": (HOURS_MAX, (slots,)), "wait": (HOURS_MAX, (slots,)), "time": (HOURS_MAX, (1,))}
        self._blank = self._blank_observation()

    def encoder(self, player: Player) -> JobEncoder:
        """Return the encoder of an episode."""
        jobs = JobColumns(player.trace)
        request_RJ = [np.minimum(jobs.request_J(name) / total, 1) for name, total in zip(self._resources, self._total_R)]
        hours_J = np.minimum(jobs.seconds_J["estimate"] / HOUR_SECONDS, HOURS_MAX)
        features = np.array([*request_RJ, hours_J], np.float32).T.copy()
        return JobEncoder(player, self._blank, self._columns(player), self._total_R, features)
