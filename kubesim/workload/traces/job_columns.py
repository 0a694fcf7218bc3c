"""Parse and validate the columns of a table of jobs, or of a piece of one. ``builder`` makes a ``Trace`` of the result.

The input is a ``Frame``: a table with one row per job, whose columns have standard field names such as "arrival" and "cpu".
An array with the suffix ``_J`` has an entry per job, and a *piece* is a frame with only some rows of a long table.
Times are in nanoseconds; MISSING marks an empty cell, and NEVER an unlimited time. GPUs are counted in thousandths, and WHOLE is one GPU.
"""

import re
from collections import Counter
from collections.abc import Collection, Hashable, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

import numpy as np

from kubesim._core.tables.columns import has_repeats, simple_names
from kubesim.api.gpus import SHARE_LABEL, WHOLE
from kubesim.kernel.time import MILLISECOND, SECOND
from kubesim.workload.traces import cells as trace_cells
from kubesim.workload.traces import rows as trace_rows
from kubesim.workload.traces.accounting import Work, WorkTotals
from kubesim.workload.traces.options import MACHINE_FRACTION, ReadContext, size_text
from kubesim.workload.traces.tables import JOINER, Frame, SkippedRows, Warn, combinations, values
from kubesim.workload.traces.tables.frame import WORK_FIELDS
from kubesim.workload.traces.tables.values import MISSING, SPAN_NS_MAX, TIME_NS_MAX
from kubesim.workload.traces.trace import NEVER, PODS_MAX, Template

DAY_NUMBERS = (40_000, 50_000)  # how a spreadsheet stores the dates from 2009 to 2036
GPU_MILLI = "gpu_milli"
SIZE_MIN = "size_min"  # the field for ``Splitting.size_min_J``, in the formats that have it
BASE_UNITS = {"cpu": "m", "memory": "b", "gpu": ""}  # millicores, bytes and GPUs
_NEGATIVE = re.compile(r"-[\d.]*[1-9]")  # the start of a number below zero, such as "-0.5" but not "-0"
BAD_SHARE_MAX = 0.05  # the largest fraction of the rows that may be left out for any one reason
LATE_CANCELLATION = "cancel_after, a time since the job's arrival, is over 10 years and so means never"


class JobColumns(NamedTuple):
    """The jobs of a frame, in the order of its rows."""

    by_name: dict[str, Any]  # arrays under the names that a ``Trace`` has for them. Arrivals are as the file gives them
    amounts: dict[str, Any]  # the requests by resource, with ``GPU_MILLI`` for whole and shared GPUs
    templates: list[Template]
    owners: list[str]
    first_arrival_ns: int  # in this frame and in those before it


def parse_jobs(frame: Frame, context: ReadContext, first_arrival_ns: int, needs_waits: bool) -> JobColumns:
    """Return the jobs of a frame. Raises ValueError with the file, line, column and value of a bad cell.

    ``first_arrival_ns`` is the earliest arrival in the earlier pieces. ``needs_waits`` is true for a warm start, which uses the time that
    each job waited in the real cluster. A bad cell for that time is then an error, and is otherwise ignored.
    """
    _resolve_units(frame, context)
    arrival_J = values.times_ns(frame, "arrival")
    frame.require("arrival", arrival_J != MISSING, "the time at which the Pod arrives (remove this row if it holds totals)")
    first_arrival_ns = int(arrival_J.min(initial=first_arrival_ns))
    _check_arrivals(frame, arrival_J, first_arrival_ns, context.warn)
    duration_J = _durations(frame, arrival_J)
    size_J, gang_J = job_sizes(frame)
    frame.warn_about_rows(duration_J == NEVER, "no duration, so the Pod never finishes")
    amounts = _amounts(frame, size_J)
    template_J, templates = _templates(frame, amounts[GPU_MILLI] % WHOLE, duration_J == NEVER)
    owner_J, owners = frame.factorized("owner")
    by_name = {
        "arrival_ns_J": arrival_J,
        "duration_ns_J": duration_J,
        "size_J": size_J,
        "gang_J": gang_J,
        "template_J": template_J,
        "owner_J": owner_J,
        "line_J": frame.lines,
        "name_J": job_names(frame, size_J, [template.namespace for template in templates], template_J, arrival_J),
        "recorded_wait_ns_J": _recorded_waits(frame, arrival_J, needs_waits),
        "time_limit_ns_J": time_limits(frame),
    }
    if "cancel_after" in frame:
        by_name["cancel_after_ns_J"] = _cancellations(frame)
    if SIZE_MIN in frame:
        by_name["size_min_J"] = np.where(amounts[GPU_MILLI] % WHOLE, 0, frame.numbers(SIZE_MIN)).astype(np.int64)
        by_name["may_be_gang_J"] = frame.convert(["gang"], lambda row: trace_cells.flag(row, "gang", default=True), bool)
    return JobColumns(by_name, amounts, templates, owners, first_arrival_ns)


