"""The CEL parser: builds a syntax tree and turns macros into comprehensions.

Precedence, lowest first: ``?:``, ``||``, ``&&``, relations, ``+ -``, ``* / %``, ``! -``, members. Specification: cel-spec, langdef.md;
macros with two variables as in cel-go's ext.TwoVarComprehensions.
"""

from contextlib import suppress
from typing import Any, NamedTuple

from kubesim.api.cel.errors import CompileError
from kubesim.api.cel.lexer import END, INT, NAME, OPERATOR, RESERVED, STRING, Token, tokens

HEIGHT_MAX = 200  # the limit on the height of the syntax tree
SORT_BY_VARIABLE = "@__sortBy_input__"  # the hidden variable in the expansion of the sortBy macro
LENGTH_MAX = 100_000  # characters of source
DEPTH_MAX = 100  # the limit on the parser's recursion; cel-go allows 250, but Python's stack is smaller


class Node(NamedTuple):
    """A node of the syntax tree. ``position`` is an offset in the source. The contents of ``parts`` depend on ``kind``:

    - literal: (value,)
    - name: (identifier,)
    - select: (operand, field, is_optional)
    - has: (operand, field)
    - index: (operand, key, is_optional)
    - call: (function, receiver or None, arguments); operators are calls too
    - list: one (item, is_optional) per item
    - map: one (key, value, is_optional) per entry
    - comprehend: (macro, operand, loop variables, expressions)
    - bind: (variable, value, body)
    - struct: (type name, fields), where a field is (name, value, is_optional, position of its colon)
    """

    kind: str
    parts: tuple[Any, ...]
    position: int


# The binary operators by precedence, lowest first.
LEVELS = (("||",), ("&&",), ("<", "<=", ">", ">=", "==", "!=", "in"), ("+", "-"), ("*", "/", "%"))
LEVEL_OF = {operator: level for level, operators in enumerate(LEVELS) for operator in operators}
# macro -> (number of variables, number of expressions) for each accepted form
MACROS = {
    "all": ((1, 1), (2, 1)),
    "exists": ((1, 1), (2, 1)),
    "exists_one": ((1, 1), (2, 1)),
    "existsOne": ((1, 1), (2, 1)),
    "map": ((1, 1), (1, 2)),
    "filter": ((1, 1),),
    "transformList": ((2, 1), (2, 2)),
    "transformMap": ((2, 1), (2, 2)),
    "transformMapEntry": ((2, 1), (2, 2)),
}


def parse(source: str) -> Node:
    """The tree of an expression. Raises CompileError."""
    if len(source) > LENGTH_MAX:
        raise CompileError("", 0, f"expression code point size exceeds limit: size: {len(source)}, limit {LENGTH_MAX}")
    with suppress(RecursionError):
        root = _Parser(source).parse_all()
        if _height(root) <= HEIGHT_MAX:
            return root
    raise CompileError(source, 0, f"expression recursion limit exceeded: {HEIGHT_MAX}")


def _height(root: Node) -> int:
    """The depth of the tree. Chains of operators and fields are parsed iteratively, but every later pass recurses into them."""
    height = 0
    stack: list[tuple[tuple[Any, ...], int]] = [(root, 1)]
    while stack:
        parts, depth = stack.pop()
        height = max(height, depth)
        stack += [(part, depth + isinstance(part, Node)) for part in parts if isinstance(part, tuple)]
    return height


def dotted_name(node: Node) -> str:
    """Return the dotted name ``a.b.c`` if the node is a chain of identifiers, and "" otherwise."""
    if node.kind == "name":
        return str(node.parts[0])
    if node.kind == "select":
        operand, field, is_optional = node.parts
        prefix = "" if is_optional else dotted_name(operand)
        return f"{prefix}.{field}" if prefix else ""
    return ""


def _expand_sort_by(operand: Node, variable: str, key: Node, position: int) -> Node:
    """Expand ``operand.sortBy(variable, key)`` as cel-go does: ``cel.bind(x, operand, x.@sortByAssociatedKeys(x.map(variable, key)))``."""
    keys = Node("comprehend", ("map", Node("name", (SORT_BY_VARIABLE,), position), (variable,), (key,)), position)
    call = Node("call", ("@sortByAssociatedKeys", Node("name", (SORT_BY_VARIABLE,), position), (keys,)), position)
    return Node("bind", (SORT_BY_VARIABLE, operand, call), position)


