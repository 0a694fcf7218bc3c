"""Parse a Go template into a tree of ``Node`` objects, which ``evaluation.py`` compiles. An *action* is the text between ``{{`` and ``}}``.

Upstream: Go's text/template/parse (lex.go, parse.go).
"""

import re
from typing import Any, NamedTuple

from kubesim.api.go_template.errors import TemplateError

TEXT, OUTPUT, DECLARE, ASSIGN, IF, WITH, RANGE, CALL, BREAK, CONTINUE = (
    "text", "output", "declare", "assign", "if", "with", "range", "template", "break", "continue",
)  # fmt: skip
CONSTANT, DOT, FIELD, VARIABLE, FUNCTION, PIPE = "constant", "dot", "field", "variable", "function", "pipe"
DEPTH_MAX = 100
_TOKEN = re.compile(
    r'(?P<space>[ \t\r\n]+)|(?P<string>"(?:[^"\\\n]|\\.)*"|`[^`]*`)|(?P<character>\'(?:[^\'\\\n]|\\.)+\')'
    r"|(?P<number>[-+]?(?:0[xX][0-9a-fA-F]+|\d+(?:\.\d+)?(?:[eE][-+]?\d+)?))|(?P<variable>\$\w*)|(?P<field>\.[A-Za-z_]\w*)"
    r"|(?P<name>[A-Za-z_]\w*)|(?P<operator>:=|=|\||\(|\)|,|\.)"
)
_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "a": "\a", "b": "\b", "f": "\f", "v": "\v"}


class Token(NamedTuple):
    """``kind`` is a group name of the token pattern. ``spaced`` means that whitespace precedes the token."""

    kind: str
    text: str
    spaced: bool


class Node(NamedTuple):
    """A node of the syntax tree. The contents of ``parts`` depend on ``kind``:

    - TEXT: (text,); OUTPUT: (pipeline,); BREAK, CONTINUE and DOT: ()
    - DECLARE and ASSIGN: (variable, pipeline)
    - IF, WITH and RANGE: (variables, pipeline, body nodes, else nodes)
    - CALL: (template name, pipeline or None)
    - CONSTANT: (value,); VARIABLE and FUNCTION: (name,); FIELD: (operand, field name)
    - PIPE: one tuple of operands per command
    """

    kind: str
    line: int
    parts: tuple[Any, ...]


class Action(NamedTuple):
    """A piece of the source: literal text (``tokens`` is None) or the contents of ``{{ }}``."""

    line: int
    text: str
    tokens: list[Token] | None


def split(source: str) -> list[Action]:
    """Split the source into text and actions, applying trim markers and dropping comments."""
    found: list[Action] = []
    at, trims_next_text = 0, False
    while True:
        start = source.find("{{", at)
        text = source[at:] if start < 0 else source[at:start]
        if trims_next_text:
            text = text.lstrip(" \t\r\n")
        if start >= 0 and re.match(r"\{\{-[ \t\r\n]", source[start : start + 4]):
            text = text.rstrip(" \t\r\n")
        if text:
            found.append(Action(_line_number(source, at), text, None))
        if start < 0:
            return found
        tokens, at, trims_next_text = _scan_action(source, start)
        if tokens is not None:
            found.append(Action(_line_number(source, start), "", tokens))


def _line_number(source: str, at: int) -> int:
    return source.count("\n", 0, at) + 1


def _scan_action(source: str, start: int) -> tuple[list[Token] | None, int, bool]:
    """The tokens of the action at ``start`` (None for a comment), where it ends, and whether it trims what follows."""
    at = start + 2
    if re.match(r"-[ \t\r\n]", source[at : at + 2]):
        at += 2
    comment = re.compile(r"\s*/\*.*?\*/([ \t\r\n]-)?\}\}", re.DOTALL).match(source, at)
    if comment is not None:
        return None, comment.end(), comment[1] is not None
    tokens: list[Token] = []
    spaced = False
    while True:
        end = re.compile(r"([ \t\r\n]+-)?\}\}").match(source, at)
        if end is not None:
            return tokens, end.end(), end[1] is not None
        match = _TOKEN.match(source, at)
        if match is None:
            rest = source[at : at + 1]
            message = f'unexpected "{rest}" in an action' if rest else "an action is not closed by }}"
            raise TemplateError(_line_number(source, start), message)
        at = match.end()
        if match.lastgroup == "space":
            spaced = True
            continue
        tokens.append(Token(str(match.lastgroup), match[0], spaced))
        spaced = False


