"""``Value``: the state of a symbol, and the few things that can happen to it. symbols.py maps Python's and numpy's protocols to those."""

from collections.abc import Callable, Sequence
from typing import Any, Self

import numpy as np

from kubesim.scheduler.framework.formulas.comparisons import shows_positions
from kubesim.scheduler.framework.formulas.operations import FLOAT, Operand, dtype_of, term_of
from kubesim.scheduler.framework.formulas.recording import NotRecorded, Recording
from kubesim.scheduler.framework.formulas.terms import Term

TERMS_MAX = 1000  # a longer formula would be no faster than numpy
PLAIN_TYPES = (bool, int, float, np.generic, np.ndarray, list, tuple, range)
RESULT_TYPES = (bool, int, float, np.generic, np.ndarray)
NEVER_WARN = ("where", "astype", "positive", "negative", "absolute", "minimum", "maximum", "floor", "ceil", "trunc", "rint", "sign")


def real(value: Any) -> Any:
    """Return the real value of a symbol, also inside a list, tuple or dict."""
    kind = type(value)
    if kind is list or kind is tuple:
        return kind(map(real, value))
    if kind is dict:
        return {key: real(each) for key, each in value.items()}
    return value._real if issubclass(kind, Value) else value


def is_symbol(value: Any) -> bool:
    return issubclass(type(value), Value)


def ndim_of(value: Any) -> int:
    """Return the number of dimensions of a real value."""
    return 0 if type(value) is float else np.ndim(value)


