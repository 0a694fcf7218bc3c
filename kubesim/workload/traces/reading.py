"""The entry points for reading a trace (a table of recorded jobs) and its nodes.

``read_trace`` opens the file, detects its format, lets that format's module parse it into a table with standard fields, and builds a
``Trace`` from the table. A long table is read a piece at a time, and again as a whole if that proves necessary.
docs/reference/trace-formats.md describes the formats.

A guess may word an error, but never choose a value. A value comes from the user's options, a documented header, the format's own
specification, or other cells that leave one reading. Where two readings remain, the error names the column and the likely option.

What happens to an untidy table, such as one from a spreadsheet:

- Commas, semicolons, tabs, bars or spaces; a BOM or UTF-16; a title above the header; blank rows; rows in any order: Read.
- Headers in any case and punctuation, such as ``Memory (GiB)``; decimal commas; thousands separators: Read.
- An unknown or unnamed column; an empty duration, cpu or memory: A warning.
- Missing columns, a date such as ``01/05/2024``, or an unknown column that surely is demand, such as ``num_nodes``: An error that ends
  with the likely ``--column`` options, to check and copy. Where no header suggests a column, replace ``HEADER`` by one, or by
  ``const:VALUE``.
- No header: An error; give the positions, as in ``--column arrival=1,duration=2,cpu=3``.
- An unknown column that may be demand, such as ``threads`` or ``gres``: A warning with the likely options.
- A column such as ``elapsed`` that cannot be read beside an ``end``; one such as ``ngpus`` without any amount: It is ignored, with a
  warning.
- Durations that ``start`` and ``end`` prove to be in another unit than seconds: ``end`` - ``start`` is used.
- Memory without a unit that is too small for bytes: An error, or from 1 MiB on a warning. No unit is guessed: replace ``UNIT`` in the
  option. Slurm counts in ``MiB``.
- Values that suggest another unit: A warning that names the assumed unit.
- An ``end`` without a start, beside an unknown column that looks like a start or a wait: An error.
- A name that repeats in a file without ``after``, with another arrival: It gets a suffix, with a warning.
- A totals row, a bad cell, any other repeated name, a row with too few or too many cells: An error with its line; exit status 2.
- ``1,500``, or ``1.500`` in a file with semicolons, when no other number shows the decimal mark: The same.
- A totals row or day numbers in a program's table, which is any but CSV text; a totals row with an ordinary name: A warning.
"""

import re
import warnings
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from kubesim._base.long_call import long_call
from kubesim.api.reading.streams import InputError
from kubesim.types import Object
from kubesim.workload.traces import folder as trace_folder
from kubesim.workload.traces import rows as trace_rows
from kubesim.workload.traces.arrays import trace_of_arrays
from kubesim.workload.traces.builder import TraceBuilder
from kubesim.workload.traces.consistency import check_lengths, editable_copy
from kubesim.workload.traces.csv_rows import ROWS_MAX, Advice, MissingColumns, Source, TableError, Warn
from kubesim.workload.traces.dependencies import selected_edges
from kubesim.workload.traces.description import FieldReading, Reading, combined
from kubesim.workload.traces.formats import ALIASES, FORMATS, alibaba_batch, alibaba_spot_2026, common, philly, plain
from kubesim.workload.traces.options import Pairs, PoolSizes, ReadContext, Target, check_load, read_machine, read_mapping, read_window
from kubesim.workload.traces.selection import Selection, Times, select
from kubesim.workload.traces.splitting import split_for_nodes
from kubesim.workload.traces.tables import Content, Frame, NeedsAllRows, check_totals_row, set_constants, to_frame, values
from kubesim.workload.traces.tables.values import SPAN_NS_MAX
from kubesim.workload.traces.topologies import check_topologies
from kubesim.workload.traces.trace import Trace

PIECE_ROWS = 1 << 15
NON_TABLE_FORMATS = (FORMATS["azure-packing"], FORMATS["batsim"], philly)  # SQLite or JSON


@dataclass(frozen=True)
class CodedWarn:
    """As the ``warn`` of ``read_trace``, passes on each message with its code. Any other function gets a plain ``str``."""

    warn: Warn

    def __call__(self, message: str) -> object:
        """Pass on the message as it is."""
        return self.warn(message)


def _with_plain_strings(warn: Warn) -> Warn:
    # A user may serialize the messages, and YAML refuses a subclass of ``str``.
    return warn if isinstance(warn, CodedWarn) else lambda message: warn(str(message))


