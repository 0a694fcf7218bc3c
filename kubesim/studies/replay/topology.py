"""Refuse the options of a replay with which the column ``topology`` would not be obeyed."""

import numpy as np

from kubesim.cluster.config import ClusterConfig
from kubesim.studies.replay.batch.allocation import Allocator
from kubesim.studies.replay.batch.options import BatchQueue
from kubesim.studies.replay.dispatch import ReplayConfig
from kubesim.workload.traces.topologies import JobTopologies, check_topologies, topology_error
from kubesim.workload.traces.trace import Trace


def check_beside_topologies(trace: Trace, config: ClusterConfig, has_other_pods: bool) -> None:
    """Raise ValueError if a replay cannot obey the topology of a job. ``has_other_pods`` is true if some Pods are not the trace's."""
    topologies = JobTopologies.of(trace)
    if topologies is None:
        return
    check_topologies(trace)  # the trace may have been split or edited since its reader checked it
    jobs = topologies.jobs
    if option := _unsupported_option(config):
        raise topology_error(trace, jobs[0], f"which cannot be combined with {option}")
    if not _may_preempt(config):
        return
    priority_J = np.array([template.spec.get("priority") or 0 for template in trace.templates])[trace.template_J]
    lowest = min(priority_J.min(), 0) if has_other_pods else priority_J.min()
    if len(preempting_jobs := jobs[priority_J[jobs] > lowest]):
        remedy = "expected the lowest priority, a queue that suspends, or a scheduler without DefaultPreemption"
        raise topology_error(trace, preempting_jobs[0], f"and a priority with which it could preempt other Pods; {remedy}")


def _unsupported_option(config: ClusterConfig) -> str:
    if config.autoscaler is not None:
        return "an autoscaler"
    if config.scheduler is not None and any(extender.filter_verb for extender in config.scheduler.extenders):
        return "a scheduler extender that filters"
    if isinstance(config, ReplayConfig) and isinstance(config.queue, Allocator):
        return "an Allocator"
    return "an external scheduler" if isinstance(config, ReplayConfig) and config.external_scheduler is not None else ""


def _may_preempt(config: ClusterConfig) -> bool:
    """Return whether the scheduler may preempt. A queue that suspends jobs makes room itself, so the scheduler never has to."""
    suspends = isinstance(config, ReplayConfig) and isinstance(config.queue, BatchQueue) and config.queue.suspend
    return not suspends and config.scheduler is not None and config.scheduler.enables("DefaultPreemption")
