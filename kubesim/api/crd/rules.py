"""CEL validation rules (``x-kubernetes-validations``): compiled once per schema, evaluated on every otherwise valid object.

A transition rule references ``oldSelf``. It runs only if there is an old value, or with ``optionalOldSelf``. Unchanged values are not
revalidated (ratcheting). If a rule exceeds its cost limit or the shared budget runs out, the object is rejected and the remaining rules are
skipped. ``rule_checks`` validates the rules themselves.

Upstream: apiextensions-apiserver/pkg/apiserver/schema/cel (compilation.go, validation.go).
"""

from collections.abc import Iterator
from typing import Any, NamedTuple

from kubesim.api import cel, errors, field
from kubesim.api.cel.charges import CANCELLED, Budget, OutOfBudget
from kubesim.api.cel.values import NONE, Optional
from kubesim.api.crd.declared import Convert, converter
from kubesim.api.crd.values import NO_PATH
from kubesim.api.errors import FieldError
from kubesim.types import Object

ROOT_METADATA = ("name", "generateName")
MESSAGE_BYTES_MAX = 5 * 1024


class Rule(NamedTuple):
    """A compiled rule. ``is_transition`` means that it references ``oldSelf``."""

    given: Object
    program: cel.Program
    is_transition: bool
    message: cel.Program | None

    @property
    def takes_none(self) -> bool:
        """Whether the rule also runs when there is no old value."""
        return self.given.get("optionalOldSelf") is True


class Rules(NamedTuple):
    """The rules of a schema node and its children. A child without rules is None."""

    own: tuple[Rule, ...]
    type: str
    properties: dict[str, "Rules"]
    values: "Rules | None"  # of a map or a list
    list_keys: tuple[str, ...]
    convert: Convert | None = None  # converts JSON values to CEL types; set only if this node has rules


def compile_rules(given: Object) -> Rules | None:
    """Compile every rule of a schema; None when it has none. Raises CompileError."""
    own = tuple(_compiled(each) for each in given.get("x-kubernetes-validations") or ())
    properties = {key: rules for key, each in (given.get("properties") or {}).items() if (rules := compile_rules(each)) is not None}
    inner = next((each for each in (given.get("items"), given.get("additionalProperties")) if isinstance(each, dict)), None)
    values = compile_rules(inner) if inner is not None else None
    if not own and not properties and values is None:
        return None
    keys = tuple(given.get("x-kubernetes-list-map-keys") or ())
    return Rules(own, given.get("type", ""), properties, values, keys, converter(given) if own else None)


def _compiled(given: Object) -> Rule:
    message = cel.compile_expression(given["messageExpression"], ("self", "oldSelf")) if given.get("messageExpression") else None
    try:
        return Rule(given, cel.compile_expression(given["rule"], ("self",)), False, message)
    except cel.CompileError:
        return Rule(given, cel.compile_expression(given["rule"], ("self", "oldSelf")), True, message)


class _NoMore(Exception):
    """An error that stops the evaluation of all remaining rules."""

    def __init__(self, error: FieldError) -> None:
        super().__init__(error)
        self.error = error


def rule_errors(rules: Rules, value: Any, old: Any = None) -> Iterator[FieldError]:
    """The rules that an object breaks. ``old`` is the object before, None for a new one. O(value · rules), within upstream's budget."""
    try:
        yield from _errors(rules, value, old, "", Budget(), True)
    except _NoMore as last:
        yield last.error


