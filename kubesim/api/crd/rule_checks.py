"""Validate the CEL rules of a CRD: they must compile, return bool, and stay within the estimated cost limits.

There is a limit per rule and one per schema. The cost of a rule inside lists or maps is multiplied by its maximum cardinality, which is how
often it can be evaluated for one object. A ``DeclType`` is the CEL type of a schema node, with bounds on its size.

Upstream: apiextensions-apiserver/pkg/apis/apiextensions/validation (validation.go, cel_validation.go) and
pkg/apiserver/schema/cel/compilation.go.
"""

from collections.abc import Iterator
from typing import Any, NamedTuple

from kubesim.api import cel, field
from kubesim.api.cel.checker import Checked, check
from kubesim.api.cel.cost import UINT64_MAX, Range, estimate
from kubesim.api.cel.types import BOOL, STRING, DeclType, Type, optional_of
from kubesim.api.crd.declared import cardinality_max, declared, nested_object_fields
from kubesim.api.crd.field_paths import resolve_path
from kubesim.api.crd.go_schema import rules_as_go_structs
from kubesim.api.errors import FieldError
from kubesim.types import Object

RULE_COST_MAX, SCHEMA_COST_MAX = 10_000_000, 100_000_000
EXPENSIVE_MAX = 4  # how many of the most expensive rules are reported when a schema exceeds its limit
REASONS = ("FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired")
ADVICE = "(try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and strings are declared)"


class CostTotal:
    """The total estimated cost of a schema's rules, and the most expensive ones."""

    def __init__(self) -> None:
        self.cost = 0
        self.expensive: list[tuple[int, str]] = []  # (cost, path), the most expensive first

    def add(self, path: str, cost: int) -> None:
        """Add the cost of one expression."""
        self.cost = min(self.cost + cost, UINT64_MAX)
        if cost >= SCHEMA_COST_MAX // 100:
            self.expensive = sorted([*self.expensive, (cost, path)], key=lambda each: -each[0])[:EXPENSIVE_MAX]


class SchemaContext(NamedTuple):
    """What a schema node inherits from the lists and maps that enclose it."""

    cardinality: int | None = 1  # how often the node can occur in one object; None if unbounded
    uncorrelatable_at: str = ""  # the ancestor below which old and new values cannot be paired, so that ``oldSelf`` is unavailable


def rule_field_errors(schema: Object, path: str) -> Iterator[FieldError]:
    """Errors in the rules of one schema node that can be found without compiling them."""
    for index, rule in enumerate(schema.get("x-kubernetes-validations") or ()):
        rule_path = f"{path}.x-kubernetes-validations[{index}]"
        text, message, message_expression = rule.get("rule") or "", rule.get("message") or "", rule.get("messageExpression") or ""
        if not text.strip():
            yield field.required(f"{rule_path}.rule", "rule is not specified")
        elif message and not message.strip():
            yield field.invalid(f"{rule_path}.message", message, "must be non-empty if specified")
        elif _has_line_break(message.strip()):
            yield field.invalid(f"{rule_path}.message", message, "must not contain line breaks")
        elif _has_line_break(text.strip()) and not message.strip():
            yield field.required(f"{rule_path}.message", "message must be specified if rule contains line breaks")
        if message_expression and not message_expression.strip():
            yield field.required(f"{rule_path}.messageExpression", "messageExpression must be non-empty if specified")
        if rule.get("reason") is not None and rule["reason"] not in REASONS:
            yield field.not_supported(f"{rule_path}.reason", rule["reason"], REASONS)
        field_path = rule.get("fieldPath") or ""
        if field_path and not field_path.strip():
            yield field.invalid(f"{rule_path}.fieldPath", field_path, "must be non-empty if specified")
        if _has_line_break(field_path):
            yield field.invalid(f"{rule_path}.fieldPath", field_path, "must not contain line breaks")
        if field_path and not _is_valid_path(schema, field_path):
            yield field.invalid(f"{rule_path}.fieldPath", field_path, "must be a valid path")


def _has_line_break(text: str) -> bool:
    return "\n" in text or "\r" in text


def _is_valid_path(schema: Any, path: str) -> bool:
    """Whether a path names properties of a schema, or keys of a map."""
    try:
        resolve_path(schema, path)
    except ValueError:
        return False
    return True


def schema_rule_errors(schema: Object, path: str) -> list[FieldError]:
    """Compile and cost errors of all rules in a schema that has passed ``rule_field_errors``. O(schema)."""
    total = CostTotal()
    found = [*_subtree_errors(schema, path, SchemaContext(), total, is_root=True)]
    if total.cost > SCHEMA_COST_MAX:
        why = "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema"
        found += [field.forbidden(rule_path, why) for _, rule_path in total.expensive]
        name = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema"
        found.append(field.forbidden(path, _over_budget_message(name, total.cost, SCHEMA_COST_MAX)))
    return found


def _over_budget_message(name: str, cost: int, limit: int) -> str:
    ratio = cost / limit
    if ratio > 100:
        factor = "more than 100x"
    else:
        factor = f"{ratio:.6f}x" if ratio < 1.5 else f"{ratio:.1f}x"
    return f"{name} exceeds budget by factor of {factor} {ADVICE}"


