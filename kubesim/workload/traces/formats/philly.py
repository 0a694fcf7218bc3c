"""Microsoft's Philly job log. A job is a gang with a Pod for each server of its last attempt."""

from collections import Counter
from typing import Any

import numpy as np

from kubesim.types import Object
from kubesim.workload.traces.formats.common import Jobs, Size, lines_of, make_nodes, new_frame, number_repeats, set_labels
from kubesim.workload.traces.options import Reading
from kubesim.workload.traces.rows import GPUS_MAX
from kubesim.workload.traces.tables import values
from kubesim.workload.traces.tables.content import Content
from kubesim.workload.traces.tables.frame import Frame
from kubesim.workload.traces.tables.headers import Layout, named, skipped, to_frame

FILES, NODE_FILES = ("cluster_job_log",), ("cluster_machine_list",)
MACHINE_HEADER = ("machineId", "number of GPUs", "single GPU mem")
MACHINES = Layout({**named("gpu", "number of GPUs"), **skipped(MACHINE_HEADER[::2])}, (("gpu",),), can_map=False)


def matches(content: Content) -> bool:
    """Whether this is a JSON list of jobs with attempts."""
    return isinstance(content.json, list) and {"jobid", "attempts"} <= content.json[0].keys()


def read(content: Content, reading: Reading) -> Jobs:
    """Read the jobs that ran. A job's duration is that of all its attempts together."""
    jobs, lines = content.json, lines_of(content.text, "jobid", len(content.json))
    layouts = [_layout(job, f"{content.name}:{line}") for job, line in zip(jobs, lines)]
    keys = {"name": "jobid", "arrival": "submitted_time", "owner": "vc", "user": "user"}
    frame = new_frame(content.name, lines, **{field: [job.get(key) for job in jobs] for field, key in keys.items()})
    frame.headers |= {field: (key, "") for field, key in keys.items()}
    frame.set("nodes", np.array(list(map(len, layouts))))
    frame.set("gpu", np.array(list(map(sum, layouts))))
    frame.set("duration", _durations(jobs, frame, reading))
    frame.skip(np.isnan(frame.numbers("duration")) | (frame.numbers("gpu") == 0), "jobs without a recorded attempt", reading.warn)
    set_labels(frame, ("user",))
    number_repeats(frame)
    return Jobs(frame)


def _layout(job: Any, place: str) -> list[int]:
    """The GPUs on each server, in the last attempt that lists them."""
    try:
        layouts = [[len(server["gpus"]) for server in attempt.get("detail") or ()] for attempt in job["attempts"] or ()]
    except (KeyError, TypeError, AttributeError):
        raise ValueError(f'{place}: expected a job with "attempts", each with a "detail" of servers and their "gpus"') from None
    return next(filter(any, reversed(layouts)), [])


def _durations(jobs: Any, frame: Frame, reading: Reading) -> Any:
    attempts = [(row, attempt) for row, job in enumerate(jobs) for attempt in job["attempts"] or ()]
    job_A = np.array([row for row, _ in attempts], np.int64)
    columns = {key: [attempt.get(key) for _, attempt in attempts] for key in ("start_time", "end_time")}
    times = new_frame(frame.source, frame.lines[job_A], **columns)
    start_A, end_A = values.seconds(times, "start_time"), values.seconds(times, "end_time")
    is_open_A = np.isnan(end_A) & ~np.isnan(start_A) & (np.diff(job_A, append=-1) != 0)
    frame.note(np.isin(np.arange(len(frame)), job_A[is_open_A]), "the job was still running, and ends with the log", reading.warn)
    latest = np.nanmax(np.concatenate([start_A, end_A, values.seconds(frame, "arrival")]), initial=0)
    run_A = np.where(is_open_A, latest, end_A) - start_A
    is_timed_A = run_A >= 0
    counts, sums = (np.bincount(job_A[is_timed_A], weights, len(frame)) for weights in (None, run_A[is_timed_A]))
    return np.where(counts > 0, sums, np.nan)


def read_nodes(content: Content, reading: Reading) -> list[Object]:
    """Return the servers. Like the jobs, they have only GPUs."""
    grid = content.grid(MACHINE_HEADER) if content.has_columns("machineId") else content.headless_grid(MACHINE_HEADER)
    gpus = values.integers(to_frame(grid, MACHINES, reading.warn), "gpu", 0, GPUS_MAX)
    cpu, memory = reading.machine.get("cpu", 0), reading.machine.get("memory", 0)
    return make_nodes(Counter(Size(cpu, memory, count) for count in gpus.tolist()), content.name)
