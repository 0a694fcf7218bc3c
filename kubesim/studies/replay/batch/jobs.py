"""The fixed attributes of a trace's jobs, for users' functions: one ``Job`` at a time, or as the arrays of ``JobColumns``.

A job is a row of the trace, with one or more Pods. The suffix of an array's name gives its dimensions: J jobs, P Pods, R resources.
``NEVER`` in a trace means that a time is not set.
"""

from collections.abc import Callable, Mapping
from functools import cached_property, partial
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from kubesim.api.gpus import WHOLE
from kubesim.kernel.time import SECOND
from kubesim.scheduler.state import Floats, Ints
from kubesim.studies.replay.batch.intake import ALL_GPUS, DerivedArrays
from kubesim.workload.traces.trace import NEVER, Trace


class Job(NamedTuple):
    """A job, as it is passed to a batch queue's ``order`` function. Times are in seconds since the start of the trace.

    Attributes:
        name: The job's name.
        owner: The user or team that owns it, or "".
        arrival: When it arrived.
        duration: How long it runs; infinite if it never ends.
        time_limit: Its time limit, or None.
        pods: Its number of Pods.
        priority: The priority of its Pods.
        requests: The sum of its Pods' requests: millicores, bytes or counts.
        labels: The labels of its Pods.
    """

    name: str
    owner: str
    arrival: float
    duration: float
    time_limit: float | None
    pods: int
    priority: int
    requests: Mapping[str, int]
    labels: Mapping[str, str]


class _LazyColumns(dict[str, NDArray[Any]]):
    """Arrays by name. The first read of one calls ``create(name)``."""

    def __init__(self, create: Callable[[str], NDArray[Any]]) -> None:
        self._create = create

    def __missing__(self, name: str) -> NDArray[Any]:
        self[name] = self._create(name)
        return self[name]


class JobColumns:
    """The attributes of all jobs of a trace, as arrays.

    Attributes:
        derived: Creates further arrays.
        strings_J: The "name" and the "owner" of each job.
        requests_J: Each job's total request, by resource. An unknown name raises KeyError, unless it is an extended resource.
        read: The headers of the extra columns that were read through ``extra_column_J``. Only the unread ones are reported as ignored.
    """

    def __init__(self, trace: Trace) -> None:
        self.trace = trace = trace.nominal  # the trace as the user gave it, without the Pods that an allocator may add
        self.derived = derived = DerivedArrays(trace)
        self.read: set[str] = set()
        self.priority_J: Ints = derived.by_template(lambda template: priority_of(trace, template))
        self.strings_J = _LazyColumns(lambda name: derived.by_function(partial(_strings, trace, name)))
        self.requests_J = _LazyColumns(partial(_requests, derived))
        self._extra_columns: dict[str, NDArray[Any]] = {}

    @cached_property
    def owner_J(self) -> Ints:
        """The index of each job's owner, in the form that compiled code needs."""
        return np.ascontiguousarray(self.trace.owner_J, np.int64)

    @cached_property
    def arrival_J(self) -> Floats:
        """When each job arrives, in seconds."""
        return self.derived.by_function(partial(_seconds, self.trace, "arrival"))

    @cached_property
    def duration_J(self) -> Floats:
        """Each job's run time in seconds; infinite if it never ends."""
        return self.derived.by_function(partial(_seconds, self.trace, "duration"))

    @cached_property
    def time_limit_J(self) -> Floats:
        """Each job's time limit in seconds; infinite if it has none."""
        return self.derived.by_function(partial(_seconds, self.trace, "time_limit"))

    @cached_property
    def estimate_J(self) -> Floats:
        """Each job's time limit, or else its duration."""
        return self.derived.by_function(partial(_seconds, self.trace, "estimate"))

    @cached_property
    def total_JR(self) -> Ints:
        """The sum of the requests of each job's Pods."""
        return self.derived.job_requests(self.trace.resources)

    def extra_column_J(self, header: str) -> NDArray[Any]:
        """Return an extra column of the trace's file, one that does not describe the Pods. Raises KeyError if it does not exist."""
        if header not in self._extra_columns:
            self._extra_columns[header] = _extra_column(self.trace, self.derived, header)
            self.read.add(header)
        return self._extra_columns[header]

    def job(self, job: int) -> Job:
        """Return the job with this index."""
        trace = self.trace
        limit = self.time_limit_J.item(job)
        return Job(
            name=trace.job_name(job),
            owner=trace.owners[trace.owner_J.item(job)],
            arrival=self.arrival_J.item(job),
            duration=self.duration_J.item(job),
            time_limit=None if limit == np.inf else limit,
            pods=trace.size_J.item(job),
            priority=self.priority_J.item(job),
            requests=dict(zip(trace.resources, self.total_JR[job].tolist())),
            labels=dict(trace.templates[trace.template_J.item(job)].labels),
        )


def priority_of(trace: Trace, template: int) -> int:
    return trace.templates[template].spec.get("priority") or 0


def _seconds(trace: Trace, name: str, jobs: slice) -> Floats:
    limit_ns_J = trace.time_limit_ns_J[jobs]
    if name == "estimate":
        time_ns_J = np.where(limit_ns_J == NEVER, trace.duration_ns_J[jobs], limit_ns_J)
    else:
        time_ns_J = {"arrival": trace.arrival_ns_J[jobs], "duration": trace.duration_ns_J[jobs], "time_limit": limit_ns_J}[name]
    return np.where(time_ns_J == NEVER, np.inf, time_ns_J / SECOND)


def _strings(trace: Trace, name: str, jobs: slice) -> NDArray[np.object_]:
    if name == "owner":
        return np.array([trace.owners[owner] for owner in trace.owner_J[jobs].tolist()], object)
    return np.array([trace.job_name(job) for job in range(jobs.start, jobs.stop)], object)


def _extra_column(trace: Trace, derived: DerivedArrays, header: str) -> NDArray[Any]:
    values: NDArray[Any] = trace.column(header)
    return derived.by_function(lambda jobs: values[trace.column_rows(jobs)])


def _requests(derived: DerivedArrays, resource: str) -> NDArray[Any]:
    total_J = derived.job_requests([resource]).ravel()
    return derived.by_function(lambda jobs: total_J[jobs] / WHOLE) if resource == ALL_GPUS else total_J


Order = Callable[[Job], Any]  # returns the sort key of one job
