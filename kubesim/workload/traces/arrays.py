"""Make a ``Trace`` straight from numeric arrays. The table reader takes as long for a hundred jobs as their replay does.

The table reader stays the definition. It reads one sample row for each set of headers, which shows their fields and units. It also gets
every table with a value that it may have something to say about. Arrays with the suffix ``_FJ`` have a row per field.
"""

from collections.abc import Callable
from functools import lru_cache
from typing import Any, NamedTuple

import numpy as np

from kubesim._core.tables.job_arrays import ARRIVAL, CPU, DURATION, is_ordinary, summarize
from kubesim.api.gpus import GPU
from kubesim.kernel.time import SECOND
from kubesim.workload.traces.accounting import WorkTotals
from kubesim.workload.traces.csv_rows import Source, Warn
from kubesim.workload.traces.job_columns import DAY_NUMBERS
from kubesim.workload.traces.rows import GPUS_MAX, POD_COLUMNS
from kubesim.workload.traces.tables.guesses.units import WEEK_SECONDS
from kubesim.workload.traces.tables.values import rounded_up, to_nanoseconds
from kubesim.workload.traces.trace import NEVER, Template, Trace, constant

ROWS_MAX = 30_000  # in a longer table, the reader's fixed cost does not matter
FIELDS = ("arrival", "duration", "cpu", "memory", "gpu")
# Amounts from these on, in nanoseconds, millicores, bytes and GPUs, may be in another unit than their header says.
LIMITS = (52 * WEEK_SECONDS * SECOND, WEEK_SECONDS * SECOND, 500_000, 2**46, GPUS_MAX)
TableReader = Callable[[Source, Warn], Trace]


class _Layout(NamedTuple):
    sample: Trace
    fields: list[int]  # of each column
    unit_F1: Any  # what 1 stands for
    limit_F1: Any  # ``LIMITS`` in these units


def trace_of_arrays(table: Any, read: TableReader) -> Trace | None:
    """Return what ``read`` would for a DataFrame or a dict of columns, or None if ``read`` must do it."""
    is_frame = hasattr(table, "iloc") and hasattr(table, "columns") and table.index.name is None
    if not is_frame and type(table) is not dict:
        return None
    layout = _layout(tuple(np.asarray(table.columns) if is_frame else table), read)
    if layout is None or (columns := _frame_columns(table) if is_frame else _dict_columns(table)) is None:
        return None
    given_FJ = np.zeros((len(FIELDS), len(columns[0])))
    for field, column in zip(layout.fields, columns):
        given_FJ[field] = column
    if not is_ordinary(given_FJ, layout.limit_F1):
        return None
    if all(column.dtype.kind == "i" for column in columns):
        return _trace(layout.sample, given_FJ.astype(np.int64) * layout.unit_F1)
    may_be_dates = DAY_NUMBERS[0] <= given_FJ[ARRIVAL, 0] < DAY_NUMBERS[1]  # as a spreadsheet stores them
    return None if may_be_dates else _trace(layout.sample, _in_base_units(given_FJ, layout.unit_F1))


@lru_cache(32)
def _layout(headers: tuple[Any, ...], read: TableReader) -> _Layout | None:
    names = [column.field if (column := POD_COLUMNS.get(header)) else "" for header in headers]
    if not {"arrival", "duration"} <= set(names) <= set(FIELDS) or len(set(names)) < len(names):
        return None
    warnings: list[str] = []
    try:
        sample = read(dict.fromkeys(headers, np.ones(1)), warnings.append)
    except ValueError:  # as for memory without a unit
        return None
    units = [sample.arrival_ns_J[0], sample.duration_ns_J[0], *sample.requests_PR[0, :2], 1]
    unit_F1 = np.maximum(units, 1)[:, None]
    return None if warnings else _Layout(sample, list(map(FIELDS.index, names)), unit_F1, np.array(LIMITS)[:, None] / unit_F1)


def _frame_columns(frame: Any) -> Any:
    if not 0 < len(frame) <= ROWS_MAX:
        return None
    columns = frame.to_numpy().T
    return list(columns) if columns.dtype.kind == "i" or all(map(_is_exact, frame.dtypes)) else None


def _dict_columns(table: dict[str, Any]) -> Any:
    columns = [np.array(each) if type(each) is list and {*map(type, each)} <= {int, float} else each for each in table.values()]
    count = next((each.size for each in columns if type(each) is np.ndarray), 0)
    columns = [np.full(count, each) if type(each) in (int, float, np.int64, np.float64) else each for each in columns]
    for column in columns:
        is_numeric = type(column) is np.ndarray and column.ndim == 1 and _is_exact(column.dtype)
        if not is_numeric or not 0 < len(column) == count <= ROWS_MAX:
            return None
    return columns


def _is_exact(dtype: Any) -> bool:
    """Return whether the reader takes such numbers as they are. It converts a float32 through its text."""
    return isinstance(dtype, np.dtype) and (dtype.kind == "i" or dtype.char == "d")


def _in_base_units(given_FJ: Any, unit_F1: Any) -> Any:
    times = [to_nanoseconds(given_FJ[field], unit_F1.item(field)) for field in (ARRIVAL, DURATION)]
    return np.concatenate((times, rounded_up(given_FJ[CPU:] * unit_F1[CPU:])))


def _trace(sample: Trace, amount_FJ: Any) -> Trace:
    is_sorted, has_gpus, core_hours, gpu_hours = summarize(amount_FJ)
    count = amount_FJ.shape[1]
    line_J = np.arange(1, count + 1)
    if not is_sorted:
        order = amount_FJ[ARRIVAL].argsort(kind="stable")
        amount_FJ, line_J = amount_FJ.take(order, axis=1), line_J[order]
    resources = ("cpu", "memory", GPU) if has_gpus else ("cpu", "memory")
    (template,) = sample.templates
    return Trace.from_columns(
        nodes=[],
        source=sample.source,
        reading=sample.reading,
        read=WorkTotals("", count, core_hours, gpu_hours),
        templates=[Template(template.namespace, {}, dict(template.spec))],
        owners=[""],
        resources=resources,
        requests_PR=amount_FJ[CPU : CPU + len(resources)].T.copy(),
        arrival_ns_J=amount_FJ[ARRIVAL],
        duration_ns_J=amount_FJ[DURATION],
        time_limit_ns_J=constant(NEVER, count).copy(),
        size_J=constant(1, count).copy(),
        gang_J=np.zeros(count, bool),
        template_J=np.zeros(count, np.int64),
        owner_J=np.zeros(count, np.int64),
        line_J=line_J,
        name_J=line_J.copy(),
    )
