"""Estimate the minimum and maximum cost of a type-checked CEL expression without running it, with exactly upstream's results.

The apiserver uses the estimate to reject validation rules that could be too expensive. The estimator walks the syntax tree and gives each
node an ``Estimate``: the range of its cost, and the range of its value's size (the length of a string, list or map). Sizes matter because
they drive costs. For example, ``self.ports.all(p, p > 0)`` costs one loop iteration per port, and the number of ports is bounded by
``maxItems`` at the path ``("self", "ports")`` of the schema. For a list or map that the expression builds itself, ``Estimate.entries`` has
the size ranges of its keys and of its values.

Upstream: cel-go checker/cost.go.
"""

from collections.abc import Sequence

from kubesim.api.cel.call_costs import INCLUDES_ARGUMENT_COST, Call, call_cost
from kubesim.api.cel.charges import LIST_BASE, MAP_BASE, STRUCT_BASE
from kubesim.api.cel.checker import Checked
from kubesim.api.cel.parser import Node, dotted_name
from kubesim.api.cel.sizes import FREE, ONE, UINT64_MAX, UNKNOWN, Estimate, Path, Range, SizeOf, exactly
from kubesim.api.cel.types import SCALARS, Type

__all__ = ["UINT64_MAX", "Range", "estimate"]

Locals = dict[str, Estimate]  # the estimates for the variables that enclosing macros bind
EMPTY_RANGE = Range(UINT64_MAX, 0)  # contains no number, so its union with any range is that range
APPEND_COST = exactly(2 + LIST_BASE)  # accumulator + [item]
MAP_INSERT_COSTS = {"transformMap": exactly(3), "transformMapEntry": exactly(2)}  # by macro


def estimate(checked: Checked, size_of: SizeOf) -> Range:
    """Estimate an expression's cost. ``size_of(path)`` returns the size bounds of a schema path, or None if unknown."""
    return _Estimator(checked, size_of).estimate_node(checked.root, {}).cost


