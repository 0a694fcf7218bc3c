"""Estimate the minimum and maximum cost of a type-checked CEL expression without running it, with exactly upstream's results.

``_Estimator`` has one method for each kind of syntax node, named after the kind; ``parser.Node`` lists the kinds and their ``parts``. Each
method returns an ``Estimate(cost, size, path, entries)``:

- ``cost`` is a ``Range(least, most)``. ``FREE`` is Range(0, 0), ``ONE`` is Range(1, 1), and ``UNKNOWN`` is unbounded.
- ``size`` is the range of the value's length, or None if it is unknown.
- ``path`` is the value's location in the schema, which is used to look up an unknown size.
- ``entries`` is (size of the keys, size of the values) for a list or map that the expression builds.

A macro costs as much as the loop (comprehension) that cel-go expands it to. Comments give the expansions, where ``accu`` is the
accumulator.

Upstream: cel-go checker/cost.go.
"""

from collections.abc import Sequence

from kubesim.api.cel.call_costs import INCLUDES_ARGUMENT_COST, Call, call_cost
from kubesim.api.cel.charges import LIST_BASE, MAP_BASE, STRUCT_BASE
from kubesim.api.cel.checker import Checked
from kubesim.api.cel.parser import Node, dotted_name
from kubesim.api.cel.sizes import FREE, LIMIT, ONE, UNKNOWN, Estimate, Path, Range, SizeOf
from kubesim.api.cel.types import SCALARS, Type

__all__ = ["LIMIT", "Range", "estimate"]

Locals = dict[str, Estimate]  # the estimates for the variables that enclosing macros bind


def estimate(checked: Checked, size_of: SizeOf) -> Range:
    """Estimate an expression's cost. ``size_of(path)`` returns the size bounds of a schema path, or None if unknown."""
    return _Estimator(checked, size_of).estimate_node(checked.root, {}).cost


