"""The scheduling decisions of a replay, offered one by one to a caller.

Dimension key: N rows of the node table, R resources.
"""

from collections.abc import Callable
from functools import cached_property
from typing import Any

import numpy as np

from kubesim.api.gpus import share_of
from kubesim.errors import PluginError
from kubesim.kernel.time import SECOND
from kubesim.scheduler.state.arrays import Ints
from kubesim.studies.replay.player import Player
from kubesim.types import Object


class Decision:
    """A Pod that at least one node can take. The arrays are read-only views, valid until the decision is made.

    Attributes:
        index (int): The Pod's place in the trace.
        feasible (ndarray): Whether each row passes the scheduler's filters; bool (N,).
    """

    def __init__(self, player: Player, index: int, feasible: Any) -> None:
        self._player, self._table = player, player.engine.table
        self.index, self.feasible = index, _read_only(feasible)

    def __repr__(self) -> str:
        return f"<Decision: {self._player.trace.pod_name(self.index)} at {self.time:g} s, {self.feasible.sum()} feasible nodes>"

    @property
    def time(self) -> float:
        """Seconds on the trace's clock."""
        return self._player.now_ns / SECOND

    @cached_property
    def pod(self) -> Object:
        """The Pod as a read-only object."""
        return self._player.pod(self.index)

    @property
    def node_names(self) -> list[str | None]:
        """The name of each row; None where a node was removed."""
        return list(self._table.names[: self._table.row_count])

    def request(self, resource: str) -> int:
        """Return the Pod's request: millicores of "cpu", bytes of "memory", or a count such as of "nvidia.com/gpu"."""
        trace = self._player.trace
        return int(trace.requests_PR[self.index, trace.resources.index(resource)]) if resource in trace.resources else 0

    def allocatable(self, resource: str) -> Any:
        """Return what each node has of a resource; int64 (N,)."""
        column = self._column(resource)
        return _read_only(self._table.allocatable_NR[: self._table.row_count, column])

    def used(self, resource: str) -> Any:
        """Return what the Pods on each node request of a resource; int64 (N,)."""
        column = self._column(resource)
        return _read_only(self._table.used_NR[: self._table.row_count, column])

    def free(self, resource: str) -> Any:
        """Return ``allocatable`` minus ``used``."""
        return self.allocatable(resource) - self.used(resource)

    @property
    def pod_count(self) -> Any:
        """The number of Pods on each node; int64 (N,)."""
        return _read_only(self._table.pod_count_N[: self._table.row_count])

    @property
    def gpu_free(self) -> Ints:
        """The free thousandths of each GPU of each node; int64 (N, G), with 0 where a node has fewer than G GPUs."""
        return _read_only(self._table.gpu_free())

    @property
    def gpu_share(self) -> int:
        """The thousandths of one GPU that the Pod requests; 0 if it requests whole GPUs or none."""
        trace = self._player.trace
        return share_of(trace.templates[trace.template_J[trace.job_P[self.index]]].labels)

    def _column(self, resource: str) -> int:
        column = self._table.columns.find(resource)
        if column < 0:
            raise KeyError(f"no node or Pod has the resource {resource!r}; expected one of {', '.join(self._table.columns)}")
        return column


Policy = Callable[[Decision], int | None]


class Decisions:
    """Runs a player from one decision to the next. A Pod that fits nowhere is left to the scheduler, which may preempt for it."""

    def __init__(self, player: Player, until_ns: int | None = None) -> None:
        self._player, self._until_ns = player, until_ns
        self.current: Decision | None = None

    def advance(self) -> Decision | None:
        """Run to the next decision; None at the end."""
        player, self.current = self._player, None
        while self.current is None and (pod := player.next_decision(self._until_ns)) is not None:
            if b"\1" in (feasible := player.feasible()).tobytes():  # several times as fast as any()
                self.current = Decision(player, pod, feasible)
            else:
                player.decide()
        return self.current

    def decide(self, row: Any) -> None:
        """Bind the current Pod to a feasible row, or with None leave it to the scheduler. Raises ValueError for anything else."""
        if self.current is None:
            raise RuntimeError("the replay has ended, or has not begun; call reset()")
        feasible = self.current.feasible
        is_index = isinstance(row, int | np.integer) and not isinstance(row, bool) and 0 <= row < len(feasible)
        if row is not None and not (is_index and feasible[row]):
            raise ValueError(f"{row!r} is no feasible row for {self.current}; expected an index at which feasible is true, or None")
        self._player.decide(None if row is None else int(row), feasible)

    def follow(self, policy: Policy, progress: Callable[[], object] | None = None) -> None:
        """Let a policy make all decisions. Raises ValueError, naming it, for a bad answer."""
        while (decision := self.advance()) is not None:
            row = policy(decision)
            try:
                self.decide(row)
            except ValueError as error:
                raise PluginError(f"the policy {getattr(policy, '__name__', policy)}: {error}") from None
            if progress is not None:
                progress()


def _read_only(array: Any) -> Any:
    array.setflags(write=False)
    return array