def set_job_totals(frame: Frame, per_node: Collection[str]) -> None:
    """Turn the requests into totals, which are later split over a job's nodes. Those in ``per_node`` are given for each node.

    With "tasks_per_node", the instances are tasks that are packed onto nodes, and the other requests are given for each task.
    For example, 24 tasks of 1 CPU at 12 per node, with 2 GPUs per node, are 24 CPUs and 4 GPUs over 2 nodes.
    """
    if not per_node and "tasks_per_node" not in frame:
        return
    if ("instances" in frame) != ("tasks_per_node" in frame):
        raise ValueError(f"{frame.source}: expected tasks_per_node with instances, and per_node with both or with nodes")
    tasks_J = np.nan_to_num(frame.numbers("instances"), nan=1)
    if "tasks_per_node" in frame:
        tasks_per_node_J = values.integers(frame, "tasks_per_node", 1, PODS_MAX, default=PODS_MAX)  # if unknown, one node has all
        frame.set("nodes", np.ceil(tasks_J / tasks_per_node_J))
        frame.describe("nodes", " / ".join(frame.titles("instances", "tasks_per_node")))
        frame.drop("instances")
    nodes_J = np.fmax(frame.numbers("nodes"), 1)
    for field, unit in BASE_UNITS.items():
        if field in frame:
            if unit and frame.as_floats(field) is None:  # quantities such as 4Gi must become numbers before they are multiplied
                frame.set(field, values.amounts(frame, field), unit)
            count_J = nodes_J if field in per_node else tasks_J
            frame.set(field, frame.numbers(field) * count_J, frame.unit(field))
            if field in per_node and (reading := frame.readings.get(field)):
                frame.readings[field] = reading._replace(column=f"{reading.column}, per node")


def skip_bad_rows(frame: Frame) -> None:
    """Leave out the rows whose times or requests are impossible, if they are few. Many such rows suggest a wrong column instead."""

    def skip_if_few(is_bad_J: Any, what: str) -> None:
        if is_bad_J.mean() <= BAD_SHARE_MAX:
            frame.skip(is_bad_J, f"jobs {what}")
        else:
            # The bad rows of a piece may still be few in the whole table. If this is the whole table, they stay, and cause an error.
            frame.require_all_rows(f"many are jobs {what}")

    skip_if_few(values.is_empty(frame, "arrival"), "whose arrival is empty")
    for field in (*WORK_FIELDS, "memory"):
        is_negative_J = frame.convert([field], lambda row: any(map(_NEGATIVE.match, row.cells.values())), bool)
        skip_if_few(is_negative_J, f"whose {field} is negative")
    skip_if_few(values.run_seconds(frame) < 0, "that end before they start")


def origin_of(first_arrival_ns: int) -> int:
    """Return the time in the file that is the trace's time 0. Timestamps, unlike small numbers, count from the first arrival."""
    return 0 if 0 <= first_arrival_ns <= SPAN_NS_MAX else first_arrival_ns


def _resolve_units(frame: Frame, context: ReadContext, fields: Collection[str] = BASE_UNITS) -> None:
    """Convert amounts that are fractions of a machine to absolute amounts."""
    for field, unit in BASE_UNITS.items():
        if field in fields and field in frame and frame.unit(field) == MACHINE_FRACTION:
            fractions = frame.numbers(field)
            frame.require(field, ~(fractions < 0), "0 or more")  # unlike >= 0, this accepts NaN, which is an empty cell
            reason = f"{frame.headers[field][0]} is a fraction of a machine"
            machine_size = context.size(field, frame.source, reason) if (fractions > 0).any() else 0
            scaled = fractions * machine_size
            # Round cpu and memory down, so that fractions that add up to 1 fit one machine.
            rounding_error = np.minimum(scaled * 1e-12, 0.25)
            frame.set(field, scaled.round(3) if field == "gpu" else np.floor(scaled + rounding_error), unit)
            if machine_size and (reading := frame.readings.get(field)):
                frame.describe(field, reading.column, f"{reading.unit} of {size_text(field, machine_size)}")