class Value:
    """A number of the Pod, an array with an item for each node, or a matrix with a row for each node.

    It wraps the *real* value, so numpy itself decides the types, and raises the errors. All names are private, since the function under
    recording must see those of the real value.

    Attributes:
        _terms: One for each column of a matrix, and otherwise a single one.
        _mask: For ``array[mask]`` the term of that mask, and otherwise None. The terms still have values for all nodes.
        _is_shared: Whether it is a view, or has one. A change in place would then change another symbol too.
    """

    __slots__ = ("__weakref__", "_is_shared", "_mask", "_real", "_recording", "_terms")

    def __init__(self, recording: Recording, terms: Sequence[Term], value: Any, mask: Term | None = None) -> None:
        self._recording = recording
        self._terms = terms
        self._real = value
        self._mask = mask
        self._is_shared = False

    def _new(self, terms: Sequence[Term], value: Any, mask: Term | None = None) -> Self:
        return type(self)(self._recording, terms, value, mask)

    def _decided(self) -> Any:
        """Return the real value of a boolean, and add it to the path condition. ``is True`` and ``case True`` would not ask a symbol."""
        if type(self._real) not in (bool, np.bool_):
            return self
        self._branch()
        return self._real

    def _branch(self) -> bool:
        """Return the truth of a scalar, and limit the formula to the Pods that have the same."""
        recording = self._recording
        is_true = bool(self._real)
        recording.has_branch = True
        recording.require(recording.graph.truth(self._terms[0]) if is_true else recording.graph.opposite(self._terms[0]))
        return is_true

    def _unknown(self, value: Any) -> Any:
        """Return a result that has no terms. An array stays a symbol, which still shows whether nodes are compared."""
        recording = self._recording
        if type(value) is not np.ndarray or not value.ndim or recording.is_over:
            return value
        has_nodes = len(value) == recording.node_count or ndim_of(self._real)
        return self._new([recording.unknown], value) if has_nodes else value

    def _escape(self, cause: str) -> Any:
        """Return the real value, for a use that cannot be recorded."""
        self._recording.refuse(cause)
        self._recording.has_leaked |= ndim_of(self._real) > 0
        return self._real

    def _compute(self, function: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
        """Call a function with the real values."""
        if self._recording.is_over:  # the result gets no terms, even if another argument belongs to a later recording
            for each in filter(is_symbol, (*arguments, *options.values())):
                each._escape("a value that was kept from an earlier call")
        try:
            return function(*real(arguments), **real(options))
        except Exception as error:
            if not self._recording.is_isolated:  # the function may catch it, and take a branch that no path condition describes
                self._recording.refuse(f"a {type(error).__name__}")
            raise

    def _apply(self, name: str, function: Callable[..., Any], *operands: Any, where: Any = True) -> Any:
        """Return the result of a function that does the elementwise operation ``name``. numpy would compute it only ``where`` true."""
        recording = self._recording
        may_warn = self._may_warn() and name not in NEVER_WARN
        result = self._compute(function, *operands)
        try:
            if not isinstance(result, RESULT_TYPES):
                raise NotRecorded(f"a result of the type {type(result).__name__}")
            mask = self._common_mask(operands, result)
            terms_by_operand = [self._terms_of(each, result) for each in operands]
            self._check_state()
            values = real(operands)
            terms = []
            for column_terms in zip(*terms_by_operand):
                column_operands = list(map(Operand, column_terms, values))
                terms.append(term_of(recording, name, column_operands, result))
            if may_warn and type(result) is not float and dtype_of(result) == FLOAT:
                computed = where._terms[0] if is_symbol(where) and len(where._terms) == 1 else mask or recording.graph.true
                recording.may_warn.update(recording.graph.where(computed, term, recording.graph.zero) for term in terms)
            return self._new(terms, result, mask)._decided()
        except NotRecorded as error:
            recording.refuse(str(error))
            return self._unknown(result)

    def _assign(self, value: Any, where: Any) -> None:
        """Take the terms of ``value`` where a mask is true. The caller changes the real array."""
        try:
            terms_by_operand = [self._terms_of(each, self._real) for each in (where, value, self)]
            self._check_state()
            if self._is_shared:
                raise NotRecorded("a change to an array that has a view")
            if not np.can_cast(np.result_type(real(value)), self._real.dtype):
                raise NotRecorded("an assignment that cuts a number")
            self._terms = [self._recording.graph.where(*column_terms) for column_terms in zip(*terms_by_operand)]
        except NotRecorded as error:
            self._recording.refuse(str(error))

    def _check_state(self) -> None:
        """Raise NotRecorded if no further operation can be recorded."""
        recording = self._recording
        if recording.refusal or recording.is_over:
            raise NotRecorded(recording.refusal)
        if len(recording.graph.terms) > TERMS_MAX:
            raise NotRecorded(f"more than {TERMS_MAX:,} operations")

    def _may_warn(self) -> bool:
        """Return whether an operation's warnings must be watched now. Give up the formula if numpy would do anything else about them."""
        actions = np.geterr()
        is_own_call = self._recording.is_isolated and np.geterrcall() == self._recording.note_warning and actions["under"] == "ignore"
        harmless = "call" if is_own_call else "ignore"
        if not {"ignore", harmless}.issuperset(actions.values()):
            self._recording.refuse("np.errstate")
        return self._recording.watches_warnings and "call" in actions.values()

    def _common_mask(self, operands: Sequence[Any], result: Any) -> Term | None:
        """Return the mask through which all arrays among some operands were taken."""
        arrays = [each for each in operands if ndim_of(real(each))]
        if any(is_symbol(each) and each._real.ndim < ndim_of(result) for each in arrays):
            self._recording.note_comparison("a matrix with a column for each of them")
        masks = {each._mask if is_symbol(each) else None for each in arrays}
        if len(masks) > 1:
            raise NotRecorded("arrays with different masks")
        return masks.pop() if masks else None

    def _terms_of(self, operand: Any, result: Any) -> Sequence[Term]:
        """Return an operand's term for each column of a result."""
        ndim = ndim_of(result)
        if is_symbol(operand) and operand._recording is self._recording:
            terms = operand._terms
        else:
            terms = [constant_of(self._recording, real(operand), ndim)]
        width = result.shape[1] if ndim == 2 else 1
        if ndim > 2 or len(terms) not in (1, width):
            raise NotRecorded("a matrix")
        return terms if len(terms) == width else [terms[0]] * width


def constant_of(recording: Recording, value: Any, ndim: int) -> Term:
    """Return the term of a number, or of an array of equal ones such as ``np.zeros(len(nodes))``. Raises NotRecorded.

    The value is an operand of a result with ``ndim`` dimensions.
    """
    if type(value) is float:
        return recording.graph.constant(value)
    is_plain = isinstance(value, PLAIN_TYPES) and not hasattr(value, "mask")  # a masked array is not
    items = np.asarray(value if is_plain else None)  # None is refused below, by its type
    if items.ndim and recording.may_read_written_array():
        raise NotRecorded("a plain array after a write to one (use np.zeros_like)")
    if items.ndim == ndim and shows_positions(recording, items):
        recording.note_comparison("their positions")
    if items.dtype.kind not in "biuf" or items.dtype.itemsize > 8 or not items.size:
        raise NotRecorded(f"an operand of the type {type(value).__name__}")
    first = items.flat[0].item()
    if items.ndim and not _all_equal(items, first):
        raise NotRecorded("an array that does not come from the arguments")
    if items.ndim and len(items) != 1 and (recording.is_isolated or len(items) != recording.node_count):
        raise NotRecorded("an array of another length")
    if isinstance(first, int) and float(first) != first:
        raise NotRecorded("an integer that no float can hold")
    return recording.graph.constant(first)


def _all_equal(items: Any, number: float) -> bool:
    """Return whether all items equal a number, also in the sign of a zero."""
    return bool((items == number).all() and (np.signbit(items) == np.signbit(number)).all())
