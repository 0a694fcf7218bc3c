"""Put the Pods of each gang in descending order, since a batch queue takes the first for the largest and the last for the smallest.

The readers make them so. Only a trace whose ``requests_PR`` user code has changed can have another order, such as a launcher before its
workers. The suffix of an array's name gives its dimensions: J jobs, P Pods, R resources.
"""

from collections.abc import Iterator

import numpy as np

from kubesim.errors import CodedText
from kubesim.report.units import format_count
from kubesim.scheduler.state import Ints
from kubesim.studies.replay.amounts import read_only
from kubesim.workload.traces.trace import Trace


def with_sorted_gangs(trace: Trace) -> Trace:
    """Return a trace in which the largest Pods of each gang come first."""
    gangs = _unsorted_gangs(trace)
    if not len(gangs) or trace.objects is not None:
        return trace
    requests_PR = trace.requests_PR.copy()
    for first_pod, size in zip(trace.first_pod_J[gangs].tolist(), trace.size_J[gangs].tolist()):
        requests_PR[first_pod : first_pod + size] = sorted(requests_PR[first_pod : first_pod + size].tolist(), reverse=True)
    return trace._copy_with(requests_PR=read_only(requests_PR))


def unordered_gang_warnings(trace: Trace) -> Iterator[str]:
    """Yield a warning if ``with_sorted_gangs`` has left some gangs unsorted, which the queue cannot model.

    For example, of a Pod with more cpu and a Pod with more memory, neither is the larger one.
    """
    gangs = _unsorted_gangs(trace)
    if len(gangs):
        where = f"in {format_count(len(gangs), 'gang')}, first in {trace.job_name(gangs[0])}"
        yield (
            CodedText(
                "unordered-gangs",
                f"requests_PR: {where}, one Pod requests more of a resource than another and less of a second, "
                "so the queue misjudges when such a gang fits; give it one Pod that is largest in all",
            )
        )


def _unsorted_gangs(trace: Trace) -> Ints:
    """Return the gangs in which a Pod requests more of some resource than the Pod before it."""
    if trace.pod_count == trace.job_count:
        return np.zeros(0, np.int64)
    larger_cells = np.flatnonzero(trace.requests_PR[1:] > trace.requests_PR[:-1])
    later_pods = larger_cells // len(trace.resources) + 1
    jobs = trace.job_P[later_pods]
    is_inside_gang = trace.gang_J[jobs] & (trace.first_pod_J[jobs] != later_pods)
    return np.asarray(np.unique(jobs[is_inside_gang]))
