"""``NodeRule``: decide when to record a ``ScalarPlugin``'s ``filter_node`` or ``score_node``, and use its formulas in place of calls.

A *path* is one way through the method's branches, and has one formula. A row (node) that no formula covers gets a plain
call. Another path is recorded once those calls have cost as much as a recording does. After a recording that fails, or whose formula is
dropped early, the wait is longer. So a method that can have no formula is recorded only a few times in a whole run.
"""

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from kubesim._core.scheduler.node_calls import NodeReader, TypeChecked
from kubesim._core.scheduler.pods import summed_requests
from kubesim.api.resources import amount_of, pod_requests
from kubesim.scheduler.framework.rules import FOR_EVER
from kubesim.scheduler.state import Ints, NodeTable
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim._core.formula.path_formulas import PathFormulas

ROWS_MIN = 24  # for fewer rows, plain calls are faster than a formula
RECORDING_COST = 1024  # in plain calls
PAUSE_FACTOR = 4  # each failure multiplies the wait for the next recording by this
KINDS_MAX = 32  # Pods that request the same resources are of one kind, and share formulas
ROW_STRIDE = 7919  # a prime, so that each recording begins at another of the rows without a formula
OTHER_REQUEST_FIELDS = frozenset(("initContainers", "resources", "overhead"))  # a *plain* Pod has requests only in its containers
Results = tuple[Any, list[Any]]  # the array of all rows' results, and a list with a result of each type in it


class NodeRule:
    """The formulas of one method of one plugin. _core/formula/path_formulas.pyx runs them.

    Attributes:
        formula_count: How often ``results`` has used formulas in place of calls.
        replaced_count: The number of those calls.
        no_formula_reason: Why the last recording that failed has given no formula, or "".
    """

    def __init__(self, view_class: Callable[[NodeTable, int], NodeReader]) -> None:
        self._view_class = view_class
        self._method: object = None
        self._formulas_by_names: dict[tuple[str, ...], PathFormulas] = {}
        self._uncovered_count = 0  # the rows that no formula has covered since the last recording
        self._uncovered_count_max = RECORDING_COST  # the next recording is due at this count
        self._recording_count = 0
        self._paid_count = 0  # ``replaced_count`` will have paid for the present formulas at this number
        self.formula_count = self.replaced_count = 0
        self.no_formula_reason = ""

    def __reduce__(self) -> tuple[Any, ...]:
        return NodeRule, (self._view_class,)  # the formulas hold only for the original of a plugin

    def results(
        self, method: object, call: Callable[[list[int]], list[Any]], pod: Object, table: NodeTable, rows_K: Ints
    ) -> Results | None:
        """Return what ``call``, the loop of plain calls of ``method``, would give for some rows, or None if there is no formula."""
        if not self._formulas_by_names and self._uncovered_count + len(rows_K) < self._uncovered_count_max:
            self._uncovered_count += len(rows_K)
            return None
        spec = pod["spec"]
        is_plain = bool(spec.get("containers")) and OTHER_REQUEST_FIELDS.isdisjoint(spec)
        requests = summed_requests(spec["containers"], amount_of, 0, 0)[0] if is_plain else pod_requests(spec)
        names = tuple(requests)
        formulas = self._formulas_for(method, names)
        if formulas is None:
            return None
        found = formulas.evaluate(table, requests, rows_K)
        while found.uncovered_count and self._uncovered_count + found.uncovered_count >= self._uncovered_count_max:
            if self._record(formulas, requests, table, found.uncovered_rows()):
                found = formulas.evaluate(table, requests, rows_K)
            elif not self._formulas_by_names:
                return None
        self._uncovered_count += found.uncovered_count
        if formulas.is_empty:  # without an entry, the first test above ends the next call at once
            del self._formulas_by_names[names]
            return None
        try:
            return found.complete(call, is_plain)
        finally:
            self.formula_count += found.replaced_count > 0
            self.replaced_count += found.replaced_count
            if formulas.is_refuted:
                self._drop("its formula gives other results than a plain call", is_for_good=True)

    def _formulas_for(self, method: object, names: tuple[str, ...]) -> "PathFormulas | None":
        """Return the valid formulas, perhaps none yet, for the Pods that request these resources. Return None if they can have none."""
        formulas = self._formulas_by_names.get(names)
        if method is not self._method or not (formulas is None or formulas.hold()):
            if self._formulas_by_names:
                self._drop("something that it reads has changed")
            self._method = method
            formulas = None
        if formulas is None and len(self._formulas_by_names) < KINDS_MAX and type(method) is TypeChecked:
            from kubesim._core.formula.path_formulas import PathFormulas

            formulas = self._formulas_by_names[names] = PathFormulas()
        return formulas

    def _record(self, formulas: "PathFormulas", requests: Mapping[str, int], table: NodeTable, uncovered_rows: Ints) -> bool:
        """Record the path of one of some rows, and return whether it has got a formula."""
        from kubesim.scheduler.framework.formulas.recorder import record_path

        assert isinstance(self._method, TypeChecked)
        if formulas.is_full:
            return self._pause("too many ways through its branches")
        row = uncovered_rows[self._recording_count * ROW_STRIDE % len(uncovered_rows)]
        self._recording_count += 1
        recording = record_path(self._method.method, requests, self._view_class(table, row))
        if recording.score is None:
            return self._pause(recording.refusal)
        try:
            formulas.add_path(recording)
        except NotImplementedError as error:
            self._drop(str(error), is_for_good=True)
            return False
        if formulas.evaluate(table, requests, uncovered_rows).uncovered_count == len(uncovered_rows):
            formulas.drop_last_path()
            return self._pause("values that are not finite, or integers above 2**53")
        self._uncovered_count = 0
        self._paid_count = max(self._paid_count, self.replaced_count) + PAUSE_FACTOR * RECORDING_COST
        return True

    def _pause(self, reason: str) -> bool:
        """Put off the next recording. Returns False, which is the result of a ``_record`` that has failed."""
        self.no_formula_reason = reason
        self._uncovered_count = 0
        self._uncovered_count_max *= PAUSE_FACTOR
        return False

    def _drop(self, reason: str, is_for_good: bool = False) -> None:
        """Forget all formulas. If they have saved more than their recordings have cost, the wait for new ones is short again."""
        self._formulas_by_names.clear()
        self._pause(reason)
        if is_for_good:
            self._uncovered_count_max = FOR_EVER
        elif self.replaced_count >= self._paid_count:
            self._uncovered_count_max = RECORDING_COST
