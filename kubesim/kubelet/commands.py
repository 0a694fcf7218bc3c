"""Predicts the duration and exit code of the few commands that make them obvious: ``true``, ``false``, ``sleep N`` and ``exit N``.

They may stand alone, or in a ``sh -c`` script that joins only these and ``echo`` with ``;``, ``&&``, ``||`` or newlines.
"""

import re
import shlex
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from kubesim.kernel.time import DAY, parse_duration

SHELLS = ("sh", "bash", "ash", "dash")
FOR_EVER_NS = 3650 * DAY  # a command that takes this long never ends
SCRIPT_SIZE_MAX = 1024
_SECONDS = re.compile(r"\d+(\.\d+)?[smhd]?", re.ASCII)
_STATEMENT = re.compile(r"""((?:'[^']*'|"[^"`(\\]*"|[^;&|<>()`#'"\\\n])*)(;|&&|\|\||\n|\Z)""")


class Ending(NamedTuple):
    """A command exits with ``code`` after ``after_ns``."""

    after_ns: int
    code: int


def ending_of(words: Sequence[str]) -> Ending | None:
    """How a command line ends; None if that is not obvious.

    >>> ending_of(["sh", "-c", "echo start; sleep 2 && exit 3"]), ending_of(["nginx"])
    (Ending(after_ns=2000000000, code=3), None)
    """
    if not words:
        return None
    name = words[0].rpartition("/")[2]
    if name in SHELLS and re.fullmatch("(-[ceux]+)+", options := "".join(words[1:-1])) and "c" in options:
        return _script(words[-1], "e" in options) if len(words[-1]) <= SCRIPT_SIZE_MAX else None
    if name in ("true", "false") and len(words) == 1:
        return Ending(0, int(name == "false"))
    return _sleep(words[1]) if name == "sleep" and len(words) == 2 else None


def _sleep(text: str) -> Ending | None:
    if text not in ("inf", "infinity") and not _SECONDS.fullmatch(text):
        return None
    try:
        return Ending(parse_duration(f"{text}s" if text[-1].isdigit() else text), 0)
    except ValueError:  # infinite, or beyond 292 years
        return Ending(FOR_EVER_NS, 0)


def _script(text: str, stops_on_error: bool) -> Ending | None:
    total_ns, code, before, is_obvious = 0, 0, ";", False
    for words, after in _statements(text):
        if words is None:
            return None
        if before != ("&&" if code else "||"):
            if words[0] == "exit":
                status = "".join(words[1:]) or str(code)
                return Ending(total_ns, int(status) & 255) if status.isdecimal() else None
            ending = Ending(0, 0) if words[0] == "echo" else ending_of(words[words[0] == "exec" :])
            if ending is None:
                return None
            total_ns, code, is_obvious = total_ns + ending.after_ns, ending.code, is_obvious or words[0] != "echo"
            if words[0] == "exec" or (code and stops_on_error and after not in ("&&", "||")):
                break
        before = after
    return Ending(total_ns, code) if is_obvious else None


def _statements(text: str) -> Iterator[tuple[list[str] | None, str]]:
    """The words of each statement and the operator after it; None for any other syntax."""
    at = 0
    while at < len(text):
        match = _STATEMENT.match(text, at)
        if match is None:
            yield None, ""
            return
        if words := shlex.split(match[1]):
            yield words, match[2]
        at = match.end()
