"""Read a generic table of jobs: kubesim's own format, Alibaba's openb trace, or any table whose columns the user has mapped to fields.

The table may also come from a database, or from the log of a batch system (see ``batch_logs``). It may lack a header.

``read_trace`` calls ``matches`` to detect the format, and ``read`` to convert the file to a ``Frame``: a table of jobs whose columns
have kubesim's standard field names, such as "arrival" and "cpu".
"""

import re
from collections.abc import Iterator
from contextlib import suppress

import numpy as np

from kubesim.workload.traces.formats.batch_logs import BatchLog, find_log
from kubesim.workload.traces.formats.common import STEP_ID, ParsedJobs, read_slurm_times, set_time_limits
from kubesim.workload.traces.options import ReadContext
from kubesim.workload.traces.rows import PODS
from kubesim.workload.traces.tables import Cells, Content, Frame, Layout, check_totals_row, header_key, headers_for, values
from kubesim.workload.traces.tables.guesses.units import unix_origin

FILES = ("pods", "openb_pod_list_default")  # the usual file names, without suffixes
NODE_FILES = ("nodes", "openb_node_list_all_node")
# ``PODS`` describes the columns of a table of jobs. In this variant, only a request is required.
PODS_WITHOUT_TIMES = PODS._replace(required=PODS.required[-1:])


def matches(content: Content) -> bool:
    """Return whether the content could be a table. This format is tried last."""
    return not content.records.is_json_object


def read(content: Content, context: ReadContext) -> Iterator[ParsedJobs]:
    """Read the table. If it has no header, the title of each column is its position, counted from 1."""
    if content.database:
        context.warn(f"{content.name}: reading the table with the most rows, {content.database.largest}")
    has_requested_times = _is_jobcomp_log(content) or _log_of(content, context) is not None  # a job may have outlasted such a limit
    for frame in _frames(content, context):
        check_totals_row(frame, context.warn)
        _skip_steps(frame)
        for group in PODS.required:  # where the times are optional, a missing arrival or duration is 0
            if frame.cells.keys().isdisjoint(group):
                frame.set(group[0], 0)
                frame.describe(group[0], "none")
        if context.mapping.title_of("arrival"):  # often the start, which some jobs never had
            frame.skip(values.is_empty(frame, "arrival"), "jobs without an arrival")
        run_time_fields = ["duration"] if "duration" in frame else ["start", "end"]
        for field in ("arrival", "nodes", *run_time_fields):
            _skip_unknown(frame, field)
        if "duration" in frame and "end" in frame:
            _check_durations(frame)
        if "time_limit" in frame and has_requested_times:
            read_slurm_times(frame, "time_limit")
            set_time_limits(frame, values.run_seconds(frame), values.seconds(frame, "time_limit"))
        elif "time_limit" in frame and "end" in frame and frame.readings["time_limit"].is_assumed:
            _check_time_limits(frame)
        yield ParsedJobs(frame)


def _named_titles(context: ReadContext) -> list[str]:
    """Return the titles that the user has mapped to fields."""
    return [title for title, _ in context.mapping.columns if not title.isdecimal()]


def _log_of(content: Content, context: ReadContext) -> BatchLog | None:
    """Return the kind of accounting log that the content is, unless it has a header."""
    log = find_log(content)
    return None if log is None or content.has_header([*PODS.headers(), *_named_titles(context)]) else log


def _frames(content: Content, context: ReadContext) -> Iterator[Frame]:
    titles = _named_titles(context)
    known = [*PODS.headers(), *titles]
    layout = _layout(content, context.needs_times)
    if log := _log_of(content, context):
        context.warn(f"{content.name}: of the requests in this log, only {log.requests}")
        return log.frames(content, context, layout)
    if not titles and content.lacks_header(known, context.mapping.position_of("arrival")):
        positions = [str(index + 1) for index in range(len(content.first_row()))]
        return context.frames(content.headless_grids(positions), layout)
    return context.frames(content.grids(known), layout)


