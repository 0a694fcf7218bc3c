"""Read a demand: a constant, a function of virtual seconds, or a time series from a table or a file.

In a series, a value holds from its time until the next one.
"""

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from kubesim.api import quantity
from kubesim.callables import check_plain
from kubesim.kernel.time import SECOND, read_duration
from kubesim.workload.amounts import Function, Steps, read_amount
from kubesim.workload.traces.tables.content import Content, key
from kubesim.workload.traces.tables.grid import Grid

TIME_COLUMNS = ("time", "timestamp", "seconds", "date", "datetime", "t")
WORKLOAD = "workload"
EPOCH_SECONDS_MIN = 10**9  # a larger number is a Unix time
EPOCH_MILLISECONDS_MIN = 10**12


def read_demand(metric: str, source: Any) -> Steps | Function:
    """Read the demand of one metric. Raises ValueError."""
    if isinstance(source, Steps):
        return source
    if callable(source):
        check_plain(metric, source)
        function: Function = source
        return function
    if isinstance(source, Path | Iterable) and not (isinstance(source, str) and quantity.is_quantity(source)):
        return _only_series(metric, _grid(_as_table(source)))
    try:
        return Steps((0,), (read_amount(source),))
    except ValueError as error:
        raise ValueError(f"{metric} is {source!r}; {error}; or a function, a table or a file") from None


def read_demands(source: Any) -> dict[str, dict[str, Steps]]:
    """Read a table with a time column and a column for each metric, by its optional column ``workload``. Raises ValueError."""
    grid = _grid(source)
    time, workload, metrics = _roles(grid)
    times_ns = _times_ns(grid, time)
    rows: dict[str, list[int]] = {}
    for row, name in enumerate([""] * len(times_ns) if workload is None else grid.columns[workload].texts()):
        rows.setdefault(name, []).append(row)
    amounts = {metric: _amounts(grid, column) for metric, column in metrics.items()}
    found = {name: {metric: _steps(grid, times_ns, amounts[metric], own) for metric in metrics} for name, own in rows.items()}
    if not any(steps.values for series in found.values() for steps in series.values()):
        raise ValueError(f"{grid.source}: there are no values; expected at least one")
    return {name: {metric: steps for metric, steps in series.items() if steps.values} for name, series in found.items()}


def _as_table(source: Any) -> Any:
    """Pairs, a mapping from time to value and a pandas Series become columns, and so does a DataFrame's index of times."""
    if hasattr(source, "columns") and hasattr(source, "reset_index"):
        return source if {*map(key, map(str, source.columns))} & {*TIME_COLUMNS} or len(source.columns) > 1 else source.reset_index()
    if isinstance(source, str | Path) or hasattr(source, "columns"):
        return source
    items = list(source.items() if hasattr(source, "items") else source)
    if all(isinstance(item, Mapping) for item in items):
        return items
    if not all(isinstance(item, Iterable) and not isinstance(item, str) and len(list(item)) == 2 for item in items):
        raise ValueError("expected a table with a time column, or pairs of a time and a value")
    if any(isinstance(value, Iterable) and not isinstance(value, str) for _, value in items):
        return dict(items)
    return {"time": [_time_cell(time) for time, _ in items], "value": [value for _, value in items]}


def _time_cell(time: Any) -> Any:
    return time.total_seconds() if hasattr(time, "total_seconds") else time


def _grid(source: Any) -> Grid:
    grid = Content(source).grid((*TIME_COLUMNS, WORKLOAD, "cpu", "memory", "value"))
    if all(map(quantity.is_quantity, grid.header[1:])):
        raise ValueError(f"{grid.source}:{grid.header_line}: expected a header with a time column and a metric, such as time,cpu")
    return grid


