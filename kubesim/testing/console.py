"""How searches and machines talk to the user while they run. pytest captures output, so its plugin sets the attributes of ``console``."""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TextIO

# ``sys.stderr`` may be a broken pipe, a closed file, None, or a user's object that has only ``write``.
STREAM_ERRORS = (OSError, ValueError, AttributeError)


class Console:
    """The connection to the test runner.

    Attributes:
        uncaptured: The real standard error, while a test runner captures ``sys.stderr``.
        start_over: Called when the output since its last call no longer explains a failure, as at the start of each example.
    """

    def __init__(self) -> None:
        self.uncaptured: TextIO | None = None
        self.start_over: Callable[[], object] = lambda: None
        self.is_command = False  # whether a command runs, whose reports name its flags

    @contextmanager
    def of_command(self) -> Iterator[None]:
        """Set ``is_command`` within this block."""
        was_command = self.is_command
        self.is_command = True
        try:
            yield
        finally:
            self.is_command = was_command

    def say(self, text: str) -> None:
        """Show a line at once, if that is possible. An error would count as a failure of the run that is under way."""
        line_break = "\n" if self.uncaptured else ""  # pytest leaves the cursor behind its row of dots
        with suppress(*STREAM_ERRORS):
            self._stream.write(f"{line_break}kubesim: {text}\n")
            self._stream.flush()

    @property
    def _stream(self) -> TextIO:
        return self.uncaptured or sys.stderr


console = Console()