def _layout(content: Content, needs_times: bool) -> Layout:
    """Return the known headers, with the meaning that the table's program gives them."""
    layout = PODS if needs_times else PODS_WITHOUT_TIMES
    if content.has_columns("submit", "duration", "realtime"):  # a trace of Nextflow, whose "duration" includes the wait in the queue
        return layout._replace(columns={**layout.columns, "duration": None, **headers_for("duration", "realtime")})
    if _is_jobcomp_log(content):
        return layout._replace(columns={**layout.columns, **headers_for("time_limit", unit="min")})
    return layout


def _is_jobcomp_log(content: Content) -> bool:
    """Whether Slurm's plugin jobcomp/filetxt has written the table. Its time limits are minutes, or UNLIMITED."""
    return content.has_columns("JobState", "TimeLimit", "NodeCnt")


def _check_time_limits(frame: Frame) -> None:
    """Warn of jobs whose recorded end shows that their limit, read as seconds, did not stop them."""
    with suppress(ValueError):  # a bad cell gets its error later
        limit_seconds = values.seconds(frame, "time_limit")
        is_cut = (limit_seconds > 0) & (values.run_seconds(frame) > 2 * limit_seconds)
        frame.warn_about_rows(
            is_cut, "the time limit, read as seconds, ends the job long before its recorded end (give a unit with --column)"
        )


def _skip_steps(frame: Frame) -> None:
    """In a table that derives from Slurm's records, leave out the rows such as 7.batch and 7.0, whose work is in that of job 7."""
    extra = frame.extra_columns.cells if frame.extra_columns else {}
    columns = {**extra, **{frame.headers[field][0]: cells for field, cells in frame.cells.items()}}
    cells = next((cells for title, cells in columns.items() if header_key(title) in ("jobid", "jobidraw")), Cells())
    if not (cells.has(".batch") or cells.has(".extern")):
        return
    frame.require_all_rows("jobs may have steps")
    ids = list(cells.texts())
    if any(re.fullmatch(STEP_ID, each) for each in ids):
        known_ids = set(ids)
        is_step = np.array(["." in each and each.partition(".")[0] in known_ids for each in ids])
        frame.skip(is_step, "steps of jobs that have a row of their own", is_counted_elsewhere=True)


def _check_durations(frame: Frame) -> None:
    """Warn of jobs that run much longer than they existed. The column may then be in another unit, or be a size and no time."""
    with suppress(ValueError):  # a bad cell gets its error later, if it is needed
        existed_seconds = values.seconds(frame, "end") - values.seconds(frame, "arrival")
        is_too_long = (existed_seconds > 0) & (values.seconds(frame, "duration") > 2 * existed_seconds + 1)
        frame.warn_about_rows(is_too_long, "the duration is used, although it is far longer than the time from arrival to end")


def _bare_numbers(frame: Frame, field: str) -> np.ndarray | None:
    """Return a column of numbers, which may have decimal commas or thousands separators. Return None if it has other text."""
    numbers: np.ndarray | None = frame.as_floats(field)
    if numbers is None and not frame.cells[field].has(":"):  # timestamps should not pay for the attempt
        with suppress(ValueError):
            numbers = frame.numbers(field)
    return numbers


def _skip_unknown(frame: Frame, field: str) -> None:
    """Leave out the jobs whose ``field`` has the number that batch systems write for "unknown", usually because the job never ran.

    That number is 0 in a column of Unix times or of node counts, and otherwise -1. Any other negative number is an error later.
    """
    numbers = _bare_numbers(frame, field) if field in frame else None
    if numbers is None or not (numbers <= 0).any():
        return
    mark = 0 if field == "nodes" or (unix_origin(numbers) and not frame.unit(field)) else -1
    if (is_unknown := numbers == mark).any():
        if frame.as_floats(field) is None:  # the other cells must keep the file's decimal mark
            frame.cells[field] = Cells.of(np.where(is_unknown, "", frame.texts(field)))
        else:
            frame.cells[field] = Cells.of(np.where(is_unknown, np.nan, numbers))
        frame.skip(is_unknown, f"jobs whose {field} is {mark}, for unknown")
