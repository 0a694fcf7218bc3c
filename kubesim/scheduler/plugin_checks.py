"""Check what a custom plugin returns, so that a wrong type or range names the plugin and does not silently change its meaning.

Dimension key: K requested rows, F feasible rows.
"""

import warnings
from collections.abc import Callable, Generator
from numbers import Real
from types import NoneType
from typing import Any

import numpy as np

from kubesim.apiserver.requests import Request
from kubesim.errors import PluginError
from kubesim.scheduler.contract import SCORE_MAX, Normalization, Plugin, PostFilterResult, Prepared, Rejection, Skip, Wait

RETURNS: dict[str, tuple[tuple[type, ...], str]] = {
    "pre_enqueue": ((str, NoneType), "None to admit the Pod, or a message"),
    "pre_filter": ((Prepared, Rejection, Skip), "Prepared(state), a Rejection or SKIP"),
    "filter_node": ((str, Rejection, NoneType), "None if the Pod fits, or else the reason as a string or Rejection"),
    "score_node": ((int, float, Real, np.bool_), "a number"),
    "rejection": ((Rejection,), "a Rejection"),
    "post_filter": ((PostFilterResult,), "a PostFilterResult"),
    "reserve": ((Rejection, NoneType), "None, or a Rejection"),
    "permit": ((Rejection, Wait, NoneType), "None, a Rejection or Wait(timeout_ns)"),
    "pre_bind": ((Generator, NoneType), "None, or a generator of requests"),
    "bind": ((Request, NoneType), "None, or a Request"),
}


class PluginChecks:
    """Replaces the methods that a plugin's author wrote by checked ones.

    Attributes:
        left_range: A raw score was out of range. That is fine on an infeasible row, so the feasible ones must be looked at.
        warning: That the scores seem to be fractions, or "".
    """

    def __init__(self, plugin: Plugin) -> None:
        self._plugin, self.left_range, self.warning = plugin, False, ""
        self._largest = 0.0
        self._top = SCORE_MAX if plugin.normalization is Normalization.NONE else np.inf
        own = vars(plugin)
        for name, (types, expected) in RETURNS.items():
            if _is_custom(plugin, name):
                own[name] = self._typed(name, getattr(plugin, name), types, expected)
        if _is_custom(plugin, "filter"):
            own["filter"] = self._codes(plugin.filter)
        own["score"] = self._scores(plugin.score)

    def _error(self, method: str, found: str, expected: str) -> PluginError:
        return PluginError(f"the plugin {self._plugin.name}: {method} returned {found}; expected {expected}")

    def _typed(self, name: str, method: Callable[..., Any], types: tuple[type, ...], expected: str) -> Callable[..., Any]:
        def checked(*arguments: Any) -> Any:
            if not isinstance(result := method(*arguments), types):
                raise self._error(name, f"{result!r:.60}", expected)
            return result

        return checked

    def _array(self, method: str, result: Any, rows: Any, kinds: str, what: str) -> Any:
        values_K, count = np.asarray(result), self._plugin.table.row_count if rows is None else len(rows)
        if values_K.dtype.kind not in kinds and count:
            raise self._error(method, f"{result!r:.60}", f"an array of {what}")
        if values_K.shape == (count,):
            return values_K
        if values_K.ndim:
            raise self._error(method, f"an array of shape {values_K.shape}", f"one value for each of {count} rows (see table.take)")
        return np.full(count, values_K)

    def _codes(self, method: Callable[[Any, Any], Any]) -> Callable[[Any, Any], Any]:
        return lambda state, rows: self._array("filter", method(state, rows), rows, "iubf", "reason codes, 0 where the Pod fits")

    def _scores(self, method: Callable[[Any, Any], Any]) -> Callable[[Any, Any], Any]:
        def checked(state: Any, rows: Any) -> Any:
            scores_K = self._array("score", method(state, rows), rows, "iubf", "numbers")
            if scores_K.dtype.kind == "f":
                scores_K = self._whole(scores_K)
            if not self.left_range and len(scores_K):
                values = scores_K.tolist() if len(scores_K) < 16 else (scores_K.min(), scores_K.max())  # a list is quicker for a few
                self.left_range = min(values) < 0 or max(values) > self._top
            return scores_K

        return checked

    def _whole(self, scores_K: Any) -> Any:
        """Cut to whole numbers, as upstream's int64 does. What is not finite becomes -1, which is out of range."""
        is_finite_K = np.isfinite(scores_K)
        if self._largest <= 1:
            self._note_scale(scores_K[is_finite_K])
        return np.where(is_finite_K, scores_K, -1).astype(np.int64)

    def _note_scale(self, scores_K: Any) -> None:
        self._largest = scores_K.max(initial=self._largest)
        if self._largest > 1:
            self.warning = ""
        elif not self.warning and ((scores_K > 0) & (scores_K < 1)).any():
            self.warning = f"the plugin {self._plugin.name} scores between 0 and 1, but scores are cut to whole numbers; scale them to 100"
            warnings.warn(self.warning, RuntimeWarning, stacklevel=1)

    def check_range(self, raw_F: Any, scores_F: Any) -> None:
        """Raise PluginError unless the raw and the normalized scores of the feasible rows are in range."""
        is_custom = self._plugin.normalization is Normalization.CUSTOM
        if is_custom and scores_F.shape != raw_F.shape:
            raise self._error("normalize", f"an array of shape {scores_F.shape}", f"{raw_F.shape}")
        values_F, top = (scores_F, SCORE_MAX) if is_custom else (raw_F, self._top)
        if (is_custom or self.left_range) and (wrong := values_F[(values_F < 0) | (values_F > top)]).size:
            expected = "a finite score of 0 or more" if top == np.inf else "0 to 100, or a `normalization` that scales larger scores"
            raise self._error("normalize" if is_custom else "score", f"{wrong[0]} for a feasible node", expected)


def _is_custom(plugin: Plugin, method: str) -> bool:
    return not getattr(getattr(type(plugin), method, None), "__module__", "kubesim.").startswith("kubesim.")
