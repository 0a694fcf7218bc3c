"""Why a Pod fits on no node: the first rejecting plugin and its reasons for each node, and upstream's one-line summary.

A diagnosis is computed on demand, so nothing is kept for a Pod that was placed. Arrays with the suffix ``_N`` have one entry per row. A
row's verdict is the pair (index of the rejecting filter, reason code).

Upstream: pkg/scheduler/framework/types.go (Diagnosis, FitError).
"""

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

import numpy as np

from kubesim._core.scheduler.verdicts import record_rejections
from kubesim.scheduler.framework.contract import ERROR, UNRESOLVABLE, CycleError, Plugin, Rejection
from kubesim.scheduler.state import Ints, NodeTable

# Values of ``Diagnosis.filter_N`` other than a filter's index.
FITS = -1  # the node passed all filters
EXCLUDED = -2  # PreFilter excluded the node
NO_NODE = -3  # the row has no Node
PRE_FILTER_RESULT = "PreFilterResult"
NO_NODES = "no nodes available to schedule pods"


class RejectedRows(NamedTuple):
    """The rejections of one extender. In a ``Diagnosis`` it stands for a filter whose reason code is the row."""

    name: str
    by_row: Mapping[int, Rejection]

    def rejection(self, state: None, code: int) -> Rejection:
        """As ``Plugin.rejection``."""
        return self.by_row[code]


