"""Check what a user's scheduler plugin returns, so that a wrong type or range raises an error that names the plugin.

A plugin's ``filter`` and ``score`` return one value for each requested row, where a row is a node's index in the scheduler's node table.
``filter`` returns reason codes, with 0 where the Pod fits. A ``ScalarPlugin`` instead defines ``filter_node`` and ``score_node``, which
handle one node at a time. A *raw* score is one that has not been normalized yet.

The suffix of an array's name gives its length: K is the requested rows, and F the feasible rows (those that passed all filters).
"""

from collections.abc import Callable, Generator, Iterator
from functools import partial
from numbers import Real
from types import NoneType
from typing import Any

import numpy as np

from kubesim._core.scheduler.node_calls import TypeChecked
from kubesim._core.scheduler.score_range import CheckRange, are_codes, are_scores, cut_floats
from kubesim.api.checker import choices
from kubesim.apiserver.requests import Request
from kubesim.errors import PluginError
from kubesim.scheduler.framework.cache_audit import CacheAudit
from kubesim.scheduler.framework.change_audit import ChangeAudit
from kubesim.scheduler.framework.contract import SCORE_MAX, Normalization, Plugin, PostFilterResult, Prepared, Rejection, Scope, Skip, Wait
from kubesim.scheduler.framework.cut_scores import ADVICE, CutScoreWatch
from kubesim.scheduler.framework.scalar_plugin import ScalarPlugin
from kubesim.scheduler.state import Floats, Ints, RowsOrAll