def _roles(grid: Grid) -> tuple[int, int | None, dict[str, int]]:
    """The indexes of the time column, the workload column and each metric. Without a known name, the first column has the times."""
    keys = [key(title) for title in grid.header]
    for title in grid.header:
        if title and grid.header.count(title) > 1:
            raise ValueError(f"{grid.source}:{grid.header_line}: the column {title!r} appears twice; expected different names")
    time = next((keys.index(name) for name in TIME_COLUMNS if name in keys), 0)
    workload = keys.index(WORKLOAD) if WORKLOAD in keys else None
    names = [name if name in ("cpu", "memory") else title for name, title in zip(keys, grid.header)]
    return time, workload, {name: index for index, name in enumerate(names) if name and index not in (time, workload)}


def _only_series(metric: str, grid: Grid) -> Steps:
    time, _, metrics = _roles(grid)
    if metric not in metrics and len(metrics) != 1:
        raise ValueError(f"{grid.source}: the columns are {', '.join(grid.header)}; expected one called {metric}, or only one of values")
    times_ns = _times_ns(grid, time)
    amounts = _amounts(grid, metrics.get(metric, next(iter(metrics.values()))))
    steps = _steps(grid, times_ns, amounts, range(len(times_ns)))
    if not steps.values:
        raise ValueError(f"{grid.source}: there are no values for {metric}; expected at least one")
    return steps


def _cells(grid: Grid, column: int, read: Callable[[str], Any]) -> list[Any]:
    found = []
    has_decimal_commas = grid.separator != "," and any(cells.has(",") for cells in grid.columns)
    for line, text in zip(grid.lines, grid.columns[column].texts()):
        is_decimal_comma = has_decimal_commas and re.fullmatch(r"\d+,\d+", text)
        try:
            if has_decimal_commas and re.fullmatch(r"\d+\.\d{3}", text):
                raise ValueError("beside decimal commas, the point may group thousands; expected a number without it")
            found.append(read(text.replace(",", ".") if is_decimal_comma else text))
        except ValueError as error:
            raise ValueError(f"{grid.source}:{line}: {grid.header[column]} is {text!r:.60}; {error}") from None
    return found


def _amounts(grid: Grid, column: int) -> list[float | None]:
    """None for a gap, over which the value before it holds."""
    return _cells(grid, column, lambda text: None if text.lower() in ("", "nan", "null") else read_amount(text))


def _times_ns(grid: Grid, column: int) -> list[int]:
    """Dates and Unix times count from the earliest of them."""
    times_ns: list[int] = _cells(grid, column, _time_ns)
    first_ns = min(times_ns) if min(times_ns) >= EPOCH_SECONDS_MIN * SECOND else 0
    if max(times_ns) - first_ns >= EPOCH_SECONDS_MIN * SECOND:
        raise ValueError(f"{grid.source}: the times span more than 30 years; expected either dates or times since the start")
    return [time_ns - first_ns for time_ns in times_ns]


def _time_ns(text: str) -> int:
    try:
        if re.match(r"\d{4}-\d\d-\d\d", text):
            moment = datetime.fromisoformat(text)
            return round((moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp() * 1000) * SECOND // 1000
        if clock := re.fullmatch(r"(\d+):(\d\d)(?::(\d\d))?", text):
            return read_duration(f"{clock[1]}h{clock[2]}m{clock[3] or 0}s")
        return read_duration(f"{text}ms" if text.isdigit() and int(text) >= EPOCH_MILLISECONDS_MIN else text)
    except ValueError:
        raise ValueError('expected seconds, a duration such as "1h30m", a time of day, or a date such as 2026-01-01T08:00:00Z') from None


def _steps(grid: Grid, times_ns: Sequence[int], amounts: Sequence[float | None], rows: Iterable[int]) -> Steps:
    values: dict[int, float] = {}
    for row in rows:
        amount = amounts[row]
        if amount is not None and values.setdefault(times_ns[row], amount) != amount:
            raise ValueError(f"{grid.source}:{grid.lines[row]}: an earlier row has the same time and another value; expected one of them")
    ordered = sorted(values)
    return Steps(tuple(ordered), tuple(values[time_ns] for time_ns in ordered))
