"""Collect the jobs of a table, a piece at a time, and make a ``Trace`` of them. This is the last step of reading a trace in any format.

A *piece* is some consecutive rows of a long table. Each piece is parsed into arrays, and only the jobs that may be in the user's time
window are kept. The core-hours and GPU-hours of the other jobs are added up. At the end the ``Selection`` (window and limit) is applied
exactly, and the jobs are expanded into Pods. An array with the suffix ``_J`` has an entry per job, ``_P`` per Pod, and ``_R`` per resource.

A job's number of Pods is in one of two fields. With instances=2 and cpu=5, each of two Pods requests 5 cores. With nodes=2 and cpu=5, the 5
cores are the job's total, and are split into 3 and 2.
"""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import count
from typing import Any

import numpy as np

from kubesim._base.spelling import spell_option
from kubesim._core.tables.columns import has_repeats
from kubesim.api.gpus import GPU, SHARE_RESOURCE, WHOLE
from kubesim.errors import CodedText
from kubesim.workload.traces.accounting import Work, WorkTotals, add_totals, by_reason
from kubesim.workload.traces.dependencies import Edges, read_edges, selected_edges
from kubesim.workload.traces.job_columns import (
    GPU_MILLI,
    JobColumns,
    job_work,
    origin_of,
    parse_jobs,
    set_job_totals,
    skip_bad_rows,
    skipped_totals,
)
from kubesim.workload.traces.options import ReadContext
from kubesim.workload.traces.selection import OUTSIDE_WINDOW, SelectedJobs, Selection, Times, in_window, select
from kubesim.workload.traces.tables import Cells, Frame, NeedsAllRows
from kubesim.workload.traces.tables.values import SPAN_NS_MAX, TIME_NS_MAX
from kubesim.workload.traces.trace import PODS_MAX, Splitting, Template, Trace, compact

SPLIT_UNITS = {"cpu": 1000, "memory": 2**20}  # a job's total is split over its Pods in whole cores and mebibytes, if possible


class _Columns:
    """Named arrays to which the rows of each piece are appended.

    Each array is one growing buffer. A list of small arrays would, once joined and freed, leave holes in the heap that a run cannot use.
    """

    def __init__(self) -> None:
        self._buffers: dict[str, tuple[np.dtype[Any], Any]] = {}  # name -> (the type of its items, their bytes)

    def extend(self, arrays: dict[str, Any], rows: Any) -> None:
        """Append some rows of each array. The first piece is copied only when a second one follows, since most tables have none."""
        for name, array in arrays.items():
            if name not in self._buffers:
                self._buffers[name] = array.dtype, np.ascontiguousarray(array[rows])
                continue
            dtype, buffer = self._buffers[name]
            if array.itemsize > dtype.itemsize:  # this piece has longer names, so widen the earlier ones
                buffer = np.frombuffer(buffer, dtype).astype(array.dtype)
                dtype = array.dtype
            if not isinstance(buffer, bytearray):
                buffer = bytearray(buffer)
            buffer += np.ascontiguousarray(array[rows], dtype).data
            self._buffers[name] = dtype, buffer

    def pop_all(self, rows: Any = slice(None)) -> dict[str, Any]:
        """Return some rows of each array. The buffers are freed one at a time."""
        arrays = {}
        for name in list(self._buffers):
            dtype, buffer = self._buffers.pop(name)
            arrays[name] = np.frombuffer(buffer, dtype)[rows]
        return arrays


@dataclass
class _WarningTotal:
    """One warning about rows, summed over the pieces."""

    location: str = ""  # of the first affected row
    affected: int = 0
    skipped_later: int = 0  # the rows that were checked, and then removed by the format's reader


