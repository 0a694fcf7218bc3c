"""Cron schedules as upstream reads them (robfig/cron v3, five fields or a descriptor): which minutes match.

A field is ``*``, numbers, ranges, steps and names in commas; ``@hourly`` and the like, and ``@every <duration>``.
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
    """The sets of a schedule; ``every_seconds`` > 0 replaces them. A star in a day field matters: see ``days_are_and``."""

    minutes: frozenset[int]
    hours: frozenset[int]
    days: frozenset[int]
    months: frozenset[int]
    weekdays: frozenset[int]
    days_are_and: bool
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
        return Schedule(empty, empty, empty, empty, empty, False, every)
    if text.startswith("@"):
        if text not in _DESCRIPTORS:
            raise ValueError(f"unrecognized descriptor: {text}")
        text = _DESCRIPTORS[text]
    parts = text.split()
    if len(parts) != 5:
        raise ValueError(f"expected exactly 5 fields, found {len(parts)}: [{' '.join(parts)}]")
    sets = [_field(part, *bounds) for part, bounds in zip(parts, _FIELDS)]
    stars = [any(map(_is_star, part.split(","))) for part in parts]
    return Schedule(sets[0], sets[1], sets[2], sets[3], sets[4], stars[2] or stars[4])


def _duration_ns(text: str) -> int:
    with suppress(ValueError):
        return parse_go_duration(text)
    raise ValueError(f'failed to parse duration @every {text}: time: invalid duration "{text}"')


def _is_star(term: str) -> bool:
    """Whether a valid term leaves its field unrestricted: a star with a step above 1 does not."""
    return term.startswith(("*", "?")) and int(term.partition("/")[2] or 1) == 1


def _field(text: str, low: int, high: int, known: dict[str, int]) -> frozenset[int]:
    return frozenset(number for term in text.split(",") if term for number in _term(term, low, high, known))


def _number(text: str, known: dict[str, int]) -> int:
    if text.lower() in known:
        return known[text.lower()]
    if not re.fullmatch(r"[+-]?[0-9]+", text):
        raise ValueError(f'failed to parse int from {text}: strconv.Atoi: parsing "{text}": invalid syntax')
    if len(text.lstrip("+-0")) > 19 or int(text) >= 2**63:
        raise ValueError(f'failed to parse int from {text}: strconv.Atoi: parsing "{text}": value out of range')
    if int(text) < 0:
        raise ValueError(f"negative number ({text}) not allowed: {text}")
    return int(text)


def _term(term: str, low: int, high: int, known: dict[str, int]) -> range:
    span, slash, step_text = term.partition("/")
    if "/" in step_text:
        raise ValueError(f"too many slashes: {term}")
    if span.partition("-")[0] in ("*", "?"):
        start, end = low, high
    else:
        first, dash, last = span.partition("-")
        if "-" in last:
            raise ValueError(f"too many hyphens: {term}")
        start = _number(first, known)
        end = _number(last, known) if dash else high if slash else start
    step = _number(step_text, {}) if slash else 1
    if start < low:
        raise ValueError(f"beginning of range ({start}) below minimum ({low}): {term}")
    if end > high:
        raise ValueError(f"end of range ({end}) above maximum ({high}): {term}")
    if start > end:
        raise ValueError(f"beginning of range ({start}) beyond end of range ({end}): {term}")
    if step == 0:
        raise ValueError(f"step of range should be a positive number: {term}")
    return range(start, end + 1, step)
