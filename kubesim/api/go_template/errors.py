"""The exception of kubesim's implementation of Go's ``text/template``."""


class TemplateError(ValueError):
    """A template failed to parse or render. ``line`` counts from 1."""

    def __init__(self, line: int, message: str) -> None:
        super().__init__(f"line {line}: {message}")
        self.line = line
        self.message = message
