"""Check literal arguments of CEL calls at compile time, as upstream does: format strings, durations, timestamps and regular expressions.

Upstream: cel-go cel/validator.go, ext/formatting.go.
"""

from collections.abc import Iterator, Mapping

from kubesim.api.cel.errors import CelError
from kubesim.api.cel.functions import FUNCTIONS
from kubesim.api.cel.parser import Node
from kubesim.api.cel.printing import check_clauses
from kubesim.api.cel.texts import pattern
from kubesim.api.cel.types import Type


def literal_errors(call: Node, types: Mapping[int, Type]) -> Iterator[tuple[int, str]]:
    """The position and reason of each invalid literal argument of a well-typed call."""
    function, receiver, arguments = call.parts
    if function == "format" and receiver.kind == "literal" and arguments[0].kind == "list":
        item_types = [types[id(item)].name for item, _ in arguments[0].parts]
        try:
            count = check_clauses(receiver.parts[0], item_types)
            if count < len(item_types):
                yield call.position, f"too many arguments supplied to string.format (expected {count}, got {len(item_types)})"
        except CelError as error:
            yield call.position, str(error)
    elif function in ("duration", "timestamp", "matches", "find", "findAll"):
        argument = arguments[-1 if function == "matches" else 0]
        try:
            if argument.kind == "literal":
                parse = FUNCTIONS[function] if function in ("duration", "timestamp") else pattern
                parse(argument.parts[0])  # a literal node's only part is its value
        except CelError as error:
            yield argument.position, str(error) if function.startswith("find") else f"invalid {function} argument"
