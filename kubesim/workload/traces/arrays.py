"""A fast path that turns a short table in memory into a ``Trace``, the list of jobs for a replay.

The general table reader accepts many formats, guesses units and warns of odd values. For a hundred jobs, that takes longer than the
replay itself. This module handles columns, rows and DataFrames in which each job is one Pod:

    {"arrival": np.array([0, 5]), "duration": np.array([60, 30]), "cpu": 2}
    [{"name": "a", "arrival": 0, "duration": 60, "memory": "4Gi", "priority": 1}]

It must give the same trace as the general reader, and so has no rules of its own for units:

1. Once for each set of headers, the general reader reads a sample row in which each value is 1. If the duration comes back as 10**9 ns,
   that column's factor is 10**9.
2. A compiled ``ColumnReader`` multiplies the real columns by these factors, and ``array_attributes.py`` reads the other columns.
3. If a header or value could cause a warning or an error, the result is None, and the caller uses the general reader.

An array's suffix gives its dimensions: ``J`` is jobs, ``P`` Pods, ``R`` resources, and ``F`` the ``FIELDS``. So ``amount_FJ`` has a row
for each field, and a column for each job.
"""

import re
from collections.abc import Callable
from functools import lru_cache
from typing import Any, NamedTuple

import numpy as np

from kubesim._core.tables.job_arrays import ARRIVAL, CPU, DURATION, OTHER, ColumnReader, columns_of, summarize
from kubesim.api import quantity
from kubesim.api.gpus import GPU
from kubesim.kernel.time import SECOND
from kubesim.workload.traces.accounting import WorkTotals
from kubesim.workload.traces.array_attributes import ATTRIBUTE_ARRAYS, ATTRIBUTE_FIELDS, NUMBER_TYPES, read_attributes
from kubesim.workload.traces.cells import ROUNDING_TOLERANCE
from kubesim.workload.traces.csv_rows import Source, Warn
from kubesim.workload.traces.job_columns import DAY_NUMBERS
from kubesim.workload.traces.rows import GPUS_MAX, POD_COLUMNS, POD_FALLBACKS
from kubesim.workload.traces.tables.grid import index_titles
from kubesim.workload.traces.tables.guesses.units import WEEK_SECONDS
from kubesim.workload.traces.tables.values import FLOAT_DIGITS
from kubesim.workload.traces.trace import NEVER, Template, Trace, constant

ROWS_MAX = 30_000  # in a longer table, the reader's fixed cost does not matter
FIELDS = ("arrival", "duration", "cpu", "memory", "gpu")
# For each field, the amount from which a value is suspiciously large. The general reader may then warn that the unit is wrong.
LIMITS = (
    52 * WEEK_SECONDS * SECOND,  # arrival, in nanoseconds
    WEEK_SECONDS * SECOND,  # duration, in nanoseconds
    500_000,  # millicores
    2**46,  # bytes, which is 64 TiB
    GPUS_MAX,
)
SCALAR_TYPES = NUMBER_TYPES | {str}  # one such value can stand for a whole column
COLUMN_TYPES = frozenset((np.ndarray, list))
SAMPLE_TEXTS = {"labels": "a=b", "node_selector": "a=b"}  # for the fields in which 1 is not valid
MEMORY_QUANTITY = re.compile(r"[1-9][0-9]{0,5}[MG]i?")
TableReader = Callable[[Source, Warn], Trace]  # the general reader; it takes a table, and a callback for warnings


class _Layout(NamedTuple):
    """What all tables with the same headers have in common."""

    sample: Trace  # the general reader's result for a row of ones
    reader: ColumnReader  # checks the columns, and converts them to nanoseconds, millicores and bytes
    attribute_positions: dict[str, int]  # the position of each column that ``reader`` passes over, by field
    titles: dict[str, str]  # the header of each field
    quantity_position: int | None  # that of a memory column whose header has no unit, so that its cells must be such as "4Gi"


def trace_of_arrays(table: Any, read: TableReader) -> Trace | None:
    """Return what ``read`` would for a dict of columns, a list of dicts or a pandas DataFrame, or None if the fast path does not apply.

    The trace shares arrays with other traces, so it must not be changed.
    """
    headers = _headers(table)
    layout = _layout(headers, read)
    if layout is None:
        return None
    if type(table) is dict:
        columns = _dict_columns(table)
    else:
        columns = columns_of(table, headers) if type(table) is list else _frame_columns(table, layout)
    if columns is None:
        return None
    try:
        return _read_columns(layout, columns)
    except ValueError:  # the general reader words the error, or leaves the row out
        return None


