"""Evaluate CEL comprehensions (``all``, ``exists``, ``filter``, ``map`` and others), with cel-go's runtime costs.

A compiled expression is a closure that takes a scope, a dict of variables whose entry ``scope[""]`` is the cost counter. A loop with one
variable iterates over list items or map keys. A loop with two iterates over (index, item) or (key, value) pairs.

Upstream: cel-go parser/macro.go, ext/comprehensions.go.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from kubesim.api.cel.charges import CALL_COST_MAX, LIST_BASE, Cancelled
from kubesim.api.cel.errors import CelError
from kubesim.api.cel.values import NONE, Optional

Scope = dict[str, Any]
Closure = Callable[[Scope], Any]
Evaluate = Callable[[Closure, Any], Any]  # binds the loop variables to one element, then evaluates a closure
CostCounter = list[int]  # one item: the cost so far
APPEND_COST = LIST_BASE + 2  # the cost of ``accumulator + [item]``


def comprehension(macro: str, operand: Closure, variables: Sequence[str], bodies: Sequence[Closure]) -> Closure:
    """Build the closure of a loop over the value of ``operand``. ``bodies`` are the expressions that use the loop variables."""
    if macro in ("optMap", "optFlatMap"):
        return _optional_macro(operand, variables[0], bodies[0], macro == "optMap")
    run_macro = _MACROS[macro]
    first_variable, last_variable = variables[0], variables[-1]
    has_one_variable = len(variables) == 1

    def comprehend(scope: Scope) -> Any:
        cost_counter = scope[""]
        values = operand(scope)
        loop_scope = dict(scope)

        def with_one_variable(body: Closure, item: Any) -> Any:
            if cost_counter[0] > CALL_COST_MAX:
                raise Cancelled
            loop_scope[first_variable] = item
            return body(loop_scope)

        def with_two_variables(body: Closure, pair: tuple[Any, Any]) -> Any:
            loop_scope[last_variable] = pair[1]
            return with_one_variable(body, pair[0])

        cost_counter[0] += 1  # for the result
        evaluate: Evaluate = with_one_variable if has_one_variable else with_two_variables
        return run_macro(_loop_elements(values, has_one_variable), evaluate, bodies, cost_counter)

    return comprehend


def _loop_elements(values: Any, has_one_variable: bool) -> Sequence[Any]:
    if isinstance(values, list):
        return values if has_one_variable else list(enumerate(values))
    if isinstance(values, Mapping):
        return list(values) if has_one_variable else list(values.items())
    raise CelError("no such overload")


def _quantifier(short_circuit_value: bool) -> Callable[..., bool]:
    """Build ``exists`` (``short_circuit_value`` is True) or ``all`` (False). The loop ends at the first such result."""
    # cel-go evaluates the loop condition @not_strictly_false(accumulator), negated for ``exists``, before every iteration.
    condition_cost = 3 if short_circuit_value else 2

    def run(elements: Sequence[Any], evaluate: Evaluate, bodies: Sequence[Closure], cost_counter: CostCounter) -> bool:
        error: CelError | None = None
        for iteration, element in enumerate(elements, 1):
            cost_counter[0] += condition_cost + 1  # the loop step reads the accumulator, which costs 1
            try:
                value = evaluate(bodies[0], element)
                if value is short_circuit_value:
                    cost_counter[0] += condition_cost if iteration < len(elements) else 0
                    return short_circuit_value
                if not isinstance(value, bool):
                    raise CelError("no such overload")
            except CelError as found:
                error = error or found
        if error is not None:
            raise error
        return not short_circuit_value

    return run


def _matching(elements: Sequence[Any], evaluate: Evaluate, test: Closure) -> list[Any]:
    """Return the elements for which the predicate ``test`` is true."""
    found = []
    for element in elements:
        value = evaluate(test, element)
        if not isinstance(value, bool):
            raise CelError("no such overload")
        if value:
            found.append(element)
    return found


def _exists_one(elements: Sequence[Any], evaluate: Evaluate, bodies: Sequence[Closure], cost_counter: CostCounter) -> bool:
    count = len(_matching(elements, evaluate, bodies[0]))
    cost_counter[0] += 2 * count + 1  # cel-go evaluates ``accumulator + 1`` for each match, and ``accumulator == 1`` at the end
    return count == 1


def _filter(elements: Sequence[Any], evaluate: Evaluate, bodies: Sequence[Closure], cost_counter: CostCounter) -> list[Any]:
    found = _matching(elements, evaluate, bodies[0])
    cost_counter[0] += (APPEND_COST + 1) * len(found)  # reading the loop variable to append it costs 1
    return found


def _transform(elements: Sequence[Any], evaluate: Evaluate, bodies: Sequence[Closure], cost_counter: CostCounter) -> list[Any]:
    """Evaluate ``map(x, transform)``, ``map(x, test, transform)`` or ``transformList``."""
    matching = _matching(elements, evaluate, bodies[0]) if len(bodies) == 2 else elements
    cost_counter[0] += APPEND_COST * len(matching)
    return [evaluate(bodies[-1], element) for element in matching]


def _transform_map(elements: Sequence[Any], evaluate: Evaluate, bodies: Sequence[Closure], cost_counter: CostCounter) -> dict[Any, Any]:
    """Evaluate ``transformMap``, which keeps each key and transforms its value. The elements are (key, value) pairs."""
    matching = _matching(elements, evaluate, bodies[0]) if len(bodies) == 2 else elements
    cost_counter[0] += 3 * len(matching)  # the cost of inserting each key and value
    return {element[0]: evaluate(bodies[-1], element) for element in matching}


def _transform_entries(elements: Sequence[Any], evaluate: Evaluate, bodies: Sequence[Closure], cost_counter: CostCounter) -> dict[Any, Any]:
    found: dict[Any, Any] = {}
    for element in _matching(elements, evaluate, bodies[0]) if len(bodies) == 2 else elements:
        entries = evaluate(bodies[-1], element)
        cost_counter[0] += 2  # the cost of inserting the entries
        if not isinstance(entries, Mapping):
            raise CelError("no such overload")
        duplicate_keys = entries.keys() & found.keys()
        if duplicate_keys:
            raise CelError(f"insert failed: key {next(iter(duplicate_keys))} already exists")
        found |= entries
    return found


_MACROS: dict[str, Callable[..., Any]] = {
    "all": _quantifier(short_circuit_value=False),
    "exists": _quantifier(short_circuit_value=True),
    "exists_one": _exists_one,
    "existsOne": _exists_one,
    "filter": _filter,
    "map": _transform,
    "transformList": _transform,
    "transformMap": _transform_map,
    "transformMapEntry": _transform_entries,
}


def _optional_macro(operand: Closure, name: str, body: Closure, wraps_result: bool) -> Closure:
    """Build ``optMap`` (``wraps_result`` is True) or ``optFlatMap``.

    The cost of the operand ``x`` is counted twice, because cel-go expands ``optMap`` to
    ``x.hasValue() ? optional.of(cel.bind(name, x.value(), expression)) : optional.none()``.
    """

    def apply(scope: Scope) -> Any:
        cost_counter = scope[""]
        cost_before = cost_counter[0]
        optional = operand(scope)
        if not isinstance(optional, Optional):
            raise CelError("no such overload")
        cost_counter[0] += 1
        if not optional.values:  # a tuple with the value, or empty for ``optional.none()``
            cost_counter[0] += 1
            return NONE
        value_cost = cost_counter[0] - cost_before  # ``x.value()`` costs as much as ``x.hasValue()`` did
        wrapping_cost = 1 if wraps_result else 0  # for ``optional.of``
        cost_counter[0] += value_cost + wrapping_cost
        value = body({**scope, name: optional.values[0]})
        return Optional((value,)) if wraps_result else value

    return apply
