"""Account for nominated Pods: a Pod must pass the filters with the node's nominated Pods of equal or higher priority added.

Where only resource fit matters, the nominated requests are kept in arrays and all nodes are checked in one compiled pass. Any other node
with nominated Pods gets a ``NodeCheck``.

Dimension key: N rows. Upstream: pkg/scheduler/framework/runtime/framework.go (RunFilterPluginsWithNominatedPods).
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

import numpy as np

from kubesim._core.scheduler.placement import Rows
from kubesim.api.memo import make_room
from kubesim.scheduler.framework.diagnosis import OUTSIDE, Diagnosis
from kubesim.scheduler.preemption.node_check import NodeCheck, entangled_rows
from kubesim.scheduler.runtime.cycle import SignatureState
from kubesim.scheduler.state.arrays import Floats, Ints
from kubesim.scheduler.state.node_table import NodeTable
from kubesim.scheduler.state.nominator import Nominator
from kubesim.scheduler.state.pod_facts import PodInfo

PRIORITIES_MAX = 16


class Load(NamedTuple):
    """The requests and the count, by node, of the nominated Pods at or above one priority."""

    rows: Rows
    count_N: Ints


class Nominations:
    """Keeps the requests of a nominator's Pods in arrays aligned with the node table."""

    def __init__(self, table: NodeTable, nominator: Nominator) -> None:
        self.nominator = nominator
        self._table = table
        self._loads: dict[int, Load] = {}  # by the lowest priority
        self._version: object = None

    def close(self, totals_N: Floats, pod: PodInfo, state_of_pod: Callable[[], SignatureState]) -> None:
        """Set the totals to -inf on the feasible rows where nominated Pods leave no room for this one."""
        with self._load_of_others(pod) as load:
            rows = np.flatnonzero((load.count_N > 0) & (totals_N > -np.inf))
            if not len(rows):
                return
            state = state_of_pod()
            totals_N[list(self._tried(state, pod, self._entangled(state, pod, rows)))] = -np.inf
            for _, _, kernel in state.kernels_of_filters:
                totals_N[rows[kernel.codes(rows, load.rows) != 0]] = -np.inf

    def diagnosis(self, state: SignatureState, pod: PodInfo) -> Diagnosis:
        """The state's diagnosis with the nominated Pods added."""
        if not len(self.nominator) or state.pre_filter is not None:
            return state.diagnosis()
        with self._load_of_others(pod) as load:
            in_amounts = state.diagnose(load.rows)
            if state.reads_only_amounts:
                return in_amounts
            rows = self._entangled(state, pod, np.flatnonzero(load.count_N))
            return in_amounts.changed(self._tried(state, pod, rows[in_amounts.filter_N[rows] != OUTSIDE]))

    def _entangled(self, state: SignatureState, pod: PodInfo, rows: Ints) -> Ints:
        """Return those of ``rows`` that need a ``NodeCheck``, because more than the nominated Pods' requests matters."""
        found = entangled_rows(state, pod, self.nominator)
        return rows if found is None else rows[np.isin(rows, found)]

    def fits(self, state: SignatureState, pod: PodInfo, node_name: str) -> bool:
        """Whether one node takes the Pod."""
        row = self._table.find(node_name)
        if row < 0 or state.pre_filter is not None:
            return False
        if state.is_decided_by_kernels(row) and not self.nominator.before(pod, node_name):
            return not state.verdict(row)[1]
        return not self._tried(state, pod, np.array([row]))

    def _tried(self, state: SignatureState, pod: PodInfo, rows: Ints) -> dict[int, tuple[int, int]]:
        """Row -> (filter, code) of the rows that reject the Pod."""
        verdicts = {}
        for row in rows.tolist():
            with self._table.trial(row):
                found = NodeCheck(state, row, self.nominator, pod).rejection()
            if found is not None:
                verdicts[row] = found
        return verdicts

    @contextmanager
    def _load_of_others(self, pod: PodInfo) -> Iterator[Load]:
        priority, node_name = pod.facts.priority, self.nominator.node_of(pod.uid)
        self._table.demand(pod.facts)
        self._drop_stale()
        load = self._loads.get(priority) or self._new_load(priority)
        own = [other for other in self.nominator.on(node_name) if other.uid == pod.uid and other.facts.priority >= priority]
        self._add(load, own, node_name, -1)
        try:
            yield load
        finally:
            self._add(load, own, node_name, 1)

    def _new_load(self, priority: int) -> Load:
        table = self._table
        if self._on_change not in self.nominator.listeners:
            self.nominator.listeners.append(self._on_change)
        used_NR, nominal_N2, count_N = map(np.zeros_like, (table.used_NR, table.nominal_used_N2, table.pod_count_N))
        load = Load(Rows(table.allocatable_NR, used_NR, nominal_N2, count_N, table.pod_count_max_N, table.alive_N), count_N)
        for name in self.nominator.nodes():
            self._add(load, [pod for pod in self.nominator.on(name) if pod.facts.priority >= priority], name, 1)
        make_room(self._loads, PRIORITIES_MAX)
        self._loads[priority] = load
        return load

    def _on_change(self, pod: PodInfo, node_name: str) -> None:
        self._table.demand(pod.facts)  # may widen the table
        self._drop_stale()
        for priority, load in self._loads.items():
            if pod.facts.priority >= priority:
                self._add(load, [pod], node_name, 1 if pod.uid in self.nominator else -1)

    def _drop_stale(self) -> None:
        version = (self._table.label_epoch, self._table.used_NR.shape)
        if version != self._version:
            self._version = version
            self._loads.clear()

    def _add(self, load: Load, pods: list[PodInfo], node_name: str, sign: int) -> None:
        row = self._table.find(node_name)
        for pod in pods if row >= 0 else ():
            load.rows.add(row, self._table.demand(pod.facts), sign)