class _Parser:
    """A recursive descent parser. Methods such as ``_unary`` and ``_list`` consume the construct of that name and return its node."""

    def __init__(self, source: str) -> None:
        self._source = source
        self._tokens = tokens(source)
        self._index = 0
        self._depth = 0

    @property
    def _next(self) -> Token:
        return self._tokens[self._index]

    def _next_is(self, *texts: str) -> bool:
        """Whether the next token is one of these operators. The keyword ``in`` counts as an operator."""
        token = self._next
        return (token.kind == OPERATOR and token.value in texts) or (token.kind == NAME and token.value == "in" and "in" in texts)

    def _take(self) -> Token:
        token = self._next
        self._index += 1
        return token

    def _expect(self, text: str) -> Token:
        if not self._next_is(text):
            self._fail(f"'{text}'")
        return self._take()

    def _fail(self, expected: str) -> None:
        raise CompileError(self._source, self._next.position, f"Syntax error: mismatched input '{self._next.value}' expecting {expected}")

    def parse_all(self) -> Node:
        found = self._expression()
        if self._next.kind != END:
            self._fail("<EOF>")
        return found

    def _expression(self) -> Node:
        self._depth += 1
        if self._depth > DEPTH_MAX:
            raise CompileError(self._source, self._next.position, f"expression recursion limit exceeded: {DEPTH_MAX}")
        condition = self._binary(lowest=0)
        if self._next_is("?"):
            position = self._take().position
            if_true = self._binary(lowest=0)
            self._expect(":")
            condition = Node("call", ("_?_:_", None, (condition, if_true, self._expression())), position)
        self._depth -= 1
        return condition

    def _binary(self, lowest: int) -> Node:
        """Parse the operators of ``LEVELS[lowest]`` and of all higher levels. Precedence climbing keeps the stack shallow."""
        left = self._unary()
        while True:
            token = self._next
            level = LEVEL_OF.get(token.value, -1) if token.kind == OPERATOR or token.value == "in" else -1
            if level < lowest:
                return left
            self._index += 1
            left = Node("call", (token.value, None, (left, self._binary(level + 1))), token.position)

    def _unary(self) -> Node:
        if self._next_is("!", "-"):
            token = self._take()
            self._depth += 1
            if self._depth > DEPTH_MAX:
                raise CompileError(self._source, token.position, f"expression recursion limit exceeded: {DEPTH_MAX}")
            operand = self._unary()
            self._depth -= 1
            if token.value == "-" and operand.kind == "literal" and type(operand.parts[0]) in (int, float):
                return Node("literal", (-operand.parts[0],), token.position)
            return Node("call", ("!_" if token.value == "!" else "-_", None, (operand,)), token.position)
        return self._member(self._primary())

    def _member(self, node: Node) -> Node:
        """Parse any field selections, method calls, indexes and struct literals that follow ``node``."""
        while True:
            if self._next_is(".", ".?"):
                token = self._take()
                field = self._take()
                if field.kind != NAME:
                    raise CompileError(self._source, field.position, f"Syntax error: no viable alternative at input '.{field.value}'")
                if field.value in ("true", "false", "null"):
                    self._index -= 1
                    self._fail("IDENTIFIER")
                if self._next_is("(") and token.value == ".":
                    node = self._call(node, field)
                else:
                    node = Node("select", (node, field.value, token.value == ".?"), token.position)
            elif self._next_is("[", "[?"):
                token = self._take()
                key = self._expression()
                self._expect("]")
                node = Node("index", (node, key, token.value == "[?"), token.position)
            elif self._next_is("{") and (name := dotted_name(node)):
                node = self._struct(name)
            else:
                return node

    def _struct(self, name: str) -> Node:
        """``Type{field: value, ?field: optional}``."""
        token = self._take()
        fields = []
        while not self._next_is("}"):
            is_optional = self._next_is("?")
            if is_optional:
                self._take()
            field = self._take()
            if field.kind not in (NAME, STRING):
                self._index -= 1
                self._fail("IDENTIFIER")
            position = self._expect(":").position
            fields.append((str(field.value), self._expression(), is_optional, position))
            if not self._next_is(","):
                break
            self._take()
        self._expect("}")
        return Node("struct", (name, tuple(fields)), token.position)

    def _arguments(self, closing: str) -> list[Node]:
        found = []
        while not self._next_is(closing):
            found.append(self._expression())
            if not self._next_is(","):
                break
            self._take()
        self._expect(closing)
        return found

    def _call(self, receiver: Node | None, name: Token) -> Node:
        """Parse the arguments of a call of ``name``. Return the expansion if it is a macro, and otherwise a call node."""
        position = self._expect("(").position  # cel-go's position for a call or a macro expansion
        arguments = self._arguments(")")
        if receiver is None and name.value == "has" and len(arguments) == 1:
            (selection,) = arguments
            if selection.kind != "select" or selection.parts[2]:  # parts[2] is is_optional
                raise CompileError(self._source, selection.position, "invalid argument to has() macro")
            operand, field, _ = selection.parts
            return Node("has", (operand, field), position)
        if receiver is not None and receiver.kind == "name" and receiver.parts[0] == "cel" and name.value == "bind" and len(arguments) == 3:
            return Node("bind", (self._variable(arguments[0]), arguments[1], arguments[2]), position)
        if receiver is not None:
            for variables, expressions in MACROS.get(name.value, ()):
                if len(arguments) == variables + expressions and self._are_names(arguments[:variables]):
                    names = tuple(self._variable(argument) for argument in arguments[:variables])
                    return Node("comprehend", (name.value, receiver, names, tuple(arguments[variables:])), position)
            if name.value == "sortBy" and len(arguments) == 2:
                return _expand_sort_by(receiver, self._variable(arguments[0]), arguments[1], position)
            if name.value in ("optMap", "optFlatMap") and len(arguments) == 2:
                return Node("comprehend", (name.value, receiver, (self._variable(arguments[0]),), (arguments[1],)), position)
        return Node("call", (name.value, receiver, tuple(arguments)), position)

    def _are_names(self, arguments: list[Node]) -> bool:
        return all(argument.kind == "name" for argument in arguments)

    def _variable(self, node: Node) -> str:
        if node.kind != "name":
            raise CompileError(self._source, node.position, "argument must be a simple name")
        return str(node.parts[0])

    def _primary(self) -> Node:
        token = self._take()
        if token.kind in (INT, STRING):  # INT covers all numbers, including floats, and STRING also covers bytes
            return Node("literal", (token.value,), token.position)
        if token.kind == NAME:
            if token.value in ("true", "false", "null"):
                return Node("literal", ({"true": True, "false": False, "null": None}[token.value],), token.position)
            if token.value in RESERVED:
                raise CompileError(self._source, token.position, f"reserved identifier: {token.value}")
            return self._call(None, token) if self._next_is("(") else Node("name", (token.value,), token.position)
        if token.kind == OPERATOR:
            if token.value == "(":
                found = self._expression()
                self._expect(")")
                return found
            if token.value in ("[", "[?"):
                return self._list(token)
            if token.value == "{":
                return self._map(token)
        self._index -= 1
        self._fail("{'[', '{', '(', '.', '-', '!', 'true', 'false', 'null', NUM_FLOAT, NUM_INT, NUM_UINT, STRING, BYTES, IDENTIFIER}")
        raise AssertionError  # unreachable, because ``_fail`` always raises

    def _list(self, token: Token) -> Node:
        items = []
        is_optional = token.value == "[?"
        while not self._next_is("]"):
            if self._next_is("?"):
                self._take()
                is_optional = True
            items.append((self._expression(), is_optional))
            is_optional = False
            if not self._next_is(","):
                break
            self._take()
        self._expect("]")
        return Node("list", tuple(items), token.position)

    def _map(self, token: Token) -> Node:
        entries = []
        while not self._next_is("}"):
            is_optional = self._next_is("?")
            if is_optional:
                self._take()
            key = self._expression()
            self._expect(":")
            entries.append((key, self._expression(), is_optional))
            if not self._next_is(","):
                break
            self._take()
        self._expect("}")
        return Node("map", tuple(entries), token.position)
