"""Run PreScore, Score and NormalizeScore of one plugin in numpy, on the feasible nodes.

A row is a node's index in the node table. Arrays with the suffix ``_F`` have one entry per feasible row.

Upstream: pkg/scheduler/framework/plugins/helper/normalize_score.go.
"""

from typing import Any

import numpy as np

from kubesim.scheduler.framework.contract import SCORE_MAX, Normalization, Plugin, Skip
from kubesim.scheduler.framework.row_answers import RowResultCache
from kubesim.scheduler.state import Ints, PodInfo


def scores_of(plugin: Plugin, pod: PodInfo, feasible_rows: Ints, cache: RowResultCache | None = None) -> Ints | None:
    """Return the plugin's normalized score for each feasible row, or None if its PreScore skips the Pod."""
    state = plugin.pre_score(pod, feasible_rows) if "preScore" in plugin.extends else None
    if isinstance(state, Skip):
        return None
    if not len(feasible_rows):
        return np.zeros(0, np.int64)
    if cache is None or plugin.score_reads_feasible:  # a score that depends on which nodes are feasible cannot be cached per node
        raw_F = np.asarray(plugin.score(state, feasible_rows), np.int64)
    else:
        raw_F = cache.scores(plugin, pod, state).values_N[feasible_rows].astype(np.int64)
    scores_F = _normalize_for_plugin(plugin, state, raw_F)
    if plugin.checks is not None:  # the results of a custom plugin are validated
        plugin.checks.check_range(raw_F, scores_F)
    return scores_F


def _normalize_for_plugin(plugin: Plugin, state: Any, raw_F: Ints) -> Ints:
    if plugin.normalization is Normalization.NONE:
        return raw_F
    if plugin.normalization is Normalization.CUSTOM:
        return np.asarray(plugin.normalize(state, raw_F), np.int64)
    return normalized(raw_F, int(raw_F.max()), plugin.normalization)


def normalized(raw_F: Ints, raw_max: int, kind: Normalization) -> Ints:
    """Scale scores as upstream's DefaultNormalizeScore does: ``100 * score // max``, or 0 if the maximum is 0.

    With ``Normalization.REVERSED``, return 100 minus that.
    """
    scaled = SCORE_MAX * raw_F // raw_max if raw_max else np.zeros_like(raw_F)
    return SCORE_MAX - scaled if kind is Normalization.REVERSED else scaled