def _errors(rules: Rules, value: Any, old: Any, path: str, budget: Budget, is_root: bool = False) -> Iterator[FieldError]:
    shown, shown_old = (_root_view(value), _root_view(old)) if is_root else (value, old)
    if rules.convert is not None:
        shown, shown_old = rules.convert(shown), rules.convert(shown_old) if shown_old is not None else None
    is_same = old is not None and value == old
    for rule in rules.own:
        if (rule.is_transition and old is None and not rule.takes_none) or (is_same and not rule.is_transition):
            continue
        former = (NONE if old is None else Optional((shown_old,))) if rule.takes_none else shown_old
        bindings = {"self": shown, "oldSelf": former} if rule.is_transition or rule.message is not None else {"self": shown}
        try:
            holds = rule.program.evaluate(bindings, budget)
        except OutOfBudget as error:
            raise _NoMore(field.invalid(path or NO_PATH, rules.type, str(error))) from None
        except cel.CelError as error:
            yield _failure(rules, rule, path, str(error))
            continue
        if holds is not True:
            yield _error(rules, rule, path, _message(rules, rule, path, bindings, budget))
    if isinstance(value, dict):
        for key, item in value.items():
            inner = rules.properties.get(key, rules.values)
            if inner is not None:
                before = old.get(key) if isinstance(old, dict) else None
                at = f"{path}[{key}]" if key not in rules.properties else f"{path}.{key}" if path else key
                yield from _errors(inner, item, before, at, budget)
    elif isinstance(value, list) and rules.values is not None:
        for index, item in enumerate(value):
            yield from _errors(rules.values, item, _counterpart(rules, item, old), f"{path}[{index}]", budget)


def _failure(rules: Rules, rule: Rule, path: str, error: str) -> FieldError:
    """The field error for a rule that failed to evaluate. Raises _NoMore if it exceeded a cost limit."""
    shown = (rule.given.get("message") or rule.given["rule"]).strip()
    if error == CANCELLED:
        why = f"'{error}': no further validation rules will be run due to call cost exceeds limit for rule: {shown}"
        raise _NoMore(field.invalid(path or NO_PATH, rules.type, why))
    if error.startswith("no such overload"):
        why = f"'{error}': call arguments did not match a supported operator, function or macro signature for rule: {shown}"
    else:
        why = f"{error} evaluating rule: {shown}"
    return field.invalid(path or NO_PATH, rules.type, why)


def _root_view(obj: Any) -> Any:
    """The object as rules see it, with its metadata reduced to the name."""
    if not isinstance(obj, dict) or "metadata" not in obj:
        return obj
    return {**obj, "metadata": {key: obj["metadata"][key] for key in ROOT_METADATA if key in obj["metadata"]}}


def _counterpart(rules: Rules, item: Any, old: Any) -> Any:
    """The old item with the same list-map keys. Items of other list types cannot be correlated."""
    if not rules.list_keys or not isinstance(old, list) or not isinstance(item, dict):
        return None
    identity = [item.get(key) for key in rules.list_keys]
    return next((each for each in old if isinstance(each, dict) and [each.get(key) for key in rules.list_keys] == identity), None)


def _message(rules: Rules, rule: Rule, path: str, bindings: Object, budget: Budget) -> str:
    """The message for a failed rule. Raises _NoMore if its ``messageExpression`` exceeds a cost limit."""
    text = problem = None
    if rule.message is not None:
        try:
            text = rule.message.evaluate(bindings, budget)
        except OutOfBudget:
            problem = "messageExpression evaluation failed due to running out of cost budget, no further validation rules will be run"
        except cel.CelError as error:
            if str(error) == CANCELLED:
                shown = field.quote(rule.message.source)
                problem = f"no further validation rules will be run due to call cost exceeds limit for messageExpression: {shown}"
    if problem is not None:
        raise _NoMore(field.invalid(_place(rule, path), rules.type, problem))
    if isinstance(text, str) and (text := text.strip()) and "\n" not in text and len(text.encode()) <= MESSAGE_BYTES_MAX:
        return text
    given: str = rule.given.get("message") or f"failed rule: {rule.given['rule']}"
    return given.strip()


def _place(rule: Rule, path: str) -> str:
    return (path + rule.given.get("fieldPath", "") if path else rule.given.get("fieldPath", "").removeprefix(".")) or NO_PATH


def _error(rules: Rules, rule: Rule, path: str, message: str) -> FieldError:
    place = _place(rule, path)
    reason = rule.given.get("reason")
    if reason == errors.FORBIDDEN:
        return field.forbidden(place, message)
    if reason == errors.REQUIRED:
        return field.required(place, message)
    if reason == errors.DUPLICATE:
        return field.duplicate(place, rules.type)
    return field.invalid(place, rules.type, message)
