"""Find out whether a pending Pod only waits for terminating Pods, or for room that is kept for a nominated Pod:

    It requests 7 cpu; node-1 takes it once the terminating Pod default/old has gone.

In both cases the Pod needs no change. To find out, the other Pods are removed from or added to the scheduler's node table, and that is
then undone. A *row* is a node's index in that table.
"""

from collections.abc import Callable, Iterable
from contextlib import ExitStack
from dataclasses import replace

import numpy as np

from kubesim._core.scheduler.nominator import Nominator
from kubesim.scheduler.pending.cause import PendingCause
from kubesim.scheduler.pending.remaining import SAMPLED_NODES_MAX, RemainingNodes, listed
from kubesim.scheduler.pending.taints import node_return_hint
from kubesim.scheduler.state import PodInfo

TRIED_PODS_MAX = 110  # so many terminating Pods are put back one by one, to learn which are in the way


class PodsInTransit:
    """Finds the terminating or nominated Pods that are in the way of one pending Pod.

    ``obstacle_on(row)`` says why the Pods in the table leave the pending Pod no room on that node, or returns None.
    """

    def __init__(
        self, nodes: RemainingNodes, pod: PodInfo, nominator: Nominator, obstacle_on: Callable[[int], PendingCause | None]
    ) -> None:
        self._nodes = nodes
        self._table = nodes.table
        self._pod = pod
        self._nominator = nominator
        self._obstacle_on = obstacle_on

    def terminating_cause(self) -> PendingCause | None:
        """Return a cause if a suitable node takes the Pod once the terminating Pods have gone. They may be on other nodes."""
        table = self._table
        if not any(is_terminating for _, _, is_terminating in table.index_of_pods.groups):
            return None
        leaving = [(row, other) for row in table.node_rows() for other in table.pods[row].values() if other.is_terminating]
        nominated_row = table.find(self._nominator.node_of(self._pod.uid))
        with self._without(leaving):
            freed_rows = sorted(self._nodes.fitting(self._nodes.suitable_rows).tolist(), key=lambda row: row != nominated_row)
            row = next(filter(self._fits, freed_rows[:SAMPLED_NODES_MAX]), None)
        obstacle = None if row is None else self._obstacle_on(row)
        if row is None or obstacle is None:
            return None
        in_the_way = self._needed_to_leave(row, leaving)
        names = listed(other.key if own_row == row else f"{other.key} on {table.names[own_row]}" for own_row, other in in_the_way)
        pods = f"Pod {names} has" if len(in_the_way) == 1 else f"Pods {names} have"
        node = self._nodes.each_of(np.array([row]))
        subject = f"preemption has nominated {node}, which" if row == nominated_row else node
        offers = f"{subject} takes it once the terminating {pods} gone"
        # The Pods of a dead node stay until its kubelet is back.
        is_stuck = any(own_row in self._nodes.closed_rows for own_row, _ in in_the_way)
        hint = node_return_hint(self._nodes, self._pod) if is_stuck else ""
        return replace(obstacle, offers=offers, hint=hint, hint_kind="", nodes=len(self._nodes.suitable_rows))

    def nomination_cause(self) -> PendingCause | None:
        """Return a cause if each remaining node is kept for nominated Pods of at least this Pod's priority."""
        rows = self._nodes.rows.tolist()
        if len(rows) > len(self._nominator) or not all(map(self._nominated_on, rows)) or any(map(self._fits, rows)):
            return None
        with self._with_nominated(rows[0]):
            obstacle = self._obstacle_on(rows[0])
        keys = [other.key for row in rows for other in self._nominated_on(row)]
        pods = f"the nominated Pod{'s' if len(keys) > 1 else ''} {listed(keys)}"
        offers = f"{self._nodes.each_of(self._nodes.rows)} is kept for {pods}"
        return obstacle and replace(obstacle, offers=offers, hint="", hint_kind="", nodes=len(rows))

    def _needed_to_leave(self, row: int, leaving: list[tuple[int, PodInfo]]) -> list[tuple[int, PodInfo]]:
        """Return those of the ``leaving`` (row, Pod) pairs that must go for the Pod to fit on a row. The row's own Pods are preferred."""
        on_row = [each for each in leaving if each[0] == row]
        with self._without(on_row):
            needed = on_row if self._fits(row) else leaving
        for each in needed[:TRIED_PODS_MAX]:
            others = [other for other in needed if other is not each]
            with self._without(others):
                if self._fits(row):
                    needed = others
        return needed

    def _fits(self, row: int) -> bool:
        """Return whether the Pod fits on a row, beside the Pods that are nominated to it."""
        with self._with_nominated(row):
            return len(self._nodes.fitting(np.array([row]))) > 0

    def _nominated_on(self, row: int) -> list[PodInfo]:
        return self._nominator.nominated_ahead_of(self._pod, self._table.names[row] or "")

    def _with_nominated(self, row: int) -> ExitStack:
        trial = ExitStack()
        trial.enter_context(self._table.trial(row))
        for other in self._nominated_on(row):
            self._table.add_pod(other.copy(), self._table.names[row] or "")
        return trial

    def _without(self, pods: Iterable[tuple[int, PodInfo]]) -> ExitStack:
        trials = ExitStack()  # on exit, each trial restores the Pods of its node
        for row, other in pods:
            trials.enter_context(self._table.trial(row))
            self._table.remove_pod(other)
        return trials
