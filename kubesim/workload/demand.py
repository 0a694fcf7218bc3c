"""Read a *demand*: the load on a workload over time, such as the CPU that its Pods use in total.

A demand is given as a constant, a function of virtual seconds, or a time series in a table or a file. In a series, each value applies
from its time until the next. Files are parsed by the table reader for traces, into a ``Grid``: a header and columns of unparsed cells.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from pathlib import Path
from typing import Any

from kubesim._base.callables import check_sync_function
from kubesim.api import quantity
from kubesim.kernel.time import SECOND
from kubesim.workload.amounts import EXPECTED_AMOUNT, Function, StepSeries, read_amount
from kubesim.workload.demand_columns import KNOWN_HEADERS, RESOURCES, classify, label_of, names_time, resource_of, unit_in_column, unit_of
from kubesim.workload.demand_exports import columns_of, ecs_factor
from kubesim.workload.demand_times import CELL, EPOCH_MIN_NS, cell_rows, is_time_of_day, read_times_ns, unit_in
from kubesim.workload.traces.cells import BYTE_UNITS, EXPECTED_UNIT, UNITLESS_MEMORY_BYTES_MIN
from kubesim.workload.traces.csv_rows import EMPTY, Row
from kubesim.workload.traces.tables.content import Content, header_key
from kubesim.workload.traces.tables.grid import Grid, from_memory

# A cell as Grafana formats it: "512 MiB", "1.2 K" or "300 req/s". The groups are the number and its unit, without a rate's name:
# ("512", "MiB"), ("1.2", "K") and ("300", ""). The first group is anything that ends in a digit or "digit.", and is checked later.
_NUMBER_AND_UNIT = re.compile(r"(.*?\d\.?)\s?([a-zA-Z]{0,3}?)(?:\s?(?:req/s|ops/s|rps|cores?))?")
_COUNT_UNITS = {"K": "k", "Mil": "M", "Bil": "G"}  # Grafana's abbreviations -> the suffixes of a quantity


def read_demand(metric: str, source: Any) -> StepSeries | Function:
    """Read the demand of one metric. Raises ValueError."""
    if isinstance(source, StepSeries):
        return source
    if callable(source):
        check_sync_function(metric, source)
        function: Function = source
        return function
    if isinstance(source, Path | Iterable) and not (isinstance(source, str) and quantity.is_quantity(source)):
        return _single_series(metric, read_grid(_as_table(source)))
    try:
        return StepSeries((0,), (read_amount(source),))
    except ValueError as error:
        raise ValueError(f"{metric} is {source!r}; {error}; or a function, a table or a file") from None


def series_warnings(metric: str, source: Any) -> Iterator[str]:
    """Yield the ways in which a pandas Series, which ``read_demand`` has accepted, may mean something else than was read."""
    if not (hasattr(source, "to_frame") and hasattr(source, "index")):
        return
    # A unit in the name of a Series is not applied. The name survives arithmetic, as in ``cpu_milli / 1000``, so it may be out of date.
    if unit_of(str(source.name), metric):
        unit = "cores" if metric == "cpu" else "bytes"
        yield f"the Series {source.name!r} is read as {unit}; pass a DataFrame to apply the unit in its name, or else rename it"
    index = source.index
    has_bare_integers = index.dtype.kind in "iu" and not unit_in(str(index.name))
    # Warn if the integers are too small for Unix timestamps, and some are consecutive.
    if has_bare_integers and index.max() < EPOCH_MIN_NS // SECOND and index.isin(index + 1).any():
        yield f"the index of the Series for {metric} is read as seconds, but may count rows or hours; name it, as in rename_axis('hour')"


def read_demands(source: Any, custom: Collection[str] = ()) -> dict[str, dict[str, StepSeries]]:
    """Read a table with a time column, metric columns and an optional ``workload`` column. Return the series by workload and metric.

    ``custom`` has the names of custom metrics, which are not taken for synonyms of cpu or memory.
    """
    grid = source if isinstance(source, Grid) else read_grid(source)
    time_columns, workload_column, metrics = classify(grid, custom)
    rows = _rows_by_workload(grid, time_columns, workload_column)
    times_ns = read_times_ns(grid, time_columns)
    amounts = {metric: _amounts(grid, column, metric) for metric, column in metrics.items()}
    by_workload = {}
    for name, indices in rows.items():
        by_workload[name] = {metric: _step_series(grid, times_ns, amounts[metric], indices) for metric in metrics}
    if not any(steps.values for series in by_workload.values() for steps in series.values()):
        raise ValueError(f"{grid.source}: there are no values; expected at least one")
    return {name: {metric: steps for metric, steps in series.items() if steps.values} for name, series in by_workload.items()}


def _as_table(source: Any) -> Any:
    """Convert pairs, a mapping from time to value, or a pandas Series into columns. A file or a table stays as it is.

    For example, ``{0: 1, 60: 4}`` becomes ``{"seconds": [0, 60], "value": [1, 4]}``.
    """
    if isinstance(source, str | Path) or hasattr(source, "columns"):
        return source
    items = list(source.items() if hasattr(source, "items") else source)
    if all(isinstance(item, Mapping) for item in items):  # a list of rows
        return items
    if not all(_is_collection(item) and len(list(item)) == 2 for item in items):
        raise ValueError("expected a table with a time column, or pairs of a time and a value")
    if any(_is_collection(value) for _, value in items):
        return dict(items)  # the pairs are (column name, values)
    # The pairs are (time, value). The index of a Series may name its unit, unless it has timedeltas (dtype kind "m").
    has_unit = hasattr(source, "reset_index") and source.index.dtype.kind != "m" and unit_in(str(source.index.name))
    title = source.index.name if has_unit else "seconds"
    return {title: [_time_cell(time) for time, _ in items], "value": [value for _, value in items]}


def _is_collection(value: Any) -> bool:
    return isinstance(value, Iterable) and not isinstance(value, str)


def _with_index_as_column(frame: Any) -> Any:
    """Return a DataFrame with its index as a column, unless that only numbers the rows of a table that has its own time column."""
    titles = [str(title) for title in frame.columns]
    if any(frame.index.names):  # a named index becomes a column, unless there is one of that name
        return frame if {*frame.index.names} & {*titles} else frame.reset_index()
    # An index of integers only numbers the rows if the first column is not CPU or memory, and so may have the times.
    may_begin_with_times = frame.index.dtype.kind in "iu" and len(titles) > 1 and not resource_of(titles[0])
    return frame if may_begin_with_times or any(map(names_time, titles)) else frame.reset_index()


def _time_cell(time: Any) -> Any:
    return time.total_seconds() if hasattr(time, "total_seconds") else time


def read_grid(source: Any) -> Grid:
    """Read the cells of a file or table, without parsing them. Raises ValueError."""
    content = Content(_with_index_as_column(source) if hasattr(source, "columns") and hasattr(source, "reset_index") else source)
    # A JSON export of a monitoring tool is converted by ``columns_of``. Bare series are first wrapped like a Prometheus response.
    is_bare_series = content.records.has_rows and content.has_columns("metric", "values")  # as ``promtool query range -o json`` prints
    if content.records.is_json_object or is_bare_series:
        documents = [document for _, document in content.records.rows()]
        export = {"data": {"result": documents}} if is_bare_series else documents[0]
        grid = from_memory(columns_of(export, content.name), content.name)
    else:
        grid = content.grid(KNOWN_HEADERS)
    if all(map(quantity.is_quantity, grid.header[1:])):
        # The first row has numbers, so it is data and the header is missing.
        raise ValueError(f"{grid.source}:{grid.header_line}: expected a header with a time column and a metric, such as time,cpu")
    return grid


def _single_series(metric: str, grid: Grid) -> StepSeries:
    """Return the series of ``metric`` from a table about one workload. If there is only one metric column, it may have any name."""
    # Treat the other columns as custom metrics, so that two of them that both look like memory, for example, are no error.
    others = [title for title in grid.header if resource_of(title) != metric]
    time_columns, workload_column, metrics = classify(grid, custom=others)
    column = next((index for name, index in metrics.items() if metric in (name, grid.header[index])), None)
    if column is None:
        column = next((index for name, index in metrics.items() if header_key(name) == header_key(metric)), None)
    # The only metric column will do, unless CPU is wanted and its header says memory, or the reverse.
    if column is None and len(metrics) == 1 and not (metric in RESOURCES and any(map(resource_of, metrics))):
        [column] = metrics.values()
    if column is None:
        raise ValueError(f"{grid.source}: the columns are {', '.join(grid.header)}; expected one called {metric}, or only one of values")
    if len(groups := _rows_by_workload(grid, time_columns, workload_column)) > 1:
        raise ValueError(f"{grid.source}: there are rows for {len(groups)} workloads; expected those of one")
    times_ns = read_times_ns(grid, time_columns)
    amounts = _amounts(grid, column, metric)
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


def _amounts(grid: Grid, column: int, metric: str) -> list[float | None]:
    """Parse a column of amounts. An empty cell gives None, which means that the previous value still applies."""
    title = grid.header[column]
    unit = unit_of(title, metric)  # "" if the header says cores or bytes, and None if it names no unit
    rows = list(cell_rows(grid, title, grid.columns[column].texts()))
    if unit is None and metric in RESOURCES and (factor := ecs_factor(f"{label_of(grid)} {title}", metric)):
        return [amount and amount * factor for amount in (_amount(row, metric, "") for row in rows)]
    if unit is None:
        unit = unit_in_column(grid, metric)
    if unit == "%":
        raise rows[0].error(CELL, f"{'cores' if metric == 'cpu' else 'bytes'} of the whole workload: a percentage does not say of what")
    amounts = [_amount(row, metric, unit or "") for row in rows]
    # Tiny amounts of memory without any unit were probably meant as MiB or GiB.
    is_tiny = metric == "memory" and 0 < max(filter(None, amounts), default=0) < UNITLESS_MEMORY_BYTES_MIN
    have_suffix = (row.cells[CELL][-1].isalpha() for row, amount in zip(rows, amounts) if amount)
    if is_tiny and unit is None and not any(have_suffix):
        raise rows[0].error(CELL, EXPECTED_UNIT)
    return amounts


def _amount(row: Row, metric: str, header_unit: str) -> float | None:
    """Parse one cell, such as ``1.5``, ``500m`` or ``512 MiB``. A bare number gets ``header_unit``. Return None for an empty cell."""
    text = row.cells[CELL]
    if text.lower() in EMPTY or text == "undefined":  # Grafana's word for a series without a sample at that time
        return None
    amount = _normalized(row, metric, header_unit)
    try:
        return read_amount(amount)
    except ValueError:
        raise row.error(CELL, EXPECTED_AMOUNT) from None


def _normalized(row: Row, metric: str, header_unit: str) -> str | float:
    """Return a cell as a number or a Kubernetes quantity: "512 MiB" becomes "512Mi", and "1.2 K" becomes "1.2k". Other text stays."""
    text = row.cells[CELL]
    is_byte_rate = metric not in RESOURCES and text.endswith("B/s")  # a custom metric of "5 MB/s" is read like "5 MB"
    parts = _NUMBER_AND_UNIT.fullmatch(text.removesuffix("/s") if is_byte_rate else text)
    if parts is None or (number := row.number(CELL, parts[1])) is None:
        return text
    is_bare_number = parts[1] == text
    unit = header_unit if is_bare_number else parts[2]
    suffix = _COUNT_UNITS.get(unit, unit if metric == "cpu" else BYTE_UNITS.get(unit.lower(), unit))
    return f"{number:f}{suffix}" if suffix else float(number)


def _step_series(grid: Grid, times_ns: Sequence[int], amounts: Sequence[float | None], rows: Iterable[int]) -> StepSeries:
    """Return the series of the given rows, sorted by time. Raises ValueError if one time has two values."""
    values: dict[int, float] = {}
    for row in rows:
        amount = amounts[row]
        if amount is not None and values.setdefault(times_ns[row], amount) != amount:
            raise ValueError(f"{grid.source}:{grid.lines[row]}: an earlier row has the same time and another value; expected one per time")
    ordered = sorted(values)
    return StepSeries(tuple(ordered), tuple(values[time_ns] for time_ns in ordered))
