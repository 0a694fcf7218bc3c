"""Alibaba's batch tasks of 2017 and 2018, and CloudSimPy's table made from them. A task is a job of independent Pods."""

import re
from collections.abc import Sequence

import numpy as np

from kubesim.types import Object
from kubesim.workload.traces.csv_rows import Column
from kubesim.workload.traces.formats.common import Jobs, machines, number_repeats
from kubesim.workload.traces.options import MACHINE, Reading
from kubesim.workload.traces.tables.content import Content
from kubesim.workload.traces.tables.frame import Frame
from kubesim.workload.traces.tables.grid import Grid
from kubesim.workload.traces.tables.headers import Layout, named, skipped, to_frame

FILES, NODE_FILES = ("batch_task",), ("machine_meta", "server_event")
HEADER_2017 = ("create_timestamp", "modify_timestamp", "job_id", "task_id", "instance_num", "status", "plan_cpu", "plan_mem")
HEADER_2018 = ("task_name", "instance_num", "job_name", "task_type", "status", "start_time", "end_time", "plan_cpu", "plan_mem")
MACHINES_2017 = ("time", "machine", "event", "detail", "cpu", "memory", "disk")
MACHINES_2018 = ("machine", "time", "domain_1", "domain_2", "cpu", "memory", "status")
STATUSES = ("Terminated", "Running", "Waiting", "Failed", "Ready", "Cancelled", "Interrupted")
COLUMNS = {
    **named("job", "job_id", "job_name"),
    **named("task", "task_id", "task_name"),
    **named("instances", "instance_num", "instances_num"),
    **named("arrival", "submit_time", "create_timestamp", "start_time"),
    **named("end", "modify_timestamp", "end_time"),
    **named("duration"),
    **named("cpu"),
    **named("status"),
    **named("disk"),
    **named("memory", "memory", "plan_mem", unit=MACHINE),
    **skipped(("task_type", "Unnamed: 0")),
    "plan_cpu": Column("cpu", "m", 10),
}
REQUIRED = (("job",), ("task",), ("arrival",), ("duration", "end"), ("cpu",), ("memory",))


def _header(content: Content) -> tuple[str, ...] | None:
    """The header that a file without one would have."""
    return _header_of(content.first_row()[1])


def _header_of(cells: Sequence[str]) -> tuple[str, ...] | None:
    fitting = (each for each in (HEADER_2017, HEADER_2018) if len(cells) == len(each) and cells[each.index("status")] in STATUSES)
    return next(fitting, None)


def _grid(content: Content, reading: Reading) -> Grid:
    """The published files have no header, so copies have any that someone added."""
    if (header := _header(content)) is not None:
        return content.headless_grid(header)
    grid = content.grid(COLUMNS)
    if matches(content) or reading.mapped.columns or (header := _header_of([column[0] for column in grid.columns])) is None:
        return grid
    reading.warn(f"{grid.source}:{grid.header_line}: the header is unknown; taking the columns as {', '.join(header)}")
    return grid._replace(header=header)


def matches(content: Content) -> bool:
    """Whether a header or the first row is that of a table of tasks."""
    headers = (("job_id", "task_id", "instances_num", "submit_time", "memory"), HEADER_2017[2:], HEADER_2018)
    return any(content.has_columns(*each) for each in headers) or _header(content) is not None


def read(content: Content, reading: Reading) -> Jobs:
    """Read the tasks. A task without a submit time arrives at its start, and each instance runs as long as the whole task did."""
    grid = _grid(content, reading)
    columns = {**COLUMNS, "plan_mem": Column("memory", MACHINE, 0.01)} if "task_name" in grid.header else COLUMNS
    frame = to_frame(grid, Layout(columns, REQUIRED), reading.warn, reading.mapped)
    if "end" in frame:
        _keep_complete(frame, reading)
    frame.note(frame.numbers("disk") > 0, "disk requests are not modelled", reading.warn)
    tasks = list(frame.cells["task"].texts())
    frame.note(np.array([bool(re.match(r"[A-Z]\d+_\d", task)) for task in tasks]), "the task's dependencies are not modelled", reading.warn)
    if "name" not in frame:
        names = (f"{job.removesuffix('.0')}-{task.removesuffix('.0')}".lower() for job, task in zip(frame.texts("job"), tasks))
        frame.set("name", [re.sub(r"[^a-z0-9]+", "-", name)[:63].strip("-") for name in names])
    number_repeats(frame)
    return Jobs(frame)


def _keep_complete(frame: Frame, reading: Reading) -> None:
    start, end, memory = np.maximum(frame.numbers("arrival"), 0), frame.numbers("end"), frame.numbers("memory")
    has_ended = (end > 0) & (end >= start) & ~np.isin(frame.texts("status"), ("Waiting", "Ready"))
    is_valid = (frame.numbers("cpu") >= 0) & (memory >= 0) & (frame.numbers("instances") >= 1)
    is_valid &= (memory <= 1) | (frame.headers["memory"][1] != MACHINE)
    frame.set("arrival", start, frame.headers["arrival"][1])  # a negative time is before the trace began
    frame.skip(~(has_ended & is_valid), "tasks without an end, instances or valid requests", reading.warn)


def read_nodes(content: Content, reading: Reading) -> list[Object]:
    """Return the machines. Their memory is a fraction of the largest one's."""
    is_2018 = not content.first_row()[1][0].isdecimal()
    header = MACHINES_2018 if is_2018 else MACHINES_2017
    frame = to_frame(content.headless_grid(header), Layout({each: Column(each) for each in header}), reading.warn)
    memory = frame.numbers("memory") / (100 if is_2018 else 1) * reading.size("memory", content.name, "memory is a fraction of a machine")
    reading.warn(f"{content.name}: every machine is there from the start, and none fails")
    return machines(frame, frame.numbers("cpu") * 1000, memory)
