"""Call the copy of a ``ScalarPlugin``'s ``filter_node`` or ``score_node`` for one node, which records one *path* through its branches.

``node.free``, ``node.allocatable`` and ``pod_requests`` give symbols of Python's integers. Any other use of the Pod or the node is a
refusal: the path gets no formula. Each branch on a symbol adds to the *path condition*, which is true for the nodes that take this
path. isolation.py describes the copy.
"""

import dis
import math
import operator
from collections.abc import Callable, Mapping, Sequence
from functools import partial, reduce
from itertools import pairwise
from types import BuiltinFunctionType, CodeType, FunctionType
from typing import Any

import numpy as np

from kubesim._core.formula.guards import IN_TYPE, ITEMS
from kubesim.api.resources import pod_requests
from kubesim.interruptions import raise_if_interruption
from kubesim.scheduler.framework.contract import Rejection
from kubesim.scheduler.framework.formulas.isolation import Isolation, Proxy, parts_of
from kubesim.scheduler.framework.formulas.operations import ON_INTEGERS
from kubesim.scheduler.framework.formulas.recording import NotRecorded, Recording, place_of
from kubesim.scheduler.framework.formulas.symbols import ARITHMETIC, COMPARING, Symbol
from kubesim.scheduler.framework.formulas.terms import Term
from kubesim.scheduler.framework.formulas.values import constant_of, real

NUMBERS = (int, float, bool, np.float64, np.int64, np.bool_)
# In its other operations, numpy may round a single number differently from an array.
EXACT_OPERATIONS = ON_INTEGERS | {*COMPARING.values(), *ARITHMETIC.values(), "astype", "positive", "square"} - {"power"}
EXPONENTS = range(1, 5)  # these powers of an integer are recorded as products
SHIFTS = range(53)  # ``>>`` by these is recorded as a floor division


class NodeSymbol(Symbol):
    """A single number, which may differ by node."""

    __slots__ = ()

    def _apply(self, name: str, function: Callable[..., Any], *operands: Any, where: Any = True) -> Any:
        kinds = [type(real(each)) for each in operands]
        if name not in EXACT_OPERATIONS and name != "pow":
            self._recording.stop(f"np.{name} of a single number")
        if not all(any(kind is each for each in NUMBERS) for kind in kinds):
            self._recording.stop("an operand that is no plain number")
        if name == "right_shift" and kinds[0] is int and type(operands[1]) is int and operands[1] in SHIFTS:
            return self // 2 ** operands[1]
        if name != "pow":
            return super()._apply(name, function, *operands, where=where)
        if kinds == [int, int] and type(operands[1]) is int and operands[1] in EXPONENTS:
            return reduce(operator.mul, [self] * operands[1])
        if float not in kinds:  # the exponent's sign decides the type
            self._recording.stop("this power of integers")
        return self._call_for_each_node(pow, *operands)

    def _call_for_each_node(self, function: Callable[..., Any], *operands: Any) -> Any:
        """Return the result of a built-in function of one or two floats. The formula calls it too, as numpy may round otherwise."""
        recording = self._recording
        self._check_state()
        terms = [self._terms_of(each, 0.0)[0] for each in operands]
        is_plain = len(terms) <= 2 and all(type(real(each)) in (int, float) for each in operands)
        result = function(*real(operands)) if is_plain else None
        if type(result) is not float or any(term.has_unsure_zero for term in terms):
            recording.stop(f"this use of {getattr(function, 'func', function).__name__}")
        term = recording.graph("sqrt", *terms) if function is math.sqrt else recording.graph("call", *terms, detail=function)
        recording.require_finite(term)  # a plain call may raise where the formula has inf or NaN
        return self._new([term], result)

    def _whole(self, operation: str, function: Callable[[Any], int]) -> Any:
        """Return the integer that a function, such as ``math.floor``, makes of this number. numpy has it as ``operation``."""
        rounded = self._new([self._recording.graph(operation, self._terms[0])], float(function(self._real)))
        return rounded._apply("astype", int, rounded)

    def __floor__(self) -> Any:
        return self._whole("floor", math.floor)

    def __ceil__(self) -> Any:
        return self._whole("ceil", math.ceil)

    def __trunc__(self) -> Any:
        return self._whole("trunc", math.trunc)

    def __round__(self, ndigits: Any = None) -> Any:
        if type(ndigits) is int:
            return self._call_for_each_node(partial(round, ndigits=ndigits), self)
        return self._whole("rint", round) if ndigits is None else self._escape("round()")