def _check_arrivals(frame: Frame, times_J: Any, first_ns: int, warn: Warn) -> None:
    """Refuse arrivals that are probably not in seconds, or warn of them. ``first_ns`` is the earliest in the whole table so far."""
    origin_ns = origin_of(first_ns)
    if origin_ns >= TIME_NS_MAX:  # even the first arrival is so large that it was clipped
        raise frame.row(0).error("arrival", "seconds; for milliseconds, name the column arrival_ms or map it with a unit")
    frame.require("arrival", times_J <= origin_ns + SPAN_NS_MAX, "a time within 10 years of the start")
    # A spreadsheet's dates are fractional numbers of days. As seconds, the same numbers are times around noon.
    first_day, last_day = DAY_NUMBERS
    are_in_day_range = first_day <= first_ns // SECOND and times_J.max() // SECOND < last_day
    look_like_days = are_in_day_range and (times_J % MILLISECOND).any()  # some have more than three decimals
    # Only bare numbers can be day numbers. A piece does not decide it, since later arrivals may be outside the range.
    if look_like_days and not frame.unit("arrival") and frame.row(0).number("arrival") is not None:
        frame.require_all_rows("the arrivals may be day numbers")
        remedy = "for seconds, name the column arrival_s"
        if not frame.is_from_program:
            raise frame.row(0).error("arrival", f"a timestamp in place of a spreadsheet's day number; {remedy}")
        warn(f"{frame.location(0)}: the arrivals are read as seconds, although they may be a spreadsheet's day numbers; {remedy}")


def _durations(frame: Frame, arrival_J: Any) -> Any:
    """Return each job's duration, or NEVER. A missing one is the end minus the start, or minus the arrival if there is no start."""
    expected = "a run time from 0 to 10 years"
    duration_J = values.times_ns(frame, "duration")
    frame.require("duration", (duration_J == MISSING) | ((duration_J >= 0) & (duration_J <= SPAN_NS_MAX)), expected)
    if "end" in frame and (duration_J == MISSING).any():
        start_J = values.times_ns(frame, "start")
        end_J = values.times_ns(frame, "end")
        span_J = end_J - np.where(start_J == MISSING, arrival_J, start_J)
        if frame.as_floats("end") is not None:
            # A float is rounded, so an end may come out just before an equal start that has another form or unit.
            noise_ns = max(end_J.max(), start_J.max(), arrival_J.max()) // 10 ** (values.FLOAT_DIGITS - 1)
            span_J = np.where((-noise_ns <= span_J) & (span_J < 0), 0, span_J)
        uses_span_J = (duration_J == MISSING) & (end_J != MISSING)
        frame.require("end", ~uses_span_J | ((span_J >= 0) & (span_J <= SPAN_NS_MAX)), "a time from 0 to 10 years after the start")
        duration_J = np.where(uses_span_J, span_J, duration_J)
    return np.where(duration_J == MISSING, NEVER, duration_J)


def time_limits(frame: Frame) -> Any:
    """Return each job's time limit in ns, or NEVER if it has none."""
    limit_J = values.times_ns(frame, "time_limit")
    frame.require("time_limit", (limit_J == MISSING) | (limit_J >= 0), "0 or more")
    if "time_limit" in frame and (numbers_J := frame.as_floats("time_limit")) is not None:
        limit_J = np.where(numbers_J > 0, np.maximum(limit_J, 1), limit_J)  # a tiny limit must not become 0, which means none
    return np.where((limit_J <= 0) | (limit_J > SPAN_NS_MAX), NEVER, limit_J)


def _cancellations(frame: Frame) -> Any:
    """Return how long after its arrival each job is cancelled, in ns, or NEVER."""
    after_J = values.times_ns(frame, "cancel_after")
    frame.require("cancel_after", (after_J == MISSING) | (after_J >= 0), "a time since the job's arrival, of 0 or more")
    frame.warn_about_rows(after_J > SPAN_NS_MAX, LATE_CANCELLATION)
    return np.where((after_J == MISSING) | (after_J > SPAN_NS_MAX), NEVER, after_J)


