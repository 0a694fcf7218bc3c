"""The objects that describe queued jobs to a user's sort function, when a recorded workload (a trace) is replayed through a batch queue.

The user can sort the queue in two ways. An ``order`` function receives one ``Job`` at a time. A ``rank`` function receives all of them as
``QueuedJobs``, which has a numpy array per attribute. Both read their data from ``JobColumns``.

The suffix of an array's name gives its dimensions: J jobs of the trace, P its Pods, R its resources.
"""

from collections.abc import Callable, Mapping
from functools import cached_property
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import ArrayLike, NDArray

from kubesim._core.batch.jobs import ENDLESS_NS, Jobs
from kubesim.api.gpus import GPU, SHARE_RESOURCE, WHOLE
from kubesim.api.resources import PODS
from kubesim.kernel.time import SECOND
from kubesim.scheduler.state import Bools, Floats, Ints
from kubesim.studies.replay.trace_pods import TracePods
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


class JobColumns:
    """The attributes of all jobs of a trace, as arrays.

    Of the argument ``pods``, only ``work_ns_J`` is read: how long each job runs, up to its time limit. A missing time is ``NEVER`` (-1).

    Attributes:
        states: Tracks which jobs wait or run, and their progress.
        read: The headers of the extra columns that were read through ``extra_column_J``. Only the unread ones are reported as ignored.
        estimate_ns_J: The run time that backfilling assumes: the time limit, or the actual run time if there is no limit.
    """

    def __init__(self, trace: Trace, pods: TracePods) -> None:
        self.trace = trace
        self.read: set[str] = set()
        self.priority_J = np.array([each.spec.get("priority") or 0 for each in trace.templates], np.int64)[trace.template_J]
        work_ns_J = np.where(pods.work_ns_J == NEVER, ENDLESS_NS, pods.work_ns_J)
        self.estimate_ns_J: Ints = np.maximum(np.maximum(work_ns_J, trace.time_limit_ns_J), 1)
        has_deletion_times = trace.deletion_ns_P is not None
        will_end_J = (work_ns_J != ENDLESS_NS) | has_deletion_times
        self.states = Jobs(trace, self.priority_J, work_ns_J, self.estimate_ns_J, will_end_J)
        self._extra_columns: dict[str, NDArray[Any]] = {}

    @cached_property
    def total_JR(self) -> Ints:
        """The sum of the requests of each job's Pods."""
        trace = self.trace
        total_JR: Ints = trace.requests_PR if trace.pod_count == trace.job_count else np.add.reduceat(trace.requests_PR, trace.first_pod_J)
        return total_JR

    @cached_property
    def gpu_milli_J(self) -> Ints:
        """Each job's GPU request in thousandths of a GPU, which covers both whole GPUs and fractions."""
        gpu_milli_J: Ints = np.maximum(self.request_J(GPU) * WHOLE, self.request_J(SHARE_RESOURCE))
        return gpu_milli_J

    def request_J(self, resource: str) -> NDArray[Any]:
        """Return each job's total request of a resource. Raises KeyError for an unknown name, unless it is an extended resource."""
        if resource in self.trace.resources:
            return self.total_JR[:, self.trace.resources.index(resource)]
        if resource in ("gpu", PODS):
            return np.asarray(self.gpu_milli_J / WHOLE if resource == "gpu" else self.trace.size_J)
        if "/" not in resource:
            raise KeyError(f"there is no resource {resource!r}; expected one of {', '.join(self.trace.resources)}, gpu or pods")
        return np.zeros(self.trace.job_count, np.int64)

    @cached_property
    def seconds_J(self) -> dict[str, Floats]:
        """The arrival, duration, time limit and estimate of each job, in seconds. A missing time is infinite."""
        trace = self.trace
        times = {"arrival": trace.arrival_ns_J, "duration": trace.duration_ns_J, "time_limit": trace.time_limit_ns_J}
        times["estimate"] = np.where(trace.time_limit_ns_J == NEVER, trace.duration_ns_J, trace.time_limit_ns_J)
        return {name: np.where(each == NEVER, np.inf, each / SECOND) for name, each in times.items()}

    @cached_property
    def strings_J(self) -> dict[str, NDArray[np.object_]]:
        """The name and the owner of each job."""
        return {"name": np.array(self.trace.job_names(), object), "owner": np.array(self.trace.owners, object)[self.trace.owner_J]}

    def extra_column_J(self, header: str) -> NDArray[Any]:
        """Return an extra column of the trace's file, one that does not describe the Pods. Raises KeyError if it does not exist."""
        if header not in self._extra_columns:
            self._extra_columns[header] = self.trace.column(header)
            self.read.add(header)
        return self._extra_columns[header]

    def job(self, job: int) -> Job:
        """Return the job with this index."""
        trace, seconds_J = self.trace, self.seconds_J
        limit = float(seconds_J["time_limit"][job])
        return Job(
            name=trace.job_name(job),
            owner=trace.owners[trace.owner_J[job]],
            arrival=float(seconds_J["arrival"][job]),
            duration=float(seconds_J["duration"][job]),
            time_limit=None if limit == np.inf else limit,
            pods=int(trace.size_J[job]),
            priority=int(self.priority_J[job]),
            requests=dict(zip(trace.resources, self.total_JR[job].tolist())),
            labels=dict(trace.templates[trace.template_J[job]].labels),
        )


