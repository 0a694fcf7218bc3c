"""Compiles and evaluates the CEL expressions of admission policies and match conditions, within a cost budget.

A policy's ``variables`` are evaluated at their first use, and charged to the budget of the expression that uses them.

Upstream: apiserver/pkg/admission/plugin/cel (activation.go, condition.go, composition.go) and webhook/matchconditions/matcher.go.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from kubesim.api import cel
from kubesim.api.cel.authorizer import Authorizer
from kubesim.api.cel.charges import CONDITIONS_COST_MAX, Budget, OutOfBudget
from kubesim.types import Object

# The CEL variables that an expression may use by default.
NAMES = ("object", "oldObject", "request", "params", "namespaceObject", "authorizer", "variables")
COMPILATION_FAILED = "compilation error: compilation failed"


class Expression(NamedTuple):
    """A compiled expression and its ``source`` text. If it failed to compile, ``program`` is None and ``compile_error`` says why."""

    source: str
    program: cel.Program | None
    compile_error: str = ""

    def evaluate(self, bindings: Mapping[str, Any], budget: Budget) -> Any:
        """Return the value. Raises CelError with upstream's message, or OutOfBudget."""
        if self.program is None:
            raise cel.CelError(self.compile_error)
        try:
            return self.program.evaluate(bindings, budget)
        except cel.CelError as error:
            raise cel.CelError(f"expression '{self.source}' resulted in error: {error}") from None


def expression(source: str, names: Sequence[str] = NAMES) -> Expression:
    """Compile an expression. A compilation error is raised only when it is evaluated."""
    try:
        return Expression(source, cel.compile_expression(source, names))
    except cel.CompileError as error:
        return Expression(source, None, f"{COMPILATION_FAILED}: {error}")


class Variables(Mapping[str, Any]):
    """The ``spec.variables`` of a policy, by name. Each is evaluated on first access, and its value or error is cached."""

    def __init__(self, expressions: Mapping[str, Expression], bindings: Object, budget: Budget) -> None:
        self._expressions = expressions
        self._bindings = bindings
        self._budget = budget
        self._values: dict[str, Any] = {}

    def __getitem__(self, name: str) -> Any:
        if name not in self._values:
            variable = self._expressions[name]
            try:
                if variable.program is None:
                    raise cel.CelError(variable.compile_error)
                self._values[name] = variable.program.evaluate(self._bindings, self._budget)
            except cel.CelError as error:
                self._values[name] = cel.CelError(f'composited variable "{name}" fails to evaluate: {error}')
        value = self._values[name]
        if isinstance(value, cel.CelError):
            raise value
        return value

    def __contains__(self, name: object) -> bool:
        return name in self._expressions

    def __iter__(self) -> Iterator[str]:
        return iter(self._expressions)

    def __len__(self) -> int:
        return len(self._expressions)


def bindings_of(
    obj: Object | None,
    old: Object | None,
    request: Object,
    *,
    params: Object | None = None,
    namespace: Object | None = None,
    authorizer: Authorizer | None = None,
    variables: Mapping[str, Expression] | None = None,
) -> Object:
    """The CEL variables of one invocation. ``variables`` still holds expressions; ``with_variables`` makes them evaluable."""
    return {
        "object": obj, "oldObject": old, "request": request, "params": params, "namespaceObject": namespace, "authorizer": authorizer,
        "variables": variables or {},
    }  # fmt: skip


def with_variables(bindings: Mapping[str, Any], budget: Budget | None = None) -> tuple[Object, Budget]:
    """Return a copy of ``bindings`` in which ``variables`` are evaluated lazily, and the cost budget that they are charged to.

    A new budget is created if none is given.
    """
    budget = budget or Budget()
    activation = dict(bindings)
    activation["variables"] = Variables(bindings["variables"], activation, budget)
    return activation, budget


class MatchResult(NamedTuple):
    """The result of match conditions: whether all are true, or the error that prevents a decision."""

    matches: bool
    error: str = ""


def match_conditions(conditions: Sequence[Expression], bindings: Mapping[str, Any], ignores_errors: bool) -> MatchResult:
    """Evaluate match conditions. One that is false means no match, even if others fail with errors."""
    errors: list[str] = []
    is_false = False
    budget = Budget(CONDITIONS_COST_MAX)
    for condition in conditions:
        try:
            is_false |= condition.evaluate(bindings, budget) is False
        except cel.CelError as error:
            errors.append(str(error))
        except OutOfBudget as error:
            return MatchResult(False, "" if ignores_errors else str(error))
    if is_false:
        return MatchResult(False)
    if not errors:
        return MatchResult(True)
    if ignores_errors:
        return MatchResult(False)
    return MatchResult(False, errors[0] if len(errors) == 1 else f"[{', '.join(errors)}]")
