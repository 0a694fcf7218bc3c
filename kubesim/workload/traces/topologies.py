"""The column ``topology`` of a trace's jobs as arrays, and the check that each job can obey it. api/segments.py explains the terms.

The suffix of an array's name gives its dimensions: J jobs, T templates, P Pods, R resources.
"""

from typing import Any, NamedTuple, Self

import numpy as np

from kubesim.api.segments import SEGMENT_LABEL, Topology, topology_of
from kubesim.workload.traces.trace import PODS_MAX, Trace

NO_LABEL = -1


class JobTopologies(NamedTuple):
    """The topologies of all jobs."""

    labels: list[str]  # the node labels that they name
    label_J: Any  # an index into those, or NO_LABEL
    segment_size_J: Any  # at most the size of the job

    @classmethod
    def of(cls, trace: Trace) -> Self | None:
        """Return None if no job has a topology."""
        if not may_have_topology(trace):
            return None
        topologies = [topology_of(template.labels, template.spec) for template in trace.templates]
        labels = sorted({each.label for each in topologies if each})
        label_T = np.array([labels.index(each.label) if each else NO_LABEL for each in topologies], np.int32)
        segment_size_T = np.array([each.segment_size_for(PODS_MAX) if each else PODS_MAX for each in topologies], np.int64)
        label_J = label_T[trace.template_J]
        if (label_J == NO_LABEL).all():
            return None
        return cls(labels, label_J, np.minimum(segment_size_T[trace.template_J], trace.size_J))

    @property
    def jobs(self) -> Any:
        """The jobs that have a topology."""
        return np.flatnonzero(self.label_J != NO_LABEL)


def may_have_topology(trace: Trace) -> bool:
    """Return whether any template has a topology. It is possible that no job uses that template."""
    return any(SEGMENT_LABEL in template.labels for template in trace.templates)


def job_topology(trace: Trace, job: int) -> Topology | None:
    template = trace.templates[trace.template_J[job]]
    return topology_of(template.labels, template.spec)


def topology_error(trace: Trace, job: int, problem: str) -> ValueError:
    """Return the error for a job whose topology cannot be obeyed. ``problem`` continues the sentence."""
    return ValueError(f"{trace.location(job)}: job {trace.job_name(job)} has the topology {job_topology(trace, job)}, {problem}")


def check_topologies(trace: Trace) -> None:
    """Raise ValueError if the Pods of a job cannot form the segments of its topology."""
    topologies = JobTopologies.of(trace)
    if topologies is None:
        return
    jobs = topologies.jobs
    if trace.objects is not None:
        raise topology_error(trace, jobs[0], "but Pods that are given as objects form no gang; expected the jobs of a table")
    size_J = trace.size_J
    differs_P = np.zeros(trace.pod_count, bool)  # whether a Pod's requests differ from those of the previous Pod of its job
    for amount_P in trace.requests_PR.T:
        differs_P[1:] |= amount_P[1:] != amount_P[:-1]
    differs_P[trace.first_pod_J] = False
    is_bad_by_problem = {
        "but its {} Pods start one by one; expected gang to be true": (size_J > 1) & ~trace.gang_J,
        "but its {} Pods make no whole segments; expected a segment size that divides them": size_J % topologies.segment_size_J != 0,
        "but its {} Pods have different requests; expected equal Pods": np.logical_or.reduceat(differs_P, trace.first_pod_J),
    }
    for problem, is_bad_J in is_bad_by_problem.items():
        if len(bad_jobs := jobs[is_bad_J[jobs]]):
            raise topology_error(trace, bad_jobs[0], problem.format(size_J[bad_jobs[0]]))
