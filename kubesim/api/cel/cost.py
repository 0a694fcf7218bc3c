"""Static cost estimation of a type-checked CEL expression, with exactly upstream's results.

Macros cost as much as the comprehensions that cel-go expands them to. Comments give the expansions.

Upstream: cel-go checker/cost.go.
"""

from collections.abc import Sequence

from kubesim.api.cel.call_costs import OWN_SUM, Call, call_cost
from kubesim.api.cel.charges import LIST_BASE, MAP_BASE, STRUCT_BASE
from kubesim.api.cel.checker import Checked
from kubesim.api.cel.parser import Node, qualified
from kubesim.api.cel.sizes import FREE, LIMIT, ONE, UNKNOWN, Path, Range, Sized, SizeOf
from kubesim.api.cel.types import SCALARS, Type

__all__ = ["LIMIT", "Range", "estimate"]

Locals = dict[str, Sized]


def estimate(checked: Checked, size_of: SizeOf) -> Range:
    """Estimate an expression's cost. ``size_of(path)`` returns the size bounds of a schema path, or None if unknown."""
    return _Coster(checked, size_of).sized(checked.root, {}).cost


class _Coster:
    def __init__(self, checked: Checked, size_of: SizeOf) -> None:
        self._checked = checked
        self._size_of = size_of

    def sized(self, node: Node, local: Locals) -> Sized:
        found: Sized = getattr(self, f"_{node.kind}")(node, local)
        if found.size is not None:
            return found
        known = self._size_of(found.path) if found.path is not None else None
        if known is None and _is_scalar(self._type(node)):
            known = ONE
        return found if known is None else found._replace(size=known)

    def _type(self, node: Node) -> Type:
        return self._checked.types[id(node)]

    # ---- leaves and members --------------------------------------------------------------------------------------------------

    def _literal(self, node: Node, local: Locals) -> Sized:
        value = node.parts[0]
        size = len(value) if isinstance(value, str | bytes) else 1
        return Sized(FREE, Range(size, size))

    def _name(self, node: Node, local: Locals) -> Sized:
        name = node.parts[0]
        found = local.get(name)
        if found is None:
            return Sized(ONE, None, (name,))
        size = self._size_of(found.path) if found.path is not None else None
        return Sized(ONE, size or (None if _is_scalar(self._type(node)) else found.size), found.path, found.entries)

    def _select(self, node: Node, local: Locals) -> Sized:
        of, field, is_optional = node.parts
        if id(of) not in self._checked.types:  # the name of a type
            return Sized(ONE, None, (qualified(node),))
        operand = self.sized(of, local)
        if is_optional:
            return Sized(operand.cost.plus(ONE), None)
        is_charged = self._type(of).name in ("map", "object") or self._type(of).is_parameter
        return Sized(operand.cost.plus(ONE) if is_charged else operand.cost, None, _below(operand, field))

    def _has(self, node: Node, local: Locals) -> Sized:
        return Sized(self.sized(node.parts[0], local).cost, None)  # the presence test itself is free

    def _index(self, node: Node, local: Locals) -> Sized:
        of, key, is_optional = node.parts
        operand, index = self.sized(of, local), self.sized(key, local)
        cost = ONE.plus(operand.cost).plus(index.cost)
        ids = self._checked.overloads.get(id(node), ())
        if is_optional or not ids or self._type(of).name == "optional":
            return Sized(cost, None)
        path = _below(operand, "@items" if ids[0] == "index_list" else "@values")
        return Sized(cost, operand.entries[1] if operand.entries is not None else None, path)

    # ---- aggregates ----------------------------------------------------------------------------------------------------------

    def _list(self, node: Node, local: Locals) -> Sized:
        items = [self.sized(item, local) for item, _ in node.parts]
        cost = Range(LIST_BASE, LIST_BASE)
        size = Range(0, 0) if not items else Range(LIMIT, 0)
        for item in items:
            cost, size = cost.plus(item.cost), size.union(item.size or UNKNOWN)
        return Sized(cost, Range(len(items), len(items)), None, (ONE, size))

    def _map(self, node: Node, local: Locals) -> Sized:
        cost = Range(MAP_BASE, MAP_BASE)
        keys = values = Range(0, 0) if not node.parts else Range(LIMIT, 0)
        for key, value, _ in node.parts:
            one, other = self.sized(key, local), self.sized(value, local)
            cost = cost.plus(one.cost).plus(other.cost)
            keys, values = keys.union(one.size or UNKNOWN), values.union(other.size or UNKNOWN)
        return Sized(cost, Range(len(node.parts), len(node.parts)), None, (keys, values))

    def _struct(self, node: Node, local: Locals) -> Sized:
        cost = Range(STRUCT_BASE, STRUCT_BASE)
        for _, value, _, _ in node.parts[1]:
            cost = cost.plus(self.sized(value, local).cost)
        return Sized(cost, None)

    def _bind(self, node: Node, local: Locals) -> Sized:
        """``cel.bind``: a loop over an empty list that initializes its variable."""
        name, value, body = node.parts
        given = self.sized(value, local)
        found = self.sized(body, {**local, name: given})
        return found._replace(cost=found.cost.plus(given.cost).plus(Range(LIST_BASE, LIST_BASE)), path=None)

    # ---- calls ---------------------------------------------------------------------------------------------------------------

    def _call(self, node: Node, local: Locals) -> Sized:
        function, receiver, arguments = node.parts
        if receiver is not None and id(receiver) not in self._checked.types:  # a function namespace, not a value
            function, receiver = f"{receiver.parts[0]}.{function}", None
        given = [self.sized(each, local) for each in arguments]
        if function == "dyn" and receiver is None:
            return Sized(ONE.plus(given[0].cost), given[0].size, None, given[0].entries)
        target = self.sized(receiver, local) if receiver is not None else None
        spent = FREE
        for each in given:
            spent = spent.plus(each.cost)
        types, item = [self._type(each) for each in arguments], self._item(receiver, target)
        cost, size, entries = Range(LIMIT, 0), None, None
        for overload in self._checked.overloads.get(id(node), ()):
            charge = call_cost(Call(function, overload, target, given, arguments, types, item))
            cost, entries = cost.union(charge.cost if overload in OWN_SUM else charge.cost.plus(spent)), charge.entries or entries
            if charge.size is not None:
                size = charge.size if size is None else size.union(charge.size)
        return Sized(cost if target is None else cost.plus(target.cost), size, None, entries)

    def _item(self, receiver: Node | None, target: Sized | None) -> tuple[Type, Range] | None:
        if receiver is None or target is None or not self._type(receiver).parameters:
            return None
        known = self._size_of((*target.path, "@items")) if target.path is not None else None
        return self._type(receiver).parameters[0], known or UNKNOWN

    # ---- comprehensions ------------------------------------------------------------------------------------------------------

    def _comprehend(self, node: Node, local: Locals) -> Sized:
        macro, of, variables, expressions = node.parts
        container = self.sized(of, local)
        if macro in ("optMap", "optFlatMap"):
            return self._on_optional(macro, of, container, variables[0], expressions[0], local)
        is_list = self._type(of).name == "list"
        inner = {**local, **self._variables(container, variables, is_list)}
        found = [self.sized(expression, inner) for expression in expressions]
        first = found[0].cost
        count = container.size if container.size is not None else UNKNOWN
        if macro in ("all", "exists"):
            # @not_strictly_false(accu), negated for exists; then accu && predicate, which costs at least the accumulator
            loop = Range(2, 2) if macro == "all" else Range(3, 3)
            each = loop.plus(Range(1, min(1 + first.most, LIMIT)))
            return Sized(container.cost.plus(ONE).plus(count.times(each)), ONE)
        if macro in ("exists_one", "existsOne"):
            each = first.plus(Range(1, 2))  # predicate ? accu + 1 : accu
            return Sized(container.cost.plus(Range(2, 2)).plus(count.times(each)), ONE)  # accu == 1
        appended = Range(2 + LIST_BASE, 2 + LIST_BASE)  # accu + [item]
        if macro == "filter":
            each = first.plus(Range(1, appended.most + 1))
        else:
            each = found[-1].cost.plus({"transformMap": Range(3, 3), "transformMapEntry": Range(2, 2)}.get(macro, appended))
            each = first.plus(Range(1, each.most)) if len(found) == 2 else each
        start = MAP_BASE if macro.startswith("transformMap") else LIST_BASE
        cost = container.cost.plus(Range(start, start)).plus(ONE).plus(count.times(each))
        if macro.startswith("transformMap"):
            return Sized(cost, count)
        item = self._variable_size(inner[variables[0]], self._type(node)) if macro == "filter" else found[-1].known
        return Sized(cost, count, None, (ONE, FREE.union(item)))

    def _variable_size(self, variable: Sized, whole: Type) -> Range:
        is_scalar = bool(whole.parameters) and _is_scalar(whole.parameters[0])
        return self._size_of(variable.path or ()) or (ONE if is_scalar else variable.known)

    def _variables(self, container: Sized, variables: Sequence[str], is_list: bool) -> Locals:
        sizes = container.entries or (None, None)
        key = Sized(FREE, sizes[0], _below(container, "@indices" if is_list else "@keys"))
        value = Sized(FREE, sizes[1], _below(container, "@items" if is_list else "@values"))
        return dict(zip(variables, (value,) if is_list and len(variables) == 1 else (key, value)))

    def _on_optional(self, macro: str, of: Node, container: Sized, variable: str, expression: Node, local: Locals) -> Sized:
        """``of.hasValue() ? optional.of(cel.bind(variable, of.value(), expression)) : optional.none()``."""
        found = self.sized(expression, {**local, variable: Sized(FREE, None)})
        value = ONE.plus(container.cost)
        bound = value.plus(Range(LIST_BASE, LIST_BASE)).plus(found.cost)
        chosen = bound.plus(ONE) if macro == "optMap" else bound
        return Sized(value.plus(chosen.union(ONE)), None)


def _below(operand: Sized, step: str) -> Path:
    """Upstream also extends a path that is missing. The result has one step, and so gets the size of ``self``."""
    return (*(operand.path or ()), step)


def _is_scalar(type_: Type) -> bool:
    return type_ in SCALARS or (type_.name == "optional" and _is_scalar(type_.parameters[0]))