class TraceBuilder:
    """Call ``add`` for each piece of a table, and then ``build``.

    Both raise ValueError for a bad cell, and NeedsAllRows if the table must be read again as a whole.
    """

    def __init__(self, context: ReadContext, selection: Selection, first_arrival_ns: int = TIME_NS_MAX) -> None:
        self.first_arrival_ns = first_arrival_ns  # the earliest so far, as the file gives it
        # A window counts from the first arrival. If that is found only in a later piece, the wrong jobs have been left out of the
        # earlier ones, and the table must be read again by a builder that is told ``first_arrival_ns``.
        self.has_window_moved = False
        self._context = context
        self._selection = selection
        # These four hold the jobs that have been kept so far.
        self._columns = _Columns()  # the arrays of the ``Trace``
        self._amounts = _Columns()  # the requests, by resource
        self._order = _Columns()  # the sort keys of jobs that arrive together
        self._extra_columns: defaultdict[str, list[Cells]] = defaultdict(list)  # the columns that are no field, by header
        self._templates: dict[str, Template] = {}  # by their repr, in the order of their numbers
        # These two give each new key (the repr of a template, or an owner) the next number.
        self._template_numbers = defaultdict[str, int](count().__next__)
        self._owner_numbers = defaultdict[str, int](count().__next__)
        self._warnings = defaultdict[str, _WarningTotal](_WarningTotal)  # by their text
        self._left_out: list[WorkTotals] = []
        self._after_E2: Edges = None
        self._read_count = self._kept_count = 0  # how many jobs the frames had, and how many of those may be in the window

    def add(self, frame: Frame, order: Sequence[str] = ()) -> None:
        """Take the jobs of a frame. The numbers in the fields ``order`` decide between jobs that arrive together."""
        self._frame = frame  # ``build`` takes the file's name and its extra columns' headers from the last piece
        if len(frame):
            self._add_jobs(frame, order)
        self._left_out += [skipped_totals(each, self._context) for each in frame.skipped]
        for what, warning in frame.warnings.items():
            total = self._warnings[what]
            total.location = total.location or warning.location
            total.affected += warning.affected
            total.skipped_later += warning.rows - len(frame)
        self._read_count += len(frame)

    def _add_jobs(self, frame: Frame, order: Sequence[str]) -> None:
        set_job_totals(frame, self._context.mapping.per_node)
        self._has_totals = "nodes" in frame  # whether the amounts are those of a whole job, and not of each Pod
        parse = partial(parse_jobs, frame, self._context, self.first_arrival_ns, self._selection.warm_start)
        try:
            jobs = parse()
        except ValueError:  # bad rows are looked for only now, so that a clean table does not pay for it
            if frame.is_in_memory:
                raise
            skip_bad_rows(frame)
            jobs = parse()
        columns = jobs.by_name
        if "name" not in frame:  # the jobs are then numbered, and the numbers go on from the earlier pieces
            columns["name_J"] += self._read_count
        if "after" in frame:
            self._after_E2 = job_dependencies(frame, columns["name_J"], jobs.templates, columns["template_J"])
        kept = self._rows_to_keep(frame, jobs)
        self.first_arrival_ns = jobs.first_arrival_ns
        self._renumber(jobs, kept)
        self._columns.extend(columns, kept)
        self._amounts.extend(jobs.amounts, kept)
        # The keys are reversed because ``np.lexsort`` sorts by its last key first.
        self._order.extend({field: frame.numbers(field) for field in reversed(order)}, kept)
        self._add_extra_columns(frame, kept)
        self._kept_count += len(frame.lines[kept])
        if self._kept_count > PODS_MAX:
            raise ValueError(
                f"{frame.location(-1)}: there are too many jobs; expected at most {PODS_MAX:,}; use {spell_option('--window')}"
            )

    def _renumber(self, jobs: JobColumns, kept: Any) -> None:
        """Change the piece's own numbers for its templates and owners to those of the whole table."""
        columns = jobs.by_name
        self._templates |= {repr(each): each for each in jobs.templates}
        templates = [self._template_numbers[repr(each)] for each in jobs.templates]
        columns["template_J"] = np.take(templates, columns["template_J"])
        has_kept_job = np.bincount(columns["owner_J"][kept], minlength=len(jobs.owners)).tolist()  # other owners would only take memory
        owners = [self._owner_numbers[each] if is_kept else 0 for each, is_kept in zip(jobs.owners, has_kept_job)]
        columns["owner_J"] = np.take(owners, columns["owner_J"])

    def _rows_to_keep(self, frame: Frame, jobs: JobColumns) -> Any:
        """Return a slice or an array of the rows whose jobs may be selected, and account for the others."""
        if not frame.is_piece or self._selection.window is None:
            return slice(None)
        window_start_ns, _ = self._selection.window
        origin_ns = origin_of(jobs.first_arrival_ns)
        # ``self.first_arrival_ns`` is still that of the earlier pieces. If time 0 differs now, so does the start of the window.
        if window_start_ns and self._read_count and origin_ns != origin_of(self.first_arrival_ns):
            self.has_window_moved = True
        times = _times(jobs.by_name, origin_ns)
        is_kept_J = in_window(self._selection, times, origin_ns)
        is_kept_J[[times.arrival_ns_J.argmin(), times.arrival_ns_J.argmax()]] = True  # the error for an empty window names these two
        if not is_kept_J.all():
            self._left_out.append(self._work(jobs.by_name, jobs.amounts).totals(OUTSIDE_WINDOW, ~is_kept_J))
        return np.flatnonzero(is_kept_J)

    def _add_extra_columns(self, frame: Frame, kept: Any) -> None:
        """Store the kept jobs' cells of the extra columns. Those columns still have the rows that the format's reader has removed."""
        if frame.extra_columns is None:
            return
        rows = np.arange(len(frame)) if frame.original_rows is None else frame.original_rows
        is_all = frame.original_rows is None and isinstance(kept, slice)
        for header, cells in frame.extra_columns.cells.items():
            self._extra_columns[header].append(Cells(cells.chunks, cells.array) if is_all else cells.take(rows[kept]))

    def _work(self, columns: dict[str, Any], amounts: dict[str, Any]) -> Work:
        return job_work(amounts["cpu"], amounts[GPU_MILLI], columns["size_J"], columns["duration_ns_J"], self._has_totals)

    def build(self, splits_by_gpus: bool) -> Trace:
        """Return the trace, without nodes.

        A *share* is a fraction of one GPU, in thousandths; ``WHOLE`` is a whole GPU. If any job has a share,
        every GPU request is also made in thousandths, as the extended resource ``SHARE_RESOURCE``.
        """
        if not self._kept_count:
            raise NeedsAllRows("every row is left out")
        self._give_warnings()
        columns, amounts = self._pop_sorted_jobs()
        selected, read = self._select(columns, amounts)
        # If all jobs are selected in this order, index with a slice, which avoids copying the arrays.
        jobs = slice(None) if np.array_equal(selected.jobs, np.arange(self._kept_count)) else selected.jobs
        columns |= selected.times._asdict()  # these arrays have only the selected jobs already
        for name in columns.keys() - Times._fields:
            columns[name] = columns[name][jobs]
        columns["owner_J"] = compact(columns["owner_J"])
        requests = requests_by_resource(amounts)
        requests_RP = [per_pod(name, amount_J[jobs], columns["size_J"], self._has_totals) for name, amount_J in requests.items()]
        splitting = None
        if "size_min_J" in columns:
            size_min_J = columns.pop("size_min_J")
            splitting = Splitting(size_min_J, columns.pop("may_be_gang_J"), columns["size_J"], self._context.machine, splits_by_gpus)
        return Trace.from_columns(
            **columns,
            splitting=splitting,
            nodes=[],
            source=self._frame.source,
            templates=list(self._templates.values()),
            owners=list(self._owner_numbers),
            resources=tuple(requests),
            requests_PR=np.stack(requests_RP, axis=1),
            after_E2=selected_edges(self._after_E2, selected.jobs, self._kept_count, selected.times.done_ns_J > 0, self._context.warn),
            others=self._others(),
            read=read,
            left_out=by_reason([*self._left_out, *selected.left_out]),
        )

    def _give_warnings(self) -> None:
        for what, total in self._warnings.items():
            if total.affected:
                rows = f"{total.affected:,} of {self._read_count + total.skipped_later:,} rows"
                self._context.warn(CodedText(what, f"{total.location}: {what} ({rows})"))

    def _pop_sorted_jobs(self) -> tuple[dict[str, Any], dict[str, Any]]:
        """Return the columns and the amounts of the kept jobs, sorted by their ``order`` fields."""
        sort_keys = list(self._order.pop_all().values())
        rows = np.lexsort(sort_keys) if sort_keys else slice(None)
        columns = self._columns.pop_all(rows)
        if self._extra_columns:  # they stay in the order of the file, so each job needs its row in them
            columns["row_J"] = np.arange(self._kept_count)[rows]
        return columns, self._amounts.pop_all(rows)

    def _select(self, columns: dict[str, Any], amounts: dict[str, Any]) -> tuple[SelectedJobs, WorkTotals]:
        """Apply the window and the limit to the kept jobs. Also return the total work in the file."""
        frame = self._frame
        size_J = columns["size_J"]
        origin_ns = origin_of(self.first_arrival_ns)
        times = _times(columns, origin_ns)
        if frame.is_piece:
            _check_across_pieces(columns["name_J"], size_J, times.arrival_ns_J)
        work = self._work(columns, amounts)
        selected = select(self._selection, times, size_J, self._after_E2, work, origin_ns, frame.source)
        pod_count = int(size_J[selected.jobs].sum())
        if pod_count > PODS_MAX:
            remedy = f"use {spell_option('--window')} or {spell_option('--limit')}"
            raise ValueError(f"{frame.source}: there are {pod_count:,} Pods; expected at most {PODS_MAX:,}; {remedy}")
        return selected, add_totals(reason="", parts=[work.totals(reason=""), *self._left_out])

    def _others(self) -> Frame | None:
        """Return the extra columns of the kept jobs."""
        if self._frame.extra_columns is None:
            return None
        cells = {header: Cells.concatenated(pieces) for header, pieces in self._extra_columns.items()}
        no_lines = np.broadcast_to(0, self._kept_count)  # no message names a cell of theirs
        return replace(self._frame.extra_columns, lines=no_lines, cells=cells)


