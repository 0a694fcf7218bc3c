"""Parser for cron schedules, such as a CronJob's ``spec.schedule``. It follows robfig/cron v3, the library that upstream uses.

A schedule is five fields, a descriptor such as ``@hourly``, or ``@every <duration>``. A field is a comma-separated list of terms. A term
is ``*``, a number, a month or weekday name, or a range, optionally followed by ``/step``.
"""

import re
from contextlib import suppress
from functools import lru_cache
from typing import NamedTuple

from kubesim.kernel.time import parse_go_duration

_MONTHS = {
    "jan": 1,
    "feb": 2,
    "mar": 3,
    "apr": 4,
    "may": 5,
    "jun": 6,
    "jul": 7,
    "aug": 8,
    "sep": 9,
    "oct": 10,
    "nov": 11,
    "dec": 12,
}
_DAYS = {"sun": 0, "mon": 1, "tue": 2, "wed": 3, "thu": 4, "fri": 5, "sat": 6}
# (minimum, maximum, value names) of minute, hour, day of month, month and day of week
_FIELDS: tuple[tuple[int, int, dict[str, int]], ...] = ((0, 59, {}), (0, 23, {}), (1, 31, {}), (1, 12, _MONTHS), (0, 6, _DAYS))
_DESCRIPTORS = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}


class Schedule(NamedTuple):
    """A parsed schedule: the values that match in each field. For ``@every``, the sets are empty and ``every_seconds`` is set."""

    minutes: frozenset[int]
    hours: frozenset[int]
    days: frozenset[int]
    months: frozenset[int]
    weekdays: frozenset[int]
    # True if either day field is a star. Otherwise it is enough for a date to match ``days`` or ``weekdays``.
    both_day_fields_must_match: bool
    every_seconds: int = 0


@lru_cache(1024)
def parse(text: str) -> Schedule:
    """Parse a schedule.

    Raises:
        ValueError: with upstream's message.
    """
    if text.startswith("@every "):
        every = max(1, _duration_ns(text.removeprefix("@every ")) // 1_000_000_000)
        empty: frozenset[int] = frozenset()
        return Schedule(empty, empty, empty, empty, empty, both_day_fields_must_match=False, every_seconds=every)
    if text.startswith("@"):
        if text not in _DESCRIPTORS:
            raise ValueError(f"unrecognized descriptor: {text}")
        text = _DESCRIPTORS[text]
    parts = text.split()
    if len(parts) != 5:
        raise ValueError(f"expected exactly 5 fields, found {len(parts)}: [{' '.join(parts)}]")
    minutes, hours, days, months, weekdays = [_parse_field(part, *bounds) for part, bounds in zip(parts, _FIELDS)]
    _, _, day_has_star, _, weekday_has_star = [any(map(_is_star, part.split(","))) for part in parts]
    return Schedule(minutes, hours, days, months, weekdays, both_day_fields_must_match=day_has_star or weekday_has_star)


def _duration_ns(text: str) -> int:
    with suppress(ValueError):
        return parse_go_duration(text)
    raise ValueError(f'failed to parse duration @every {text}: time: invalid duration "{text}"')


def _is_star(term: str) -> bool:
    """Return whether a valid term matches every value of its field. A star with a step above 1 does not."""
    return term.startswith(("*", "?")) and int(term.partition("/")[2] or 1) == 1


def _parse_field(text: str, low: int, high: int, value_names: dict[str, int]) -> frozenset[int]:
    return frozenset(number for term in text.split(",") if term for number in _parse_term(term, low, high, value_names))


def _parse_number(text: str, value_names: dict[str, int]) -> int:
    if text.lower() in value_names:
        return value_names[text.lower()]
    if not re.fullmatch(r"[+-]?[0-9]+", text):
        raise ValueError(f'failed to parse int from {text}: strconv.Atoi: parsing "{text}": invalid syntax')
    # Go's int64 has at most 19 digits. The digits are counted first, because Python's int() rejects very long strings.
    if len(text.lstrip("+-0")) > 19 or int(text) >= 2**63:
        raise ValueError(f'failed to parse int from {text}: strconv.Atoi: parsing "{text}": value out of range')
    if int(text) < 0:
        raise ValueError(f"negative number ({text}) not allowed: {text}")
    return int(text)


def _parse_term(term: str, low: int, high: int, value_names: dict[str, int]) -> range:
    span, slash, step_text = term.partition("/")
    if "/" in step_text:
        raise ValueError(f"too many slashes: {term}")
    if span.partition("-")[0] in ("*", "?"):
        start, end = low, high
    else:
        first, dash, last = span.partition("-")
        if "-" in last:
            raise ValueError(f"too many hyphens: {term}")
        start = _parse_number(first, value_names)
        if dash:
            end = _parse_number(last, value_names)
        else:
            end = high if slash else start  # "N/step" runs from N to the maximum
    step = _parse_number(step_text, {}) if slash else 1
    if start < low:
        raise ValueError(f"beginning of range ({start}) below minimum ({low}): {term}")
    if end > high:
        raise ValueError(f"end of range ({end}) above maximum ({high}): {term}")
    if start > end:
        raise ValueError(f"beginning of range ({start}) beyond end of range ({end}): {term}")
    if step == 0:
        raise ValueError(f"step of range should be a positive number: {term}")
    return range(start, end + 1, step)
