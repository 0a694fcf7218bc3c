"""``OpenTrace``: the trace of an open run. The array loop and a batch queue are built for it before any job is known.

It begins with spare room, into which the loop writes each job when it arrives. The jobs after that room never arrive:

1. One job owns all spare Pods, so that the sizes of the jobs add up to the number of Pods.
2. The *samples* show what later jobs may be like, since parts of the loop and of the queue adapt to the trace. They are one job for each
   of a wide range of amounts, a gang if the run may have any, and one job for each template.

A job's *number* counts the submissions, and its index the arrivals. Array suffixes: J jobs by index, P Pods, R resources.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

import numpy as np

from kubesim.types import Object
from kubesim.workload.traces.trace import NEVER, Template, Trace

SAMPLE_AMOUNTS = np.unique([0, *2 ** np.arange(0, 46, 0.5), 2**46 - 1]).astype(np.int64)
EXACT_VARIANTS_MAX = 8  # with more templates, priorities or selectors than this, a loop keeps room for further ones; shrinks to 1


class OpenTrace(Trace):
    """The loop overwrites its arrays. Its ``row_J``, and so each of its extra columns, goes by the jobs' numbers."""

    takes_jobs = True
    number_J: Any  # the number of each job that has arrived
    name_of: Callable[[int], str]  # returns the name of the job with a number

    def column_rows(self, jobs: slice) -> Any:
        """As in ``Trace``."""
        return self.number_J[jobs]

    def job_name(self, job: int) -> str:
        """As in ``Trace``."""
        return self.name_of(self.number_J.item(job))

    def location(self, job: int) -> str:
        """Return the job's number from 1, in place of a line."""
        return f"{self.source}:{self.number_J[job] + 1}"


class Layout(NamedTuple):
    """All that a loop must know in advance. A job that goes beyond it needs a new loop."""

    templates: tuple[Template, ...]  # the first is that of a plain job
    resources: tuple[str, ...]
    owners: tuple[str, ...]  # with spare entries
    job_capacity: int
    pod_capacity: int  # equal to ``job_capacity`` only if each job has one Pod
    has_gangs: bool = False
    has_unequal_pods: bool = False
    may_skip_queue: bool = True

    def trace(self, nodes: list[Object], is_pod_per_core: bool) -> OpenTrace:
        """Return a new trace with this layout."""
        spare_pods_job = self.job_capacity
        gang_job = spare_pods_job + 1 + len(SAMPLE_AMOUNTS)
        job_count = gang_job + 1 + len(self.templates)
        size_J = np.ones(job_count, np.int64)
        size_J[spare_pods_job] += self.pod_capacity - self.job_capacity
        size_J[gang_job] += self.has_gangs or self.has_unequal_pods
        gang_J = np.zeros(job_count, bool)
        gang_J[gang_job] = self.has_gangs
        arrival_ns_J, duration_ns_J, template_J, owner_J, number_J = np.zeros((5, job_count), np.int64)
        template_J[gang_job + 1 :] = np.arange(len(self.templates))
        trace = OpenTrace.from_columns(
            nodes=nodes, source="<submitted>", is_pod_per_core=is_pod_per_core, templates=self.templates, owners=list(self.owners),
            resources=self.resources, requests_PR=self._requests(int(size_J.sum())), arrival_ns_J=arrival_ns_J, duration_ns_J=duration_ns_J,
            time_limit_ns_J=np.full(job_count, NEVER), size_J=size_J, gang_J=gang_J, template_J=template_J, owner_J=owner_J,
            line_J=number_J, name_J=number_J,
        )  # fmt: skip
        trace.number_J = number_J
        trace.name_of = str  # until a run has taken the trace
        trace.may_skip_queue = self.may_skip_queue
        trace.spare_mask_count = self._spare_mask_count()
        return trace

    def _requests(self, pod_count: int) -> Any:
        requests_PR = np.zeros((pod_count, len(self.resources)), np.int64)
        first_sample_pod = self.pod_capacity + 1
        first_gang_pod = first_sample_pod + len(SAMPLE_AMOUNTS)
        requests_PR[first_sample_pod:first_gang_pod] = SAMPLE_AMOUNTS[:, None]
        requests_PR[first_gang_pod] = self.has_unequal_pods
        return requests_PR

    def _spare_mask_count(self) -> int:
        """Return enough to double the number of distinct selectors, so that the loops grow only with its logarithm."""
        selectors = {repr((template.spec.get("nodeSelector"), template.spec.get("affinity"))) for template in self.templates}
        return len(selectors) if len(selectors) > EXACT_VARIANTS_MAX else 0
