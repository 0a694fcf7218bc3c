"""Convert whole columns of a table (a ``Frame``) to arrays of times, amounts, integers and names.

Each function has a fast path that converts a regular column with numpy. Any other column, including one with a bad cell, is converted
cell by cell by ``traces/cells.py``, which defines the results and the error messages.

The table is a trace of recorded jobs. A text column is stored in *chunks*: strings of many cells that are joined by ``JOINER``, a NUL
character. ``frame.as_floats`` returns None unless a column has only plain numbers and empty cells, which become NaN.
"""

from typing import Any

import numpy as np

from kubesim._core.tables.columns import simple_names
from kubesim.api import quantity
from kubesim.kernel.time import DAY
from kubesim.workload.traces import cells as trace_cells
from kubesim.workload.traces.csv_rows import Row
from kubesim.workload.traces.tables.cells import JOINER, MISSING, TIME_NS_MAX
from kubesim.workload.traces.tables.frame import Frame

SPAN_NS_MAX = 10 * 365 * DAY  # no job or trace lasts longer, so a later time must be a Unix time
FLOAT_DIGITS = 15  # the significant decimal digits of a float


def times_ns(frame: Frame, field: str) -> Any:
    """Return durations, or timestamps as the time since 1970; ``MISSING`` for an empty cell or an absent column."""

    def time_ns(row: Row) -> int:
        value = trace_cells.time_ns(row, field)
        return MISSING if value is None else max(-TIME_NS_MAX, min(value, TIME_NS_MAX))

    if field not in frame:
        return np.full(len(frame), MISSING)
    values = frame.as_floats(field)
    unit_ns = trace_cells.TIME_UNITS.get(frame.unit(field) or "s", 0)  # 0 if the unit is a date format
    if values is not None and unit_ns and not ((values < 0) | (values >= TIME_NS_MAX / unit_ns)).any():
        return np.where(np.isnan(values), MISSING, to_nanoseconds(_filled(values), unit_ns))
    stamps = frame.cells[field].times_in(frame.unit(field))
    return frame.convert([field], time_ns, np.int64) if stamps is None else stamps


def _filled(values: Any, default: float = 0) -> Any:
    """Return finite floats with a default in place of NaN. The result may be ``values`` itself."""
    is_missing = np.isnan(values)
    return np.where(is_missing, default, values) if is_missing.any() else values


def to_nanoseconds(values: Any, unit_ns: int) -> Any:
    """Convert to nanoseconds as exact decimal arithmetic would, by rounding away each value's digits beyond a float's precision."""
    whole = np.floor(values)
    fractions = values - whole
    step: Any = 1  # a fraction is rounded to a multiple of this many nanoseconds
    bound = 10 ** (FLOAT_DIGITS + 1 - len(str(unit_ns)))  # from this value on, the step is ten times as long
    largest = values.max(initial=0) if fractions.any() else 0
    while bound <= largest:
        step = np.where(values >= bound, 10 * step, step)
        bound *= 10
    return whole.astype(np.int64) * unit_ns + np.rint(fractions * (unit_ns / step)).astype(np.int64) * step


def seconds(frame: Frame, field: str) -> Any:
    """Return ``times_ns`` as seconds, with NaN for a missing one."""
    values = times_ns(frame, field)
    return np.where(values == MISSING, np.nan, values / 1e9)


def run_seconds(frame: Frame) -> Any:
    """Return how long each job ran: its duration or, without one, the time from its start (or else its arrival) to its end."""
    durations = seconds(frame, "duration")
    is_missing = np.isnan(durations)
    if "end" not in frame or not is_missing.any():
        return durations
    spans = seconds(frame, "end") - seconds(frame, "start" if "start" in frame else "arrival")
    return np.where(is_missing, spans, durations)


def amounts(frame: Frame, field: str) -> Any:
    """Return "cpu" in millicores or "memory" in bytes; 0 for an empty cell or an absent column."""
    if field not in frame:
        return np.zeros(len(frame), np.int64)
    values = frame.as_floats(field)
    unit = frame.unit(field)
    value_of = quantity.milli_value if field == "cpu" else quantity.value
    if values is not None:
        # Multiply by the millicores or bytes in one unit of the column. ``BYTE_UNITS`` turns a unit such as "gib" into the suffix "Gi".
        unrounded = _filled(values) * value_of(f"1{trace_cells.BYTE_UNITS.get(unit.lower(), unit)}")
        # Less than 1 MiB of memory without a unit is a mistake. The slow path reports it, as it does an amount that is out of range.
        lacks_unit = field == "memory" and not unit and ((unrounded > 0) & (unrounded < trace_cells.UNITLESS_MEMORY_BYTES_MIN)).any()
        if not (lacks_unit or ((unrounded < 0) | (unrounded > trace_cells.AMOUNT_MAX)).any()):
            return rounded_up(unrounded)
    return frame.convert([field], lambda row: value_of(trace_cells.amount(row, field)), np.int64)


def rounded_up(unrounded: Any) -> Any:
    """Round amounts up to integers, unless they differ from a whole number only by floating-point noise."""
    nearest = np.rint(unrounded)
    is_nearly_whole = abs(unrounded - nearest) <= trace_cells.ROUNDING_TOLERANCE * unrounded
    return np.where(is_nearly_whole, nearest, np.ceil(unrounded)).astype(np.int64)


def integers(frame: Frame, field: str, low: int, high: int, default: int = 0) -> Any:
    """Return whole numbers, with the default for an empty cell or an absent column."""
    if field not in frame:
        return np.full(len(frame), default)
    if (values := frame.as_floats(field)) is not None:
        values = _filled(values, default)
        if ((low <= values) & (values <= high) & (values == np.floor(values))).all():
            return values.astype(np.int64)
    return frame.convert([field], lambda row: trace_cells.integer(row, field, low, high, default), np.int64)


def is_empty(frame: Frame, field: str) -> Any:
    """Return a boolean array that is true for each cell that is empty, or "Unknown" as Slurm writes it."""
    if (times := frame.cells[field].as_times) is not None:
        return times == MISSING
    values = frame.as_floats(field)
    return np.isin(frame.texts(field), ("", "Unknown")) if values is None else np.isnan(values)


def names(frame: Frame, field: str, default: str = "pod-{}") -> list[str]:
    """Return the cells as object names. A cell that gives none gets ``default`` with the number of its row."""
    found: list[str] = []
    for chunk in frame.cells[field].joined():
        if (simple := simple_names(chunk)) is not None:
            found += map(bytes.decode, simple.tolist())
            continue
        for index, cell in enumerate(chunk.split(JOINER), start=len(found)):
            row = frame.row(index, {field: cell.strip()})
            found.append(trace_cells.name(row, field, default.format(frame.rows_before + index + 1)))
    return found
