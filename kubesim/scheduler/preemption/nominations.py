"""Account for nominated Pods: a Pod must pass the filters with the node's nominated Pods of equal or higher priority added.

Where only resource fit matters, the nominated requests are kept in arrays and all nodes are checked in one compiled pass. On any other node
with nominated Pods, a ``NodeCheck`` adds those Pods temporarily and runs all filters.

``_N`` arrays have one entry per row. Upstream: pkg/scheduler/framework/runtime/framework.go (RunFilterPluginsWithNominatedPods).

The ``state`` arguments are a Pod's ``SignatureState``: the cached filter results that it shares with equivalent Pods. A *kernel* is a
filter in compiled form that reads only a node's resource totals. A ``Diagnosis`` says, for each node, which filter rejects the Pod.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

import numpy as np

from kubesim._core.scheduler.nominator import Nominator
from kubesim._core.scheduler.placement import Rows
from kubesim.api.memo import evict_if_full
from kubesim.scheduler.framework.diagnosis import FITS, Diagnosis
from kubesim.scheduler.preemption.node_check import NodeCheck, fit_position, interfering_rows
from kubesim.scheduler.runtime.cycle import SignatureState
from kubesim.scheduler.state import Bools, Ints, NodeTable, PodInfo

CACHED_PRIORITIES_MAX = 16


class NominatedUsage(NamedTuple):
    """The requests and the count, by node, of the nominated Pods at or above one priority."""

    rows: Rows  # resource arrays like the node table's, in which only the nominated Pods count as used
    count_N: Ints


class Nominations:
    """Keeps the requests of nominated Pods in arrays aligned with the node table. ``nominator`` records who is nominated to which node."""

    def __init__(self, table: NodeTable, nominator: Nominator) -> None:
        self.nominator = nominator
        self._table = table
        self._usage_by_priority: dict[int, NominatedUsage] = {}  # by the lowest priority that is included
        self._version: object = None

    def mark_infeasible(self, feasible_N: Bools, pod: PodInfo, state_of_pod: Callable[[], SignatureState]) -> None:
        """Clear ``feasible_N`` on the rows where this Pod does not fit beside the nominated Pods."""
        with self._usage_of_others(pod) as usage:
            rows = np.flatnonzero((usage.count_N > 0) & feasible_N)
            if not len(rows):
                return
            state = state_of_pod()
            for _, _, kernel in state.filter_kernels:
                feasible_N[rows[kernel.codes(rows, usage.rows) != 0]] = False
            rows = rows[feasible_N[rows]]
            verdicts = self._run_node_checks(state, pod, self._needing_node_check(state, pod, rows))
            feasible_N[list(verdicts)] = False
            if state.framework.answers is not None:
                state.framework.answers.add_node_checks(state.filters, verdicts)

    def diagnosis(self, state: SignatureState, pod: PodInfo) -> Diagnosis:
        """The state's diagnosis with the nominated Pods added."""
        if not len(self.nominator) or state.pre_filter is not None:  # no Pod is nominated, or PreFilter has rejected the Pod
            return state.diagnosis()
        with self._usage_of_others(pod) as usage:
            by_resources = state.diagnose(usage.rows)
            if state.reads_only_resource_totals:
                return by_resources
            rows = np.flatnonzero(usage.count_N)
            filter_K = by_resources.filter_N[rows]
            undecided_rows = rows[(filter_K == FITS) | (filter_K > fit_position(state))]
            return by_resources.changed(self._run_node_checks(state, pod, self._needing_node_check(state, pod, undecided_rows)))

    def _needing_node_check(self, state: SignatureState, pod: PodInfo, rows: Ints) -> Ints:
        """Return those of ``rows`` that need a ``NodeCheck``, because more than the nominated Pods' requests matters."""
        interfering = interfering_rows(state, pod, self.nominator, rows.tolist())
        return rows if interfering is None else np.array(interfering, np.int64)

    def fits(self, state: SignatureState, pod: PodInfo, node_name: str) -> bool:
        """Return whether the Pod fits on one node, counting the Pods that are nominated to it."""
        row = self._table.find(node_name)
        if row < 0 or state.pre_filter is not None:
            return False
        # The cached result is valid if only resources matter and no nominated Pod on this node takes precedence.
        if state.is_decided_by_kernels(row) and not self.nominator.nominated_ahead_of(pod, node_name):
            _, reason_code = state.verdict(row)
            return not reason_code
        return not self._run_node_checks(state, pod, np.array([row]))

    def _run_node_checks(self, state: SignatureState, pod: PodInfo, rows: Ints) -> dict[int, tuple[int, int]]:
        """Run all filters on each row with its nominated Pods. Return row -> (filter index, code) for the rows that reject the Pod."""
        verdicts = {}
        for row in rows.tolist():
            with self._table.trial(row):  # restores the row's Pods at the end of the block
                found = NodeCheck(state, row, self.nominator, pod).rejection()
            if found is not None:
                verdicts[row] = found
        return verdicts

    @contextmanager
    def _usage_of_others(self, pod: PodInfo) -> Iterator[NominatedUsage]:
        """Yield the usage that counts against a Pod, with the Pod's own nomination subtracted for the duration of the block."""
        priority, node_name = pod.facts.priority, self.nominator.node_of(pod.uid)
        self._table.demand(pod.facts)  # adds a table column for each new resource that the Pod's spec requests
        self._drop_stale()
        usage = self._usage_by_priority.get(priority) or self._new_usage(priority)
        own_nomination = [other for other in self.nominator.on(node_name) if other.uid == pod.uid and other.facts.priority >= priority]
        self._add(usage, own_nomination, node_name, sign=-1)
        try:
            yield usage
        finally:
            self._add(usage, own_nomination, node_name, sign=1)

    def _new_usage(self, priority: int) -> NominatedUsage:
        table = self._table
        if self._on_change not in self.nominator.listeners:
            self.nominator.listeners.append(self._on_change)
        used_NR = np.zeros_like(table.used_NR)  # by row and resource
        scored_N2 = np.zeros_like(table.nonzero_used_N2)  # by row: the cpu and memory requests that scoring uses
        count_N = np.zeros_like(table.pod_count_N)
        usage = NominatedUsage(table.rows_with(used_NR, scored_N2, count_N), count_N)
        for name in self.nominator.nodes():
            self._add(usage, [pod for pod in self.nominator.on(name) if pod.facts.priority >= priority], name, sign=1)
        evict_if_full(self._usage_by_priority, CACHED_PRIORITIES_MAX)
        self._usage_by_priority[priority] = usage
        return usage

    def _on_change(self, pod: PodInfo, node_name: str) -> None:
        """Update the cached usage after a Pod's nomination to a node was added or removed."""
        self._table.demand(pod.facts)  # may add resource columns to the table
        self._drop_stale()
        for priority, usage in self._usage_by_priority.items():
            if pod.facts.priority >= priority:
                self._add(usage, [pod], node_name, sign=1 if pod.uid in self.nominator else -1)

    def _drop_stale(self) -> None:
        """Clear the cached usage if a node was added, removed or relabelled, or if the table's arrays have grown."""
        version = (self._table.label_epoch, self._table.used_NR.shape)
        if version != self._version:
            self._version = version
            self._usage_by_priority.clear()

    def _add(self, usage: NominatedUsage, pods: list[PodInfo], node_name: str, sign: int) -> None:
        row = self._table.find(node_name)
        if row < 0:
            return
        for pod in pods:
            usage.rows.add(row, self._table.demand(pod.facts), sign)
