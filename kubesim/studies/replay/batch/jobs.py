"""The fixed attributes of a trace's jobs, for users' functions: one ``Job`` at a time, or as the arrays of ``JobColumns``.

A job is a row of the trace, with one or more Pods. The suffix of an array's name gives its dimensions: J jobs, P Pods, R resources.
``NEVER`` in a trace means that a time is not set.
"""

from collections.abc import Callable, Mapping
from functools import cached_property
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from kubesim.api.gpus import GPU, SHARE_RESOURCE, WHOLE
from kubesim.api.resources import PODS
from kubesim.kernel.time import SECOND
from kubesim.scheduler.state import Floats, Ints
from kubesim.studies.replay.amounts import check_resource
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

    Attributes:
        read: The headers of the extra columns that were read through ``extra_column_J``. Only the unread ones are reported as ignored.
    """

    def __init__(self, trace: Trace) -> None:
        self.trace = trace = trace.nominal  # the trace as the user gave it, without the Pods that an allocator may add
        self.read: set[str] = set()
        self.priority_J = np.array([each.spec.get("priority") or 0 for each in trace.templates], np.int64)[trace.template_J]
        self._extra_columns: dict[str, NDArray[Any]] = {}
        self._requests: dict[str, NDArray[Any]] = {}

    @cached_property
    def owner_J(self) -> Ints:
        """The index of each job's owner, in the form that compiled code needs."""
        return np.ascontiguousarray(self.trace.owner_J, np.int64)

    @cached_property
    def total_JR(self) -> Ints:
        """The sum of the requests of each job's Pods."""
        trace = self.trace
        # ``reduceat`` sums the consecutive rows of each job's Pods.
        total_JR: Ints = trace.requests_PR if trace.pod_count == trace.job_count else np.add.reduceat(trace.requests_PR, trace.first_pod_J)
        return total_JR

    @cached_property
    def gpu_milli_J(self) -> Ints:
        """Each job's GPU request in thousandths of a GPU, which covers both whole GPUs and fractions."""
        # ``SHARE_RESOURCE`` counts whole GPUs too, so the sum of the two would count them twice.
        gpu_milli_J: Ints = np.maximum(self.request_J(GPU) * WHOLE, self.request_J(SHARE_RESOURCE))
        return gpu_milli_J

    def request_J(self, resource: str) -> NDArray[Any]:
        """Return each job's total request of a resource. Raises KeyError for an unknown name, unless it is an extended resource."""
        if resource not in self._requests:
            self._requests[resource] = self._sum_requests(resource)
        return self._requests[resource]

    def _sum_requests(self, resource: str) -> NDArray[Any]:
        if resource in self.trace.resources:
            return self.total_JR[:, self.trace.resources.index(resource)]
        if resource in ("gpu", PODS):
            return np.asarray(self.gpu_milli_J / WHOLE if resource == "gpu" else self.trace.size_J)
        check_resource(resource, self.trace)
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
        trace = self.trace
        seconds_J = self.seconds_J
        limit = seconds_J["time_limit"].item(job)
        return Job(
            name=trace.job_name(job),
            owner=trace.owners[trace.owner_J.item(job)],
            arrival=seconds_J["arrival"].item(job),
            duration=seconds_J["duration"].item(job),
            time_limit=None if limit == np.inf else limit,
            pods=trace.size_J.item(job),
            priority=self.priority_J.item(job),
            requests=dict(zip(trace.resources, self.total_JR[job].tolist())),
            labels=dict(trace.templates[trace.template_J.item(job)].labels),
        )


Order = Callable[[Job], Any]  # returns the sort key of one job