# Method name -> (the types that it may return, their description for the error message).
RETURN_TYPES: dict[str, tuple[tuple[type, ...], str]] = {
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
EXTENSION_POINT_OF = {
    "pre_enqueue": "preEnqueue",
    "sort_key": "queueSort",
    "pre_filter": "preFilter",
    "filter": "filter",
    "post_filter": "postFilter",
    "pre_score": "preScore",
    "score": "score",
    "reserve": "reserve",
    "permit": "permit",
    "pre_bind": "preBind",
    "bind": "bind",
    "post_bind": "postBind",
}
POD_METHODS = ("pre_enqueue", "sort_key", "pre_filter", "post_filter", "pre_score", "reserve", "unreserve", "permit", "bind", "post_bind")
SETTING_TYPES = {"filter_scope": Scope, "score_scope": Scope, "normalization": Normalization}
# kubesim's name for the method, followed by the names that code ported from Go may use.
NORMALIZE_METHOD_NAMES = ("normalize", "normalize_score", "normalize_scores", "NormalizeScore")
SCORE_LIMIT = 2.0**63  # the first number that int64 lacks
# These two replace the scores that int64 lacks. Both are out of range, and exact in float64, in which scores are cached.
NOT_FINITE = -(2**62)
TOO_LARGE = NOT_FINITE - 1024


class PluginChecks:
    """Wraps the methods that a plugin's author wrote, on the plugin instance, in functions that check their results.

    Attributes:
        saw_out_of_range: Some raw score was out of range. That is allowed on an infeasible row, so ``check_range`` must inspect the
            feasible rows.
        victims_warning: The warning that its PostFilter did not decide a preemption, or "".
        audit: Checks the plugin's cached results.
        filtered_count, scored_count: The rows for which the author's ``filter``, and any ``score``, have returned.
    """

    def __init__(self, plugin: Plugin) -> None:
        if not hasattr(plugin, "table") and {"filter", "score"}.intersection(plugin.extends):
            raise PluginError(f"the plugin {plugin.name}: its __init__ must call super().__init__(arguments, handle)")
        _check_settings(plugin)
        self._plugin = plugin
        self.saw_out_of_range = False
        self.victims_warning = ""
        self.filtered_count = self.scored_count = 0
        self._saw_not_finite = False
        self._saw_too_large = False
        self._cut_scores = CutScoreWatch(plugin.name, is_normalized=plugin.normalization is not Normalization.NONE)
        self._raw_score_max = SCORE_MAX if plugin.normalization is Normalization.NONE else np.inf
        overrides = vars(plugin)  # an instance attribute takes precedence over the class's method
        for name, (types, expected) in RETURN_TYPES.items():
            if _is_user_defined(type(plugin), name):
                overrides[name] = TypeChecked(getattr(plugin, name), types, partial(self._type_error, name, expected))
        if _is_user_defined(type(plugin), "filter"):
            overrides["filter"] = self._with_code_check(plugin.filter)
            if type(plugin).rejection is Plugin.rejection:
                overrides["rejection"] = self._raise_missing_rejection
        overrides["score"] = self._with_score_check(plugin.score)
        self.audit = CacheAudit(plugin)
        self._change_audit = ChangeAudit(plugin)
        self._audit_changes()
        gets_pods = _is_user_defined(type(plugin), "pre_filter") or _is_user_defined(type(plugin), "pre_score")
        if gets_pods and type(plugin).signature is Plugin.signature:  # it does not say what it reads of them
            self.audit.share_nothing()

    def all_warnings(self) -> list[str]:
        """Return the warnings about what the plugin has done so far."""
        return list(filter(None, (self._cut_scores.warning, self.victims_warning, self.audit.warning, self._change_audit.warning)))

    def _audit_changes(self) -> None:
        plugin = self._plugin
        for name in (*POD_METHODS, "filter_node", "score_node"):
            if _is_user_defined(type(plugin), name):
                outer_name = name.removesuffix("_node")  # one call for all nodes
                vars(plugin)[outer_name] = self._change_audit.wrap(name, getattr(plugin, outer_name))

    def _error(self, method: str, found: str, expected: str) -> PluginError:
        return PluginError(f"the plugin {self._plugin.name}: {method} returned {found}; expected {expected}")

    def _type_error(self, method: str, expected: str, result: Any) -> PluginError:
        return self._error(method, f"{result!r:.60}", expected)

    def _as_row_array(self, method: str, result: Any, rows: RowsOrAll, dtype_kinds: str, description: str) -> Any:
        """Return a result as an array with one value per row. A scalar is repeated for all rows.

        ``dtype_kinds`` are the accepted numpy kinds, such as "iubf" for signed and unsigned integers, booleans and floats.
        """
        values_K = np.asarray(result)
        count = self._plugin.table.row_count if rows is None else len(rows)  # None requests all rows
        if values_K.dtype.kind not in dtype_kinds and count:
            raise self._error(method, f"{result!r:.60}", f"an array of {description}")
        if values_K.shape == (count,):
            return values_K
        if values_K.shape == (1, count):
            return values_K[0]
        if values_K.ndim:
            raise self._error(method, f"an array of shape {values_K.shape}", f"one value for each of {count} rows (see table.take)")
        return np.full(count, values_K)

    def _with_code_check(self, method: Callable[[Any, Any], Any]) -> Callable[[Any, Any], Any]:
        def checked(state: Any, rows: RowsOrAll) -> Any:
            codes_K = method(state, rows)
            count = self._plugin.table.row_count if rows is None else len(rows)
            self.filtered_count += count
            return codes_K if are_codes(codes_K, count) else self._as_codes(codes_K, rows)

        return checked

    def _as_codes(self, result: Any, rows: RowsOrAll) -> Any:
        codes_K = self._as_row_array("filter", result, rows, "iubf", "reason codes, 0 where the Pod fits")
        if codes_K.dtype.kind == "f" and (is_invalid_K := ~np.isfinite(codes_K) | (codes_K != np.floor(codes_K))).any():
            raise self._error("filter", str(codes_K[is_invalid_K][0]), "whole reason codes or flags, 0 where the Pod fits")
        return codes_K

    def _raise_missing_rejection(self, state: Any, code: int) -> Rejection:
        raise self._error(
            "filter", f"{code} or True, which rejects a node", "0 where the Pod fits, and a `rejection` method for other codes"
        )

    def _with_score_check(self, method: Callable[[Any, Any], Any]) -> Callable[[Any, Any], Any]:
        def checked(state: Any, rows: RowsOrAll) -> Any:
            scores_K = method(state, rows)
            count = self._plugin.table.row_count if rows is None else len(rows)
            self.scored_count += count
            if are_scores(scores_K, count, self._raw_score_max):
                return scores_K
            whole_K = None if self._cut_scores.is_watching else cut_floats(scores_K, count)
            scores_K = self._as_integers(scores_K, rows) if whole_K is None else whole_K
            self.saw_out_of_range = self.saw_out_of_range or not are_scores(scores_K, count, self._raw_score_max)
            return scores_K

        return checked

    def _as_integers(self, result: Any, rows: RowsOrAll) -> Any:
        scores_K = self._as_row_array("score", result, rows, "iubf", "numbers")
        may_overflow = scores_K.dtype.kind == "u" and (scores_K >= SCORE_LIMIT).any()
        if scores_K.dtype.kind == "f" or may_overflow:
            return self._truncated(scores_K.astype(np.float64))
        return np.asarray(scores_K, np.int64)

    def _truncated(self, scores_K: Floats) -> Ints:
        """Truncate scores to integers, as upstream's int64 does. Those that int64 lacks become ``NOT_FINITE`` or ``TOO_LARGE``."""
        is_finite_K = np.isfinite(scores_K)
        is_too_large_K = is_finite_K & (scores_K >= SCORE_LIMIT)
        is_valid_K = is_finite_K & ~is_too_large_K
        self._saw_not_finite |= not is_finite_K.all()
        self._saw_too_large |= bool(is_too_large_K.any())
        if self._cut_scores.is_watching and is_valid_K.any():
            self._cut_scores.add(scores_K[is_valid_K])
        stand_ins_K = np.where(is_too_large_K, TOO_LARGE, NOT_FINITE)
        return np.where(is_valid_K, np.maximum(scores_K, -SCORE_LIMIT), stand_ins_K).astype(np.int64)

    def range_step(self, raw_N: Any) -> CheckRange:
        """Return a step that does ``check_range`` for scores without a custom normalization."""
        return CheckRange(raw_N, self._raw_score_max, self._refuse_score)

    def _refuse_score(self, score: int) -> None:
        self.check_range(np.array([score]), np.array([score]))

    def check_range(self, raw_F: Ints, scores_F: Ints) -> None:
        """Raise PluginError unless the raw and the normalized scores of the feasible rows are in range."""
        if self._saw_not_finite and (raw_F == NOT_FINITE).any():
            raise self._error("score", "NaN or infinity for a feasible node", "a finite number")
        if self._saw_too_large and (raw_F == TOO_LARGE).any():
            raise self._error("score", "2**63 or more for a feasible node", f"a smaller number, {ADVICE}")
        is_custom = self._plugin.normalization is Normalization.CUSTOM
        if is_custom and are_scores(scores_F, len(raw_F), SCORE_MAX):
            return
        if is_custom and scores_F.shape != raw_F.shape:
            raise self._error("normalize", f"an array of shape {scores_F.shape}", f"{raw_F.shape}")
        if not (is_custom or self.saw_out_of_range):
            return
        values_F = scores_F if is_custom else raw_F
        value_max = SCORE_MAX if is_custom else self._raw_score_max
        wrong = values_F[(values_F < 0) | (values_F > value_max)]
        if wrong.size:
            expected = "0 to 100" if is_custom else "0 to 100, or a `normalization` that scales larger scores"
            if wrong[0] < 0 and not is_custom:
                expected = "0 or more, or `normalization = Normalization.CUSTOM` and a `normalize` method"
                expected += "; the option `score` takes any floats"
            raise self._error("normalize" if is_custom else "score", f"{wrong[0]} for a feasible node", expected)


def _check_settings(plugin: Plugin) -> None:
    """Raise PluginError for a string in place of an enum's member, which would act as another member."""
    for name, kind in SETTING_TYPES.items():
        value = getattr(plugin, name)
        if not isinstance(value, kind):
            raise PluginError(f"the plugin {plugin.name}: {name} is {value!r}; expected one of {', '.join(map(str, kind))}")


def never_called_warnings(plugin: type[Plugin]) -> Iterator[str]:
    """Yield a message for each part of a plugin's class that the scheduler will never call or use."""
    is_scalar = issubclass(plugin, ScalarPlugin)
    if not plugin.extends:
        yield "does not run; " + ("define filter_node or score_node" if is_scalar else "name its extension points in `extends`")
        return
    if "score" in plugin.extends and plugin.weight == 0:
        yield "a weight of 0 counts as 1, as in Kubernetes; to turn the score off, leave the plugin out"
    for point in sorted({*plugin.extends} - {*EXTENSION_POINT_OF.values()}):
        # ``choices`` lists the valid names, and puts first the one that resembles the unknown name.
        yield f"`extends` has {point!r}; expected {choices(point, list(EXTENSION_POINT_OF.values()))}"
    for method, point in EXTENSION_POINT_OF.items():
        if point not in plugin.extends and _is_user_defined(plugin, method):
            advice = f"define {method.removeprefix('pre_')}_node" if is_scalar else f"add {point!r} to `extends`"
            yield f"{method} is never called; {advice}"
    if plugin.normalization is not Normalization.CUSTOM:
        for method in filter(partial(_is_user_defined, plugin), NORMALIZE_METHOD_NAMES):
            yield f"{method} is never called; set `normalization = Normalization.CUSTOM` and define normalize(state, scores)"


def _is_user_defined(plugin: type[Plugin], method: str) -> bool:
    """Return whether the plugin has this method and it is defined outside kubesim."""
    return not getattr(getattr(plugin, method, None), "__module__", "kubesim.").startswith("kubesim.")
