"""Read the task events of Google's 2011 cluster trace. Each task becomes a job with one Pod.

The file has one row per event, in order of time, and is read twice. The first pass sums up the runs of each task in ``TaskEvents``. The
second takes one row for each task, which has its requests, and yields a ``Frame``: a table of jobs whose columns have kubesim's standard
field names, such as "arrival" and "cpu".
"""

from collections.abc import Iterator

import numpy as np
from numpy.typing import NDArray

from kubesim._core.tables.task_events import TaskEvents
from kubesim.types import Object
from kubesim.workload.traces.formats.common import ParsedJobs, nodes_from_machines, set_labels
from kubesim.workload.traces.options import MACHINE_FRACTION, ReadContext
from kubesim.workload.traces.tables import Column, Content, Frame, Layout, SkippedRows, to_frame, values

FILES, NODE_FILES = ("task_events",), ("machine_events",)  # the usual file names, without suffixes
HEADER = ("time", "missing", "job", "task", "machine", "event", "owner", "class", "priority", "cpu", "memory", "disk", "constraint")
MACHINE_HEADER = ("time", "machine", "event", "platform", "cpu", "memory")
# The unit MACHINE_FRACTION means that an amount is a fraction of a machine.
LAYOUT = Layout({each: Column(each, MACHINE_FRACTION if each in ("cpu", "memory") else "") for each in HEADER})
SUBMIT, UPDATE_RUNNING = 0, 8  # the first and the last of the trace's event types
TASK_INDEX_MAX = 2**31 - 1
START_US = 600e6  # the timestamp at which the trace begins; earlier events have the timestamp 0
AFTER_END_US = 9e18  # events after the end of the trace have the timestamp 2^63 - 1, which exceeds this


def matches(content: Content) -> bool:
    """Whether the first row is a task event."""
    cells = content.first_row()
    if len(cells) != len(HEADER):
        return False
    row = dict(zip(HEADER, cells))
    return all(row[field].isdecimal() for field in ("time", "job", "task", "event")) and int(row["event"]) <= UPDATE_RUNNING


def read(content: Content, context: ReadContext) -> Iterator[ParsedJobs]:
    """Read the tasks that were scheduled.

    A task arrives at its first event. Its duration is the sum of its runs, excluding those that were evicted and then restarted.
    """
    tasks = TaskEvents()
    for frame in _events(content, context):
        _add_events(frame, tasks)
    pieces = _events(content, context) if frame.is_piece else [frame]  # a short file is one frame, and is not read again
    for frame in pieces:
        # For each task, one row stands for it. Its duration is NaN if it never ran, and infinite if it never ended.
        rows, arrival, duration = tasks.described_by(*_task_ids(frame), frame.lines)
        frame.skipped.append(SkippedRows("further events of tasks", len(frame) - len(rows), None))
        frame.drop("time", "missing", "machine", "event")  # so that ``keep`` does not copy them
        frame.keep(rows)
        frame.set("arrival", arrival)
        frame.set("duration", np.where(np.isinf(duration), np.nan, duration))  # a task that never ended gets an empty cell
        frame.describe("arrival", "time, of the first event", "microseconds")
        frame.describe("duration", "time, from each start to its end", "microseconds")
        frame.describe("name", "job, task")
        frame.skip(np.isnan(duration), "tasks that were never scheduled")
        frame.set("name", list(map("-".join, zip(frame.cells["job"].texts(), frame.cells["task"].texts()))))
        frame.warn_about_rows(frame.numbers("disk") > 0, "disk requests are not modelled")
        frame.warn_about_rows(frame.numbers("constraint") > 0, "the constraint to run on different machines is not modelled")
        set_labels(frame, ("class",))
        yield ParsedJobs(frame, order=("job", "task"))


def _events(content: Content, context: ReadContext) -> Iterator[Frame]:
    return context.frames(content.headless_grids(HEADER), LAYOUT)


def _task_ids(frame: Frame) -> tuple[NDArray[np.float64], NDArray[np.float64]]:
    """Return the job and the task index of each event."""
    job = frame.numbers("job")
    task = frame.numbers("task")
    frame.require("job", job >= 0, "a whole number")
    frame.require("task", (task >= 0) & (task <= TASK_INDEX_MAX), "a whole number")
    return job, task


def _add_events(frame: Frame, tasks: TaskEvents) -> None:
    """Add the events of a frame to ``tasks``, with their times in seconds since the trace began. Infinity is after its end."""
    time_us = frame.numbers("time")
    event = values.integers(frame, "event", SUBMIT, UPDATE_RUNNING, default=-1)
    frame.require("time", time_us >= 0, "a whole number")
    frame.require("event", event >= 0, "a whole number")
    seconds = np.where(time_us > AFTER_END_US, np.inf, np.maximum(time_us - START_US, 0) / 1e6)
    # The events of one frame are sorted below, but they cannot be put before those of an earlier piece.
    if seconds.min() < tasks.latest_seconds:
        frame.require_all_rows("the events are not in order of time")
    has_requests = ~np.isnan(frame.numbers("cpu"))  # a task's last event with requests is the row that will stand for it
    tasks.add(np.argsort(time_us, kind="stable"), *_task_ids(frame), frame.lines, seconds, event, has_requests)


def read_nodes(content: Content, context: ReadContext) -> list[Object]:
    """Return a Node for each machine. The file gives cpu and memory as fractions of the largest machine."""
    frame = to_frame(next(content.headless_grids(MACHINE_HEADER)), Layout({each: Column(each) for each in MACHINE_HEADER}), context.warn)
    sizes = [frame.numbers(each) * context.size(each, content.name, f"{each} is a fraction of a machine") for each in ("cpu", "memory")]
    context.warn(f"{content.name}: every machine is there from the start, and none is removed")
    return nodes_from_machines(frame, *sizes)