def parse(source: str) -> tuple[tuple[Node, ...], dict[str, tuple[Node, ...]]]:
    """The nodes of a template, and those of the templates that it defines. Raises TemplateError."""
    parser = _Parser(split(source))
    nodes, end = parser.nodes(())
    assert not end
    return nodes, parser.definitions


class _Parser:
    """A recursive descent parser. ``position`` indexes ``actions``, and ``token_index`` indexes the current action's ``tokens``."""

    def __init__(self, actions: list[Action]) -> None:
        self.actions = actions
        self.position = 0
        self.definitions: dict[str, tuple[Node, ...]] = {}
        self.tokens: list[Token] = []
        self.token_index = 0
        self.line = 1
        self.depth = 0

    def error(self, message: str) -> TemplateError:
        return TemplateError(self.line, message)

    # -- actions --

    def nodes(self, ends: tuple[str, ...]) -> tuple[tuple[Node, ...], str]:
        """Parse nodes up to an action that starts with a keyword in ``ends``. Also returns the keyword; its arguments stay unread."""
        found: list[Node] = []
        opening_line = self.line
        self.depth += 1
        if self.depth > DEPTH_MAX:
            raise self.error("actions are nested too deeply")
        while self.position < len(self.actions):
            action = self.actions[self.position]
            self.position += 1
            self.line = action.line
            if action.tokens is None:
                found.append(Node(TEXT, action.line, (action.text,)))
                continue
            self.tokens, self.token_index = action.tokens, 0
            word = self.keyword()
            if word in ends and word:
                self.depth -= 1
                return tuple(found), word
            node = self.action(word)
            self.expect_end()
            if node is not None:
                found.append(node)
        if ends:
            raise TemplateError(opening_line, "this action has no {{ end }}")
        return tuple(found), ""

    def keyword(self) -> str:
        """Consume and return the keyword that starts the current action, or return "" if there is none."""
        token = self.tokens[0] if self.tokens else None
        keywords = ("if", "with", "range", "end", "else", "define", "block", "template", "break", "continue")
        if token is not None and token.kind == "name" and token.text in keywords:
            self.token_index = 1
            return token.text
        return ""

    def expect_end(self) -> None:
        """Raise TemplateError if the current action has unread tokens."""
        if self.token_index < len(self.tokens):
            raise self.error(f'unexpected "{self.tokens[self.token_index].text}"')

    def action(self, word: str) -> Node | None:
        """Parse the current action, whose keyword ``word`` ("" for none) has been consumed. Return None for a ``define``."""
        line = self.line
        if word in ("if", "with", "range"):
            return self.branch(word)
        if word in ("define", "block"):
            name = self.template_name(word)
            value = self.pipeline() if word == "block" else None
            self.expect_end()
            self.definitions[name], _ = self.nodes(("end",))
            return None if value is None else Node(CALL, line, (name, value))
        if word == "template":
            return Node(CALL, line, (self.template_name(word), self.pipeline() if self.token_index < len(self.tokens) else None))
        if word in ("break", "continue"):
            return Node(word, line, ())
        if word:
            raise self.error(f"unexpected {{{{ {word} }}}}")
        names, operator = self.assignment_targets()
        if operator:
            return Node(DECLARE if operator == ":=" else ASSIGN, line, (names[0], self.pipeline()))
        return Node(OUTPUT, line, (self.pipeline(),))

    def branch(self, word: str) -> Node:
        """Parse an ``if``, ``with`` or ``range`` up to its ``end``. An ``else if`` becomes an ``if`` nested in the else branch."""
        line = self.line
        names, _ = self.assignment_targets()
        value = self.pipeline()
        self.expect_end()
        body, end = self.nodes(("end", "else"))
        otherwise: tuple[Node, ...] = ()
        if end == "else":
            if self.token_index < len(self.tokens):
                chained = self.tokens[self.token_index].text
                if chained not in ("if", "with") or word == "range":
                    raise self.error(f'unexpected "{chained}" after else')
                self.token_index += 1
                otherwise = (self.branch(chained),)
            else:
                otherwise, _ = self.nodes(("end",))
        self.expect_end()
        return Node(word, line, (names, value, body, otherwise))

    def template_name(self, word: str) -> str:
        token = self.next()
        if token is None or token.kind != "string":
            raise self.error(f"{word} needs the name of a template in quotes")
        return str(_literal(token))

    def assignment_targets(self) -> tuple[tuple[str, ...], str]:
        """Consume a leading ``$a :=`` or ``$a, $b :=`` (or ``=``). Return the variables and the operator, or ``((), "")``."""
        rest = self.tokens[self.token_index : self.token_index + 4]
        kinds = [token.kind for token in rest]
        texts = [token.text for token in rest]
        variable_count = 2 if kinds[:3] == ["variable", "operator", "variable"] and texts[1] == "," else 1
        width = 2 * variable_count - 1  # the number of tokens before the operator: the variables and the comma between them
        if kinds[:1] == ["variable"] and len(rest) > width and texts[width] in (":=", "="):
            self.token_index += width + 1
            return tuple(texts[0:width:2]), texts[width]
        return (), ""

    # -- pipelines --

    def next(self) -> Token | None:
        token = self.tokens[self.token_index] if self.token_index < len(self.tokens) else None
        self.token_index += 1
        return token

    def peek_operator(self) -> str:
        """Return the next token's text if it is an operator, and "" otherwise."""
        if self.token_index < len(self.tokens) and self.tokens[self.token_index].kind == "operator":
            return self.tokens[self.token_index].text
        return ""

    def pipeline(self) -> Node:
        """Parse commands joined by ``|``. Each gets the value of the previous command as its last argument."""
        commands = [self.command()]
        while self.peek_operator() == "|":
            self.token_index += 1
            commands.append(self.command())
        if any(len(command) == 1 and command[0].kind != FUNCTION for command in commands[1:]):
            raise self.error("only a function can follow |")
        return Node(PIPE, self.line, tuple(commands))

    def command(self) -> tuple[Node, ...]:
        operands: list[Node] = []
        while self.token_index < len(self.tokens) and self.peek_operator() not in ("|", ")"):
            operands.append(self.operand())
        if not operands:
            raise self.error("a value is missing")
        if len(operands) > 1 and operands[0].kind != FUNCTION:
            raise self.error("arguments are given to something that is not a function")
        return tuple(operands)

    def operand(self) -> Node:
        token = self.next()
        assert token is not None
        kind, text = token.kind, token.text
        if kind == "operator" and text == "(":
            found = self.pipeline()
            if self.peek_operator() != ")":
                raise self.error("a parenthesis is not closed")
            self.token_index += 1
        elif kind == "operator" and text == ".":
            found = Node(DOT, self.line, ())
        elif kind == "field":
            found = Node(FIELD, self.line, (Node(DOT, self.line, ()), text[1:]))
        elif kind == "variable":
            found = Node(VARIABLE, self.line, (text,))
        elif kind == "name" and text in ("true", "false", "nil"):
            found = Node(CONSTANT, self.line, ({"true": True, "false": False, "nil": None}[text],))
        elif kind == "name":
            found = Node(FUNCTION, self.line, (text,))
        elif kind in ("string", "character", "number"):
            found = Node(CONSTANT, self.line, (_literal(token),))
        else:
            raise self.error(f'unexpected "{text}"')
        while self.token_index < len(self.tokens):  # fields that follow without a space, as in ``$pod.spec.nodeName``
            following = self.tokens[self.token_index]
            if following.kind != "field" or following.spaced:
                break
            found = Node(FIELD, self.line, (found, following.text[1:]))
            self.token_index += 1
        return found


def _literal(token: Token) -> Any:
    text = token.text
    if token.kind == "number":
        digits = text.lstrip("+-")
        if digits[:2] in ("0x", "0X"):
            return int(text, 16)
        return int(text) if digits.isdigit() and len(digits) <= 20 else float(text)
    if text[0] == "`":
        return text[1:-1]
    unescaped = re.sub(
        r"\\(?:x([0-9a-fA-F]{2})|u([0-9a-fA-F]{4})|(.))",
        lambda match: chr(int(match[1] or match[2], 16)) if match[1] or match[2] else _ESCAPES.get(match[3], match[3]),
        text[1:-1],
    )
    return ord(unescaped) if token.kind == "character" else unescaped
