"""Held jobs in the order of a queue, and what an order function sees of a job.

Dimension key: J jobs of the trace, R its resources, Q held jobs.
"""

from array import array
from bisect import bisect_right
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

import numpy as np

from kubesim.errors import PluginError
from kubesim.kernel.time import SECOND
from kubesim.workload.traces.tables.frame import combinations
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


Order = Callable[[Job], Any]


class Jobs:
    """The jobs of a trace with their sums, and their sort keys: by ``order``, or else by falling priority."""

    def __init__(self, trace: Trace, order: Order | None) -> None:
        self.trace, self._order = trace, order
        self.total_JR = self.reduced(np.add)
        self.priority_J = np.array([each.spec.get("priority") or 0 for each in trace.templates], np.int64)[trace.template_J]

    def reduced(self, function: Any) -> Any:
        """Return the sum, minimum or maximum of the requests of each job's Pods."""
        trace = self.trace
        return trace.requests_PR if trace.pod_count == trace.job_count else function.reduceat(trace.requests_PR, trace.first_pod_J)

    def key(self, job: int) -> Any:
        """Return a job's sort key. Raises ValueError if the order function fails."""
        if self._order is None:
            return -int(self.priority_J[job])
        try:
            key = self._order(self._view(job))
            if key is None or not key <= key:  # noqa: PLR0124 (NaN)
                raise TypeError(f"{key!r} cannot be sorted")
        except Exception as error:
            name = getattr(self._order, "__name__", "function")
            raise PluginError(f"the queue's order {name} fails for the job at {self.trace.place(job)}: {error!r}") from error
        return key

    def _view(self, job: int) -> Job:
        trace = self.trace
        duration_ns, limit_ns = int(trace.duration_ns_J[job]), int(trace.time_limit_ns_J[job])
        return Job(
            name=trace.job_name(job),
            owner=trace.owners[trace.owner_J[job]],
            arrival=int(trace.arrival_ns_J[job]) / SECOND,
            duration=float("inf") if duration_ns == NEVER else duration_ns / SECOND,
            time_limit=None if limit_ns == NEVER else limit_ns / SECOND,
            pods=int(trace.size_J[job]),
            priority=int(self.priority_J[job]),
            requests=dict(zip(trace.resources, self.total_JR[job].tolist())),
            labels=dict(trace.templates[trace.template_J[job]].labels),
        )


def equal_rows(*columns_J: Any) -> Any:
    """Return a number for each job, equal for jobs that agree in all these columns, and less than the number of jobs."""
    return combinations([np.unique(column_J, return_inverse=True)[1] for column_J in columns_J], len(columns_J[0]))[0]


class Waiting:
    """Jobs sorted by key, and then by arrival."""

    def __init__(self) -> None:
        self.jobs = array("q")
        self.keys: list[tuple[Any, int]] = []

    def __len__(self) -> int:
        return len(self.keys)

    def add(self, job: int, key: Any) -> None:
        """Insert a job."""
        place = bisect_right(self.keys, (key, job))
        self.keys.insert(place, (key, job))
        self.jobs.insert(place, job)

    def pop(self, place: int) -> int:
        """Remove the job at a place, and return it."""
        del self.keys[place]
        return self.jobs.pop(place)

    def array_Q(self) -> Any:
        """Return a copy of the jobs as an array."""
        return np.array(self.jobs, np.int64)