class _Estimator:
    """Has a method ``_<kind>`` for each kind of syntax node. The children of a node are in ``node.parts``."""

    def __init__(self, checked: Checked, size_of: SizeOf) -> None:
        self._checked = checked
        self._size_of = size_of

    def estimate_node(self, node: Node, scope: Locals) -> Estimate:
        """Estimate a node. If its size is not evident from the expression, take it from the schema, or use 1 for a scalar."""
        node_estimate: Estimate = getattr(self, f"_{node.kind}")(node, scope)
        if node_estimate.size is not None:
            return node_estimate
        inferred_size = self._size_of(node_estimate.path) if node_estimate.path is not None else None
        if inferred_size is None and _is_scalar(self._type(node)):
            inferred_size = ONE
        return node_estimate if inferred_size is None else node_estimate._replace(size=inferred_size)

    def _type(self, node: Node) -> Type:
        return self._checked.types[id(node)]

    # ---- leaves and members --------------------------------------------------------------------------------------------------

    def _literal(self, node: Node, scope: Locals) -> Estimate:
        (value,) = node.parts
        size = len(value) if isinstance(value, str | bytes) else 1
        return Estimate(cost=FREE, size=exactly(size))

    def _name(self, node: Node, scope: Locals) -> Estimate:
        (name,) = node.parts
        variable = scope.get(name)
        if variable is None:  # a top-level variable such as ``self``, at which a schema path starts
            return Estimate(ONE, size=None, path=(name,))
        size = self._size_of(variable.path) if variable.path is not None else None
        if size is None and not _is_scalar(self._type(node)):
            size = variable.size
        return Estimate(ONE, size, variable.path, variable.entries)

    def _select(self, node: Node, scope: Locals) -> Estimate:
        """Estimate ``operand.field``, or ``operand.?field`` if it is optional."""
        operand_node, field, is_optional = node.parts
        if id(operand_node) not in self._checked.types:  # not a field access, but the dotted name of a type
            return Estimate(ONE, size=None, path=(dotted_name(node),))
        operand = self.estimate_node(operand_node, scope)
        if is_optional:
            return Estimate(operand.cost.plus(ONE), size=None)
        operand_type = self._type(operand_node)
        is_charged = operand_type.name in ("map", "object") or operand_type.is_parameter
        cost = operand.cost.plus(ONE) if is_charged else operand.cost
        return Estimate(cost, size=None, path=_child_path(operand, field))

    def _has(self, node: Node, scope: Locals) -> Estimate:
        """Estimate ``has(operand.field)``. The presence test itself is free."""
        operand_node, _ = node.parts
        return Estimate(self.estimate_node(operand_node, scope).cost, size=None)

    def _index(self, node: Node, scope: Locals) -> Estimate:
        """Estimate ``operand[key]``, or ``operand[?key]`` if it is optional."""
        operand_node, key, is_optional = node.parts
        operand, index = self.estimate_node(operand_node, scope), self.estimate_node(key, scope)
        cost = ONE.plus(operand.cost).plus(index.cost)
        overload_ids = self._checked.overloads.get(id(node), ())
        if is_optional or not overload_ids or self._type(operand_node).name == "optional":
            return Estimate(cost, None)
        path = _child_path(operand, "@items" if overload_ids[0] == "index_list" else "@values")
        _, value_size = operand.entries or (None, None)
        return Estimate(cost, value_size, path)

    # ---- aggregates ----------------------------------------------------------------------------------------------------------

    def _list(self, node: Node, scope: Locals) -> Estimate:
        cost = exactly(LIST_BASE)  # the cost of creating a list
        item_size = EMPTY_RANGE if node.parts else exactly(0)
        for item_node, _is_optional in node.parts:
            item = self.estimate_node(item_node, scope)
            cost = cost.plus(item.cost)
            item_size = item_size.union(item.size_bounds)
        return Estimate(cost, size=exactly(len(node.parts)), entries=(ONE, item_size))  # a list's keys are indexes, of size 1

    def _map(self, node: Node, scope: Locals) -> Estimate:
        cost = exactly(MAP_BASE)
        key_size = value_size = EMPTY_RANGE if node.parts else exactly(0)
        for key_node, value_node, _is_optional in node.parts:
            key = self.estimate_node(key_node, scope)
            value = self.estimate_node(value_node, scope)
            cost = cost.plus(key.cost).plus(value.cost)
            key_size = key_size.union(key.size_bounds)
            value_size = value_size.union(value.size_bounds)
        return Estimate(cost, size=exactly(len(node.parts)), entries=(key_size, value_size))

    def _struct(self, node: Node, scope: Locals) -> Estimate:
        _type_name, fields = node.parts
        cost = exactly(STRUCT_BASE)
        for _field_name, value, _is_optional, _position in fields:
            cost = cost.plus(self.estimate_node(value, scope).cost)
        return Estimate(cost, None)

    def _bind(self, node: Node, scope: Locals) -> Estimate:
        """Estimate ``cel.bind(name, value, body)``. cel-go expands it to a loop over an empty list, so it pays for that list."""
        name, value, body = node.parts
        initializer = self.estimate_node(value, scope)
        body_estimate = self.estimate_node(body, {**scope, name: initializer})
        cost = body_estimate.cost.plus(initializer.cost).plus(exactly(LIST_BASE))
        return body_estimate._replace(cost=cost, path=None)

    # ---- calls ---------------------------------------------------------------------------------------------------------------

    def _call(self, node: Node, scope: Locals) -> Estimate:
        """Estimate a function call, a method call or an operator. The result covers every overload that the call may resolve to."""
        function, receiver, arguments = node.parts
        if receiver is not None and id(receiver) not in self._checked.types:  # a namespace, as in ``sets.contains(a, b)``
            namespace = receiver.parts[0]
            function = f"{namespace}.{function}"
            receiver = None
        operands = [self.estimate_node(each, scope) for each in arguments]
        if function == "dyn" and receiver is None:
            operand = operands[0]
            return Estimate(ONE.plus(operand.cost), operand.size, entries=operand.entries)
        receiver_estimate = self.estimate_node(receiver, scope) if receiver is not None else None
        arguments_cost = FREE
        for each in operands:
            arguments_cost = arguments_cost.plus(each.cost)
        types = [self._type(each) for each in arguments]
        item = self._receiver_item(receiver, receiver_estimate)
        cost = EMPTY_RANGE
        size: Range | None = None
        entries: tuple[Range, Range] | None = None
        for overload in self._checked.overloads.get(id(node), ()):
            candidate = call_cost(Call(function, overload, receiver_estimate, operands, arguments, types, item))
            cost = cost.union(candidate.cost if overload in INCLUDES_ARGUMENT_COST else candidate.cost.plus(arguments_cost))
            entries = candidate.entries or entries
            if candidate.size is not None:
                size = candidate.size if size is None else size.union(candidate.size)
        if receiver_estimate is not None:
            cost = cost.plus(receiver_estimate.cost)
        return Estimate(cost, size, entries=entries)

    def _receiver_item(self, receiver: Node | None, target: Estimate | None) -> tuple[Type, Range] | None:
        """Return the element type and element size of a call's receiver, or None if it is not a container."""
        if receiver is None or target is None or not self._type(receiver).parameters:
            return None
        item_size = self._size_of((*target.path, "@items")) if target.path is not None else None
        return self._type(receiver).parameters[0], item_size or UNKNOWN

    # ---- comprehensions ------------------------------------------------------------------------------------------------------

    def _comprehend(self, node: Node, scope: Locals) -> Estimate:
        """Estimate a macro such as ``list.all(x, x > 0)``, which cel-go expands to a loop that updates an accumulator."""
        macro, operand_node, variables, expressions = node.parts
        container = self.estimate_node(operand_node, scope)
        if macro in ("optMap", "optFlatMap"):
            return self._optional_macro(macro, operand_node, container, variables[0], expressions[0], scope)
        is_list = self._type(operand_node).name == "list"
        body_variables = {**scope, **self._loop_variables(container, variables, is_list)}
        bodies = [self.estimate_node(expression, body_variables) for expression in expressions]

        item_count = container.size_bounds
        loop_cost = item_count.times(_iteration_cost(macro, bodies))
        cost = container.cost.plus(loop_cost).plus(ONE)  # the 1 is for reading the accumulator at the end
        if macro in ("all", "exists"):
            return Estimate(cost, size=ONE)
        if macro in ("exists_one", "existsOne"):
            return Estimate(cost.plus(ONE), size=ONE)  # accumulator == 1
        if macro.startswith("transformMap"):
            return Estimate(cost.plus(exactly(MAP_BASE)), size=item_count)
        # The remaining macros build a list.
        if macro == "filter":
            item_size = self._variable_size(body_variables[variables[0]], self._type(node))
        else:
            item_size = bodies[-1].size_bounds
        return Estimate(cost.plus(exactly(LIST_BASE)), size=item_count, entries=(ONE, Range(0, item_size.most)))

    def _variable_size(self, variable: Estimate, list_type: Type) -> Range:
        """Return the size of an item that ``filter`` keeps, which is the size of its loop variable."""
        is_scalar = bool(list_type.parameters) and _is_scalar(list_type.parameters[0])
        return self._size_of(variable.path or ()) or (ONE if is_scalar else variable.size_bounds)

    def _loop_variables(self, container: Estimate, variables: Sequence[str], is_list: bool) -> Locals:
        """Return the estimates for a macro's loop variables. A single variable gets a list's items or a map's keys, and two get both."""
        key_size, value_size = container.entries or (None, None)
        key = Estimate(FREE, key_size, _child_path(container, "@indices" if is_list else "@keys"))
        value = Estimate(FREE, value_size, _child_path(container, "@items" if is_list else "@values"))
        if is_list and len(variables) == 1:
            return {variables[0]: value}
        return dict(zip(variables, (key, value)))

    def _optional_macro(
        self, macro: str, operand_node: Node, container: Estimate, variable: str, expression: Node, scope: Locals
    ) -> Estimate:
        """Estimate ``x.hasValue() ? optional.of(cel.bind(variable, x.value(), expression)) : optional.none()``."""
        body = self.estimate_node(expression, {**scope, variable: Estimate(FREE, None)})
        unwrap_cost = ONE.plus(container.cost)
        bind_cost = unwrap_cost.plus(exactly(LIST_BASE)).plus(body.cost)
        present_cost = bind_cost.plus(ONE) if macro == "optMap" else bind_cost
        return Estimate(unwrap_cost.plus(present_cost.union(ONE)), None)


