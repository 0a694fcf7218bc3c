"""CEL's compile-time and runtime errors."""


class CelError(ValueError):
    """A runtime error with cel-go's message, such as "no such key: x" or "division by zero"."""


class CompileError(ValueError):
    """An invalid expression. The message has cel-go's format: position, reason, and the source line with a caret."""

    def __init__(self, source: str, position: int, reason: str) -> None:
        before = source[:position]
        line = before.count("\n")
        column = position - (before.rfind("\n") + 1)
        text = source.split("\n")[line] if source else ""
        super().__init__(f"ERROR: <input>:{line + 1}:{column + 1}: {reason}\n | {text}\n | {'.' * column}^")
        self.reason = reason
        self.position = position  # the offset in the source