def job_sizes(frame: Frame) -> tuple[Any, Any]:
    """Return the number of Pods of each job, and whether they are a gang, which must start together.

    Without a cell for "gang", a job that is split over "nodes" is a gang, and one with "instances" is not.
    """
    if "nodes" in frame and "instances" in frame:
        titles = " and ".join(repr(frame.headers[field][0]) for field in ("instances", "nodes"))
        raise ValueError(f"{frame.source}: columns {titles} both give the number of Pods; expected one")
    size_J = values.integers(frame, "nodes" if "nodes" in frame else "instances", 1, PODS_MAX, default=1)
    is_gang = frame.convert(["gang"], lambda row: trace_cells.flag(row, "gang", default="nodes" in frame), bool)
    return size_J, is_gang & (size_J > 1)


def _amounts(frame: Frame, size_J: Any) -> dict[str, Any]:
    """Return each job's requests by resource."""
    for field in ("cpu", "memory"):
        if field in frame:
            frame.warn_about_rows(values.is_empty(frame, field), f"no {field}, so the Pod requests none")
    # With "nodes", a cell has the total of a job, so the limit for one node is multiplied.
    gpus_max = trace_rows.GPUS_MAX * (int(size_J.max()) if "nodes" in frame else 1)
    milli_J = frame.convert(["gpu", "gpu_milli"], lambda row: trace_rows.gpu_milli(row, gpus_max), np.int64)
    if "nodes" in frame:
        frame.require("gpu", (milli_J % WHOLE == 0) | (size_J == 1), "whole GPUs, since they are split over several nodes")
    # A column whose name has a slash, such as example.com/fpga, is an extended resource.
    extended = {field: values.integers(frame, field, 0, trace_cells.AMOUNT_MAX) for field in sorted(frame.cells) if "/" in field}
    return {"cpu": values.amounts(frame, "cpu"), "memory": values.amounts(frame, "memory"), **extended, GPU_MILLI: milli_J}


def _templates(frame: Frame, share_J: Any, is_endless_J: Any) -> tuple[Any, list[Template]]:
    """Return each job's index in the list of distinct Pod templates, and that list. ``share_J`` is in thousandths of one GPU."""
    base_J, bases = frame.distinct(trace_rows.TEMPLATE_FIELDS, trace_rows.pod_template)
    # Jobs share a template if they have the same base (namespace, labels and spec), GPU share and restart policy.
    template_J, first_rows = combinations([base_J, share_J, is_endless_J], len(frame))
    templates = []
    for row in first_rows:  # the first job of each template
        template = bases[base_J[row]].restarting("Always" if is_endless_J[row] else "Never")
        templates.append(with_share(template, share_J[row]))
    return template_J, templates


def with_share(template: Template, share: int) -> Template:
    """Return the template of Pods that request this many thousandths of one GPU, which may be none."""
    return template._replace(labels={**template.labels, SHARE_LABEL: str(share)}) if share else template


def job_names(frame: Frame, size_J: Any, namespaces: list[str], template_J: Any, arrival_J: Any = None) -> Any:
    """Return each job's name, or its row number if there are no names. Raises ValueError if names of jobs or of their Pods collide.

    In a file without dependencies, jobs that arrive at different times may share a name, as the runs of a pipeline do.
    """
    if "name" not in frame:
        return np.arange(1, len(frame) + 1)
    # The compiled fast path returns None unless it can easily make all names valid.
    name_J = simple_names(JOINER.join(frame.cells["name"].joined()))
    if name_J is not None and not has_repeats(name_J):
        return name_J
    names = values.names(frame, "name")
    may_equal_pod_name = size_J.max() > 1 and "." in "".join(names)
    has_duplicates = len(set(names)) < len(names)
    if may_equal_pod_name or has_duplicates:
        _disambiguate_names(frame, names)
        keys = [(namespaces[template], name) for template, name in zip(template_J.tolist(), names)]
        if has_duplicates and not frame.is_in_memory and "after" not in frame:
            frame.rows_by_name(list(zip(keys, arrival_J.tolist())))  # one job that is listed twice must not run twice
            renamed = numbered_repeats(names, keys)
            frame.warn_about_rows(np.array(renamed) != np.array(names), "the job has the name of an earlier one, and gets a suffix")
            names = renamed
            keys = [(namespace, name) for (namespace, _), name in zip(keys, names)]
        row_by_key = frame.rows_by_name(keys)
        if may_equal_pod_name:
            _reject_names_of_pods(frame, row_by_key, size_J)
    return np.array(names, bytes)


