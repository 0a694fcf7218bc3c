"""Dry-run preemption on each node: find the victims, or the reason why evicting all lower-priority Pods would not help.

Nodes where only resource fit matters are evaluated together in compiled code. On the others, ``try_on_table`` removes the Pods from the
node table and adds them back one by one. It is also the reference implementation.

Dimension key: K rows in the order of the search. Upstream: pkg/scheduler/framework/preemption (DryRunPreemption, pickOneNodeForPreemption).
"""

from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any

import numpy as np

from kubesim._core.scheduler.placement import Demand
from kubesim._core.scheduler.reprieve import Evictable, Lineup, Reprieve
from kubesim._core.scheduler.room import AFTER_PREEMPTION
from kubesim.scheduler.framework.contract import ERROR, Rejection, Scope
from kubesim.scheduler.preemption.candidates import NO_VICTIMS, Candidate, importance, reprieve_order
from kubesim.scheduler.preemption.node_check import NodeCheck, entangled_rows
from kubesim.scheduler.runtime.cycle import SignatureState
from kubesim.scheduler.state.affinity_terms import REQUIRED_AFFINITY
from kubesim.scheduler.state.arrays import Bools, Ints
from kubesim.scheduler.state.nominator import Nominator
from kubesim.scheduler.state.pod_facts import PodInfo

VIOLATIONS, VICTIM_COUNT, MEASURES = 0, 3, 5  # two indexes into ``Candidate.measures``, and its length


class Preemption:
    """The candidates that were found, the best of them, and the one that is chosen. Sequences of ``Candidate``."""

    def __init__(self, candidates: Sequence[Candidate], best: Sequence[Candidate], chosen: Candidate) -> None:
        self.candidates = candidates
        self.best = best  # those that tie after every criterion
        self.chosen = chosen


class _Candidates(Sequence[Candidate]):
    """Builds a candidate when it is read; most never are."""

    def __init__(self, positions: Ints, build: Callable[[int], Candidate]) -> None:
        self._positions, self._build = positions, build

    def __len__(self) -> int:
        return len(self._positions)

    def __getitem__(self, index: Any) -> Any:
        positions = self._positions[index].tolist()
        return list(map(self._build, positions)) if isinstance(index, slice) else self._build(positions)


