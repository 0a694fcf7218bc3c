"""Read a *demand*: the load on a workload over time, such as the CPU that its Pods use in total.

A demand is given as a constant, a function of virtual seconds, or a time series in a table or a file. In a series, each value applies
from its time until the next. Files are parsed by the table reader for traces, into a ``Grid``: a header and columns of unparsed cells.
"""

from collections.abc import Iterable, Mapping, Sequence
from itertools import pairwise
from pathlib import Path
from typing import Any

from kubesim.api import quantity
from kubesim.callables import check_sync_function
from kubesim.workload.amounts import Function, StepSeries, read_amount
from kubesim.workload.demand_exports import columns_of
from kubesim.workload.demand_times import CELL, cell_rows, is_time_of_day, read_times_ns
from kubesim.workload.traces.csv_rows import EMPTY, Row
from kubesim.workload.traces.tables.content import Content, header_key
from kubesim.workload.traces.tables.grid import Grid, from_memory

TIME_COLUMNS = ("time", "timestamp", "seconds", "date", "datetime", "t")
WORKLOAD = "workload"
# Columns that monitoring tools add to their exports. Such a column is ignored if it has the same value in every row.
LABEL_COLUMNS = ("series", "name", "tags", "label", "metric", "unit")


def read_demand(metric: str, source: Any) -> StepSeries | Function:
    """Read the demand of one metric. Raises ValueError."""
    if isinstance(source, StepSeries):
        return source
    if callable(source):
        check_sync_function(metric, source)
        function: Function = source
        return function
    if isinstance(source, Path | Iterable) and not (isinstance(source, str) and quantity.is_quantity(source)):
        return _single_series(metric, _read_grid(_as_table(source)))
    try:
        return StepSeries((0,), (read_amount(source),))
    except ValueError as error:
        raise ValueError(f"{metric} is {source!r}; {error}; or a function, a table or a file") from None


def read_demands(source: Any) -> dict[str, dict[str, StepSeries]]:
    """Read a table with a time column, metric columns and an optional ``workload`` column. Return the series by workload and metric."""
    grid = _read_grid(source)
    time_columns, workload_column, metrics = _classify_columns(grid)
    rows = _rows_by_workload(grid, time_columns, workload_column)
    times_ns = read_times_ns(grid, time_columns)
    amounts = {metric: _amounts(grid, column) for metric, column in metrics.items()}
    by_workload = {}
    for name, indices in rows.items():
        by_workload[name] = {metric: _step_series(grid, times_ns, amounts[metric], indices) for metric in metrics}
    if not any(steps.values for series in by_workload.values() for steps in series.values()):
        raise ValueError(f"{grid.source}: there are no values; expected at least one")
    return {name: {metric: steps for metric, steps in series.items() if steps.values} for name, series in by_workload.items()}


def _as_table(source: Any) -> Any:
    """Convert pairs, a mapping from time to value, a pandas Series or a DataFrame with a time index into columns."""
    if hasattr(source, "columns") and hasattr(source, "reset_index"):
        has_time_column = {*map(header_key, map(str, source.columns))} & {*TIME_COLUMNS}
        return source if has_time_column or len(source.columns) > 1 else source.reset_index()
    if isinstance(source, str | Path) or hasattr(source, "columns"):
        return source
    items = list(source.items() if hasattr(source, "items") else source)
    if all(isinstance(item, Mapping) for item in items):
        return items
    if not all(isinstance(item, Iterable) and not isinstance(item, str) and len(list(item)) == 2 for item in items):
        raise ValueError("expected a table with a time column, or pairs of a time and a value")
    if any(isinstance(value, Iterable) and not isinstance(value, str) for _, value in items):
        return dict(items)  # the pairs are (column name, values)
    return {"seconds": [_time_cell(time) for time, _ in items], "value": [value for _, value in items]}


def _time_cell(time: Any) -> Any:
    return time.total_seconds() if hasattr(time, "total_seconds") else time


def _read_grid(source: Any) -> Grid:
    content = Content(source)
    if isinstance(content.json, dict):
        grid = from_memory(columns_of(content.json, content.name), content.name)
    else:
        grid = content.grid((*TIME_COLUMNS, WORKLOAD, "cpu", "memory", "value"))
    if all(map(quantity.is_quantity, grid.header[1:])):
        # The first row has numbers, so it is data and the header is missing.
        raise ValueError(f"{grid.source}:{grid.header_line}: expected a header with a time column and a metric, such as time,cpu")
    return grid


