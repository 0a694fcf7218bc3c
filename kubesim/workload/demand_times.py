"""The time column of a demand. Cells are read as in a trace; the header and the whole column decide what a bare number means."""

import re
from collections.abc import Iterable, Iterator, Sequence

from kubesim.kernel.time import SECOND
from kubesim.workload.traces import cells as trace_cells
from kubesim.workload.traces.csv_rows import Row, decimal_mark
from kubesim.workload.traces.tables.grid import Grid

CELL = "cell"  # the only field of the rows made here
EPOCH_MIN_NS = 10**9 * SECOND  # a later time is a date
EPOCH_UNITS = {"ns": 1e18, "us": 1e15, "ms": 1e12}  # the least Unix time in each
SERIAL_DAYS = (36_526, 54_789)  # a spreadsheet's numbers for the years 2000 to 2049
_UNITS = {
    "ns": "ns|nanos|nanoseconds?",
    "us": "us|micros|microseconds?",
    "ms": "ms|millis|milliseconds?",
    "s": "s|secs?|seconds?",
    "m": "m|mins?|minutes?",
    "h": "h|hrs?|hours?",
    "d": "d|days?",
}
_TIME_OF_DAY = re.compile(r"(?:(.+) )?(\d+):(\d\d)(:\d\d(?:\.\d+)?)?(?:\s?([AP])M)?", re.IGNORECASE)
_COMPACT_DATE = re.compile(r"((?:19|20)\d\d)(0[1-9]|1[0-2])(0[1-9]|[12]\d|3[01])(\d{4}|\d{6})?")


def cell_rows(grid: Grid, title: str, texts: Iterable[str], unit: str = "") -> Iterator[Row]:
    """Yield each text as a row with the field ``CELL``, so that numbers and errors are as in a trace."""
    mark = decimal_mark({text for column in grid.columns if column.has(".") or column.has(",") for text in column.texts()})
    headers = {CELL: (title, unit)}
    for line, text in zip(grid.lines, texts):
        yield Row(f"{grid.source}:{line}", {CELL: text}, headers, mark, grid.separator == ";")


def read_times_ns(grid: Grid, columns: Sequence[int]) -> list[int]:
    """Read one column of times, or one of dates and one of times of day. Dates and Unix times count from the earliest."""
    title = " ".join(grid.header[column] for column in columns)
    parts = [_with_iso_dates(list(grid.columns[column].texts())) for column in columns]
    texts = [_with_full_clock(" ".join(cells)) for cells in zip(*parts)]
    unit = _unit(title, list(cell_rows(grid, title, texts)))
    times_ns = [trace_cells.time_ns(row, CELL) or 0 for row in cell_rows(grid, title, texts, unit)]
    first_ns = min(times_ns) if min(times_ns) >= EPOCH_MIN_NS else 0
    if min(times_ns) < 0 or max(times_ns) - first_ns >= EPOCH_MIN_NS:
        raise ValueError(f"{grid.source}: the times span more than 30 years; expected either dates or times since the start")
    return [time_ns - first_ns for time_ns in times_ns]


def is_time_of_day(text: str) -> bool:
    """Whether a cell is a time of day without a date."""
    clock = _TIME_OF_DAY.fullmatch(text)
    return clock is not None and not clock[1]


def _with_iso_dates(texts: Sequence[str]) -> list[str]:
    """Rewrite a column of dates such as 20260301 or 202603010800."""
    dates = [date for text in texts if (date := _COMPACT_DATE.fullmatch(text))]
    if len(dates) < len(texts):
        return list(texts)
    return [f"{date[1]}-{date[2]}-{date[3]} {date[4] or ''}".strip() for date in dates]


def _with_full_clock(text: str) -> str:
    """Rewrite a time of day such as ``1:30 PM`` as ``13:30:00``."""
    clock = _TIME_OF_DAY.fullmatch(text)
    if clock is None:
        return text
    date, hour, minute, second, half = clock.groups("")
    hours = int(hour) % 12 + 12 * (half.upper() == "P") if half else int(hour)
    return f"{date} {hours:02}:{minute}{second}" if date else f"{hours:02}:{minute}{second or ':00'}"


def _unit(title: str, rows: Sequence[Row]) -> str:
    """The unit of bare numbers: that of the header, or the one that makes them Unix times."""
    words = [word.lower() for word in re.findall(r"[A-Z]?[a-z]+|[A-Z]+", title)]
    named = next((unit for word in words for unit, names in _UNITS.items() if re.fullmatch(names, word)), "")
    numbers = [number for row in rows if (number := row.number(CELL)) is not None]
    if not numbers or named not in ("", "s"):
        return named
    are_serial_days = SERIAL_DAYS[0] <= min(numbers) and max(numbers) <= SERIAL_DAYS[1]
    if not named and are_serial_days and ("date" in words or any(number % 1 for number in numbers)):
        raise rows[0].error(CELL, "a date, or the header days or seconds: this may be a spreadsheet's number for a date")
    return next((unit for unit, least in EPOCH_UNITS.items() if min(numbers) >= least), "s")
