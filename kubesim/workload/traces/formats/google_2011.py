"""The task events of Google's 2011 trace. A task is a job of one Pod.

Dimension key: E events, by task and then by time; J tasks.
"""

from typing import Any

import numpy as np

from kubesim.types import Object
from kubesim.workload.traces.csv_rows import Column
from kubesim.workload.traces.formats.common import Jobs, machines, set_labels
from kubesim.workload.traces.options import MACHINE, Reading
from kubesim.workload.traces.tables import values
from kubesim.workload.traces.tables.content import Content
from kubesim.workload.traces.tables.frame import Frame, Skipped
from kubesim.workload.traces.tables.headers import Layout, to_frame

FILES, NODE_FILES = ("task_events",), ("machine_events",)
HEADER = ("time", "missing", "job", "task", "machine", "event", "owner", "class", "priority", "cpu", "memory", "disk", "constraint")
MACHINE_HEADER = ("time", "machine", "event", "platform", "cpu", "memory")
LAYOUT = Layout({each: Column(each, MACHINE if each in ("cpu", "memory") else "") for each in HEADER})
SUBMIT, SCHEDULE, EVICT, LOST, UPDATE_RUNNING = 0, 1, 2, 6, 8
START_US, AFTER_US = 600e6, 9e18  # a time of 0 is before the trace began, and one of 2^63 - 1 after it ended


def matches(content: Content) -> bool:
    """Whether the first row is a task event."""
    _, cells = content.first_row()
    return len(cells) == len(HEADER) and all(cells[index].isdecimal() for index in (0, 2, 3, 5)) and int(cells[5]) <= UPDATE_RUNNING


def read(content: Content, reading: Reading) -> Jobs:
    """Read the tasks that were scheduled. A task arrives with its first event, and runs for all its runs that no eviction wasted."""
    frame = to_frame(content.headless_grid(HEADER), LAYOUT, reading.warn, reading.mapped)
    time_us, event = frame.numbers("time"), values.integers(frame, "event", SUBMIT, UPDATE_RUNNING, default=-1)
    job, task = frame.numbers("job"), frame.numbers("task")
    for field, numbers in (("time", time_us), ("job", job), ("task", task), ("event", event)):
        frame.require(field, numbers >= 0, "a whole number")
    order = np.lexsort((time_us, task, job))
    is_first_E = (np.diff(job[order], prepend=-1) != 0) | (np.diff(task[order], prepend=-1) != 0)
    first_J, seconds_E = np.flatnonzero(is_first_E), np.maximum(time_us[order] - START_US, 0) / 1e6
    duration_J = _durations(is_first_E.cumsum() - 1, event[order], np.where(time_us[order] > AFTER_US, np.inf, seconds_E))
    has_requests_E = ~np.isnan(frame.numbers("cpu"))[order]
    frame.keep(order[np.maximum(np.maximum.reduceat(np.arange(len(order)) * has_requests_E, first_J), first_J)])  # its last requests
    frame.skipped.append(Skipped("further events of tasks", len(order) - len(first_J), None))
    frame.set("arrival", seconds_E[first_J])
    frame.set("duration", np.where(np.isinf(duration_J), np.nan, duration_J))
    frame.skip(np.isnan(duration_J) | (time_us[order][first_J] > AFTER_US), "tasks that were never scheduled", reading.warn)
    return Jobs(_finished(frame, reading))


def _durations(task_E: Any, event_E: Any, seconds_E: Any) -> Any:
    """Each task's run time: NaN if it never ran, and infinite if it never ended."""
    count, changes = task_E[-1] + 1, np.flatnonzero((event_E >= SCHEDULE) & (event_E <= LOST) & np.isfinite(seconds_E))
    task_E, event_E, seconds_E = task_E[changes], event_E[changes], seconds_E[changes]
    runs = np.flatnonzero(event_E == SCHEDULE)
    has_end = (np.diff(task_E, append=-1) == 0)[runs]
    run_seconds = np.where(has_end, np.roll(seconds_E, -1)[runs], np.inf) - seconds_E[runs]
    is_wasted = has_end & (np.roll(event_E, -1)[runs] == EVICT) & (np.diff(task_E[runs], append=-1) == 0)
    totals = np.bincount(task_E[runs], np.where(is_wasted, 0, run_seconds), count)
    return np.where(np.bincount(task_E[runs], minlength=count) > 0, totals, np.nan)


def _finished(frame: Frame, reading: Reading) -> Frame:
    frame.set("name", [f"{job}-{task}" for job, task in zip(frame.cells["job"].texts(), frame.cells["task"].texts())])
    frame.note(frame.numbers("disk") > 0, "disk requests are not modelled", reading.warn)
    frame.note(frame.numbers("constraint") > 0, "the constraint to run on different machines is not modelled", reading.warn)
    set_labels(frame, ("class",))
    return frame


def read_nodes(content: Content, reading: Reading) -> list[Object]:
    """Return the machines. Their amounts are fractions of the largest one's."""
    frame = to_frame(content.headless_grid(MACHINE_HEADER), Layout({each: Column(each) for each in MACHINE_HEADER}), reading.warn)
    sizes = [frame.numbers(each) * reading.size(each, content.name, f"{each} is a fraction of a machine") for each in ("cpu", "memory")]
    reading.warn(f"{content.name}: every machine is there from the start, and none is removed")
    return machines(frame, *sizes)