@long_call
def read_trace(
    pods: Source | Trace,
    nodes: Source | None = None,
    warn: Warn = warnings.warn,
    *,
    trace_format: str | None = None,
    columns: Pairs = (),
    machine: Pairs = (),
    window: str | Sequence[Any] | None = None,
    warm_start: bool = False,
    load: float = 1,
    limit: int | None = None,
    target: Target = None,
    pool_sizes: PoolSizes = list,
    needs_times: bool = True,
    status: Warn | None = None,
) -> Trace:
    """Read a trace in which each job runs for its duration, however long it has to wait.

    Args:
        pods: A file or folder in a known format, a DataFrame, dicts by column name, arrays by column name, or a ``Trace``.
        nodes: A table of nodes; by default the nodes that the trace or its folder describes.
        warn: Called with a sentence about whatever is ignored or assumed.
        trace_format: One of ``formats.FORMATS``; by default it is recognised.
        columns: The header and unit of each field, as in ``{"arrival": "submitted:ms", "ignore": ["gpus_used"]}``. ``{"cpu": "const:2"}``
            is a constant. ``{"after": True}`` reads the dependencies of an SWF log or of Alibaba's tasks.
        machine: For amounts that are fractions of a machine, its size, as in ``{"cpu": 64, "memory": "256Gi"}``.
            ``{"size": "fit"}`` gives a trace that has no nodes some on which every job fits.
        window: Read only the jobs that arrive in this half-open interval: "2d..3d", or a pair of times. Its start becomes time 0.
        warm_start: Also include the jobs that were running or waiting when the window began, with their remaining duration.
        load: Arrival times are divided by this.
        limit: Read only the first jobs, until they have at least this many Pods.
        target: The nodes that the trace will run on, as a number or a function that returns them. Their size is the default ``machine``.
        pool_sizes: Returns (allocatable amounts, most nodes) of each node pool beside them. A log's wide jobs are split to fit,
            and each replay splits them again for its own nodes.
        needs_times: If False, a table may lack arrivals and durations, which are then 0.
        status: Called with a line of text that says how much has been read.

    Returns:
        The trace. Its ``reading`` has each field's column and unit, and ``read`` the file's ``rows``, ``core_hours`` and ``gpu_hours``.

    Raises:
        ValueError: With the file, line, column and value.

    Examples:
        >>> read_trace([{"at": 0, "ms": 500, "cpu": 1, "instances": 3}], columns={"arrival": "at", "duration": "ms:ms"})
        <Trace: 1 jobs, 3 Pods, 0 nodes>
    """
    warn = _with_plain_strings(warn)
    check_load(load)
    load = float(load)
    if warm_start not in (False, True) or (warm_start and window is None):
        raise ValueError(f"warm_start is {warm_start!r}; expected False, or True with a window")
    selection = Selection(None if window is None else read_window(window), limit, warm_start)
    given_nodes = None if nodes is None else read_node_csv(nodes, warn)
    has_table_options = bool(trace_format or columns or machine)
    if isinstance(pods, Trace):
        if has_table_options:
            raise ValueError("trace_format, columns and machine apply to reading a table, and this Trace has been read")
        check_lengths(pods)
        trace = _select_jobs(pods.refreshed(), selection, warn)  # with any edits that the caller has made to its list of Pods
    elif not has_table_options and (simple := read_arrays(pods, warn, may_sort=selection == Selection())):
        # The work that a selection leaves out is summed in the order of the rows, which decides its rounding.
        trace = editable_copy(_select_jobs(simple, selection, warn))
    else:
        mapping = read_mapping(columns or ())
        sizes = read_machine(machine or ())
        context = ReadContext(warn, mapping, sizes, target if given_nodes is None else lambda: given_nodes, needs_times)
        trace = _read(pods, trace_format, context, selection, status)
    last_arrival_ns_max = 5 * SPAN_NS_MAX  # 50 years
    if trace.job_count and trace.arrival_ns_J[-1] / load > last_arrival_ns_max:
        raise ValueError(f"load is {load:g}; expected one that keeps the arrivals within 50 years")
    trace = trace if load == 1 else trace.scaled(load)
    trace = trace if given_nodes is None else trace.with_nodes(given_nodes)
    trace = split_for_nodes(trace, target if given_nodes is None else None, pool_sizes, warn)
    if trace.splitting is None:  # otherwise only a replay knows the sizes of the jobs
        check_topologies(trace)
    return trace


