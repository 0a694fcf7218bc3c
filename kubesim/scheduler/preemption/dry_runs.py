"""Dry-run preemption on each node: find the victims, or the reason why evicting all lower-priority Pods would not help.

Nodes where only resource fit matters are evaluated together in compiled code. On the others, ``try_on_table`` removes the Pods from the
node table and adds them back (reprieves them) one by one. It is also the reference implementation.

A row is a node's index in the node table, and a position is an index into the rows being searched. Array suffixes: K rows in search order,
W resources, 5 ranking criteria (``Candidate.ranking_key``).

Upstream: pkg/scheduler/framework/preemption (DryRunPreemption, pickOneNodeForPreemption).
"""

from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any

import numpy as np

from kubesim._core.scheduler.availability import AFTER_PREEMPTION
from kubesim._core.scheduler.placement import Demand
from kubesim._core.scheduler.reprieve import EvictablePods, EvictablePodsCache, VictimSelector
from kubesim.scheduler.framework.contract import ERROR, Rejection, Scope
from kubesim.scheduler.preemption.candidates import NO_VICTIMS, Candidate, importance, reprieve_order
from kubesim.scheduler.preemption.node_check import NodeCheck, entangled_rows
from kubesim.scheduler.runtime.cycle import SignatureState
from kubesim.scheduler.state.affinity_terms import REQUIRED_AFFINITY
from kubesim.scheduler.state.arrays import Bools, Ints
from kubesim.scheduler.state.nominator import Nominator
from kubesim.scheduler.state.pod_facts import PodInfo

VIOLATIONS, VICTIM_COUNT, CRITERIA_COUNT = 0, 3, 5  # two indexes into ``Candidate.ranking_key``, and its length


class Preemption:
    """The result of a search: all candidate nodes that were found, the best of them, and the chosen one."""

    def __init__(self, candidates: Sequence[Candidate], best: Sequence[Candidate], chosen: Candidate) -> None:
        self.candidates = candidates
        self.best = best  # those that tie after every criterion
        self.chosen = chosen


class _Candidates(Sequence[Candidate]):
    """A lazy sequence that builds each candidate when it is read, because most are never read."""

    def __init__(self, positions: Ints, build: Callable[[int], Candidate]) -> None:
        self._positions, self._build = positions, build

    def __len__(self) -> int:
        return len(self._positions)

    def __getitem__(self, index: Any) -> Any:
        positions = self._positions[index].tolist()
        return list(map(self._build, positions)) if isinstance(index, slice) else self._build(positions)


