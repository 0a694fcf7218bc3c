"""``Answers``: what the users' code has said in one scheduling attempt.

That code may keep state or draw random numbers, so a kept decision (loop/kept_decisions.py) must not call it again.
A *row* is a node's index in the node table. Arrays with the suffix ``_N`` have an item per row, and those with ``_F`` one per feasible row.
"""

from collections.abc import Callable, Sequence
from typing import Any

import numpy as np

from kubesim.scheduler.framework.contract import Normalization, Plugin, Prepared, Rejection
from kubesim.scheduler.framework.diagnosis import PRE_FILTER_RESULT, RejectedRows, exclusion_rejection
from kubesim.scheduler.framework.score_function import NAME
from kubesim.scheduler.framework.scored import has_float_scores, normalized
from kubesim.scheduler.state import Floats, Ints, NodeTable

Verdict = tuple[str, Rejection] | None  # the name of a filter and its rejection; None if the node passes


class Answers:
    """The verdicts and scores of one attempt. The code that calls a user's plugin notes them here, if ``Framework.answers`` is set.

    Attributes:
        filters: For each filter that has run, in order, a function from a row to its verdict.
        scores_F: By name, the weighted scores of each plugin, extender or score function that was called with only the feasible rows.
        feasible_rows: The rows that were scored. None means that the scan still has them; an extender or a score function narrows it.
    """

    def __init__(self, table: NodeTable) -> None:
        self._table = table
        self.clear()

    def clear(self) -> None:
        """Begin the next attempt."""
        self.filters: dict[str, Callable[[int], Verdict]] = {}
        self.scores_F: dict[str, Any] = {}
        self.feasible_rows: Ints | None = None
        self._raw_scores: dict[Plugin, tuple[Floats, int]] = {}

    def add_filter(self, plugin: Plugin, outcome: Prepared, codes: Any) -> None:
        """Note a plugin's verdicts. ``outcome`` is from its PreFilter. ``codes`` is its Filter's ``CachedRowResults``, or None."""

        def verdict(row: int) -> Verdict:
            if outcome.node_names is not None and self._table.names[row] not in outcome.node_names:
                return PRE_FILTER_RESULT, exclusion_rejection((plugin.name,))
            code = 0 if codes is None else int(codes.values_N[row])
            return (plugin.name, plugin.rejection(codes.state, code)) if code else None

        self.filters[plugin.name] = verdict

    def add_node_checks(self, filters: Sequence[tuple[Plugin, Any]], rejected: dict[int, tuple[int, int]]) -> None:
        """Note which rows the filters have rejected beside nominated Pods: row -> (index in ``filters``, code)."""

        def verdict(row: int) -> Verdict:
            if row not in rejected:
                return None
            index, code = rejected[row]
            plugin, state = filters[index]
            return plugin.name, plugin.rejection(state, code)

        self.filters["beside nominated Pods"] = verdict

    def add_extenders(self, rejected: list[RejectedRows], passing_rows: Ints) -> None:
        """Note which rows the extenders have rejected, and which have passed."""
        by_row = {row: (extender.name, rejection) for extender in rejected for row, rejection in extender.by_row.items()}
        self.filters["extenders"] = by_row.get
        self.feasible_rows = passing_rows

    def add_raw_scores(self, plugin: Plugin, raw_N: Floats, weight: int) -> None:
        """Note the scores that a plugin has given all rows. They can be normalized only once the feasible rows are known."""
        self._raw_scores[plugin] = (raw_N, weight)

    def add_function_scores(self, rows: list[int], scores_F: Floats | None) -> None:
        """Note the rows and the result of the option ``score``. ``scores_F`` is None for a single row, which is not scored."""
        self.feasible_rows = np.array(rows, np.int64)
        if scores_F is not None:
            self.scores_F[NAME] = np.array(scores_F)

    def scores(self, feasible_rows: Ints) -> dict[str, Any]:
        """Return all weighted scores of the feasible rows, by name."""
        scores = {}
        for plugin, (raw_N, weight) in self._raw_scores.items():
            scores_F = raw_N[feasible_rows] if has_float_scores(plugin) else raw_N[feasible_rows].astype(np.int64)
            if plugin.normalization is not Normalization.NONE:
                scores_F = normalized(scores_F, plugin.normalization)
            scores[plugin.name] = scores_F * weight
        return scores | self.scores_F