class MappingProxy(Proxy):
    """Stands for the Pod or its spec."""

    __slots__ = ()

    def __getitem__(self, key: Any) -> Any:
        isolation, _, _ = parts_of(self)
        return isolation.item(self, key)


Mapping.register(MappingProxy)  # so that ``match`` asks for its length


class NodeIsolation(Isolation):
    """One call of a method's copy, for a Pod with these ``requests`` and for one ``NodeView``."""

    def __init__(self, recording: Recording, requests: Mapping[str, int], node: Any) -> None:
        super().__init__(recording)
        self.conversions[id(int)] = _as_int
        self._node = node
        self._pod = self.new_proxy(None, "the Pod", MappingProxy)
        self._spec = self.new_proxy(None, "the Pod's spec", MappingProxy)
        self._amounts = requests
        self._requests: dict[str, NodeSymbol] | None = None
        self.arguments = (self._pod, self.new_proxy(node, "node"))

    def call(self, function: Any, arguments: Sequence[Any]) -> Any:
        """Return what the copy of a method returns. Raises NotRecorded, also for an error of the method."""
        try:
            return super().call(function, arguments)
        except Exception as error:
            raise_if_interruption(error)
            cause = str(error) if isinstance(error, NotRecorded) else f"an exception for some node ({type(error).__name__})"
            self.recording.refusal = self.recording.refusal or cause + place_of(error)
            self.refuse(self.recording.refusal)

    def term_of(self, answer: Any) -> Term:
        """Return the term of what the method has returned. It is NaN for the nodes on other paths, and so replaces the path condition."""
        recording = self.recording
        graph = recording.graph
        if type(answer) is NodeSymbol:
            term = answer._terms[0]
        else:
            self._check_constant(answer)
            recording.has_constant_answer = True
            term = graph.zero
        term = graph.where(recording.path_condition, term, graph.constant(math.nan))
        recording.path_condition = graph.true
        return term

    def _check_constant(self, answer: Any) -> None:
        value = parts_of(answer)[1] if type(answer) is Proxy else answer
        if any(type(value) is kind for kind in NUMBERS):
            constant_of(self.recording, value, ndim=0)  # raises unless a float can hold it
        elif value is not None and type(value) is not str and type(value) is not Rejection:
            self.refuse(f"an answer of the type {type(value).__name__}")

    def item(self, owner: MappingProxy, key: Any) -> Any:
        """Serve ``pod["spec"]``."""
        if owner is not self._pod or type(key) is not str or key != "spec":
            self.refuse(f"the Pod's {key}" if type(key) is str else "this use of the Pod")
        return self._spec

    def attribute(self, owner: Any, name: str, label: str) -> Any:
        """Return the copy of an attribute. The node has only its two methods for amounts, and the Pod none."""
        if owner is None:
            self.refuse(f"this use of {label.rpartition('.')[0]}")
        if owner is not self._node:
            return super().attribute(owner, name, label)
        if name not in owner._AMOUNT_METHODS or self.assume(IN_TYPE, owner, name) is not owner._AMOUNT_METHODS[name]:
            self.refuse(label)
        return partial(self._amount, name)

    def _amount(self, kind: str, resource: Any) -> NodeSymbol:
        if type(resource) is not str:
            self.refuse("a resource that is no plain string")
        return self._integer("field", (kind, resource), getattr(self._node, kind)(resource))

    def _pod_requests(self, spec: Any) -> dict[str, NodeSymbol]:
        if spec is not self._spec:
            self.refuse("pod_requests of another spec")
        if self._requests is None:
            self._requests = {name: self._integer("request", name, amount) for name, amount in self._amounts.items()}
            self._unchanged.assume(ITEMS, self._requests)
        return self._requests

    def _integer(self, name: str, detail: Any, amount: int) -> NodeSymbol:
        term = self.recording.graph(name, detail=detail)
        self.recording.doubt_unless_exact(term)
        return NodeSymbol(self.recording, [term], amount)

    def _rejection(self, code: Any, reasons: Any) -> Any:
        if type(reasons) is not tuple or any(type(each) is not str for each in (code, *reasons)):
            self.refuse("a Rejection that has more than strings")
        return self.new_proxy(Rejection(code, reasons), "a Rejection")

    def callable_of(self, value: Any, label: str) -> Callable[..., Any]:
        """Return the copy of something that is called, or the stand-in for ``pod_requests`` or ``Rejection``."""
        if value is pod_requests:
            return self._pod_requests
        return self._rejection if value is Rejection else super().callable_of(value, label)

    def _new_copy(self, value: Any, label: str) -> Any:
        if value is min or value is max:
            return partial(_extreme, value)
        is_math = type(value) is BuiltinFunctionType and value.__module__ == "math"
        if is_math and value.__name__ not in ("floor", "ceil", "trunc", "sumprod"):  # a symbol has methods for the first three
            return partial(_math, value)
        return super()._new_copy(value, label)

    def _function(self, function: FunctionType, label: str) -> FunctionType:
        if _may_compare_integers_by_identity(function.__code__):
            self.refuse(f"`is` in {function.__code__.co_name}")
        return super()._function(function, label)


