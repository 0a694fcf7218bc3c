"""What a queue's key functions see of the jobs: one ``Job`` at a time, or ``QueuedJobs`` as arrays.

Dimension key: J jobs of the trace, R its resources, Q some jobs.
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
    """A job as a queue's order function sees it. Times are seconds on the trace's clock.

    Attributes:
        name: Its name.
        owner: Its owner, or "".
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
    """The columns of all jobs of a trace. ``states`` follows their progress, and ``read`` has the other columns that were asked for."""

    def __init__(self, trace: Trace, pods: TracePods) -> None:
        self.trace = trace
        self.read: set[str] = set()
        self.priority_J = np.array([each.spec.get("priority") or 0 for each in trace.templates], np.int64)[trace.template_J]
        work_ns_J = np.where(pods.work_ns_J == NEVER, ENDLESS_NS, pods.work_ns_J)
        self.estimate_ns_J: Ints = np.maximum(np.maximum(work_ns_J, trace.time_limit_ns_J), 1)
        ends_J = (work_ns_J != ENDLESS_NS) | (trace.gone_ns_P is not None)
        self.states = Jobs(trace, self.priority_J, work_ns_J, self.estimate_ns_J, ends_J)
        self._others: dict[str, NDArray[Any]] = {}

    @cached_property
    def total_JR(self) -> Ints:
        """The sum of the requests of each job's Pods."""
        trace = self.trace
        total_JR: Ints = trace.requests_PR if trace.pod_count == trace.job_count else np.add.reduceat(trace.requests_PR, trace.first_pod_J)
        return total_JR

    @cached_property
    def gpu_milli_J(self) -> Ints:
        """Each job's whole GPUs and shares, in thousandths."""
        gpu_milli_J: Ints = np.maximum(self.request_J(GPU) * WHOLE, self.request_J(SHARE_RESOURCE))
        return gpu_milli_J

    def request_J(self, resource: str) -> NDArray[Any]:
        """Return each job's total of a resource. Raises KeyError for a name that no resource can have."""
        if resource in self.trace.resources:
            return self.total_JR[:, self.trace.resources.index(resource)]
        if resource in ("gpu", PODS):
            return np.asarray(self.gpu_milli_J / WHOLE if resource == "gpu" else self.trace.size_J)
        if "/" not in resource:
            raise KeyError(f"there is no resource {resource!r}; expected one of {', '.join(self.trace.resources)}, gpu or pods")
        return np.zeros(self.trace.job_count, np.int64)

    @cached_property
    def seconds_J(self) -> dict[str, Floats]:
        """The times of the jobs; one that a job lacks is infinite."""
        trace = self.trace
        times = {"arrival": trace.arrival_ns_J, "duration": trace.duration_ns_J, "time_limit": trace.time_limit_ns_J}
        times["estimate"] = np.where(trace.time_limit_ns_J == NEVER, trace.duration_ns_J, trace.time_limit_ns_J)
        return {name: np.where(each == NEVER, np.inf, each / SECOND) for name, each in times.items()}

    @cached_property
    def texts_J(self) -> dict[str, NDArray[np.object_]]:
        """The names and the owners."""
        return {"name": np.array(self.trace.job_names(), object), "owner": np.array(self.trace.owners, object)[self.trace.owner_J]}

    def other_J(self, header: str) -> NDArray[Any]:
        """Return another column of the trace's table. Raises KeyError."""
        if header not in self._others:
            self._others[header] = self.trace.column(header)
            self.read.add(header)
        return self._others[header]

    def job(self, job: int) -> Job:
        """Return one job."""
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
    """The jobs of one decision of a batch queue. Each attribute is a new numpy array with a value per job; times are seconds.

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
        if isinstance(getattr(QueuedJobs, header, None), property) and header not in self._columns.trace.other_columns:
            return np.asarray(getattr(self, header))
        return self._columns.other_J(header)[self.index]

    @property
    def name(self) -> NDArray[np.object_]:
        """Its name."""
        return self._columns.texts_J["name"][self.index]

    @property
    def owner(self) -> NDArray[np.object_]:
        """Its owner, or ""."""
        return self._columns.texts_J["owner"][self.index]

    @property
    def arrival(self) -> Floats:
        """When it arrived, on the trace's clock."""
        return self._columns.seconds_J["arrival"][self.index]

    @property
    def duration(self) -> Floats:
        """How long it runs in all; infinite if it never ends."""
        return self._columns.seconds_J["duration"][self.index]

    @property
    def time_limit(self) -> Floats:
        """Its time limit; infinite if it has none."""
        return self._columns.seconds_J["time_limit"][self.index]

    @property
    def estimate(self) -> Floats:
        """Its time limit, or else its duration: what backfilling expects."""
        return self._columns.seconds_J["estimate"][self.index]

    @property
    def remaining(self) -> Floats:
        """How long it still has to run, with the cost of resuming. For independent Pods, their mean."""
        return self._columns.states.remaining(self.index, self._now_ns)

    @property
    def elapsed(self) -> Floats:
        """How long it has run so far, also before a warm start, without the cost of resuming. For independent Pods, their mean."""
        return self._columns.states.elapsed(self.index, self._now_ns)

    @property
    def running(self) -> Bools:
        """Whether it runs. A queue shows running jobs only if it suspends, or if some of their Pods still wait."""
        return self._columns.states.running(self.index)

    @property
    def pods(self) -> Ints:
        """Its number of Pods."""
        return np.asarray(self._columns.trace.size_J[self.index])

    @property
    def priority(self) -> Ints:
        """The priority of its Pods."""
        return np.asarray(self._columns.priority_J[self.index])

    def request(self, resource: str) -> NDArray[Any]:
        """Return the sum of its Pods' requests: millicores of "cpu", bytes of "memory", GPUs with their shares for "gpu", or a count."""
        return self._columns.request_J(resource)[self.index]


Order = Callable[[Job], Any]
Rank = Callable[[QueuedJobs, float], ArrayLike]