def read_arrays(table: Source | Trace, warn: Warn, may_sort: bool = True) -> Trace | None:
    """Return what ``read_trace`` would without options, but read-only. Return None unless the table is short and ordinary."""
    return trace_of_arrays(table, _read_plain, warn, may_sort)


def _read_plain(table: Source, warn: Warn) -> Trace:
    return _read(table, None, ReadContext(warn), Selection(), status=None)


def _select_jobs(trace: Trace, selection: Selection, warn: Warn) -> Trace:
    """Apply the window and the limit to a trace that has already been read."""
    if selection == Selection() or not trace.job_count:
        return trace
    if selection.warm_start and trace.objects is not None:
        raise ValueError("warm_start needs a trace that was read from a table, and this one has Pod objects")
    work = trace.work()  # each job's CPUs, GPUs and duration
    times = Times(*(getattr(trace, name) for name in Times._fields))
    size_J = trace.size_J if trace.splitting is None else trace.splitting.counted_J
    selected = select(selection, times, size_J, trace.after_E2, work, origin_ns=0, source=trace.source)
    # Keep account of how much work the file contained, and how much of it the selections have left out.
    totals = {"read": trace.read or work.totals(reason=""), "left_out": (*trace.left_out, *selected.left_out)}
    after_E2 = selected_edges(trace.after_E2, selected.jobs, trace.job_count, selected.times.done_ns_J > 0, warn)
    return trace.take(selected.jobs).with_times(**selected.times._asdict(), **totals, after_E2=after_E2)


def _read(source: Source, name: str | None, context: ReadContext, selection: Selection, status: Warn | None) -> Trace:
    """Read a file, folder or table in the format ``name``."""
    folder = _as_folder(source)
    content = Content(trace_folder.pod_file(folder) if folder else source, status)
    if selection.window is not None:  # the jobs outside it are to take no memory
        content.records.kept_bytes_max = 0
    content.is_log = content.start.startswith("JobId=")  # the keys of Slurm's jobcomp.log are known only once all of it is decoded
    module = _format_module(content, name)
    if not name and hasattr(module, "is_other_table") and module.is_other_table(content, context.mapping):
        module = plain
    folder_nodes = _folder_nodes(folder, module, context) if folder and context.needs_nodes else []
    if folder_nodes:
        # The folder's nodes then give the size of a machine, and the format's reader need not derive any.
        context.target = lambda: folder_nodes
    if module in NON_TABLE_FORMATS and (context.mapping.columns or context.mapping.ignored):
        context.warn(f"{content.name}: this format has no columns to map, so only constants such as cpu=const:2 apply")
    try:
        trace = _build_in_pieces_or_whole(module, content, context, selection)
    except MissingColumns:
        if not name and not context.mapping.columns:
            _reject_alibaba_rows(content)
        raise
    trace.nodes = folder_nodes or trace.nodes
    if "size" in context.machine and not trace.nodes:  # the user has asked for ``size=fit``
        trace.nodes = common.fitting_nodes(trace, context.warn)
    return trace


def _reject_alibaba_rows(content: Content) -> None:
    """Raise ValueError if the rows are like Alibaba's, whose units (hundredths of a core, fractions of a machine) no header shows."""
    if any(re.match(alibaba_batch.ROW_START, line) for line in content.head):
        problem = "the header is unknown, but the rows are like Alibaba's batch tasks"
        advice = Advice("if they are not, add --trace-format table, or else (trace_format= in Python)", ["--trace-format alibaba-batch"])
        raise TableError(f"{content.name}:1", "", problem, advice) from None


def _as_folder(source: Source) -> Path | None:
    """Return the folder that ``source`` names, or None if it is anything else."""
    if isinstance(source, str | Path) and (path := Path(source).expanduser()).is_dir():
        return path
    return None


def _build_in_pieces_or_whole(module: Any, content: Content, context: ReadContext, selection: Selection) -> Trace:
    """Read a table in pieces, which takes less memory. If a row's meaning depends on distant rows, read it again as one piece."""
    content.piece_rows = PIECE_ROWS
    try:
        return _build(module, content, context, selection)
    except NeedsAllRows as reason:
        content.piece_rows = ROWS_MAX
        try:
            return _build(module, content, context, selection)
        except InputError as error:  # it is too large to be held whole
            raise ValueError(f"{error}, since {reason}") from None