class Diagnosis:
    """The outcome of all filters on all nodes, for one Pod.

    Args:
        table: The scheduler's node table.
        filters: Each filter plugin with its PreFilter state.
        node_names: The only nodes that PreFilter allows, or None for all.
        restricting_plugins: The names of the plugins whose PreFilter returned ``node_names``.
        pre_filter: (plugin name, rejection) if a PreFilter rejected the Pod, so that no filter ran; otherwise None.
        known_codes: Maps the index of a filter to its precomputed reason codes for all rows. The other filters are called.

    Attributes:
        filter_N: The index of the filter that rejected each row, or FITS, EXCLUDED or NO_NODE (int16).
        code_N: That filter's reason code for the row.
    """

    __slots__ = (
        "_counts",
        "_filters",
        "_messages",
        "_plugins",
        "_rejection_counts",
        "_resolvable",
        "_restricting_plugins",
        "_table",
        "code_N",
        "filter_N",
        "memo",
        "pre_filter",
    )

    def __init__(
        self,
        table: NodeTable,
        filters: list[tuple[Plugin, Any]],
        node_names: frozenset[str] | None,
        restricting_plugins: tuple[str, ...],
        pre_filter: tuple[str, Rejection] | None,
        known_codes: Mapping[int, Ints],
    ) -> None:
        self.memo: dict[Any, Any] = {}  # results of PostFilter, reused for the next Pod with equal scheduling inputs
        self._counts: dict[tuple[int, int], int] = {}  # verdict -> number of rows, sorted by verdict
        self._rejection_counts: list[tuple[Rejection, int]] | None = None
        self._messages: dict[str, str] = {}  # the results of ``message``, by its argument
        self._plugins: tuple[str, ...] | None = None
        self._resolvable: Any = None  # the cached result of ``resolvable_rows``
        self._table = table
        self._filters: list[tuple[Any, Any]] = filters
        self._restricting_plugins = restricting_plugins
        self.pre_filter = pre_filter
        self.code_N = np.zeros(table.row_count, np.int64)
        # ``alive_N`` is 1 for a row with a Node and otherwise 0. The arithmetic below maps 1 to ``initial`` and 0 to NO_NODE, in place.
        initial = FITS if pre_filter is None and node_names is None else EXCLUDED
        self.filter_N = table.alive_N[: table.row_count].astype(np.int16)
        self.filter_N *= initial - NO_NODE
        self.filter_N += NO_NODE
        if pre_filter is None and node_names is not None:
            self.filter_N[table.named_N(node_names)] = FITS
            if excluded_count := int(np.count_nonzero(self.filter_N == EXCLUDED)):
                self._counts[EXCLUDED, 0] = excluded_count
        self._run_filters(known_codes)

    def _run_filters(self, known_codes: Mapping[int, Ints]) -> None:
        """Apply the filters in order to the rows that every earlier one let pass."""
        for index, (plugin, state) in enumerate(self._filters):
            if sum(self._counts.values()) == self._table.node_count:
                return
            codes_N = known_codes.get(index)
            if codes_N is None:
                codes_N, rows = np.zeros_like(self.code_N), self.feasible_rows()
                codes_N[rows] = plugin.filter(state, rows)
            # Write this filter's verdict into ``filter_N`` and ``code_N`` for each row that was FITS and has a nonzero code.
            rejected_by_code = record_rejections(self.filter_N, self.code_N, codes_N, FITS, index)
            for code, count in sorted(rejected_by_code.items()):
                self._counts[index, code] = count

    def changed(self, verdicts: Mapping[int, tuple[int, int]]) -> "Diagnosis":
        """Return a copy in which some rows have the given ``verdicts``. No plugin is called. O(nodes) if any verdict differs."""
        counts = self._counts
        copy = Diagnosis.__new__(Diagnosis)
        copy.memo, copy._rejection_counts = {}, None
        copy._table, copy._filters = self._table, self._filters
        copy._restricting_plugins, copy.pre_filter = self._restricting_plugins, self.pre_filter
        verdicts = {row: verdict for row, verdict in verdicts.items() if verdict != (self.filter_N[row], self.code_N[row])}
        if not verdicts:  # nothing differs, so the copy shares the arrays and the cached results
            copy._messages, copy._plugins, copy._resolvable, copy._counts = self._messages, self._plugins, self._resolvable, counts
            copy.filter_N, copy.code_N = self.filter_N, self.code_N
            return copy
        copy._messages, copy._plugins, copy._resolvable = {}, None, None
        copy.filter_N, copy.code_N = self.filter_N.copy(), self.code_N.copy()
        new_counts = dict(counts)
        for row, (index, code) in verdicts.items():
            old_verdict = (int(self.filter_N[row]), int(self.code_N[row]))
            copy.filter_N[row], copy.code_N[row] = index, code
            if old_verdict in new_counts:
                new_counts[old_verdict] -= 1
            if index != FITS:
                new_counts[(index, code)] = new_counts.get((index, code), 0) + 1
        copy._counts = {key: new_counts[key] for key in sorted(new_counts) if new_counts[key]}
        return copy

    def with_rejections(self, rejected: list[RejectedRows]) -> "Diagnosis":
        """Return a copy in which extenders reject some of the rows that fit. It shares no result of PostFilter."""
        verdicts = {}
        for index, extender in enumerate(rejected, len(self._filters)):
            first_rows: dict[Rejection, int] = {}  # rows with equal rejections share the code of the first
            for row, rejection in extender.by_row.items():
                verdicts[row] = (index, first_rows.setdefault(rejection, row))
        copy = self.changed(verdicts)
        copy._filters = [*self._filters, *((extender, None) for extender in rejected)]
        return copy

    @property
    def unschedulable_plugins(self) -> tuple[str, ...]:
        """The names of the plugins that rejected the Pod on any node."""
        if self._plugins is None:
            names = dict.fromkeys(self._restricting_plugins)
            if self.pre_filter is not None:
                names[self.pre_filter[0]] = None
            else:
                names.update(dict.fromkeys(self._filters[index][0].name for index, _ in self._counts if index >= 0))
            self._plugins = tuple(sorted(names))
        return self._plugins

    def rejection(self, row: int) -> tuple[str, Rejection] | None:
        """Return (plugin name, rejection) for a node, or None if the Pod fits there. O(1)."""
        index = int(self.filter_N[row])
        if index == FITS:
            return None
        if self.pre_filter is not None:
            return self.pre_filter
        if index == EXCLUDED:
            return PRE_FILTER_RESULT, exclusion_rejection(self._restricting_plugins)
        return self._filters[index][0].name, self._rejection_of(index, int(self.code_N[row]))

    def rejection_counts(self) -> list[tuple[Rejection, int]]:
        """Return (rejection, number of rows) for each distinct verdict. O(verdicts)."""
        if self.pre_filter is not None:
            return [(self.pre_filter[1], int((self.filter_N != NO_NODE).sum()))]
        if self._rejection_counts is None:
            self._rejection_counts = [(self._rejection_of(index, code), count) for (index, code), count in self._counts.items()]
        return list(self._rejection_counts)

    def counts_by_filter(self) -> list[tuple[str, Rejection, int]]:
        """Like ``rejection_counts``, with the name of each filter."""
        names = [PRE_FILTER_RESULT if index == EXCLUDED else self._filters[index][0].name for index, _ in self._counts]
        if self.pre_filter is not None:
            names = [self.pre_filter[0]]
        return [(name, *each) for name, each in zip(names, self.rejection_counts())]

    def failure(self) -> CycleError | None:
        """Return the error of a filter that failed on some node, or None. O(verdicts)."""
        if self.pre_filter is not None:
            return None
        for index, code in self._counts:
            if index >= 0 and (rejection := self._rejection_of(index, code)).code == ERROR:
                plugin = self._filters[index][0]
                message = f'running "{plugin.name}" filter plugin: {", ".join(rejection.reasons)}'
                # If a retry would only repeat the error, the Pod waits for one of the plugin's events instead of a back-off.
                return CycleError(message, plugins=(plugin.name,) if plugin.repeats_errors else ())
        return None

    def resolvable_rows(self) -> Ints:
        """Return the rows where preemption may help, ascending. O(N) the first time."""
        if self._resolvable is None:
            self._resolvable = self._find_resolvable()
        return self._resolvable

    def _find_resolvable(self) -> Ints:
        if self.pre_filter is not None:
            return np.flatnonzero(self.filter_N != NO_NODE) if self.pre_filter[1].is_resolvable else np.zeros(0, np.int64)
        found_N = np.zeros(len(self.filter_N), bool)
        for index, code in self._counts:
            if self._rejection_of(index, code).is_resolvable:
                found_N |= (self.filter_N == index) & (self.code_N == code)
        return np.flatnonzero(found_N)

    def _rejection_of(self, index: int, code: int) -> Rejection:
        if index == EXCLUDED:
            return exclusion_rejection(self._restricting_plugins)
        plugin, state = self._filters[index]
        rejection: Rejection = plugin.rejection(state, code)
        return rejection

    def feasible_rows(self) -> Ints:
        """The rows that passed, ascending."""
        return np.flatnonzero(self.filter_N == FITS)

    def message(self, post_filter_message: str) -> str:
        """Upstream's text of the FailedScheduling event and the PodScheduled condition."""
        message = self._messages.get(post_filter_message)
        if message is None:
            message = self._messages[post_filter_message] = self._message(post_filter_message)
        return message

    def _message(self, post_filter_message: str) -> str:
        if not self._table.node_count:
            return NO_NODES
        if self.pre_filter is not None:
            return fit_message(self._table.node_count, ", ".join(self.pre_filter[1].reasons), {}, post_filter_message)
        return fit_message(self._table.node_count, "", histogram_of(self.rejection_counts()), post_filter_message)


def exclusion_rejection(plugins: tuple[str, ...]) -> Rejection:
    """Return the rejection of a node that is not among the node names which these plugins' PreFilter allows."""
    return Rejection(UNRESOLVABLE, (f"node(s) didn't satisfy plugin(s) [{' '.join(plugins)}]",))


def histogram_of(counts: Iterable[tuple[Rejection, int]]) -> dict[str, int]:
    """Return the number of nodes per reason, given (rejection, number of nodes) pairs."""
    histogram: dict[str, int] = {}
    for rejection, count in counts:
        for reason in rejection.reasons:
            histogram[reason] = histogram.get(reason, 0) + count
    return histogram


def fit_message(node_count: int, pre_filter_message: str, histogram: Mapping[str, int], post_filter_message: str) -> str:
    """``0/N nodes are available: ...``; the counted reasons are sorted as strings, as upstream does."""
    message = f"0/{node_count} nodes are available:"
    if pre_filter_message:
        message += f" {pre_filter_message}."
    elif histogram:
        message += f" {', '.join(sorted(f'{count} {reason}' for reason, count in histogram.items()))}."
    if post_filter_message:
        message += f" {post_filter_message}"
    return message