def _as_int(*arguments: Any, **options: Any) -> Any:
    """Stand in for a call of ``int``. A symbol's own ``__int__`` must return a real one."""
    if len(arguments) == 1 and not options and type(arguments[0]) is NodeSymbol:
        return arguments[0]._apply("astype", int, arguments[0])
    return int(*arguments, **options)


def _math(original: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
    """Stand in for a function of ``math``."""
    symbol = next((each for each in arguments if type(each) is NodeSymbol), None)
    return original(*arguments, **options) if symbol is None or options else symbol._call_for_each_node(original, *arguments)


def _extreme(original: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
    """Stand in for ``min`` or ``max``. Numbers of one type need no branch, since the type of the result is known."""
    if options or not arguments:
        return original(*arguments, **options)
    return reduce(partial(_better, original), arguments if len(arguments) > 1 else list(arguments[0]))


def _better(original: Callable[..., Any], best: Any, other: Any) -> Any:
    """Return the ``min`` or ``max`` of two values. As in Python, the first wins a tie."""
    symbol = best if type(best) is NodeSymbol else other
    if type(symbol) is not NodeSymbol or type(real(best)) is not type(real(other)):
        return original(best, other)
    graph = symbol._recording.graph
    symbol._check_state()
    best_term, other_term = (symbol._terms_of(each, 0.0)[0] for each in (best, other))
    is_better = graph("less", other_term, best_term) if original is min else graph("less", best_term, other_term)
    return symbol._new([graph.where(is_better, other_term, best_term)], original(real(best), real(other)))


def _may_compare_integers_by_identity(code: CodeType) -> bool:
    """Return whether some code has an ``is`` like that of ``free is 0``, which holds for a small integer but never for its symbol."""
    for before, instruction in pairwise(dis.get_instructions(code)):
        is_other_constant = before.opname in ("LOAD_CONST", "LOAD_COMMON_CONSTANT") and type(before.argval) is not int
        if instruction.opname == "IS_OP" and not is_other_constant:
            return True
    return any(_may_compare_integers_by_identity(each) for each in code.co_consts if type(each) is CodeType)