def _iteration_cost(macro: str, bodies: Sequence[Estimate]) -> Range:
    """Return the cost of one iteration of a macro. ``bodies`` are its expressions: a predicate, a transform, or both in that order."""
    predicate_cost, transform_cost = bodies[0].cost, bodies[-1].cost
    if macro in ("all", "exists"):
        loop_condition_cost = exactly(2 if macro == "all" else 3)  # tests the accumulator, which ``exists`` negates first
        step_cost = Range(1, min(1 + predicate_cost.most, UINT64_MAX))  # accumulator && predicate (|| for exists), which may short-circuit
        return loop_condition_cost.plus(step_cost)
    if macro in ("exists_one", "existsOne"):
        return predicate_cost.plus(Range(1, 2))  # predicate ? accumulator + 1 : accumulator
    if macro == "filter":
        return predicate_cost.plus(Range(1, APPEND_COST.most + 1))  # predicate ? accumulator + [variable] : accumulator
    add_cost = transform_cost.plus(MAP_INSERT_COSTS.get(macro, APPEND_COST))
    if len(bodies) == 2:  # the predicate decides whether the transformed item is added
        return predicate_cost.plus(Range(1, add_cost.most))
    return add_cost


def _child_path(operand: Estimate, step: str) -> Path:
    """Return the schema path of a child of ``operand``. ``step`` is a field name, or a marker such as "@items".

    If the operand has no path, the result is ``(step,)``. As in upstream, the schema look-up treats any one-step path as the variable
    ``self``.
    """
    return (*(operand.path or ()), step)


def _is_scalar(type_: Type) -> bool:
    return type_ in SCALARS or (type_.name == "optional" and _is_scalar(type_.parameters[0]))
