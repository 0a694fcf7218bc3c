"""What would the filters say of one node if other Pods were on it? Tried on the table itself, and taken back.

Upstream clones NodeInfo and cycle state (AddPod, RemovePod hooks); here the counts of the table are changed and put back, so every
plugin answers from the one picture that it knows.

Upstream: pkg/scheduler/framework/runtime/framework.go (RunFilterPluginsWithNominatedPods).
"""

from collections.abc import Iterable
from typing import Any

import numpy as np

from kubesim.scheduler.contract import Scope
from kubesim.scheduler.cycle import Closed, SignatureState
from kubesim.scheduler.node_table import NodeTable
from kubesim.scheduler.nominator import Nominator
from kubesim.scheduler.pod_facts import PodInfo


class Trial:
    """One row, tried with other Pods on it. The state must be fresh; ``restore`` must be called in the end."""

    def __init__(self, state: SignatureState, row: int, nominator: Nominator, pod: PodInfo) -> None:
        self._filters = state.filters
        self._table = state.table
        self._row = row
        self._rows = np.array([row], np.int64)
        self._name: str = state.table.names[row] or ""
        self._nominated = nominator.before(pod, self._name) if len(nominator) else []
        self._pods = dict(state.table.pods[row])
        self._before: list[Any] = [
            plugin.row_counts(kept, row) if plugin.filter_scope is Scope.CLUSTER else None for plugin, kept in state.filters
        ]
        self._is_changed = False
        self._log_end = state.table.pod_log.end

    def add(self, info: PodInfo) -> None:
        """Put a Pod on the row."""
        self._is_changed = True
        self._table.add_pod(info, self._name)

    def remove(self, info: PodInfo) -> None:
        """Take a Pod off the row."""
        self._is_changed = True
        self._table.remove_pod(info)

    def rejection(self) -> tuple[int, int] | None:
        """(index of the filter, code) of the first rejection, with the Pods nominated here and then without; None when it fits."""
        if self._nominated:
            added = [PodInfo(pod.obj, pod.facts) for pod in self._nominated]
            for pod in added:
                self.add(pod)
            found = self._first()
            for pod in reversed(added):
                self.remove(pod)
            if found is not None:
                return found
        return self._first()

    def _first(self) -> tuple[int, int] | None:
        for index, (plugin, state) in enumerate(self._filters):
            if plugin.filter_scope is Scope.CLUSTER and self._is_changed:
                code = plugin.filter_changed(state, self._row, self._before[index])
            else:
                code = int(plugin.filter(state, self._rows)[0])
            if code:
                return index, code
        return None

    def restore(self) -> None:
        """Put the row's Pods back as they were, in their order."""
        pods = self._table.pods[self._row]
        for uid, info in self._pods.items():
            if uid not in pods:
                self._table.add_pod(info, self._name)
        pods.clear()
        pods.update(self._pods)
        self._table.rewind(self._log_end)


def add_amounts(table: NodeTable, row: int, pods: Iterable[PodInfo], sign: int) -> None:
    """Put Pods on a row, or take them off (-1), as far as kernels can tell. No log learns of it: it has to be taken back."""
    for info in pods:
        table.rows.add(row, table.demand(info.facts), sign)


def closed_by_nominated(state: SignatureState, pod: PodInfo, nominator: Nominator) -> Closed:
    """The rows where the Pods nominated there come first and leave no room: row -> (filter's index, code). The state must be fresh.

    Rows that kernels close in the same words without them are left out. O(nominated nodes) after a change; until the next one
    Pods of one signature and priority differ in their own nodes only, and all of them are tried again whenever a victim has gone.
    """
    position = (state.table.node_log.end, state.table.pod_log.end, nominator.version, pod.facts.priority)
    own = nominator.node_of(pod.uid)
    since, other, before = state.memo.get("nominated", (None, "", {}))
    closed, names = (dict(before), (own, other)) if since == position else ({}, nominator.nodes())
    state.update_filters()
    for name in names if state.pre_filter is None else ():
        row = state.table.find(name)
        closed.pop(row, None)
        if row >= 0 and (state.node_names is None or name in state.node_names) and (found := _with_promised(state, row, nominator, pod)):
            closed[row] = found
    state.memo["nominated"] = (position, own, closed)
    return closed


def is_promised_away(state: SignatureState, pod: PodInfo, nominator: Nominator) -> bool:
    """Whether other Pods' nominations close a row that is open otherwise; else they change reasons, but no choice. O(nominated nodes)."""
    rows = [row for row in map(state.table.find, nominator.nodes()) if row >= 0 and state.ranking[row] >= 0]
    if rows:
        state.update_filters()
    return any(_with_promised(state, row, nominator, pod) for row in rows)


def _with_promised(state: SignatureState, row: int, nominator: Nominator, pod: PodInfo) -> tuple[int, int] | None:
    promised = nominator.before(pod, state.table.names[row] or "")
    if not promised:
        return None
    if state.is_decided_by_kernels(row):
        add_amounts(state.table, row, promised, 1)
        verdict = state.verdict(row)
        add_amounts(state.table, row, promised, -1)
        return None if verdict == state.verdict(row) else verdict
    trial = Trial(state, row, nominator, pod)
    found = trial.rejection()
    trial.restore()
    return found
