"""CEL comprehensions (``all``, ``exists``, ``filter``, ``map`` and others), with cel-go's runtime costs.

A loop iterates over ``steps``: list items or map keys with one variable, pairs with two.

Upstream: cel-go parser/macro.go, ext/comprehensions.go.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from kubesim.api.cel.charges import CALL_COST_MAX, LIST_BASE, Cancelled
from kubesim.api.cel.errors import CelError
from kubesim.api.cel.values import NONE, Optional

Scope = dict[str, Any]
Closure = Callable[[Scope], Any]
Each = Callable[[Closure, Any], Any]  # evaluates with the variables of a step
Spent = list[int]
APPEND = LIST_BASE + 2  # accumulator + [item]


def comprehension(macro: str, get: Closure, variables: Sequence[str], inner: Sequence[Closure]) -> Closure:
    """Build the closure of a loop over the result of ``get``. ``inner`` are the expressions that use the loop variables."""
    if macro in ("optMap", "optFlatMap"):
        return _on_optional(get, variables[0], inner[0], macro == "optMap")
    run, first, last = _MACROS[macro], variables[0], variables[-1]
    is_single = len(variables) == 1

    def comprehend(scope: Scope) -> Any:
        spent, values = scope[""], get(scope)
        mine = dict(scope)

        def one(which: Closure, item: Any) -> Any:
            if spent[0] > CALL_COST_MAX:
                raise Cancelled
            mine[first] = item
            return which(mine)

        def two(which: Closure, pair: tuple[Any, Any]) -> Any:
            mine[last] = pair[1]
            return one(which, pair[0])

        spent[0] += 1  # for the result
        return run(_steps(values, is_single), one if is_single else two, inner, spent)

    return comprehend


def _steps(values: Any, is_single: bool) -> Sequence[Any]:
    if isinstance(values, list):
        return values if is_single else list(enumerate(values))
    if isinstance(values, Mapping):
        return list(values) if is_single else list(values.items())
    raise CelError("no such overload")


def _decide(decides: bool) -> Callable[..., bool]:
    go_on = 3 if decides else 2  # @not_strictly_false(accumulator), negated for ``exists``; evaluated before every step

    def run(steps: Sequence[Any], each: Each, inner: Sequence[Closure], spent: Spent) -> bool:
        error: CelError | None = None
        for place, step in enumerate(steps, 1):
            spent[0] += go_on + 1
            try:
                value = each(inner[0], step)
                if value is decides:
                    spent[0] += go_on if place < len(steps) else 0
                    return decides
                if not isinstance(value, bool):
                    raise CelError("no such overload")
            except CelError as found:
                error = error or found
        if error is not None:
            raise error
        return not decides

    return run


def _chosen(steps: Sequence[Any], each: Each, test: Closure) -> list[Any]:
    found = []
    for step in steps:
        value = each(test, step)
        if not isinstance(value, bool):
            raise CelError("no such overload")
        if value:
            found.append(step)
    return found


def _exists_one(steps: Sequence[Any], each: Each, inner: Sequence[Closure], spent: Spent) -> bool:
    count = len(_chosen(steps, each, inner[0]))
    spent[0] += 2 * count + 1  # accumulator + 1; accumulator == 1
    return count == 1


def _filter(steps: Sequence[Any], each: Each, inner: Sequence[Closure], spent: Spent) -> list[Any]:
    found = _chosen(steps, each, inner[0])
    spent[0] += (APPEND + 1) * len(found)
    return found


def _transform(steps: Sequence[Any], each: Each, inner: Sequence[Closure], spent: Spent) -> list[Any]:
    """``map(x, transform)``, ``map(x, test, transform)`` and transformList."""
    chosen = _chosen(steps, each, inner[0]) if len(inner) == 2 else steps
    spent[0] += APPEND * len(chosen)
    return [each(inner[-1], step) for step in chosen]


def _transform_map(steps: Sequence[Any], each: Each, inner: Sequence[Closure], spent: Spent) -> dict[Any, Any]:
    chosen = _chosen(steps, each, inner[0]) if len(inner) == 2 else steps
    spent[0] += 3 * len(chosen)
    return {step[0]: each(inner[-1], step) for step in chosen}


def _transform_entries(steps: Sequence[Any], each: Each, inner: Sequence[Closure], spent: Spent) -> dict[Any, Any]:
    found: dict[Any, Any] = {}
    for step in _chosen(steps, each, inner[0]) if len(inner) == 2 else steps:
        entries = each(inner[-1], step)
        spent[0] += 2
        if not isinstance(entries, Mapping):
            raise CelError("no such overload")
        for key in entries.keys() & found.keys():
            raise CelError(f"insert failed: key {key} already exists")
        found |= entries
    return found


_MACROS: dict[str, Callable[..., Any]] = {
    "all": _decide(False),
    "exists": _decide(True),
    "exists_one": _exists_one,
    "existsOne": _exists_one,
    "filter": _filter,
    "map": _transform,
    "transformList": _transform,
    "transformMap": _transform_map,
    "transformMapEntry": _transform_entries,
}


def _on_optional(get: Closure, name: str, run: Closure, wraps: bool) -> Closure:
    """``of.hasValue() ? optional.of(cel.bind(name, of.value(), expression)) : optional.none()``; ``of`` is charged twice."""

    def apply(scope: Scope) -> Any:
        spent = scope[""]
        before = spent[0]
        found = get(scope)
        if not isinstance(found, Optional):
            raise CelError("no such overload")
        spent[0] += 1
        if not found.values:
            spent[0] += 1
            return NONE
        spent[0] += spent[0] - before + wraps
        value = run({**scope, name: found.values[0]})
        return Optional((value,)) if wraps else value

    return apply
