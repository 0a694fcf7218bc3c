"""Decide whether the array loop covers a trace with the column ``topology``. _core/array_loop/segments.pxi places such jobs.

The loop cannot report that a Pod waits for a domain. So it needs a batch queue that never gives up on a job, and thus creates no Pod
that does not fit. The suffix of an array's name gives its dimensions: J jobs, N nodes; C the resources and the number of Pods.
"""

import numpy as np

from kubesim._core.array_loop.loop import Plan
from kubesim.cluster.config import ClusterConfig
from kubesim.scheduler import NodeTable, domain_numbers
from kubesim.studies.replay.arrays.plan import TemplateInfo
from kubesim.studies.replay.arrays.supported import Unsupported
from kubesim.studies.replay.batch.capacity import pod_counts
from kubesim.studies.replay.batch.domains import count_in_segments
from kubesim.studies.replay.dispatch import ReplayConfig
from kubesim.workload.traces.tables import combinations
from kubesim.workload.traces.topologies import JobTopologies
from kubesim.workload.traces.trace import NEVER, Trace


def check_topologies_covered(plan: Plan, table: NodeTable, config: ClusterConfig, trace: Trace, has_faults: bool) -> None:
    """Raise Unsupported unless the array loop can place the jobs that have a topology."""
    topologies = JobTopologies.of(trace)
    if topologies is None:
        return
    obstacles = {
        "without a batch queue": not isinstance(config, ReplayConfig) or config.queue is None,
        "beside faults": has_faults,
        "beside priorities": plan.priority_count > 1,
        "beside shares of GPUs": plan.shares_gpus,
        "beside percentageOfNodesToScore": plan.sample_size < plan.row_count,
        "beside endless jobs": (trace.duration_ns_J == NEVER).any(),
    }
    for obstacle, is_present in obstacles.items():
        if is_present:
            raise Unsupported(f"a topology {obstacle}")
    if not _all_fit_on_empty_nodes(plan, table, trace, topologies):
        raise Unsupported("a topology that the nodes cannot hold")


def _all_fit_on_empty_nodes(plan: Plan, table: NodeTable, trace: Trace, topologies: JobTopologies) -> bool:
    jobs = topologies.jobs
    requests_JR = trace.requests_PR[trace.first_pod_J[jobs]]
    size_NC = np.asarray(plan.allocatable_CN).T[: plan.row_count].astype(np.int64)
    domains = [domain_numbers(table, label) for label in topologies.labels]
    amount_numbers = [np.unique(amount_J, return_inverse=True)[1] for amount_J in requests_JR.T]  # ``combinations`` needs small numbers
    _, first_of_kinds = combinations([trace.template_J[jobs], trace.size_J[jobs], *amount_numbers], len(jobs))
    for job, request_R in zip(jobs[first_of_kinds], requests_JR[first_of_kinds]):
        info = TemplateInfo._make(np.asarray(plan.infos)[plan.info_T[trace.template_J[job]]].tolist())
        allowed_N = np.unpackbits(np.asarray(plan.allowed_MB)[info.mask].view(np.uint8), count=plan.row_count, bitorder="little")
        count_N = pod_counts(size_NC, np.append(request_R, 1)) * allowed_N
        if count_in_segments(domains[topologies.label_J[job]], count_N, topologies.segment_size_J[job]) < trace.size_J[job]:
            return False
    return True