class DryRuns:
    """One search for victims on ``rows``, in that order, for one Pod. ``state`` must be up to date."""

    def __init__(self, state: SignatureState, pod: PodInfo, evictable: EvictablePodsCache, rows: Ints) -> None:
        self._state, self._pod, self._evictable, self._rows = state, pod, evictable, rows
        # The next three have one entry per row evaluated so far.
        self._criteria_K5 = np.zeros((0, CRITERIA_COUNT), np.int64)
        self._lineups: list[EvictablePods] = []  # a snapshot of the row's lower-priority Pods
        self._available_KW: list[Ints] = []  # free resources after preemption
        self._nominator = evictable.availability.nominator
        self._table_results: dict[int, Candidate | Rejection] = {}  # the results of try_on_table, by position
        demands = [demand for plugin, demand, _ in state.filter_kernels if plugin.name == "NodeResourcesFit"]
        self._reprieve = VictimSelector(evictable.availability, demands[0] if demands else Demand((), ()))
        # With required affinity more than resources matters, because a victim may be the Pod that satisfies the affinity.
        has_required_affinity = any(term.kind == REQUIRED_AFFINITY for term in pod.facts.terms(pod.namespace))
        is_compiled = len(demands) == len(state.filter_kernels) == 1 and not has_required_affinity
        # None means that every row needs ``try_on_table``.
        self._rows_needing_node_check = entangled_rows(state, pod, self._nominator) if is_compiled else None

    def search(self, wanted: int) -> Preemption | None:
        """Try rows until ``wanted`` candidates are found and one violates no PodDisruptionBudget. Return None if there is no candidate."""
        found = without_violations = np.zeros(0, np.int64)
        while (len(found) < wanted or not len(without_violations)) and len(self._lineups) < len(self._rows):
            start = len(self._lineups)
            self._evaluate(self._rows[start : start + max(wanted, start, 1)])
            found = np.flatnonzero(self._criteria_K5[:, VICTIM_COUNT])
            without_violations = np.flatnonzero(self._criteria_K5[found, VIOLATIONS] == 0)
        if not len(found):
            return None
        if len(without_violations):
            found = found[: max(wanted, without_violations[0] + 1)]  # drop what a search of one row at a time would not have reached
        best = found
        for criterion_K in self._criteria_K5.T:
            values = criterion_K[best]
            best = best[values == values.min()]
        chosen = self._candidate(int(best[self._rows[best].argmin()]))
        return Preemption(_Candidates(found, self._candidate), _Candidates(best, self._candidate), chosen)

    def _evaluate(self, rows: Ints) -> None:
        priority, start = self._pod.facts.priority, len(self._lineups)
        lineups = self._evictable.pods_on_rows(priority, rows.tolist())
        available_KW = self._evictable.availability.of(priority, rows.tolist())[:, AFTER_PREEMPTION]
        criteria = self._reprieve.measure(lineups, available_KW)
        self._lineups += lineups
        self._available_KW += list(available_KW)
        needs_table = ~self._is_decided_by_resources(rows) & (criteria[:, 0] >= 0)  # negative: no Pod of lower priority
        for index in np.flatnonzero(needs_table).tolist():
            outcome = self._table_results[start + index] = self._cached_try_on_table(start + index)
            criteria[index] = outcome.ranking_key() if isinstance(outcome, Candidate) else 0
        self._criteria_K5 = np.concatenate((self._criteria_K5, criteria))

    def _is_decided_by_resources(self, rows: Ints) -> Bools:
        """Return the rows where only resource fit matters: all other filters pass, and still would with fewer Pods."""
        state, pod = self._state, self._pod
        if self._rows_needing_node_check is None:
            return np.zeros(len(rows), bool)
        # Exclude the Pod's nominated node: there, its own nomination is subtracted from the available resources.
        passed = rows != state.table.find(self._nominator.node_of(pod.uid))
        if self._rows_needing_node_check:
            passed &= ~np.isin(rows, self._rows_needing_node_check)
        for plugin, plugin_state in state.filters:
            if plugin.filter_scope is Scope.NODE:
                passed &= state.framework.row_results.codes(plugin, pod, plugin_state).values_N[rows] == 0
            elif plugin is not state.filter_kernels[0][0]:
                passed &= plugin.filter(plugin_state, rows) == 0
        return passed

    def _cached_try_on_table(self, position: int) -> Candidate | Rejection:
        """Run ``try_on_table``, cached per signature until the row's ``EvictablePods`` changes or PreFilter runs again."""
        state, row, lineup = self._state, int(self._rows[position]), self._lineups[position]
        if self._pod.uid in self._nominator:
            return try_on_table(state, self._pod, row, self._nominator)
        known: dict[int, tuple[object, Candidate | Rejection]] = state.memo.setdefault("dry runs", {})
        if row not in known or known[row][0] is not lineup:
            known[row] = (lineup, try_on_table(state, self._pod, row, self._nominator))
        return known[row][1]

    def _candidate(self, position: int) -> Candidate:
        outcome = self._table_results.get(position)
        if isinstance(outcome, Candidate):
            return outcome
        lineup = self._lineups[position]
        victims = self._reprieve.victims(lineup, self._available_KW[position])
        return Candidate(int(self._rows[position]), lineup.node_name, victims, int(self._criteria_K5[position, VIOLATIONS]))

    def rejections(self) -> list[tuple[Rejection, int]]:
        """Return (rejection, number of rows) pairs, after a search that found no candidate."""
        counts = Counter(self._table_results.values())
        others = np.delete(np.arange(len(self._rows)), list(self._table_results))
        # On a row that is no candidate, the first criterion encodes the reason. One dry run per distinct reason gives its message.
        _, firsts, sizes = np.unique(self._criteria_K5[others, 0], return_index=True, return_counts=True)
        for position, size in zip(others[firsts].tolist(), sizes.tolist()):
            counts[self._cached_try_on_table(position)] += size
        return [(outcome, count) for outcome, count in counts.items() if isinstance(outcome, Rejection)]


def try_on_table(state: SignatureState, pod: PodInfo, row: int, nominator: Nominator) -> Candidate | Rejection:
    """Remove all lower-priority Pods from a node, then reprieve each one that still lets the Pod fit. The rest are the victims."""
    lower, violating_count = reprieve_order(state.table.pods[row].values(), pod.facts.priority, state.framework.objects)
    if not lower:
        return NO_VICTIMS
    check, name = NodeCheck(state, row, nominator, pod), state.table.names[row] or ""
    victims: dict[int, PodInfo] = {}
    with state.table.trial(row):
        for info in lower:
            check.remove(info)
        rejected = check.rejection()
        if rejected is None:
            for position, info in enumerate(lower):
                check.add(info)
                if check.rejection() is not None:
                    check.remove(info)
                    victims[position] = info
    if rejected is not None:
        filter_index, code = rejected
        plugin, plugin_state = state.filters[filter_index]
        return plugin.rejection(plugin_state, code)
    if not victims:  # possible with a filter that only approximates the effect of removing a Pod
        return Rejection(ERROR, (f'expected at least one victim pod on node "{name}"',))
    return Candidate(row, name, tuple(sorted(victims.values(), key=importance)), sum(position < violating_count for position in victims))
