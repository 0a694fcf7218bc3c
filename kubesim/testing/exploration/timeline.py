"""Shortens the list of writes and the operator's log for the report of a failed ``explore`` run to the lines around the first fault."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from operator import itemgetter

from kubesim.errors import code_of
from kubesim.kernel.time import SECOND
from kubesim.testing.logs import Entry, folded, short_lines, without_middle

FAULT = "fault"  # the code of an entry's text
LINES_MAX = 24
LOG_LINES_BEFORE = 4


def writes(entries: Sequence[Entry], start_ns: int) -> list[str]:
    """Format the writes and faults in order. For a long run, keep only the lines around the first fault and the last lines."""
    first = next((index for index, entry in enumerate(entries) if _is_fault(entry)), None)
    if first is None:
        return without_middle(_with_timestamps(_folded_if_long(entries), start_ns), LINES_MAX)
    shown = [*entries[:first]]
    # No write is folded across a fault, since it would then seem to precede that fault.
    for _, group in groupby(entries[first:], key=_is_fault):
        shown += _folded_if_long([*group])
    return _shortened(_with_timestamps(shown, start_ns), first - LINES_MAX // 4)  # a quarter of the lines precede the fault


def log(entries: Sequence[Entry], first_fault: int | None, start_ns: int) -> list[str]:
    """Format an operator's log from shortly before the index ``first_fault``, or its end if that is None. Tracebacks are shortened."""
    if first_fault is None:
        return _with_timestamps(_folded_if_long([*_format_log(entries)], LINES_MAX), start_ns)
    before = list(_format_log(entries[:first_fault]))[-LOG_LINES_BEFORE:]
    after = _folded_if_long([*_format_log(entries[first_fault:])])
    lines = _with_timestamps([*before, *after], start_ns)
    return lines[:LINES_MAX] + ([f"     ... {len(lines) - LINES_MAX} more"] if len(lines) > LINES_MAX else [])


def _is_fault(entry: Entry) -> bool:
    _, text = entry
    return code_of(text) == FAULT


def _folded_if_long(entries: Sequence[Entry], count_max: int | None = None) -> Sequence[Entry]:
    """Fold the retries among many entries, so that they do not displace the first attempt."""
    return folded(entries, count_max) if len(entries) > LINES_MAX else entries


def _format_log(entries: Iterable[Entry]) -> Iterator[Entry]:
    """Shorten tracebacks, and leave out consecutive repeats, such as a timer logs."""
    return short_lines(next(repeats) for _, repeats in groupby(entries, key=itemgetter(1)))


def _with_timestamps(entries: Iterable[Entry], start_ns: int) -> list[str]:
    return [f"{(time_ns - start_ns) / SECOND:8.3f}s {text}" for time_ns, text in entries]


def _shortened(lines: list[str], start: int) -> list[str]:
    """Cut the lines down to about ``LINES_MAX``: first drop those before the index ``start``, and then those in the middle."""
    if len(lines) > LINES_MAX and start > 0:
        lines[:start] = [f"     ... {start} earlier"]
    return without_middle(lines, LINES_MAX)