def _times(columns: dict[str, Any], origin_ns: int) -> Times:
    """Return the jobs' times, with arrivals counted from ``origin_ns``."""
    arrival_J = columns["arrival_ns_J"] - origin_ns
    none_done_J = np.broadcast_to(np.int64(0), len(arrival_J))
    spans = (columns[name] for name in ("recorded_wait_ns_J", "duration_ns_J", "time_limit_ns_J"))
    return Times._make((arrival_J, *spans, none_done_J, columns.get("cancel_after_ns_J")))


def _check_across_pieces(name_J: Any, size_J: Any, arrival_J: Any) -> None:
    """Raise NeedsAllRows if jobs of different pieces may be in conflict. Reading the whole table then finds any real error."""
    if arrival_J.max() > SPAN_NS_MAX:
        raise NeedsAllRows("the arrivals span over 10 years")
    if name_J.dtype.kind != "S":  # the jobs are numbered, not named
        return
    # The Pods of a job "a" are named "a.0", "a.1" and so on, so only a name with a dot can equal that of a Pod.
    may_equal_pod_name = size_J.max() > 1 and (name_J.view(np.uint8) == ord(".")).any()
    if may_equal_pod_name or has_repeats(name_J):
        raise NeedsAllRows("names may repeat")


def job_dependencies(frame: Frame, name_J: Any, templates: Sequence[Template], template_J: Any) -> Edges:
    """Return the pairs of jobs that the column "after" gives."""
    names = [name.decode() if isinstance(name, bytes) else f"pod-{name}" for name in name_J.tolist()]
    namespaces = [templates[template].namespace for template in template_J.tolist()]
    return read_edges(frame, names, namespaces)