def _headers(table: Any) -> tuple[Any, ...]:
    """Return the headers of a table, or none if it has another form or too many rows."""
    if type(table) is dict:
        return tuple(table)
    if type(table) is list:
        return tuple(table[0]) if 0 < len(table) <= ROWS_MAX and type(table[0]) is dict else ()
    # This recognises a DataFrame without importing pandas. The general reader may warn of a named index.
    is_frame = hasattr(table, "iloc") and hasattr(table, "columns") and not index_titles(table)
    return tuple(np.asarray(table.columns)) if is_frame and 0 < len(table) <= ROWS_MAX else ()


@lru_cache(32)
def _layout(headers: tuple[Any, ...], read: TableReader) -> _Layout | None:
    """Learn the field and unit of each header from the general reader. Return None if the fast path does not support these headers."""
    known = [POD_COLUMNS.get(header) or POD_FALLBACKS.get(header) for header in headers]
    unit_by_field = {column.field: column.unit for column in known if column}
    names = list(unit_by_field)
    are_distinct = len(names) == len(headers)
    are_supported = {"arrival", "duration"} <= set(names) <= {*FIELDS, *ATTRIBUTE_FIELDS}
    if not (are_distinct and are_supported) or unit_by_field.get("time_limit"):
        return None
    titles = dict(zip(names, headers))
    row = {header: SAMPLE_TEXTS.get(name, 1) for name, header in titles.items()}
    has_quantities = unit_by_field.get("memory") == ""
    if has_quantities:
        row[titles["memory"]] = "1Gi"
    sample = _read_sample(row, read)
    if sample is None:
        return None
    millicores, memory_bytes = sample.requests_PR[0, :2]
    gpus = 1
    amounts_of_one = [sample.arrival_ns_J[0], sample.duration_ns_J[0], millicores, 1 if has_quantities else memory_bytes, gpus]
    # A field that the table lacks has come back as 0, but ``ColumnReader`` divides by each unit.
    units = np.maximum(amounts_of_one, 1).tolist()
    fields = [FIELDS.index(name) if name in FIELDS else OTHER for name in names]
    # The last three arguments are the general reader's thresholds for spreadsheet dates and for rounding.
    reader = ColumnReader(fields, units, LIMITS, DAY_NUMBERS, FLOAT_DIGITS, ROUNDING_TOLERANCE)
    attribute_positions = {name: position for position, name in enumerate(names) if name not in FIELDS}
    return _Layout(sample, reader, attribute_positions, titles, names.index("memory") if has_quantities else None)


def _read_sample(row: dict[str, Any], read: TableReader) -> Trace | None:
    """Return the trace of one row, or None if it causes an error or a warning, or has the headers of a format with rules of its own."""
    warnings: list[str] = []
    try:
        sample = read([row], warnings.append)
    except ValueError:
        return None
    return sample if not warnings and sample.reading and sample.reading.format == "table" else None


def _frame_columns(frame: Any, layout: _Layout) -> list[Any] | None:
    """Return an array or a list for each column of a DataFrame, or None if one has an unsupported type."""
    try:
        with np.errstate(invalid="raise"):
            matrix = frame.to_numpy().T  # this is much quicker than taking the columns one by one
    except (FloatingPointError, ValueError):  # among integer categories, pandas would make up an integer for a null
        return None
    except NotImplementedError:  # it cannot convert Arrow's string views with a null
        return None
    if matrix.dtype.kind == "i":
        return list(matrix)
    dtypes = frame.dtypes.tolist()
    if not all(dtype.kind == "O" or _is_int_or_float64(dtype) for dtype in dtypes):
        return None
    columns: list[Any] = matrix.tolist() if matrix.dtype.kind == "O" else list(matrix)
    for field, position in layout.attribute_positions.items():
        # Numbers that serve as names must keep their own type: as floats, long ones would be rounded.
        if field not in ("priority", "time_limit") and not isinstance(columns[position][0], str):
            column = frame[layout.titles[field]]
            columns[position] = column.to_numpy() if isinstance(dtypes[position], np.dtype) else list(column)
    return columns


