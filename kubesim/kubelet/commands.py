"""Predicts the duration and exit code of a container's command, for the simple cases ``true``, ``false``, ``sleep N`` and ``exit N``.

Simulated containers execute nothing, so this is how ``command: [sleep, "5"]`` gets its run time. The commands may stand alone, or in a ``sh
-c`` script that joins only these and ``echo`` with ``;``, ``&&``, ``||`` or newlines.
"""

import re
import shlex
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from kubesim.kernel.time import DAY, parse_duration

SHELLS = ("sh", "bash", "ash", "dash")
FOR_EVER_NS = 3650 * DAY  # a run time of at least this long is treated as infinite
SCRIPT_SIZE_MAX = 1024
_SECONDS = re.compile(r"\d+(\.\d+)?[smhd]?", re.ASCII)
# One simple shell command (no pipe, redirection, substitution or comment), and the operator that ends it.
_STATEMENT = re.compile(r"""((?:'[^']*'|"[^"`(\\]*"|[^;&|<>()`#'"\\\n])*)(;|&&|\|\||\n|\Z)""")


class CommandExit(NamedTuple):
    """A command exits with ``code`` after ``after_ns``."""

    after_ns: int
    code: int


def predict_exit(words: Sequence[str]) -> CommandExit | None:
    """Return when and with which code a command line exits, or None if that cannot be predicted.

    >>> predict_exit(["sh", "-c", "echo start; sleep 2 && exit 3"]), predict_exit(["nginx"])
    (CommandExit(after_ns=2000000000, code=3), None)
    """
    if not words:
        return None
    name = words[0].rpartition("/")[2]
    if name in SHELLS:
        options = "".join(words[1:-1])
        if re.fullmatch("(-[ceux]+)+", options) and "c" in options:
            return _script_exit(words[-1], "e" in options) if len(words[-1]) <= SCRIPT_SIZE_MAX else None
    if name in ("true", "false") and len(words) == 1:
        return CommandExit(after_ns=0, code=1 if name == "false" else 0)
    return _sleep_exit(words[1]) if name == "sleep" and len(words) == 2 else None


def _sleep_exit(text: str) -> CommandExit | None:
    if text not in ("inf", "infinity") and not _SECONDS.fullmatch(text):
        return None
    try:
        return CommandExit(parse_duration(f"{text}s" if text[-1].isdigit() else text), code=0)
    except ValueError:  # infinite, or beyond 292 years
        return CommandExit(FOR_EVER_NS, code=0)


def _script_exit(text: str, stops_on_error: bool) -> CommandExit | None:
    """Predict the exit of a shell script. ``stops_on_error`` is the shell's option ``-e``."""
    total_ns = code = 0
    previous_operator = ";"
    has_command = False  # a script of nothing but ``echo`` gets no prediction
    for words, next_operator in _statements(text):
        if words is None:
            return None
        is_skipped = previous_operator == ("&&" if code else "||")  # the shell skips what follows && after a failure, or || after a success
        if not is_skipped:
            program = words[0]
            if program == "exit":
                status = "".join(words[1:]) or str(code)
                return CommandExit(total_ns, int(status) & 255) if status.isdecimal() else None
            command = words[1:] if program == "exec" else words
            result = CommandExit(after_ns=0, code=0) if program == "echo" else predict_exit(command)
            if result is None:
                return None
            total_ns += result.after_ns
            code = result.code
            has_command = has_command or program != "echo"
            if program == "exec" or (code and stops_on_error and next_operator not in ("&&", "||")):
                break
        previous_operator = next_operator
    return CommandExit(total_ns, code) if has_command else None


def _statements(text: str) -> Iterator[tuple[list[str] | None, str]]:
    """Yield the words of each statement and the operator after it. At unsupported syntax, yield ``(None, "")`` and stop."""
    position = 0
    while position < len(text):
        match = _STATEMENT.match(text, position)
        if match is None:
            yield None, ""
            return
        if words := shlex.split(match[1]):
            yield words, match[2]
        position = match.end()