def requests_by_resource(amounts: dict[str, Any]) -> dict[str, Any]:
    """Return the requests by resource: cpu, memory, and those that any job asks for."""
    milli_J = amounts.pop(GPU_MILLI)
    amounts[GPU] = milli_J // WHOLE
    if (milli_J % WHOLE).any():
        amounts[SHARE_RESOURCE] = milli_J
    return {name: amount_J for name, amount_J in amounts.items() if name in SPLIT_UNITS or amount_J.any()}


def per_pod(resource: str, amount_J: Any, size_J: Any, is_total: bool) -> Any:
    """Return each Pod's request. If ``is_total``, split the job's amount as evenly as possible; the first Pods take the remainder."""
    if not is_total:
        return amount_J if size_J.max() == 1 else np.repeat(amount_J, size_J)
    unit = WHOLE if resource == SHARE_RESOURCE else SPLIT_UNITS.get(resource, 1)
    # Split in whole units, such as cores. If the amount is no multiple of the unit, or a Pod would get nothing, split in millicores or
    # bytes instead. Whole GPUs are never divided, even if they are counted in thousandths.
    has_enough_units_J = (amount_J >= unit * size_J) | (resource == SHARE_RESOURCE)
    unit_J = np.where((amount_J % unit == 0) & has_enough_units_J, unit, 1)
    units_per_pod_J, remainder_J = np.divmod(amount_J // unit_J, size_J)
    # np.repeat(x_J, size_J) gives each Pod the value of its job.
    first_pod_J = size_J.cumsum() - size_J
    index_in_job_P = np.arange(size_J.sum()) - np.repeat(first_pod_J, size_J)
    gets_extra_unit_P = index_in_job_P < np.repeat(remainder_J, size_J)
    units_P = np.repeat(units_per_pod_J, size_J) + gets_extra_unit_P
    return units_P * np.repeat(unit_J, size_J)
