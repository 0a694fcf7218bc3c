"""Read the task events of Google's 2011 cluster trace. Each task becomes a job with one Pod.

The file has one row per event, so ``read`` sorts the events by task and time, and reduces each task's events to one row. For example, a
task with SUBMIT at 0 s, SCHEDULE at 5 s, EVICT at 8 s, SCHEDULE at 10 s and FINISH at 30 s arrives at 0 s and has a duration of 20 s. The
result is a ``Frame``: a table of jobs whose columns have kubesim's standard field names, such as "arrival" and "cpu".

The suffix of an array says what it has an entry for: ``_E`` each sorted event, ``_R`` each run of a task, and ``_J`` each task (job).
"""

from typing import Any

import numpy as np

from kubesim.types import Object
from kubesim.workload.traces.csv_rows import Column
from kubesim.workload.traces.formats.common import ParsedJobs, nodes_from_machines, set_labels
from kubesim.workload.traces.options import MACHINE_FRACTION, ReadContext
from kubesim.workload.traces.tables import values
from kubesim.workload.traces.tables.content import Content
from kubesim.workload.traces.tables.frame import Frame, SkippedRows
from kubesim.workload.traces.tables.headers import Layout, to_frame

FILES, NODE_FILES = ("task_events",), ("machine_events",)  # the usual file names, without suffixes
HEADER = ("time", "missing", "job", "task", "machine", "event", "owner", "class", "priority", "cpu", "memory", "disk", "constraint")
MACHINE_HEADER = ("time", "machine", "event", "platform", "cpu", "memory")
# The unit MACHINE_FRACTION means that an amount is a fraction of a machine.
LAYOUT = Layout({each: Column(each, MACHINE_FRACTION if each in ("cpu", "memory") else "") for each in HEADER})
SUBMIT, SCHEDULE, EVICT, LOST, UPDATE_RUNNING = 0, 1, 2, 6, 8  # some of the trace's event types; those from EVICT to LOST end a run
START_US = 600e6  # the timestamp at which the trace begins; earlier events have the timestamp 0
AFTER_END_US = 9e18  # events after the end of the trace have the timestamp 2^63 - 1, which exceeds this


def matches(content: Content) -> bool:
    """Whether the first row is a task event."""
    _, cells = content.first_row()
    if len(cells) != len(HEADER):
        return False
    row = dict(zip(HEADER, cells))
    return all(row[field].isdecimal() for field in ("time", "job", "task", "event")) and int(row["event"]) <= UPDATE_RUNNING


def read(content: Content, context: ReadContext) -> ParsedJobs:
    """Read the tasks that were scheduled.

    A task arrives at its first event. Its duration is the sum of its runs, excluding those that were evicted and then restarted.
    """
    frame = to_frame(content.headless_grid(HEADER), LAYOUT, context.warn, context.mapping)
    time_us = frame.numbers("time")
    event = values.integers(frame, "event", SUBMIT, UPDATE_RUNNING, default=-1)
    job, task = frame.numbers("job"), frame.numbers("task")
    for field, numbers in (("time", time_us), ("job", job), ("task", task), ("event", event)):
        frame.require(field, numbers >= 0, "a whole number")

    # Sort the events by job, task and time, and find where each task's events begin.
    row_E = np.lexsort((time_us, task, job))  # each sorted event's row in the frame
    is_first_E = (np.diff(job[row_E], prepend=-1) != 0) | (np.diff(task[row_E], prepend=-1) != 0)  # the job or task id changes here
    first_event_J = np.flatnonzero(is_first_E)
    task_E = is_first_E.cumsum() - 1  # the tasks, numbered from 0

    seconds_E = np.maximum(time_us[row_E] - START_US, 0) / 1e6
    is_after_end_E = time_us[row_E] > AFTER_END_US
    duration_J = _durations(task_E, event[row_E], np.where(is_after_end_E, np.inf, seconds_E))

    # Keep one row per task: its last event that has requests, or else its first event.
    has_requests_E = ~np.isnan(frame.numbers("cpu"))[row_E]
    position_or_zero_E = np.where(has_requests_E, np.arange(len(row_E)), 0)
    last_with_requests_J = np.maximum.reduceat(position_or_zero_E, first_event_J)  # the maximum over each task's events
    frame.keep(row_E[np.maximum(last_with_requests_J, first_event_J)])
    frame.skipped.append(SkippedRows("further events of tasks", len(row_E) - len(first_event_J), None))

    frame.set("arrival", seconds_E[first_event_J])
    frame.set("duration", np.where(np.isinf(duration_J), np.nan, duration_J))  # a task that never ended gets an empty cell
    frame.skip(np.isnan(duration_J) | is_after_end_E[first_event_J], "tasks that were never scheduled", context.warn)
    return ParsedJobs(_with_names_and_labels(frame, context))


def _durations(task_E: Any, event_E: Any, seconds_E: Any) -> Any:
    """Return each task's run time in seconds: NaN if it never ran, and infinite if it never ended."""
    task_count = task_E[-1] + 1
    # Keep only the events that start or end a run. A run then lasts from a SCHEDULE event to the task's next event.
    starts_or_ends_run_E = (event_E >= SCHEDULE) & (event_E <= LOST) & np.isfinite(seconds_E)
    task_E, event_E, seconds_E = task_E[starts_or_ends_run_E], event_E[starts_or_ends_run_E], seconds_E[starts_or_ends_run_E]

    start_event_R = np.flatnonzero(event_E == SCHEDULE)
    task_R = task_E[start_event_R]
    has_end_R = _equals_next(task_E)[start_event_R]  # the next event belongs to the same task
    next_seconds_R = np.roll(seconds_E, -1)[start_event_R]  # np.roll(x, -1)[i] is x[i + 1], wrapping around at the end
    next_event_R = np.roll(event_E, -1)[start_event_R]
    length_R = np.where(has_end_R, next_seconds_R, np.inf) - seconds_E[start_event_R]

    is_evicted_R = has_end_R & (next_event_R == EVICT)
    is_restarted_R = _equals_next(task_R)
    counted_length_R = np.where(is_evicted_R & is_restarted_R, 0, length_R)
    total_J = np.bincount(task_R, weights=counted_length_R, minlength=task_count)  # the sum per task
    run_count_J = np.bincount(task_R, minlength=task_count)
    return np.where(run_count_J > 0, total_J, np.nan)


def _equals_next(tasks: Any) -> Any:
    """Return whether each task number equals the next one in the array. The last result is False."""
    return np.diff(tasks, append=-1) == 0


def _with_names_and_labels(frame: Frame, context: ReadContext) -> Frame:
    frame.set("name", [f"{job}-{task}" for job, task in zip(frame.cells["job"].texts(), frame.cells["task"].texts())])
    frame.warn_about_rows(frame.numbers("disk") > 0, "disk requests are not modelled", context.warn)
    frame.warn_about_rows(frame.numbers("constraint") > 0, "the constraint to run on different machines is not modelled", context.warn)
    set_labels(frame, ("class",))
    return frame


def read_nodes(content: Content, context: ReadContext) -> list[Object]:
    """Return a Node for each machine. The file gives cpu and memory as fractions of the largest machine."""
    frame = to_frame(content.headless_grid(MACHINE_HEADER), Layout({each: Column(each) for each in MACHINE_HEADER}), context.warn)
    sizes = [frame.numbers(each) * context.size(each, content.name, f"{each} is a fraction of a machine") for each in ("cpu", "memory")]
    context.warn(f"{content.name}: every machine is there from the start, and none is removed")
    return nodes_from_machines(frame, *sizes)
