"""Shortens the list of writes and the operator's log for the report of a failed ``explore`` run to the lines around the first fault."""

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from operator import itemgetter

from kubesim.kernel.time import SECOND

LINES_MAX = 24
LOG_LINES_BEFORE = 4
LOG_CHARS_MAX = 200
FRAMES_MAX = 2
Entry = tuple[int, str]  # the cluster's time in ns, and a message
_FRAME = re.compile(r'\s*File "[^"]*", line \d+')  # the first line of a traceback's frame
_ERROR_KEY = re.compile(r'"err(?:or)?":|\berr(?:or)?=')  # the key of an error in a JSON or logfmt line
# The lines of a traceback that say nothing about the error.
_HEADINGS = ("Traceback (most recent call last)", "During handling of the above exception", "The above exception was the direct cause")
# The paths of code that is not the operator's: installed packages, Python's library, the clients and servers, and "<string>".
_LIBRARY_PATH = re.compile(
    r"-packages[/\\]|[/\\]lib[/\\]python3|[/\\](?:kubesim[/\\]server|kopf[/\\]_\w+|kubernetes\w*[/\\]client)[/\\]|^<"
)


def writes(entries: Sequence[Entry], start_ns: int) -> list[str]:
    """Format the writes and faults in order. For a long run, keep only the lines around the first fault and the last lines."""
    first = next((index for index, (_, text) in enumerate(entries) if text.startswith("FAULT")), 0)
    return _shortened(_with_timestamps(entries, start_ns), first - LINES_MAX // 4)  # a quarter of the lines precede the fault


def log(entries: Sequence[Entry], first_fault: int | None, start_ns: int) -> list[str]:
    """Format an operator's log from shortly before the index ``first_fault``, or its end if that is None. Tracebacks are shortened."""
    if first_fault is None:
        return _with_timestamps(list(_format_log(entries))[-LINES_MAX:], start_ns)
    before = list(_format_log(entries[:first_fault]))[-LOG_LINES_BEFORE:]
    lines = _with_timestamps([*before, *_format_log(entries[first_fault:])], start_ns)
    return lines[:LINES_MAX] + ([f"     ... {len(lines) - LINES_MAX} more"] if len(lines) > LINES_MAX else [])


def _format_log(entries: Iterable[Entry]) -> Iterator[Entry]:
    """Format log entries. Tracebacks are reduced to each exception and the innermost frames in the operator's own code."""
    frames: list[list[Entry]] = []
    for time_ns, line in _distinct_lines(entries):
        if _FRAME.match(line):
            frames.append([(time_ns, line)])
        elif frames and line.startswith("    "):
            frames[-1].append((time_ns, line))
        elif not line.startswith(_HEADINGS):
            yield from _innermost_user_frames(frames)
            frames = []
            yield time_ns, line
    yield from _innermost_user_frames(frames)


def _distinct_lines(entries: Iterable[Entry]) -> Iterator[Entry]:
    """Yield the lines of the messages, without consecutive repeats, blank lines and the ``^~`` markers of tracebacks."""
    for text, repeats in groupby(entries, key=itemgetter(1)):  # a timer logs the same line repeatedly
        time_ns = next(repeats)[0]
        yield from ((time_ns, _shortened_line(line)) for line in text.splitlines() if line.strip(" \t^~"))


def _shortened_line(line: str) -> str:
    """Cut a long line, but keep its error, which structured loggers put after their other keys."""
    error = _ERROR_KEY.search(line)
    if len(line) <= LOG_CHARS_MAX or error is None or error.start() < LOG_CHARS_MAX // 2:
        return line[:LOG_CHARS_MAX]
    return f"{line[: LOG_CHARS_MAX // 2]} ... {line[error.start() :][:LOG_CHARS_MAX]}"


def _innermost_user_frames(frames: list[list[Entry]]) -> Iterator[Entry]:
    user_frames = []
    for frame in frames:
        _, first_line = frame[0]  # it reads: File "PATH", line N
        if not _LIBRARY_PATH.search(first_line.split('"')[1]):
            user_frames.append(frame)
    for frame in user_frames[-FRAMES_MAX:]:
        yield from frame


def _with_timestamps(entries: Iterable[Entry], start_ns: int) -> list[str]:
    return [f"{(time_ns - start_ns) / SECOND:8.3f}s {text}" for time_ns, text in entries]


def _shortened(lines: list[str], start: int) -> list[str]:
    """Cut the lines down to about ``LINES_MAX``: first drop those before the index ``start``, and then those in the middle."""
    half = LINES_MAX // 2
    if len(lines) > LINES_MAX and start > 0:
        lines[:start] = [f"     ... {start} earlier"]
    if len(lines) > LINES_MAX:
        lines[half:-half] = [f"     ... {len(lines) - 2 * half} more"]
    return lines