def _classify_columns(grid: Grid) -> tuple[list[int], int | None, dict[str, int]]:
    """Return the indices of the time columns, of the workload column (or None), and of each metric's column by name.

    There are two time columns if the date and the time of day are separate. If no header names a time, the first column is used.
    """
    keys = [header_key(title) for title in grid.header]
    for title in grid.header:
        if title and grid.header.count(title) > 1:
            raise ValueError(f"{grid.source}:{grid.header_line}: the column {title!r} appears twice; expected different names")
    times = [next((keys.index(name) for name in TIME_COLUMNS if name in keys), 0)]
    if "date" in keys and keys[times[0]] != "date" and is_time_of_day(grid.columns[times[0]][0]):
        times.insert(0, keys.index("date"))
    workload = keys.index(WORKLOAD) if WORKLOAD in keys else None
    labels = [index for index, name in enumerate(keys) if name in LABEL_COLUMNS and len(set(grid.columns[index].texts())) == 1]
    names = [name if name in ("cpu", "memory") else title for name, title in zip(keys, grid.header)]
    return times, workload, {name: index for index, name in enumerate(names) if name and index not in (*times, workload, *labels)}


def _single_series(metric: str, grid: Grid) -> StepSeries:
    """Return the series of ``metric`` from a table about one workload. If there is only one metric column, it may have any name."""
    time_columns, workload_column, metrics = _classify_columns(grid)
    if metric not in metrics and len(metrics) != 1:
        raise ValueError(f"{grid.source}: the columns are {', '.join(grid.header)}; expected one called {metric}, or only one of values")
    if len(groups := _rows_by_workload(grid, time_columns, workload_column)) > 1:
        raise ValueError(f"{grid.source}: there are rows for {len(groups)} workloads; expected those of one")
    times_ns = read_times_ns(grid, time_columns)
    amounts = _amounts(grid, metrics.get(metric, next(iter(metrics.values()))))
    steps = _step_series(grid, times_ns, amounts, range(len(times_ns)))
    if not steps.values:
        raise ValueError(f"{grid.source}: there are no values for {metric}; expected at least one")
    return steps


def _rows_by_workload(grid: Grid, time_columns: Sequence[int], workload_column: int | None) -> dict[str, list[int]]:
    """Return the row numbers of each workload. Without a workload column, all rows belong to the workload ""."""
    groups: dict[str, list[int]] = {}
    for row, name in enumerate([""] * len(grid.lines) if workload_column is None else grid.columns[workload_column].texts()):
        groups.setdefault(name, []).append(row)
    if all(map(is_time_of_day, grid.columns[time_columns[0]].texts())):
        _reject_midnight_wrap(grid, read_times_ns(grid, time_columns), groups.values())
    return groups


def _reject_midnight_wrap(grid: Grid, times_ns: Sequence[int], groups: Iterable[list[int]]) -> None:
    """Raise ValueError if a time of day goes backwards, since sorting would move the hours after midnight to the start."""
    for rows in groups:
        for before, row in pairwise(rows):
            if times_ns[row] < times_ns[before]:
                expected = "ascending times; after midnight, write dates or hours such as 25:00"
                raise ValueError(f"{grid.source}:{grid.lines[row]}: the time of day goes back; expected {expected}")


def _amounts(grid: Grid, column: int) -> list[float | None]:
    """Parse a column of amounts. An empty cell gives None, which means that the previous value still applies."""
    return [_amount(row) for row in cell_rows(grid, grid.header[column], grid.columns[column].texts())]


def _amount(row: Row) -> float | None:
    text = row.cells[CELL]
    if text.lower() in EMPTY:
        return None
    number = row.number(CELL)
    try:
        return read_amount(text if number is None else float(number))
    except ValueError as error:
        raise row.error(CELL, str(error).removeprefix("expected ")) from None


def _step_series(grid: Grid, times_ns: Sequence[int], amounts: Sequence[float | None], rows: Iterable[int]) -> StepSeries:
    values: dict[int, float] = {}
    for row in rows:
        amount = amounts[row]
        if amount is not None and values.setdefault(times_ns[row], amount) != amount:
            raise ValueError(f"{grid.source}:{grid.lines[row]}: an earlier row has the same time and another value; expected one of them")
    ordered = sorted(values)
    return StepSeries(tuple(ordered), tuple(values[time_ns] for time_ns in ordered))