def _is_int_or_float64(dtype: Any) -> bool:
    """Whether the general reader takes such numbers as they are. It converts a float32 through its text, which changes the value."""
    return isinstance(dtype, np.dtype) and (dtype.kind == "i" or dtype.char == "d")


def _dict_columns(table: dict[str, Any]) -> list[Any] | None:
    """Return the arrays and lists, with each single value repeated to their length. Return None if there is any other value."""
    columns = list(table.values())
    if COLUMN_TYPES.issuperset(map(type, columns)):
        return columns
    columns = [list(each) if type(each) in (tuple, range) else each for each in columns]
    count = next((_length(each) for each in columns if type(each) in COLUMN_TYPES), 0)
    if count > ROWS_MAX:
        return None
    columns = [[each] * count if type(each) in SCALAR_TYPES else each for each in columns]
    return columns if COLUMN_TYPES.issuperset(map(type, columns)) else None


def _length(column: Any) -> int:
    return len(column) if type(column) is list else column.size


@lru_cache(1024)
def _memory_bytes(text: str) -> int:
    if not MEMORY_QUANTITY.fullmatch(text):
        raise ValueError("no whole number with a usual unit")
    return quantity.value(text)


def _read_columns(layout: _Layout, columns: list[Any]) -> Trace | None:
    """Build the trace. What depends only on the headers is taken from the layout's sample."""
    count = _length(columns[0])
    if count > ROWS_MAX:
        return None
    if (position := layout.quantity_position) is not None:
        texts = columns[position] if type(columns[position]) is list else np.atleast_1d(columns[position]).tolist()
        columns[position] = list(map(_memory_bytes, map(str, texts)))
    amount_FJ = layout.reader.read(columns, count)
    if amount_FJ is None:
        return None
    is_sorted, has_gpus, core_hours, gpu_hours = summarize(amount_FJ, count)
    # The constructor is bypassed, because it takes Pod objects.
    trace = object.__new__(Trace)
    trace.__dict__ = _shared_fields(count).copy()
    sample = layout.sample
    (template,) = sample.templates
    trace.templates = [Template(template.namespace, {}, dict(template.spec))]
    trace.nodes = []
    trace.source = sample.source
    trace.reading = sample.reading  # how the headers were understood
    trace.read = WorkTotals("", count, core_hours, gpu_hours)  # the total work in the table
    if layout.attribute_positions:
        read_attributes(trace, {field: columns[position] for field, position in layout.attribute_positions.items()}, layout.titles)
    if not is_sorted:
        order = amount_FJ[ARRIVAL].argsort(kind="stable")
        amount_FJ = amount_FJ.take(order, axis=1)
        # A trace is in order of arrival, but each job keeps the number of its row in the table, and by default is named after it.
        for name in ATTRIBUTE_ARRAYS if layout.attribute_positions else ("line_J", "name_J"):
            setattr(trace, name, getattr(trace, name)[order])
    trace.resources = ("cpu", "memory", GPU) if has_gpus else ("cpu", "memory")
    # The rows from CPU on are the resources. Each job is one Pod, so an array by job is also one by Pod.
    trace.requests_PR = amount_FJ[CPU : CPU + len(trace.resources)].T.copy()
    trace.arrival_ns_J = amount_FJ[ARRIVAL]
    trace.arrival_ns_P = trace.arrival_ns_J
    trace.template_P = trace.template_J
    trace.duration_ns_J = amount_FJ[DURATION]
    return trace


@lru_cache(8)
def _shared_fields(count: int) -> dict[str, Any]:
    """Return the read-only fields and cached properties that depend only on the number of jobs."""
    numbers = np.arange(count + 1)
    numbers.setflags(write=False)
    trace = Trace.from_columns(owners=("",), size_J=constant(1, count), gang_J=constant(False, count))
    trace.time_limit_ns_J = constant(NEVER, count)
    # All jobs have the first Pod template and the first owner.
    zeros = constant(0, count)
    trace.template_J = zeros
    trace.owner_J = zeros
    # Lines and names count from 1.
    trace.line_J = numbers[1:]
    trace.name_J = trace.line_J
    # Pod i is the only Pod of job i.
    trace.job_P = numbers[:-1]
    trace.first_pod_J = trace.job_P
    return vars(trace)
