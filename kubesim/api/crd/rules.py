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
from kubesim.api.content_cache import ContentCache
from kubesim.api.crd.declared import Convert, converter
from kubesim.api.crd.values import NO_PATH, matching_item
from kubesim.api.errors import FieldError
from kubesim.types import Object

ROOT_METADATA = ("name", "generateName")
MESSAGE_BYTES_MAX = 5 * 1024


class Rule(NamedTuple):
    """A compiled rule. ``is_transition`` means that it references ``oldSelf``."""

    spec: Object  # the entry of ``x-kubernetes-validations``
    program: cel.Program
    is_transition: bool
    message: cel.Program | None  # the compiled ``messageExpression``

    @property
    def has_optional_old_self(self) -> bool:
        """Whether the rule also runs when there is no old value."""
        return self.spec.get("optionalOldSelf") is True


class Rules(NamedTuple):
    """The compiled rules of a schema node and of its descendants. Subtrees without rules are left out."""

    node_rules: tuple[Rule, ...]  # the rules on this node itself
    type: str  # the node's OpenAPI type, which error messages show
    properties: dict[str, "Rules"]
    values: "Rules | None"  # the rules for a map's values or a list's items
    list_keys: tuple[str, ...]  # ``x-kubernetes-list-map-keys``, which match a list's items with their old values
    convert: Convert | None = None  # converts JSON values to CEL types; set only if this node has rules


_compiled_schemas: ContentCache[Rules | None] = ContentCache()


def compile_rules(schema: Object) -> Rules | None:
    """Compile every rule of a schema; None when it has none. Raises CompileError."""
    return _compiled_schemas.of_json(schema, lambda: _compile_rules(schema))


def _compile_rules(schema: Object) -> Rules | None:
    node_rules = tuple(_compile_rule(each) for each in schema.get("x-kubernetes-validations") or ())
    properties = {key: rules for key, each in (schema.get("properties") or {}).items() if (rules := _compile_rules(each)) is not None}
    item_schema = next((each for each in (schema.get("items"), schema.get("additionalProperties")) if isinstance(each, dict)), None)
    values = _compile_rules(item_schema) if item_schema is not None else None
    if not node_rules and not properties and values is None:
        return None
    keys = tuple(schema.get("x-kubernetes-list-map-keys") or ())
    return Rules(node_rules, schema.get("type", ""), properties, values, keys, converter(schema) if node_rules else None)


def _compile_rule(spec: Object) -> Rule:
    message = cel.compile_expression(spec["messageExpression"], ("self", "oldSelf")) if spec.get("messageExpression") else None
    try:
        return Rule(spec, cel.compile_expression(spec["rule"], ("self",)), is_transition=False, message=message)
    except cel.CompileError:  # a rule that compiles only with oldSelf is a transition rule
        return Rule(spec, cel.compile_expression(spec["rule"], ("self", "oldSelf")), is_transition=True, message=message)


class _StopValidation(Exception):
    """An error that stops the evaluation of all remaining rules."""

    def __init__(self, error: FieldError) -> None:
        super().__init__(error)
        self.error = error


def rule_errors(rules: Rules, value: Any, old: Any = None) -> Iterator[FieldError]:
    """Yield an error for each rule that an object violates. ``old`` is None on create. O(value · rules), within the cost budget."""
    try:
        yield from _errors(rules, value, old, "", Budget(), is_root=True)
    except _StopValidation as stop:
        yield stop.error