class _Estimator:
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
        value = node.parts[0]
        size = len(value) if isinstance(value, str | bytes) else 1
        return Estimate(FREE, Range(size, size))

    def _name(self, node: Node, scope: Locals) -> Estimate:
        name = node.parts[0]
        variable = scope.get(name)
        if variable is None:
            return Estimate(ONE, None, (name,))
        size = self._size_of(variable.path) if variable.path is not None else None
        if size is None and not _is_scalar(self._type(node)):
            size = variable.size
        return Estimate(ONE, size, variable.path, variable.entries)

    def _select(self, node: Node, scope: Locals) -> Estimate:
        operand_node, field, is_optional = node.parts
        if id(operand_node) not in self._checked.types:  # the name of a type
            return Estimate(ONE, None, (dotted_name(node),))
        operand = self.estimate_node(operand_node, scope)
        if is_optional:
            return Estimate(operand.cost.plus(ONE), None)
        is_charged = self._type(operand_node).name in ("map", "object") or self._type(operand_node).is_parameter
        return Estimate(operand.cost.plus(ONE) if is_charged else operand.cost, None, _child_path(operand, field))

    def _has(self, node: Node, scope: Locals) -> Estimate:
        return Estimate(self.estimate_node(node.parts[0], scope).cost, None)  # the presence test itself is free

    def _index(self, node: Node, scope: Locals) -> Estimate:
        operand_node, key, is_optional = node.parts
        operand, index = self.estimate_node(operand_node, scope), self.estimate_node(key, scope)
        cost = ONE.plus(operand.cost).plus(index.cost)
        overload_ids = self._checked.overloads.get(id(node), ())
        if is_optional or not overload_ids or self._type(operand_node).name == "optional":
            return Estimate(cost, None)
        path = _child_path(operand, "@items" if overload_ids[0] == "index_list" else "@values")
        return Estimate(cost, operand.entries[1] if operand.entries is not None else None, path)

    # ---- aggregates ----------------------------------------------------------------------------------------------------------

    def _list(self, node: Node, scope: Locals) -> Estimate:
        items = [self.estimate_node(item, scope) for item, _ in node.parts]
        cost = Range(LIST_BASE, LIST_BASE)
        size = Range(0, 0) if not items else Range(LIMIT, 0)  # Range(LIMIT, 0) is empty, so the first union replaces it
        for item in items:
            cost, size = cost.plus(item.cost), size.union(item.size or UNKNOWN)
        return Estimate(cost, Range(len(items), len(items)), None, (ONE, size))

    def _map(self, node: Node, scope: Locals) -> Estimate:
        cost = Range(MAP_BASE, MAP_BASE)
        keys = values = Range(0, 0) if not node.parts else Range(LIMIT, 0)
        for key, value, _ in node.parts:
            key_estimate, value_estimate = self.estimate_node(key, scope), self.estimate_node(value, scope)
            cost = cost.plus(key_estimate.cost).plus(value_estimate.cost)
            keys, values = keys.union(key_estimate.size or UNKNOWN), values.union(value_estimate.size or UNKNOWN)
        return Estimate(cost, Range(len(node.parts), len(node.parts)), None, (keys, values))

    def _struct(self, node: Node, scope: Locals) -> Estimate:
        cost = Range(STRUCT_BASE, STRUCT_BASE)
        for _, value, _, _ in node.parts[1]:
            cost = cost.plus(self.estimate_node(value, scope).cost)
        return Estimate(cost, None)

    def _bind(self, node: Node, scope: Locals) -> Estimate:
        """``cel.bind``: a loop over an empty list that initializes its variable."""
        name, value, body = node.parts
        initializer = self.estimate_node(value, scope)
        body_estimate = self.estimate_node(body, {**scope, name: initializer})
        return body_estimate._replace(cost=body_estimate.cost.plus(initializer.cost).plus(Range(LIST_BASE, LIST_BASE)), path=None)

    # ---- calls ---------------------------------------------------------------------------------------------------------------

    def _call(self, node: Node, scope: Locals) -> Estimate:
        function, receiver, arguments = node.parts
        if receiver is not None and id(receiver) not in self._checked.types:  # a function namespace, not a value
            function, receiver = f"{receiver.parts[0]}.{function}", None
        operands = [self.estimate_node(each, scope) for each in arguments]
        if function == "dyn" and receiver is None:
            return Estimate(ONE.plus(operands[0].cost), operands[0].size, None, operands[0].entries)
        target = self.estimate_node(receiver, scope) if receiver is not None else None
        arguments_cost = FREE
        for each in operands:
            arguments_cost = arguments_cost.plus(each.cost)
        types = [self._type(each) for each in arguments]
        item = self._receiver_item(receiver, target)
        cost, size, entries = Range(LIMIT, 0), None, None  # these become the union over all candidate overloads
        for overload in self._checked.overloads.get(id(node), ()):
            charge = call_cost(Call(function, overload, target, operands, arguments, types, item))
            cost = cost.union(charge.cost if overload in INCLUDES_ARGUMENT_COST else charge.cost.plus(arguments_cost))
            entries = charge.entries or entries
            if charge.size is not None:
                size = charge.size if size is None else size.union(charge.size)
        return Estimate(cost if target is None else cost.plus(target.cost), size, None, entries)

    def _receiver_item(self, receiver: Node | None, target: Estimate | None) -> tuple[Type, Range] | None:
        """Return the element type and element size of a call's receiver, or None if it is not a container."""
        if receiver is None or target is None or not self._type(receiver).parameters:
            return None
        item_size = self._size_of((*target.path, "@items")) if target.path is not None else None
        return self._type(receiver).parameters[0], item_size or UNKNOWN

    # ---- comprehensions ------------------------------------------------------------------------------------------------------

    def _comprehend(self, node: Node, scope: Locals) -> Estimate:
        """Estimate a macro such as ``list.all(x, x > 0)``: the container's cost, plus its size times the cost of one iteration."""
        macro, operand_node, variables, expressions = node.parts
        container = self.estimate_node(operand_node, scope)
        if macro in ("optMap", "optFlatMap"):
            return self._optional_macro(macro, operand_node, container, variables[0], expressions[0], scope)
        is_list = self._type(operand_node).name == "list"
        body_variables = {**scope, **self._loop_variables(container, variables, is_list)}
        bodies = [self.estimate_node(expression, body_variables) for expression in expressions]
        first_cost = bodies[0].cost  # the predicate, if the macro has one
        count = container.size if container.size is not None else UNKNOWN
        if macro in ("all", "exists"):
            # @not_strictly_false(accu), negated for exists; then accu && predicate, which costs at least the accumulator
            condition_cost = Range(2, 2) if macro == "all" else Range(3, 3)
            iteration_cost = condition_cost.plus(Range(1, min(1 + first_cost.most, LIMIT)))
            return Estimate(container.cost.plus(ONE).plus(count.times(iteration_cost)), ONE)
        if macro in ("exists_one", "existsOne"):
            iteration_cost = first_cost.plus(Range(1, 2))  # predicate ? accu + 1 : accu
            return Estimate(container.cost.plus(Range(2, 2)).plus(count.times(iteration_cost)), ONE)  # accu == 1
        append_cost = Range(2 + LIST_BASE, 2 + LIST_BASE)  # accu + [item]
        if macro == "filter":
            iteration_cost = first_cost.plus(Range(1, append_cost.most + 1))
        else:
            insert_cost = {"transformMap": Range(3, 3), "transformMapEntry": Range(2, 2)}.get(macro, append_cost)
            iteration_cost = bodies[-1].cost.plus(insert_cost)
            if len(bodies) == 2:  # a predicate decides whether the transformed item is added
                iteration_cost = first_cost.plus(Range(1, iteration_cost.most))
        initial_cost = MAP_BASE if macro.startswith("transformMap") else LIST_BASE
        cost = container.cost.plus(Range(initial_cost, initial_cost)).plus(ONE).plus(count.times(iteration_cost))
        if macro.startswith("transformMap"):
            return Estimate(cost, count)
        item_size = self._variable_size(body_variables[variables[0]], self._type(node)) if macro == "filter" else bodies[-1].size_bounds
        return Estimate(cost, count, None, (ONE, FREE.union(item_size)))

    def _variable_size(self, variable: Estimate, list_type: Type) -> Range:
        """Return the size of an item that ``filter`` keeps, which is the size of its loop variable."""
        is_scalar = bool(list_type.parameters) and _is_scalar(list_type.parameters[0])
        return self._size_of(variable.path or ()) or (ONE if is_scalar else variable.size_bounds)

    def _loop_variables(self, container: Estimate, variables: Sequence[str], is_list: bool) -> Locals:
        """Return the estimates for a comprehension's loop variables."""
        sizes = container.entries or (None, None)
        key = Estimate(FREE, sizes[0], _child_path(container, "@indices" if is_list else "@keys"))
        value = Estimate(FREE, sizes[1], _child_path(container, "@items" if is_list else "@values"))
        return dict(zip(variables, (value,) if is_list and len(variables) == 1 else (key, value)))

    def _optional_macro(
        self, macro: str, operand_node: Node, container: Estimate, variable: str, expression: Node, scope: Locals
    ) -> Estimate:
        """Estimate ``x.hasValue() ? optional.of(cel.bind(variable, x.value(), expression)) : optional.none()``."""
        body = self.estimate_node(expression, {**scope, variable: Estimate(FREE, None)})
        unwrap_cost = ONE.plus(container.cost)
        bind_cost = unwrap_cost.plus(Range(LIST_BASE, LIST_BASE)).plus(body.cost)
        present_cost = bind_cost.plus(ONE) if macro == "optMap" else bind_cost
        return Estimate(unwrap_cost.plus(present_cost.union(ONE)), None)


def _child_path(operand: Estimate, step: str) -> Path:
    """Extend an operand's schema path. As in upstream, a missing path becomes a one-step path, which has the size of ``self``."""
    return (*(operand.path or ()), step)


def _is_scalar(type_: Type) -> bool:
    return type_ in SCALARS or (type_.name == "optional" and _is_scalar(type_.parameters[0]))