def numbered_repeats(names: Sequence[str], keys: Sequence[Hashable]) -> list[str]:
    """Return the names. One whose key is that of an earlier row is cut to 48 characters, and gets "-again-N"."""
    seen = set()
    repeat_counts = Counter[str]()
    result = []
    for name, key in zip(names, keys):
        if key in seen:
            stem = name[:48].rstrip(".")
            repeat_counts[stem] += 1
            name = f"{stem}-again-{repeat_counts[stem]}"
        seen.add(key)
        result.append(name)
    return result


def _reject_names_of_pods(frame: Frame, row_by_key: dict[tuple[str, str], int], size_J: Any) -> None:
    """Raise ValueError if a job is named like a Pod of another job. If job "a" has several Pods, they are "a.0", "a.1" and so on."""
    for (namespace, name), row in row_by_key.items():
        other_job, _, pod_index = name.rpartition(".")
        other_row = row_by_key.get((namespace, other_job)) if pod_index.isdecimal() else None
        # The other job must have a Pod with this index. The only Pod of a job has no index in its name.
        if other_row is not None and size_J[other_row] > max(int(pod_index), 1):
            raise frame.row(row).error("name", f"a name that differs from those of the Pods of {frame.location(other_row)}")


def _disambiguate_names(frame: Frame, names: list[str]) -> None:
    """Append the row number to a name that equals an earlier one only because non-ASCII characters were removed."""
    original_by_name: dict[str, str] = {}
    for row, (name, text) in enumerate(zip(names, frame.cells["name"].texts())):
        first = original_by_name.setdefault(name, text)
        if first != text and not (first.isascii() and text.isascii()):
            names[row] = f"{name[:50]}-{frame.rows_before + row + 1}"


def _recorded_waits(frame: Frame, arrival_J: Any, is_needed: bool) -> Any:
    """Return how long each job waited in the real cluster, or 0 if that is unknown. A bad cell raises only if ``is_needed``."""
    try:
        if "recorded_wait" in frame or "start" not in frame:
            return np.clip(values.times_ns(frame, "recorded_wait"), 0, SPAN_NS_MAX)
        start_J = np.maximum(values.times_ns(frame, "start"), arrival_J)  # a missing or too early start counts as no wait
        return np.minimum(start_J - arrival_J, SPAN_NS_MAX)
    except ValueError:
        if is_needed:
            raise
        return np.zeros(len(frame), np.int64)


def job_work(millicores_J: Any, gpu_milli_J: Any, size_J: Any, duration_J: Any, is_total: bool) -> Work:
    """Return each job's total cpu and GPU request, with its duration. Unless ``is_total``, the amounts are those of each Pod."""
    count_J = 1.0 if is_total else size_J.astype(float)
    return Work(millicores_J * count_J, gpu_milli_J * count_J, duration_J)


def skipped_totals(skipped: SkippedRows, context: ReadContext) -> WorkTotals:
    """Estimate the work in rows that the format's reader left out, from the cells that they do have."""
    frame = skipped.frame
    if frame is None:
        return WorkTotals(skipped.reason, skipped.rows, 0.0, 0.0)
    try:
        _resolve_units(frame, replace(context, warn=lambda _: None), ("cpu", "gpu"))
        size_J = np.fmax(frame.numbers("instances"), 0) if "instances" in frame else np.ones(len(frame))
        gpu_milli_J = np.fmax(frame.numbers("gpu"), 0) * WHOLE
        run_ns_J = values.run_seconds(frame) * SECOND
        duration_J = np.where(run_ns_J <= SPAN_NS_MAX, run_ns_J, 0)  # an unknown or impossible time is no work
        return job_work(values.amounts(frame, "cpu"), gpu_milli_J, size_J, duration_J, "nodes" in frame).totals(skipped.reason)
    except ValueError:
        return WorkTotals(skipped.reason, skipped.rows, None, None)
