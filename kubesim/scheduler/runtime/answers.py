"""``Answers``: what the users' code has said in one scheduling attempt.

That code may keep state or draw random numbers, so a kept decision (loop/kept_decisions.py) must not call it again. Arrays with the
suffix ``_N`` have an item per row, and those with ``_F`` one per feasible row.
"""

from collections.abc import Callable
from typing import Any

import numpy as np

from kubesim.scheduler.framework.contract import Normalization, Plugin, Prepared, Rejection
from kubesim.scheduler.framework.diagnosis import PRE_FILTER_RESULT, RejectedRows, exclusion_rejection
from kubesim.scheduler.framework.score_function import NAME
from kubesim.scheduler.framework.scored import has_float_scores, normalized
from kubesim.scheduler.state import Floats, Ints, NodeTable

Verdict = tuple[str, Rejection] | None  # the name of a filter and its rejection; None if the node passes


class Answers:
    """The placers of a profile write here, if its ``Framework.answers`` is set.

    Attributes:
        filters: For each filter that has run, in order, a function from a row to its verdict.
        scores_F: The weighted scores of the plugins, extenders and the score function that got only the feasible rows, by name.
        feasible_rows: The rows that were scored, if a later step has narrowed the scan to the best of them.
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
        """Note the outcome of a PreFilter, and the filter's ``CachedRowResults``, or None if the plugin has no Filter."""

        def verdict(row: int) -> Verdict:
            if outcome.node_names is not None and self._table.names[row] not in outcome.node_names:
                return PRE_FILTER_RESULT, exclusion_rejection((plugin.name,))
            code = 0 if codes is None else int(codes.values_N[row])
            return (plugin.name, plugin.rejection(codes.state, code)) if code else None

        self.filters[plugin.name] = verdict

    def add_extenders(self, rejected: list[RejectedRows], passing_rows: Ints) -> None:
        """Note what the filter verbs have said."""
        by_row = {row: (extender.name, rejection) for extender in rejected for row, rejection in extender.by_row.items()}
        self.filters["extenders"] = by_row.get
        self.feasible_rows = passing_rows

    def add_raw_scores(self, plugin: Plugin, raw_N: Floats, weight: int) -> None:
        """Note the scores that a plugin has given all rows. They can be normalized only once the feasible rows are known."""
        self._raw_scores[plugin] = (raw_N, weight)

    def add_function_scores(self, rows: list[int], scores_F: Floats | None) -> None:
        """Note the rows of the option ``score``, and its result. It gets no single row."""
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
