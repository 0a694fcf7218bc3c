"""Render Go templates. Each syntax node is compiled once into a closure, because one template may be rendered for every Pod.

A node (``parser.Node``) is (kind, line, parts), where the parts are its children and operands. A missing map key is nil and prints as ``<no
value>``. Nil, zero and empty values are false.

Upstream: Go's text/template/exec.go.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any

from kubesim.api.go_template.errors import TemplateError
from kubesim.api.go_template.functions import FUNCTIONS, SIZE_MAX, check_size, format_value, is_true
from kubesim.api.go_template.parser import (
    ASSIGN,
    BREAK,
    CALL,
    CONSTANT,
    CONTINUE,
    DECLARE,
    DOT,
    FIELD,
    FUNCTION,
    OUTPUT,
    PIPE,
    RANGE,
    TEXT,
    VARIABLE,
    WITH,
    Node,
    parse,
)

CALL_DEPTH_MAX = 100
SHORT_CIRCUITS = ("and", "or")
_FIRST_LINE = 1  # the line that is reported for an error about the whole template


class Frame:
    """Execution state: the value of ``.`` (dot), the variable stack, the output so far and the call depth."""

    __slots__ = ("depth", "dot", "out", "variables")

    def __init__(self, dot: Any, out: list[str], depth: int) -> None:
        self.dot = dot
        self.out = out
        self.depth = depth
        self.variables: list[tuple[str, Any]] = [("$", dot)]


Value = Callable[[Frame], Any]  # a compiled expression
Statement = Callable[[Frame], str | None]  # a compiled action; returns None, or "break" or "continue" for the enclosing loop


class Template:
    """A parsed template. Raises TemplateError for invalid or unsupported syntax."""

    def __init__(self, source: str, functions: Mapping[str, Callable[..., Any]] | None = None) -> None:
        self._functions = {**FUNCTIONS, **(functions or {})}
        try:
            nodes, definitions = parse(source)
            self._defined: dict[str, Statement] = dict.fromkeys(definitions, _do_nothing)
            for name, body in definitions.items():
                self._defined[name] = self._compile_block(body)
            self._run = self._compile_block(nodes)
        except RecursionError:
            raise TemplateError(_FIRST_LINE, "the template is nested too deeply") from None

    def render(self, data: Any) -> str:
        """Render the template with JSON data. Raises TemplateError."""
        out: list[str] = []
        try:
            self._run(Frame(data, out, depth=0))
        except RecursionError:
            raise TemplateError(_FIRST_LINE, "the template is nested too deeply") from None
        if sum(map(len, out)) > SIZE_MAX:
            raise TemplateError(_FIRST_LINE, f"the output exceeds the limit of {SIZE_MAX:,} characters")
        return "".join(out)

    # -- actions --

    def _compile_block(self, nodes: Sequence[Node]) -> Statement:
        """Compile a sequence of nodes. Variables declared in it go out of scope at its end."""
        steps = [self._compile_statement(node) for node in nodes]

        def run(frame: Frame) -> str | None:
            frame.out.append("")  # the length of ``out`` counts steps, so that the limit also ends loops without output
            if len(frame.out) > SIZE_MAX:
                raise TemplateError(nodes[0].line if nodes else _FIRST_LINE, f"the template exceeds the limit of {SIZE_MAX:,} steps")
            scope_start = len(frame.variables)
            try:
                for step in steps:
                    jump = step(frame)
                    if jump is not None:
                        return jump
                return None
            finally:
                del frame.variables[scope_start:]

        return run

    def _compile_statement(self, node: Node) -> Statement:
        kind, line, parts = node
        if kind == TEXT:
            return _write_text(parts[0])
        if kind == OUTPUT:
            value = self._compile_value(parts[0])
            return lambda frame: frame.out.append(format_value(value(frame)))
        if kind in (DECLARE, ASSIGN):
            return _set_variable(line, parts[0], self._compile_value(parts[1]), declares=kind == DECLARE)
        if kind == CALL:
            return self._compile_template_call(line, *parts)
        if kind in (BREAK, CONTINUE):
            return lambda frame: kind
        names, value, body, otherwise = parts  # an if, with or range action
        compiled = (names, self._compile_value(value), self._compile_block(body), self._compile_block(otherwise))
        return _loop(line, *compiled) if kind == RANGE else _branch(*compiled, sets_dot=kind == WITH)

    def _compile_template_call(self, line: int, name: str, argument: Node | None) -> Statement:
        if name not in self._defined:
            raise TemplateError(line, f'template "{name}" is not defined')
        value = None if argument is None else self._compile_value(argument)

        def run(frame: Frame) -> None:
            if frame.depth >= CALL_DEPTH_MAX:
                raise TemplateError(line, f'template "{name}" calls itself too often')
            self._defined[name](Frame(None if value is None else value(frame), frame.out, frame.depth + 1))

        return run

    # -- values --

    def _compile_value(self, node: Node) -> Value:
        kind, line, parts = node
        if kind == CONSTANT:
            return lambda frame: parts[0]
        if kind == DOT:
            return lambda frame: frame.dot
        if kind == FIELD:
            return _field(line, self._compile_value(parts[0]), parts[1])
        if kind == VARIABLE:
            return _variable(line, parts[0])
        if kind == FUNCTION:
            return self._compile_function_call(line, parts[0], arguments=(), piped=None)
        assert kind == PIPE
        pipeline: Value | None = None
        for command in parts:
            head, *arguments = command
            if head.kind == FUNCTION:
                pipeline = self._compile_function_call(head.line, head.parts[0], arguments, pipeline)
            else:
                pipeline = self._compile_value(head)
        assert pipeline is not None
        return pipeline

    def _compile_function_call(self, line: int, name: str, arguments: Iterable[Node], piped: Value | None) -> Value:
        """Compile a function call. ``piped`` is the previous command of the pipeline, whose result is the final argument."""
        function = self._functions.get(name)
        values = [*map(self._compile_value, arguments), *([piped] if piped is not None else [])]
        if name in SHORT_CIRCUITS:
            if not values:
                raise TemplateError(line, f'"{name}" needs an argument')
            return _short_circuit(values, stops_at=name == "or")
        if function is None:
            raise TemplateError(line, f'function "{name}" is not defined')

        def run(frame: Frame) -> Any:
            try:
                result = function(*[value(frame) for value in values])
                if isinstance(result, str):
                    check_size(len(result))
                return result
            except TemplateError:
                raise
            except (TypeError, ValueError, AttributeError, LookupError, ArithmeticError) as error:
                raise TemplateError(line, f'error calling "{name}": {error}') from None

        return run


def _do_nothing(frame: Frame) -> None:
    return None


def _write_text(text: str) -> Statement:
    return lambda frame: frame.out.append(text)


def _set_variable(line: int, name: str, value: Value, declares: bool) -> Statement:
    def run(frame: Frame) -> None:
        found = value(frame)
        if declares:
            frame.variables.append((name, found))
            return
        for index in range(len(frame.variables) - 1, -1, -1):
            if frame.variables[index][0] == name:
                frame.variables[index] = (name, found)
                return
        raise TemplateError(line, f'undefined variable "{name}"')

    return run


def _short_circuit(values: Sequence[Value], stops_at: bool) -> Value:
    """Build ``or`` or ``and``, which return the first argument whose truth value is ``stops_at``, or else the last argument."""

    def run(frame: Frame) -> Any:
        found = None
        for value in values:
            found = value(frame)
            if is_true(found) is stops_at:
                break
        return found

    return run


def _variable(line: int, name: str) -> Value:
    def run(frame: Frame) -> Any:
        for variable_name, value in reversed(frame.variables):
            if variable_name == name:
                return value
        raise TemplateError(line, f'undefined variable "{name}"')

    return run


def _field(line: int, operand: Value, name: str) -> Value:
    def run(frame: Frame) -> Any:
        value = operand(frame)
        if value is None:
            return None
        if not isinstance(value, dict):
            raise TemplateError(line, f"can't evaluate field {name} in {format_value(value)!r:.60}")
        return value.get(name)

    return run


def _branch(names: Sequence[str], value: Value, body: Statement, otherwise: Statement, sets_dot: bool) -> Statement:
    """Build ``if``, or ``with`` if ``sets_dot`` is set. ``names`` are the variables that the condition declares."""

    def run(frame: Frame) -> str | None:
        found = value(frame)
        scope_start, dot = len(frame.variables), frame.dot
        frame.variables += [(name, found) for name in names]
        truth = is_true(found)
        if sets_dot and truth:
            frame.dot = found
        try:
            return (body if truth else otherwise)(frame)
        finally:
            frame.dot = dot
            del frame.variables[scope_start:]

    return run


def _range_pairs(line: int, value: Any) -> Iterator[tuple[Any, Any]]:
    """Return the (key, item) pairs for ``range``: over a list, a map in key order, or an integer. Nil has no pairs."""
    if value is None:
        return iter(())
    if isinstance(value, dict):
        return iter(sorted(value.items()))
    if isinstance(value, list | tuple):
        return iter(enumerate(value))
    if isinstance(value, int) and not isinstance(value, bool):
        return enumerate(range(min(value, SIZE_MAX + 1)))  # the limit on steps ends a longer loop
    raise TemplateError(line, f"range can't iterate over {format_value(value)}")


def _loop(line: int, names: Sequence[str], value: Value, body: Statement, otherwise: Statement) -> Statement:
    def run(frame: Frame) -> str | None:
        pairs = list(_range_pairs(line, value(frame)))
        if not pairs:
            return otherwise(frame)
        scope_start, dot = len(frame.variables), frame.dot
        try:
            for key, item in pairs:
                if names:
                    frame.variables += [(names[-1], item)] if len(names) == 1 else [(names[0], key), (names[1], item)]
                frame.dot = item
                jump = body(frame)
                del frame.variables[scope_start:]
                if jump == BREAK:
                    break
        finally:
            frame.dot = dot
            del frame.variables[scope_start:]
        return None

    return run