class QueuedJobs:
    """The jobs that a batch queue is about to sort. Each attribute is a new numpy array with a value per job; times are seconds.

    ``jobs["header"]`` is any other column of the trace's table: floats if it has only numbers, else strings.

    Attributes:
        index (ndarray): Each job's row in ``Results.jobs``.
    """

    __slots__ = ("_columns", "_now_ns", "index")

    def __init__(self, columns: JobColumns, index: Ints, now_ns: int) -> None:
        self._columns = columns
        self._now_ns = now_ns
        self.index = index

    def __len__(self) -> int:
        return len(self.index)

    def __repr__(self) -> str:
        return f"<QueuedJobs: {len(self):,} at {self._now_ns / SECOND:g} s>"

    def __getitem__(self, header: str) -> NDArray[Any]:
        if not isinstance(header, str):
            raise TypeError(f"the column is {header!r}; expected a header. The jobs are columns, such as jobs.duration, and not rows")
        # jobs["duration"] means jobs.duration, unless the file has an extra column of that name.
        if isinstance(getattr(QueuedJobs, header, None), property) and header not in self._columns.trace.other_columns:
            return np.asarray(getattr(self, header))
        return self._columns.extra_column_J(header)[self.index]

    @property
    def name(self) -> NDArray[np.object_]:
        """Each job's name."""
        return self._columns.strings_J["name"][self.index]

    @property
    def owner(self) -> NDArray[np.object_]:
        """The user or team that owns each job, or an empty string."""
        return self._columns.strings_J["owner"][self.index]

    @property
    def arrival(self) -> Floats:
        """When each job arrived, in seconds since the start of the trace."""
        return self._columns.seconds_J["arrival"][self.index]

    @property
    def duration(self) -> Floats:
        """Each job's total run time; infinite if it never ends."""
        return self._columns.seconds_J["duration"][self.index]

    @property
    def time_limit(self) -> Floats:
        """Each job's time limit; infinite if it has none."""
        return self._columns.seconds_J["time_limit"][self.index]

    @property
    def estimate(self) -> Floats:
        """The run time that backfilling assumes: each job's time limit, or its duration if it has no limit."""
        return self._columns.seconds_J["estimate"][self.index]

    @property
    def remaining(self) -> Floats:
        """How long each job still has to run, including the time that it takes to resume after a suspension.

        If a job's Pods start independently rather than as a gang, this is the mean over its Pods.
        """
        return self._columns.states.remaining(self.index, self._now_ns)

    @property
    def elapsed(self) -> Floats:
        """How long each job has run so far. If a job's Pods start independently, this is the mean over its Pods.

        If the replay begins in the middle of the trace (``warm_start``), the time that the job ran before then is included. The time
        spent on resuming after a suspension is not.
        """
        return self._columns.states.elapsed(self.index, self._now_ns)

    @property
    def running(self) -> Bools:
        """Whether each job is running. Running jobs are included only if the queue suspends jobs, or if some of their Pods still wait."""
        return self._columns.states.running(self.index)

    @property
    def pods(self) -> Ints:
        """Each job's number of Pods."""
        return np.asarray(self._columns.trace.size_J[self.index])

    @property
    def priority(self) -> Ints:
        """The priority of each job's Pods."""
        return np.asarray(self._columns.priority_J[self.index])

    def request(self, resource: str) -> NDArray[Any]:
        """Return each job's total request: millicores of "cpu", bytes of "memory", whole and fractional GPUs for "gpu", or a count."""
        return self._columns.request_J(resource)[self.index]


Order = Callable[[Job], Any]  # returns the sort key of one job
Rank = Callable[[QueuedJobs, float], ArrayLike]  # takes the jobs and the current time in seconds, and returns their sort keys
