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
    """Yield (offset in the source, message) for each invalid literal argument of a call that has passed type checking.

    ``call`` is a node of the syntax tree, and ``types`` maps the id() of each node to its type.
    """
    function, receiver, arguments = call.parts
    if function == "format" and receiver.kind == "literal" and arguments[0].kind == "list":
        item_types = [types[id(item)].name for item, _ in arguments[0].parts]
        try:
            format_string = receiver.parts[0]  # a literal node's only part is its value
            count = check_clauses(format_string, item_types)  # the number of clauses, such as %s
            if count < len(item_types):
                yield call.position, f"too many arguments supplied to string.format (expected {count}, got {len(item_types)})"
        except CelError as error:
            yield call.position, str(error)
    elif function in ("duration", "timestamp", "matches", "find", "findAll"):
        argument = arguments[-1 if function == "matches" else 0]  # in both matches(text, regex) and text.matches(regex), the regex is last
        try:
            if argument.kind == "literal":
                parse = FUNCTIONS[function] if function in ("duration", "timestamp") else pattern
                parse(argument.parts[0])
        except CelError as error:
            yield argument.position, str(error) if function.startswith("find") else f"invalid {function} argument"