def _errors(rules: Rules, value: Any, old: Any, path: str, budget: Budget, is_root: bool = False) -> Iterator[FieldError]:
    """Evaluate the rules of one schema node on ``value``, and then those of its descendants. ``old`` is None if there is no old value."""
    if value is None:  # only the rules of the enclosing node see a null
        return
    cel_value, cel_old = (_root_view(value), _root_view(old)) if is_root else (value, old)
    if rules.convert is not None:
        cel_value = rules.convert(cel_value)
        cel_old = rules.convert(cel_old) if cel_old is not None else None
    is_unchanged = old is not None and value == old
    for rule in rules.node_rules:
        if rule.is_transition and old is None and not rule.has_optional_old_self:
            continue
        if is_unchanged and not rule.is_transition:  # ratcheting
            continue
        old_self = cel_old
        if rule.has_optional_old_self:
            old_self = NONE if old is None else Optional((cel_old,))
        bindings = {"self": cel_value, "oldSelf": old_self} if rule.is_transition or rule.message is not None else {"self": cel_value}
        try:
            result = rule.program.evaluate(bindings, budget)
        except OutOfBudget as error:
            raise _StopValidation(field.invalid(path or NO_PATH, rules.type, str(error))) from None
        except cel.CelError as error:
            yield _evaluation_error(rules, rule, path, str(error))
            continue
        if result is not True:
            yield _violation_error(rules, rule, path, value, _message(rules, rule, path, bindings, budget))
    if isinstance(value, dict):
        for key, item in value.items():
            child_rules = rules.properties.get(key, rules.values)
            if child_rules is not None:
                old_item = old.get(key) if isinstance(old, dict) else None
                if key in rules.properties:
                    child_path = f"{path}.{key}" if path else key
                else:
                    child_path = f"{path}[{key}]"
                yield from _errors(child_rules, item, old_item, child_path, budget)
    elif isinstance(value, list) and rules.values is not None:
        for index, item in enumerate(value):
            yield from _errors(rules.values, item, matching_item(item, rules.list_keys, old, None), f"{path}[{index}]", budget)


def _evaluation_error(rules: Rules, rule: Rule, path: str, error: str) -> FieldError:
    """The field error for a rule that failed to evaluate. Raises ``_StopValidation`` if it exceeded a cost limit."""
    shown = (rule.spec.get("message") or rule.spec["rule"]).strip()
    if error == CANCELLED:  # CEL's message for an expression that exceeds its cost limit
        why = f"'{error}': no further validation rules will be run due to call cost exceeds limit for rule: {shown}"
        raise _StopValidation(field.invalid(path or NO_PATH, rules.type, why))
    if error.startswith("no such overload"):
        why = f"'{error}': call arguments did not match a supported operator, function or macro signature for rule: {shown}"
    else:
        why = f"{error} evaluating rule: {shown}"
    return field.invalid(path or NO_PATH, rules.type, why)


def _root_view(obj: Any) -> Any:
    """Return the object as rules see it, with only ``name`` and ``generateName`` in its metadata."""
    if not isinstance(obj, dict) or "metadata" not in obj:
        return obj
    return {**obj, "metadata": {key: obj["metadata"][key] for key in ROOT_METADATA if key in obj["metadata"]}}


def _message(rules: Rules, rule: Rule, path: str, bindings: Object, budget: Budget) -> str:
    """The message for a failed rule. Raises ``_StopValidation`` if its ``messageExpression`` exceeds a cost limit."""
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
        raise _StopValidation(field.invalid(_error_path(rule, path), rules.type, problem))
    if isinstance(text, str):
        text = text.strip()
        if text and "\n" not in text and len(text.encode()) <= MESSAGE_BYTES_MAX:
            return text
    static_message: str = rule.spec.get("message") or f"failed rule: {rule.spec['rule']}"
    return static_message.strip()


def _error_path(rule: Rule, path: str) -> str:
    """Return the path to report for a violated rule: that of its schema node, extended by the rule's ``fieldPath``."""
    field_path: str = rule.spec.get("fieldPath", "")
    full_path = path + field_path if path else field_path.removeprefix(".")
    return full_path or NO_PATH


def _violation_error(rules: Rules, rule: Rule, path: str, value: Any, message: str) -> FieldError:
    error_path = _error_path(rule, path)
    shown = field.OMITTED if rules.type in ("object", "array") else value
    reason = rule.spec.get("reason")
    if reason == errors.FORBIDDEN:
        return field.forbidden(error_path, message)
    if reason == errors.REQUIRED:
        return field.required(error_path, message)
    if reason == errors.DUPLICATE:
        return field.duplicate(error_path, shown)
    return field.invalid(error_path, shown, message)