def _build(module: Any, content: Content, context: ReadContext, selection: Selection, first_arrival_ns: int = values.TIME_NS_MAX) -> Trace:
    """Read the pieces of a table with the reader ``module`` of its format, and return the trace.

    Warnings are held back until the end and given once each, since every piece may repeat them and the table may have to be read again.
    """
    warnings_given: dict[str, None] = {}  # an ordered set
    piece_context = replace(context, warn=warnings_given.setdefault)
    builder = TraceBuilder(piece_context, selection, first_arrival_ns)
    readings: dict[str, FieldReading] = {}
    for parsed in module.read(content, piece_context):
        _apply_mapping(parsed.frame, context)
        builder.add(parsed.frame, parsed.order)
        for each in _field_readings(parsed.frame):
            readings[each.field] = combined(readings[each.field], each) if each.field in readings else each
    if builder.has_window_moved:  # a later piece had the first arrival, from which the window counts
        return _build(module, content, context, selection, builder.first_arrival_ns)
    trace = builder.build(parsed.splits_by_gpus)
    trace.nodes = list(parsed.nodes)
    format_name = next(name for name, each in FORMATS.items() if each is module)
    trace.reading = Reading(format_name, tuple(readings.values()))
    trace.is_pod_per_core = parsed.is_pod_per_core
    for warning in warnings_given:
        context.warn(warning)
    return trace


def _field_readings(frame: Frame) -> Iterator[FieldReading]:
    """Yield how each field of the jobs was read, in the usual order of the fields."""
    extended_resources = [field for field in frame.cells if "/" in field]
    for field in (*trace_rows.POD_FIELDS, *extended_resources):
        if field in frame:
            yield frame.readings.get(field) or FieldReading(field, "set by the format")
        elif field == "duration" and "end" in frame:
            yield FieldReading(field, " - ".join(frame.titles("end", "start" if "start" in frame else "arrival")))


def _apply_mapping(frame: Frame, context: ReadContext) -> None:
    """Apply the user's constants, which also replace what the format has derived, and ``after=true|false``."""
    set_constants(frame, context.mapping.constants)
    reads_dependencies = context.mapping.reads_dependencies
    if reads_dependencies is False:
        frame.drop("after")
    if reads_dependencies or "after" in frame:
        frame.require_all_rows("jobs depend on others")
    if reads_dependencies and "after" not in frame:
        raise ValueError(f"{frame.source}: after=true, but the trace has no dependencies; expected after=HEADER, a column of job names")


def _format_module(content: Content, name: str | None) -> Any:
    """Return the reader module for the format ``name``, or detect the format if it is None."""
    known = ", ".join(FORMATS)
    if name is None:
        for module in FORMATS.values():
            if module.matches(content):
                return module
        raise ValueError(f"{content.name}:1: the format is unknown; expected one of {known} (a table in JSON is a list of rows)")
    if (named := FORMATS.get(ALIASES.get(name, name))) is None:
        raise ValueError(f"the trace format is {name!r}; expected one of {known}")
    if named in NON_TABLE_FORMATS and not named.matches(content):  # such a file cannot be read at all
        raise ValueError(f"{content.name}:1: this is not in the format {name}")
    return named


def _folder_nodes(folder: Path, module: Any, context: ReadContext) -> list[Object]:
    """Return the Nodes that a trace's folder describes, in kubesim's own node file or else in that of the format ``module``."""
    if path := trace_folder.find(folder, plain.NODE_FILES):
        return read_node_csv(path, context.warn)
    if (path := trace_folder.find(folder, getattr(module, "NODE_FILES", ()))) is None:
        return []
    nodes: list[Object] = module.read_nodes(Content(path), ReadContext(context.warn, machine=context.machine))
    return nodes


def read_node_csv(source: Source, warn: Warn = warnings.warn) -> list[Object]:
    """Return the Nodes of a table, or of the table of nodes in a trace's folder. Raises ValueError with the location of a bad cell."""
    if folder := _as_folder(source):
        if (found := trace_folder.find(folder, trace_folder.NODE_FILES)) is None:
            raise ValueError(f"{source}: there is no nodes.csv in this folder; expected one, or the path of a file")
        source = found
    content = Content(source)
    # Two public traces have node tables of their own, each of which is recognised by one of its headers.
    for module, header in ((alibaba_spot_2026, "gpu_capacity_num"), (philly, "number of GPUs")):
        if content.has_columns(header):
            return module.read_nodes(content, ReadContext(warn))
    frame = to_frame(content.grid(trace_rows.NODES.headers()), trace_rows.NODES, warn)
    check_totals_row(frame, warn)
    return trace_rows.nodes_from_frame(frame)
