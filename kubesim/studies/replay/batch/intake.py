"""``DerivedArrays``: create the arrays that a batch queue derives from the jobs of a trace.

In an open run, each array stays up to date: the dispatcher calls ``add`` for a job that arrives, which fills in its entries.
Array suffixes: J jobs, P Pods, O owners, X the resources that a caller asks for.
"""

from collections.abc import Callable, Sequence
from typing import Any

import numpy as np
from numpy.typing import DTypeLike, NDArray

from kubesim._core.batch.intake import ByFunction, ByTemplate, JobAmounts, JobIntake, PodAmounts, PodOwners
from kubesim.api.gpus import GPU, SHARE_RESOURCE, WHOLE
from kubesim.api.resources import PODS
from kubesim.scheduler.state import Bools, Ints
from kubesim.studies.replay.amounts import check_resource
from kubesim.workload.traces.trace import Trace

ALL_GPUS = "gpu"  # whole GPUs and fractions together, in thousandths
NO_COLUMN = -1


class DerivedArrays(JobIntake):
    """Each method returns a new array. Those that take resources raise KeyError for an unknown name."""

    def __init__(self, trace: Trace) -> None:
        super().__init__(trace, trace.takes_jobs)
        self._trace = trace

    def pod_requests(self, resources: Sequence[str], dtype: DTypeLike = np.int64) -> NDArray[Any]:
        """Return what each Pod requests of these resources, as int64 or as float."""
        request_PX = np.empty((self._trace.pod_count, len(resources)), dtype)
        self.follow(PodAmounts(request_PX, self._trace, self._sources(resources)))
        return request_PX

    def job_requests(self, resources: Sequence[str], is_counted_OX: Bools | None = None) -> Ints:
        """Return what the Pods of each job request together, or 0 where a resource is not counted for the job's owner."""
        request_JX = np.empty((self._trace.job_count, len(resources)), np.int64)
        self.follow(JobAmounts(request_JX, self._trace, self._sources(resources), is_counted_OX))
        return request_JX

    def pod_owners(self) -> Ints:
        """Return the index of each Pod's owner."""
        owner_P = np.empty(self._trace.pod_count, np.int64)
        self.follow(PodOwners(owner_P, self._trace))
        return owner_P

    def by_template(self, value_of: Callable[[int], int], dtype: DTypeLike = np.int64) -> NDArray[Any]:
        """Return a value for each job, as int64 or as bool. ``value_of`` is called once with the index of each template."""
        value_J = np.empty(self._trace.job_count, dtype)
        self.follow(ByTemplate(value_J, self._trace, value_of))
        return value_J

    def by_function(self, compute: Callable[[slice], NDArray[Any]]) -> NDArray[Any]:
        """Return a value for each job. ``compute`` returns a new array with the values of a slice of the jobs."""
        derivation = ByFunction(compute)
        self.follow(derivation)
        return derivation.value_J

    def _sources(self, resources: Sequence[str]) -> list[tuple[int, int, int]]:
        """Return the ``Source`` (_core/batch/intake.pyx) of each resource. One that the trace lacks is 0."""
        columns = {name: column for column, name in enumerate(self._trace.resources)}
        sources = []
        for name in resources:
            if name == ALL_GPUS:  # ``SHARE_RESOURCE`` counts whole GPUs too, so the sum of the two would count them twice
                sources.append((columns.get(SHARE_RESOURCE, NO_COLUMN), columns.get(GPU, NO_COLUMN), 0))
            elif name in columns:
                sources.append((columns[name], NO_COLUMN, 0))
            else:
                check_resource(name, self._trace)
                sources.append((NO_COLUMN, NO_COLUMN, int(name == PODS)))
        return sources


def unit_of(resource: str) -> int:
    """Return how much of a resource in these arrays counts as 1 for a user."""
    return WHOLE if resource == ALL_GPUS else 1
