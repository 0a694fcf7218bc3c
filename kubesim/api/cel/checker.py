"""The CEL type checker: assigns a type to each node and the matching overloads to each call.

All errors are reported, in source order and with cel-go's messages. ``_Checker`` has one method for each kind of syntax node, named after
the kind; ``parser.Node`` lists the kinds and their ``parts``. The argument ``names`` maps the variables in scope to their types.

Upstream: cel-go checker/checker.go and errors.go.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from kubesim.api.cel.declarations import FUNCTION_OVERLOADS, METHOD_OVERLOADS, OPERATORS, Overload
from kubesim.api.cel.errors import CompileError
from kubesim.api.cel.evaluation import TYPES, resolve_callee, type_named
from kubesim.api.cel.literals import literal_errors
from kubesim.api.cel.parser import SORT_BY_VARIABLE, Node, parse
from kubesim.api.cel.types import (
    BOOL,
    BYTES,
    DOUBLE,
    DYN,
    ERROR,
    INT,
    NULL,
    STRING,
    UINT,
    Bindings,
    Type,
    list_of,
    map_of,
    optional_of,
)
from kubesim.api.cel.values import UInt

Fields = Callable[[Type, str], Type | None]
Scope = Mapping[str, Type]
AUTHORIZER = "kubernetes.authorization.Authorizer"
REQUEST_RESOURCE = Type("kubernetes.authorization.ResourceCheck")
EMPTY_ELEMENT = Type("E")  # element type of an empty list or map: unifies with any type
LITERALS: tuple[tuple[type, Type], ...] = ((bool, BOOL), (UInt, UINT), (int, INT), (float, DOUBLE), (str, STRING), (bytes, BYTES))


class Checked(NamedTuple):
    """A type-checked expression. Types and overloads are keyed by ``id(node)``; ``root`` keeps the nodes alive."""

    root: Node
    type: Type
    types: Mapping[int, Type]
    overloads: Mapping[int, tuple[str, ...]]
    names: frozenset[str]  # the variables that it references


def check(source: str, variables: Scope, fields: Fields, is_device_selector: bool = False) -> Checked:
    """Parse and type-check an expression. Raises CompileError with every error.

    ``fields(type, name)`` returns the type of an object's field, or None. ``is_device_selector`` allows ``cel.bind`` and
    ``includes``.
    """
    root = parse(source)
    checker = _Checker(source, fields, is_device_selector)
    type_ = checker.type_of(root, dict(variables))
    if not checker.errors:
        checker.errors += [CompileError(source, *each) for call in checker.calls for each in literal_errors(call, checker.types)]
    if checker.errors:
        found = sorted(checker.errors, key=lambda error: error.position)
        raise found[0] if len(found) == 1 else _combine_errors(found)
    return Checked(root, Bindings().resolved(type_), checker.types, checker.overloads, frozenset(checker.names & variables.keys()))


def _combine_errors(errors: Sequence[CompileError]) -> CompileError:
    """Combine several errors into one."""
    combined = CompileError("", 0, "")
    combined.args = ("\n".join(str(error) for error in errors),)
    return combined


class _Checker:
    def __init__(self, source: str, fields: Fields, is_device_selector: bool) -> None:
        self._is_device_selector = is_device_selector
        self._enclosing_format_calls = 0  # inside the arguments of format(), a list may mix types
        self.calls: list[Node] = []
        self._source = source
        self._fields = fields
        self.types: dict[int, Type] = {}
        self.overloads: dict[int, tuple[str, ...]] = {}
        self.errors: list[CompileError] = []
        self.names: set[str] = set()  # the identifiers that the expression references; unlike the argument ``names``, not a scope

    def type_of(self, node: Node, names: Scope) -> Type:
        found: Type = getattr(self, f"_{node.kind}")(node, names)
        self.types[id(node)] = found
        return found

    def _fail(self, node: Node, why: str) -> Type:
        self.errors.append(CompileError(self._source, node.position, why))
        return ERROR

    # ---- leaves and members --------------------------------------------------------------------------------------------------

    def _literal(self, node: Node, names: Scope) -> Type:
        value = node.parts[0]
        return next((type_ for kind, type_ in LITERALS if isinstance(value, kind)), NULL)

    def _name(self, node: Node, names: Scope) -> Type:
        name = node.parts[0]
        self.names.add(name)
        if name in names:
            return names[name]
        if name in TYPES:
            return Type("type", (Type(name.removesuffix("_type")),))
        return self._fail(node, f"undeclared reference to '{name}' (in container '')")

    def _select(self, node: Node, names: Scope) -> Type:
        operand, field, is_optional = node.parts
        if name := type_named(node, names):
            return Type("type", (Type(name),))
        found = self._field(node, self.type_of(operand, names), field)
        if is_optional and found.name != "optional":
            return optional_of(found)
        return found

    def _has(self, node: Node, names: Scope) -> Type:
        operand, field = node.parts
        found = self._field(node, self.type_of(operand, names), field)
        return ERROR if found == ERROR else BOOL

    def _field(self, node: Node, owner: Type, field: str) -> Type:
        if owner.name == "optional":
            found = self._field(node, owner.parameters[0], field)
            return found if found == ERROR else optional_of(found)
        if owner in (DYN, ERROR) or owner.is_parameter:
            return owner if owner != ERROR else ERROR
        if owner.name == "map":
            return owner.parameters[1]
        if owner.name == AUTHORIZER and field == "requestResource":
            return REQUEST_RESOURCE
        if owner.name != "object":
            return self._fail(node, f"type '{owner}' does not support field selection")
        field_type = self._fields(owner, field)
        return field_type if field_type is not None else self._fail(node, f"undefined field '{field}'")

    def _index(self, node: Node, names: Scope) -> Type:
        operand, key, is_optional = node.parts
        container, key_type = self.type_of(operand, names), self.type_of(key, names)
        if ERROR in (container, key_type):
            return ERROR
        found: Type | None = None
        inner = container.parameters[0] if container.name == "optional" else container
        if DYN in (inner, key_type):  # DYN is CEL's dynamic type, which is checked only at run time
            found = inner.parameters[-1] if inner.parameters else DYN
            self.overloads[id(node)] = ("index_list",) if inner.name == "list" else ("index_map",)
        elif inner.name == "list" and key_type == INT:
            found = inner.parameters[0]
            self.overloads[id(node)] = ("index_list",)
        elif inner.name == "map" and Bindings().accepts(inner.parameters[0], key_type):
            found = inner.parameters[1]
            self.overloads[id(node)] = ("index_map",)
        if found is None:
            operator = "_[?_]" if is_optional else "_[_]"
            return self._fail(node, f"found no matching overload for '{operator}' applied to '({container}, {key_type})'")
        return optional_of(found) if is_optional or container.name == "optional" else found

    # ---- aggregates ----------------------------------------------------------------------------------------------------------

    def _list(self, node: Node, names: Scope) -> Type:
        item: Type | None = None
        for element, is_optional in node.parts:
            found = self.type_of(element, names)
            if is_optional and found.name == "optional":
                found = found.parameters[0]
            item = self._element_type(element, item, found)
        return list_of(item if item is not None else EMPTY_ELEMENT)

    def _map(self, node: Node, names: Scope) -> Type:
        key: Type | None = None
        value: Type | None = None
        for key_node, value_node, is_optional in node.parts:
            key = self._element_type(key_node, key, self.type_of(key_node, names))
            found = self.type_of(value_node, names)
            if is_optional and found.name == "optional":
                found = found.parameters[0]
            value = self._element_type(value_node, value, found)
        return map_of(key or EMPTY_ELEMENT, value or EMPTY_ELEMENT)

    def _element_type(self, node: Node, before: Type | None, found: Type) -> Type:
        """Return the element type of a list or map literal, given the type so far (``before``) and the next element's type."""
        if before is None or before == found:
            return found
        if ERROR in (before, found):
            return ERROR
        if Bindings().accepts(before, found):
            return DYN if DYN in (before, found) else before
        if Bindings().accepts(found, before):
            return found
        if self._enclosing_format_calls:
            return DYN
        return self._fail(node, f"expected type '{before}' but found '{found}'")

    def _struct(self, node: Node, names: Scope) -> Type:
        """Check an object literal. ``names`` holds the constructible types, keyed by the first segment of their names."""
        name, initializers = node.parts
        struct_type = Type("object", (), name)
        is_known = names.get(name.partition(".")[0], DYN).name == "type"
        found = struct_type if is_known else self._fail(node, f"undeclared reference to '{name}' (in container '')")
        for field, value, is_optional, position in initializers:
            type_ = self.type_of(value, names)
            if is_optional and type_.name == "optional":
                type_ = type_.parameters[0]
            wanted = (self._fields(struct_type, field) if is_known else None) or DYN
            if not Bindings().accepts(wanted, type_):
                why = f"expected type of field '{field}' is '{wanted}' but provided type is '{type_}'"
                self.errors.append(CompileError(self._source, position, why))
        return found

    def _bind(self, node: Node, names: Scope) -> Type:
        name, value, body = node.parts
        if not self._is_device_selector and name != SORT_BY_VARIABLE:  # the sortBy macro may always bind its hidden variable
            return self._fail(node, "undeclared reference to 'bind' (in container '')")
        return self.type_of(body, {**names, name: self.type_of(value, names)})

    # ---- calls ---------------------------------------------------------------------------------------------------------------

    def _call(self, node: Node, names: Scope) -> Type:
        function, receiver = resolve_callee(node, names)
        written_name, written_receiver, arguments = node.parts
        self.calls.append(node)
        self._enclosing_format_calls += function == "format"
        argument_types = [self.type_of(each, names) for each in ((receiver, *arguments) if receiver is not None else arguments)]
        self._enclosing_format_calls -= function == "format"
        # In ``a.f()``, ``a`` was taken for a namespace, but there is no function ``a.f``. Both names are reported.
        if receiver is None and written_receiver is not None and function not in FUNCTION_OVERLOADS:
            self._fail(written_receiver, f"undeclared reference to '{function.partition('.')[0]}' (in container '')")
            return self._fail(node, f"undeclared reference to '{written_name}' (in container '')")
        overloads_by_name = METHOD_OVERLOADS if receiver is not None else FUNCTION_OVERLOADS
        is_declared = function in FUNCTION_OVERLOADS or function in METHOD_OVERLOADS
        if not is_declared or (function == "includes" and not self._is_device_selector):
            return self._fail(node, f"undeclared reference to '{function}' (in container '')")
        if ERROR in argument_types:
            return ERROR
        return self._resolve_overloads(node, function, overloads_by_name.get(function, ()), argument_types, receiver is not None)

    def _resolve_overloads(
        self, node: Node, function: str, overloads: Sequence[Overload], argument_types: Sequence[Type], is_method: bool
    ) -> Type:
        """Record the overloads that accept the argument types, and return their result type (dyn if they disagree)."""
        result: Type | None = None
        ids = []
        for overload in overloads:
            bindings = Bindings()
            if len(overload.arguments) != len(argument_types):
                continue
            if not all(bindings.accepts(wanted, each) for wanted, each in zip(overload.arguments, argument_types)):
                continue
            found = bindings.resolved(overload.result)
            ids.append(overload.id)
            result = found if result is None or result == found else DYN
        if result is None:
            texts = [str(each) for each in argument_types]
            shown = f"{texts[0]}.({', '.join(texts[1:])})" if is_method else f"({', '.join(texts)})"
            return self._fail(node, f"found no matching overload for '{OPERATORS.get(function, function)}' applied to '{shown}'")
        self.overloads[id(node)] = tuple(ids)
        return result

    # ---- comprehensions ------------------------------------------------------------------------------------------------------

    def _comprehend(self, node: Node, names: Scope) -> Type:
        macro, operand, variables, expressions = node.parts
        container = self.type_of(operand, names)
        if macro in ("optMap", "optFlatMap"):
            return self._optional_macro(node, container, variables[0], expressions[0], names)
        variable_types = self._loop_variable_types(operand, container, len(variables))
        body_scope = {**names, **dict(zip(variables, variable_types))}
        body_types = [self.type_of(expression, body_scope) for expression in expressions]
        if container == ERROR or ERROR in body_types:
            return ERROR
        # cel-go expands each macro to a loop around ``&&``, ``||`` or the conditional operator ``_?_:_``, and reports errors on that.
        if macro in ("all", "exists"):
            return self._check_expansion(node, "&&" if macro == "all" else "||", [BOOL, body_types[0]], BOOL)
        if macro in ("exists_one", "existsOne"):
            return self._check_expansion(node, "_?_:_", [body_types[0], INT, INT], BOOL)
        if macro == "filter":
            result = list_of(variable_types[0])
            return self._check_expansion(node, "_?_:_", [body_types[0], result, result], result)
        result = map_of(variable_types[0], body_types[-1]) if macro == "transformMap" else list_of(body_types[-1])
        if macro == "transformMapEntry":
            if body_types[-1].name not in ("map", "dyn"):
                return self._fail(node, f"found no matching overload for 'cel.@mapInsert' applied to '(map(dyn, dyn), {body_types[-1]})'")
            result = body_types[-1] if body_types[-1].name == "map" else map_of(DYN, DYN)
        return self._check_expansion(node, "_?_:_", [body_types[0], result, result], result) if len(body_types) == 2 else result

    def _check_expansion(self, node: Node, function: str, argument_types: list[Type], result: Type) -> Type:
        """Type-check the implicit call that a macro expands to."""
        found = self._resolve_overloads(node, function, FUNCTION_OVERLOADS[function], argument_types, is_method=False)
        self.overloads.pop(id(node), None)
        return ERROR if found == ERROR else result

    def _loop_variable_types(self, operand: Node, container: Type, count: int) -> list[Type]:
        """Return the types of a comprehension's ``count`` loop variables."""
        if container.name == "list":
            item = container.parameters[0]
            return [item] if count == 1 else [INT, item]
        if container.name == "map":
            return list(container.parameters[:count])
        if container in (DYN, ERROR):
            return [container] * count
        why = f"expression of type '{container}' cannot be range of a comprehension (must be list, map, or dynamic)"
        return [self._fail(operand, why)] * count

    def _optional_macro(self, node: Node, container: Type, variable: str, expression: Node, names: Scope) -> Type:
        if container.name != "optional" and container not in (DYN, ERROR):
            return self._fail(node, f"found no matching overload for 'hasValue' applied to '{container}.()'")
        inner = container.parameters[0] if container.parameters else container
        found = self.type_of(expression, {**names, variable: inner})
        return found if node.parts[0] == "optFlatMap" or found == ERROR else optional_of(found)