class DryRuns:
    """One search of ``rows``, in their order, for one Pod. The state must be fresh."""

    def __init__(self, state: SignatureState, pod: PodInfo, evictable: Evictable, rows: Ints) -> None:
        self._state, self._pod, self._evictable, self._rows = state, pod, evictable, rows
        self._measures_K5 = np.zeros((0, MEASURES), np.int64)  # of the rows evaluated so far, like the next two
        self._lineups: list[Lineup] = []
        self._rooms_KW: list[Ints] = []  # free resources after preemption
        self._nominator = evictable.rooms.nominator
        self._tried: dict[int, Candidate | Rejection] = {}  # the results of try_on_table, by position
        demands = [demand for plugin, demand, _ in state.kernels_of_filters if plugin.name == "NodeResourcesFit"]
        self._reprieve = Reprieve(evictable.rooms, demands[0] if demands else Demand((), ()))
        is_attracted = any(term.kind == REQUIRED_AFFINITY for term in pod.facts.terms(pod.namespace))  # a victim may be its affinity target
        is_compiled = len(demands) == len(state.kernels_of_filters) == 1 and not is_attracted
        self._entangled = entangled_rows(state, pod, self._nominator) if is_compiled else None

    def search(self, wanted: int) -> Preemption | None:
        """Try rows until ``wanted`` candidates are found, one of them without violations; None when there is none."""
        found = clean = np.zeros(0, np.int64)
        while (len(found) < wanted or not len(clean)) and len(self._lineups) < len(self._rows):
            start = len(self._lineups)
            self._evaluate(self._rows[start : start + max(wanted, start, 1)])
            found = np.flatnonzero(self._measures_K5[:, VICTIM_COUNT])
            clean = np.flatnonzero(self._measures_K5[found, VIOLATIONS] == 0)
        if not len(found):
            return None
        best = found = found[: max(wanted, clean[0] + 1)] if len(clean) else found
        for measure_K in self._measures_K5.T:
            values = measure_K[best]
            best = best[values == values.min()]
        chosen = self._candidate(int(best[self._rows[best].argmin()]))
        return Preemption(_Candidates(found, self._candidate), _Candidates(best, self._candidate), chosen)

    def _evaluate(self, rows: Ints) -> None:
        priority, start = self._pod.facts.priority, len(self._lineups)
        lineups = self._evictable.lineups(priority, rows.tolist())
        room_KW = self._evictable.rooms.of(priority, rows.tolist())[:, AFTER_PREEMPTION]
        measures = self._reprieve.measure(lineups, room_KW)
        self._lineups += lineups
        self._rooms_KW += list(room_KW)
        needs_table = ~self._is_decided_by_amounts(rows) & (measures[:, 0] >= 0)  # negative: no Pod of lower priority
        for index in np.flatnonzero(needs_table).tolist():
            outcome = self._tried[start + index] = self._on_table(start + index)
            measures[index] = outcome.measures() if isinstance(outcome, Candidate) else 0
        self._measures_K5 = np.concatenate((self._measures_K5, measures))

    def _is_decided_by_amounts(self, rows: Ints) -> Bools:
        """Return the rows where only resource fit matters: all other filters pass, and still would with fewer Pods."""
        state, pod = self._state, self._pod
        if self._entangled is None:
            return np.zeros(len(rows), bool)
        passed = rows != state.table.find(self._nominator.node_of(pod.uid))  # its own nomination is subtracted from the room
        if self._entangled:
            passed &= ~np.isin(rows, self._entangled)
        for plugin, kept in state.filters:
            if plugin.filter_scope is Scope.NODE:
                passed &= state.framework.answers.codes(plugin, pod, kept).values_N[rows] == 0
            elif plugin is not state.kernels_of_filters[0][0]:
                passed &= plugin.filter(kept, rows) == 0
        return passed

    def _on_table(self, position: int) -> Candidate | Rejection:
        """Run ``try_on_table``, cached per signature until the row's ``Lineup`` changes or PreFilter runs again."""
        state, row, lineup = self._state, int(self._rows[position]), self._lineups[position]
        if self._pod.uid in self._nominator:
            return try_on_table(state, self._pod, row, self._nominator)
        known: dict[int, tuple[object, Candidate | Rejection]] = state.memo.setdefault("dry runs", {})
        if row not in known or known[row][0] is not lineup:
            known[row] = (lineup, try_on_table(state, self._pod, row, self._nominator))
        return known[row][1]

    def _candidate(self, position: int) -> Candidate:
        outcome = self._tried.get(position)
        if isinstance(outcome, Candidate):
            return outcome
        lineup = self._lineups[position]
        victims = self._reprieve.victims(lineup, self._rooms_KW[position])
        return Candidate(int(self._rows[position]), lineup.node_name, victims, int(self._measures_K5[position, VIOLATIONS]))

    def rejections(self) -> list[tuple[Rejection, int]]:
        """(rejection, how many rows) after a search that found no candidate."""
        counts = Counter(self._tried.values())
        others = np.delete(np.arange(len(self._rows)), list(self._tried))
        _, firsts, sizes = np.unique(self._measures_K5[others, 0], return_index=True, return_counts=True)
        for position, size in zip(others[firsts].tolist(), sizes.tolist()):
            counts[self._on_table(position)] += size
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
        found = check.rejection()
        for position, info in enumerate(lower if found is None else ()):
            check.add(info)
            if check.rejection() is not None:
                check.remove(info)
                victims[position] = info
    if found is not None:
        plugin, kept = state.filters[found[0]]
        return plugin.rejection(kept, found[1])
    if not victims:  # a filter that judges a removal approximately may cause this
        return Rejection(ERROR, (f'expected at least one victim pod on node "{name}"',))
    return Candidate(row, name, tuple(sorted(victims.values(), key=importance)), sum(position < violating_count for position in victims))