def _subtree_errors(schema: Object, path: str, context: SchemaContext, total: CostTotal, is_root: bool) -> Iterator[FieldError]:
    """Yield the errors in the rules of a schema node and of the nodes below it. As upstream, the nested nodes come first."""
    for child, child_path, child_context in _child_schemas(schema, path, context):
        is_embedded = child.get("x-kubernetes-embedded-resource") is True  # like the root, it has apiVersion, kind and metadata
        yield from _subtree_errors(child, child_path, child_context, total, is_root=is_embedded)
    if schema.get("x-kubernetes-validations"):
        type_ = declared(schema, is_root=is_root)
        if type_ is None:
            kind = schema.get("type", "")
            is_open = str(schema.get("x-kubernetes-preserve-unknown-fields") is True).lower()
            why = f"type: '{kind}' x-kubernetes-preserve-unknown-fields: '{is_open}'"
            message = f"Internal error: rule declared on schema that does not support validation rules {why}"
            yield FieldError(f"{path}.x-kubernetes-validations", "InternalError", message)
            return
        for index, rule in enumerate(schema["x-kubernetes-validations"]):
            yield from _rule_errors(rule, f"{path}.x-kubernetes-validations[{index}]", type_, context, total)


def _child_schemas(schema: Object, path: str, context: SchemaContext) -> Iterator[tuple[Object, str, SchemaContext]]:
    """Yield the schemas of map values, properties and list items, as (schema, path, context)."""
    additional = schema.get("additionalProperties")
    uncorrelatable_at = context.uncorrelatable_at or (path if schema.get("x-kubernetes-map-type", "granular") != "granular" else "")
    if isinstance(additional, dict):
        cardinality = _multiply_bounds(context.cardinality, schema.get("maxProperties"))
        yield additional, f"{path}.additionalProperties", SchemaContext(cardinality, uncorrelatable_at)
    for key, child in sorted((schema.get("properties") or {}).items()):
        yield child, f"{path}.properties[{key}]", SchemaContext(context.cardinality, uncorrelatable_at)
    if isinstance(schema.get("items"), dict):
        uncorrelatable_at = context.uncorrelatable_at or (path if schema.get("x-kubernetes-list-type") != "map" else "")
        cardinality = _multiply_bounds(context.cardinality, schema.get("maxItems"))
        yield schema["items"], f"{path}.items", SchemaContext(cardinality, uncorrelatable_at)


def _multiply_bounds(count: int | None, size_max: int | None) -> int | None:
    return None if count is None or size_max is None else min(count * max(size_max, 0), UINT64_MAX)


def _rule_errors(rule: Object, rule_path: str, type_: DeclType, context: SchemaContext, total: CostTotal) -> Iterator[FieldError]:
    text, message_expression = rule["rule"], rule.get("messageExpression") or ""
    old_type = optional_of(type_.type) if rule.get("optionalOldSelf") else type_.type
    variable_types = {"self": type_.type, "oldSelf": old_type}
    try:
        checked = _type_check(text, variable_types, type_)
    except cel.CompileError as error:
        yield field.invalid(f"{rule_path}.rule", _as_go_struct(rule), f"compilation failed: {error}")
        return
    if checked.type != BOOL:
        yield field.invalid(f"{rule_path}.rule", _as_go_struct(rule), "cel expression must evaluate to a bool")
        return
    cost = _estimate_cost(checked, type_).most
    count = context.cardinality if context.cardinality is not None else cardinality_max(type_)
    cost = min(cost * count, UINT64_MAX)
    if cost > RULE_COST_MAX:
        yield field.forbidden(f"{rule_path}.rule", _over_budget_message("estimated rule cost", cost, RULE_COST_MAX))
    total.add(f"{rule_path}.rule", cost)
    if message_expression:
        yield from _message_errors(rule, rule_path, type_, variable_types, total)
    if "oldSelf" in checked.names:
        if context.uncorrelatable_at:
            why = f"oldSelf cannot be used on the uncorrelatable portion of the schema within {context.uncorrelatable_at}"
            yield field.invalid(f"{rule_path}.rule", text, why)
    elif rule.get("optionalOldSelf") is not None:
        yield field.invalid(f"{rule_path}.optionalOldSelf", rule["optionalOldSelf"], "may not be set if oldSelf is not used in rule")


def _message_errors(
    rule: Object, rule_path: str, type_: DeclType, variable_types: dict[str, Type], total: CostTotal
) -> Iterator[FieldError]:
    try:
        checked = _type_check(rule["messageExpression"], variable_types, type_)
    except cel.CompileError as error:
        yield field.invalid(f"{rule_path}.messageExpression", _as_go_struct(rule), f"messageExpression compilation failed: {error}")
        return
    if checked.type != STRING:
        yield field.invalid(f"{rule_path}.messageExpression", _as_go_struct(rule), "messageExpression must evaluate to a string")
        return
    cost = _estimate_cost(checked, type_).most
    if cost > RULE_COST_MAX:
        why = _over_budget_message("estimated messageExpression cost", cost, RULE_COST_MAX)
        yield field.forbidden(f"{rule_path}.messageExpression", why)
    total.add(f"{rule_path}.messageExpression", cost)


def _type_check(source: str, variable_types: dict[str, Type], type_: DeclType) -> Checked:
    objects = nested_object_fields(type_)

    def fields(owner: Type, name: str) -> Type | None:
        found = objects.get(owner.of, {}).get(name)
        return None if found is None else found.type

    return check(source, variable_types, fields)


def _estimate_cost(checked: Checked, type_: DeclType) -> Range:
    def size_of(path: tuple[str, ...]) -> Range | None:
        """The size bounds of the value at a path. The path's first name is ``self`` or a value of the same type."""
        current: DeclType | None = type_
        for step in path[1:]:
            assert current is not None
            if step in ("@items", "@values"):
                current = current.item
            elif step == "@keys":
                current = current.key
            else:
                current = (current.fields or {}).get(step)
            if current is None:
                return None
        return Range(0, current.size_max) if current is not None else None

    return estimate(checked, size_of)


def _as_go_struct(rule: Object) -> Object:
    """Return a rule in the form in which upstream prints it in an error message."""
    found: Object = rules_as_go_structs([rule])[0]
    return found
