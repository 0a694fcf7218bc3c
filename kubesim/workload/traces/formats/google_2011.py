"""Read the task events of Google's 2011 cluster trace. Each task becomes a job with one Pod.

``read_trace`` calls ``matches`` to detect the format, and ``read`` to convert the file to a ``Frame``: a table of jobs whose columns
have kubesim's standard field names, such as "arrival" and "cpu".

An array with the suffix ``_E`` has one entry per event, sorted by task and then by time. One with ``_J`` has one entry per task (job).
"""

from typing import Any

import numpy as np

from kubesim.types import Object
from kubesim.workload.traces.csv_rows import Column
from kubesim.workload.traces.formats.common import ParsedJobs, nodes_from_machines, set_labels
from kubesim.workload.traces.options import MACHINE, ReadContext
from kubesim.workload.traces.tables import values
from kubesim.workload.traces.tables.content import Content
from kubesim.workload.traces.tables.frame import Frame, SkippedRows
from kubesim.workload.traces.tables.headers import Layout, to_frame

FILES, NODE_FILES = ("task_events",), ("machine_events",)  # the usual file names, without suffixes
HEADER = ("time", "missing", "job", "task", "machine", "event", "owner", "class", "priority", "cpu", "memory", "disk", "constraint")
MACHINE_HEADER = ("time", "machine", "event", "platform", "cpu", "memory")
# The unit MACHINE means that an amount is a fraction of a machine.
LAYOUT = Layout({each: Column(each, MACHINE if each in ("cpu", "memory") else "") for each in HEADER})
SUBMIT, SCHEDULE, EVICT, LOST, UPDATE_RUNNING = 0, 1, 2, 6, 8  # some of the trace's event types; those from EVICT to LOST end a run
START_US = 600e6  # the timestamp at which the trace begins; earlier events have the timestamp 0
AFTER_END_US = 9e18  # events after the end of the trace have the timestamp 2^63 - 1, which exceeds this


def matches(content: Content) -> bool:
    """Whether the first row is a task event."""
    _, cells = content.first_row()
    # The cells 0, 2, 3 and 5 are the time, job, task and event type.
    return len(cells) == len(HEADER) and all(cells[index].isdecimal() for index in (0, 2, 3, 5)) and int(cells[5]) <= UPDATE_RUNNING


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
    order = np.lexsort((time_us, task, job))
    is_first_E = (np.diff(job[order], prepend=-1) != 0) | (np.diff(task[order], prepend=-1) != 0)  # whether it is its task's first event
    first_J = np.flatnonzero(is_first_E)  # the position of each task's first event
    task_E = is_first_E.cumsum() - 1  # the tasks, numbered from 0
    seconds_E = np.maximum(time_us[order] - START_US, 0) / 1e6
    duration_J = _durations(task_E, event[order], np.where(time_us[order] > AFTER_END_US, np.inf, seconds_E))
    has_requests_E = ~np.isnan(frame.numbers("cpu"))[order]
    # Keep one row per task: its last event that has requests, or else its first event.
    last_with_requests_J = np.maximum.reduceat(np.arange(len(order)) * has_requests_E, first_J)
    frame.keep(order[np.maximum(last_with_requests_J, first_J)])
    frame.skipped.append(SkippedRows("further events of tasks", len(order) - len(first_J), None))
    frame.set("arrival", seconds_E[first_J])
    frame.set("duration", np.where(np.isinf(duration_J), np.nan, duration_J))
    frame.skip(np.isnan(duration_J) | (time_us[order][first_J] > AFTER_END_US), "tasks that were never scheduled", context.warn)
    return ParsedJobs(_with_names_and_labels(frame, context))


def _durations(task_E: Any, event_E: Any, seconds_E: Any) -> Any:
    """Each task's run time: NaN if it never ran, and infinite if it never ended."""
    task_count = task_E[-1] + 1
    changes = np.flatnonzero((event_E >= SCHEDULE) & (event_E <= LOST) & np.isfinite(seconds_E))  # the events that start or end a run
    task_E, event_E, seconds_E = task_E[changes], event_E[changes], seconds_E[changes]
    run_starts = np.flatnonzero(event_E == SCHEDULE)
    has_end = (np.diff(task_E, append=-1) == 0)[run_starts]  # the next event belongs to the same task
    run_seconds = np.where(has_end, np.roll(seconds_E, -1)[run_starts], np.inf) - seconds_E[run_starts]
    # A run is wasted if it ends in an eviction and the task runs again.
    is_wasted = has_end & (np.roll(event_E, -1)[run_starts] == EVICT) & (np.diff(task_E[run_starts], append=-1) == 0)
    totals = np.bincount(task_E[run_starts], np.where(is_wasted, 0, run_seconds), task_count)
    return np.where(np.bincount(task_E[run_starts], minlength=task_count) > 0, totals, np.nan)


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
