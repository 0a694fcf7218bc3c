"""The label and the format of each summary metric, such as wait times and utilisation, and when two of its values count as equal.

The commands ``run``, ``replay`` and ``compare`` report these metrics. The passes of ``_core/tables`` compute them.
"""

from collections.abc import Callable
from functools import cache
from math import isclose
from typing import Any, NamedTuple

import numpy as np

from kubesim._core.tables.sums import mean_and_percentiles
from kubesim._core.tables.sums import total as total  # noqa: PLC0414 - comparisons add up in the same way
from kubesim.report.units import duration, format_availability, number, percent
from kubesim.results.table import Table

LOWER, HIGHER, NEITHER = -1, 1, 0  # which values of a metric are better
STATISTICS = {"mean": "mean", "p50": "median", "p90": "p90", "p99": "p99", "max": "largest"}  # the word in a metric's name -> in its label
SAME_FRACTION = 0.0005  # the relative tolerance within which two values of a metric count as equal
SAME_SECONDS = 0.0025  # the absolute tolerance for times; it covers the 2 ms by which a batch queue changes a Pod's start-up time
AVAILABILITY = "availability"  # it is compared by its distance from 1, since 99.96 % and 99.99 % differ fourfold in their downtime
SAME_UNAVAILABILITY = 1e-9  # the absolute tolerance for one minus an availability; 2.5 ms in a month


class Basis(NamedTuple):
    """What a metric is taken over. Its values in two runs can be compared only if that is alike."""

    equal: tuple[str, ...]  # the totals of a run that must be equal, as fields of ``studies.compare.totals.Totals``
    diluted_by: tuple[str, ...] = ()  # metrics that enlarge what a mean is taken over, and so lower it without any gain
    is_two_sided: bool = False  # whether a difference in those may move the mean either way, so that neither side wins


ALL_JOBS = Basis(("given",))  # a count of what was not done
ENDED_JOBS = Basis(("given", "ended", "until"))
STARTED_JOBS = Basis((*ENDED_JOBS.equal, "started"))
STARTS = Basis(STARTED_JOBS.equal, ("attempts", "pods"))  # a job that is started early and then interrupted has short waits for a start
RUN_TIME = Basis(ENDED_JOBS.equal, ("job_completion_mean_seconds", "makespan_seconds", "work_lost_pod_seconds"))  # a mean over time


class Metric(NamedTuple):
    """How a metric is named and formatted, which direction is ``better``, and what it is taken over."""

    label: str
    format: Callable[[float | None], str]
    better: int
    basis: Basis = ENDED_JOBS

    @property
    def is_share(self) -> bool:
        """Whether it is shown as a percentage."""
        return self.format(0).endswith("%")


def _statistic_metrics(name: str, label: str, format_: Callable[[float | None], str], basis: Basis = ENDED_JOBS) -> dict[str, Metric]:
    return {name.format(kind): Metric(f"{word} {label}", format_, LOWER, basis) for kind, word in STATISTICS.items()}


JOB_METRICS = {
    "jobs": Metric("jobs", number, NEITHER),
    "jobs_unfinished": Metric("unfinished jobs", number, LOWER, ALL_JOBS),
    "jobs_unscheduled": Metric("unscheduled jobs", number, LOWER, ALL_JOBS),
    "jobs_timed_out": Metric("timed-out jobs", number, LOWER, ALL_JOBS),
    "jobs_rejected": Metric("rejected jobs", number, LOWER, ALL_JOBS),
    "jobs_cancelled": Metric("cancelled jobs", number, LOWER, ALL_JOBS),
    "suspensions": Metric("suspensions", number, LOWER),
    **_statistic_metrics("job_wait_{}_seconds", "job wait", duration, STARTS),
    **_statistic_metrics("job_total_wait_{}_seconds", "job wait in all", duration, STARTED_JOBS),
    **_statistic_metrics("job_completion_{}_seconds", "job completion time", duration),
    **_statistic_metrics("job_slowdown_{}", "bounded slowdown", number),
    "work_lost_pod_seconds": Metric("Pod-seconds lost", number, LOWER),
    "work_lost_cpu_seconds": Metric("core-seconds lost", number, LOWER),
    "work_lost_gpu_seconds": Metric("GPU-seconds lost", number, LOWER),
}
WORST_OWNER_WAIT = "job_wait_worst_owner_seconds"  # only a comparison has it, and only if the trace has several owners
SCALING_METRICS = {
    "nodes_launched": Metric("nodes launched", number, NEITHER),
    "nodes_removed": Metric("nodes removed", number, NEITHER),
    "launches_failed": Metric("failed launches", number, LOWER),
    "autoscaler_evictions": Metric("evictions by the autoscaler", number, LOWER),
    "pods_waited_for_node": Metric("Pods that waited for a node", number, LOWER),
    "node_wait_mean_seconds": Metric("mean wait for a node", duration, LOWER),
    "node_wait_max_seconds": Metric("longest wait for a node", duration, LOWER),
}
SERVICE_METRICS = {
    AVAILABILITY: Metric("availability", format_availability, HIGHER, ALL_JOBS),
    "downtime_seconds": Metric("downtime", duration, LOWER),
    "outages": Metric("outages", number, LOWER),
    "unserved_demand": Metric("unserved demand", percent, LOWER, ALL_JOBS),
    "replica_hours": Metric("replica-hours", number, LOWER),
}
METRICS = {
    "pods": Metric("Pods", number, NEITHER),
    "attempts": Metric("attempts", number, LOWER),
    "pods_unscheduled": Metric("unscheduled Pods", number, LOWER, ALL_JOBS),
    "pods_failed": Metric("failed Pods", number, LOWER, ALL_JOBS),
    "preemptions": Metric("preemptions", number, LOWER),
    "evictions": Metric("evictions", number, LOWER),
    **_statistic_metrics("wait_{}_seconds", "wait", duration, STARTS),
    "wait_max_seconds": Metric("longest wait", duration, LOWER, STARTS),
    "makespan_seconds": Metric("makespan", duration, LOWER),
    "duration_seconds": Metric("virtual time", duration, NEITHER),
    "nodes_in_use": Metric("mean nodes in use", number, LOWER, RUN_TIME),
    "node_hours": Metric("node-hours", number, LOWER),
    "cost": Metric("cost", number, LOWER),
    "cost_in_use": Metric("cost of nodes in use", number, LOWER),
    "cost_per_hour": Metric("hourly cost", number, LOWER, RUN_TIME),
    "cost_in_use_per_hour": Metric("hourly cost of nodes in use", number, LOWER, RUN_TIME),
    **SCALING_METRICS,
    **SERVICE_METRICS,
    **JOB_METRICS,
    WORST_OWNER_WAIT: Metric("worst owner's mean wait", duration, LOWER, STARTS),
}
RESOURCE_METRICS = {  # utilisation has no better side, since lost work, slow nodes and too few nodes all raise it
    "utilisation": Metric("mean {} utilisation", percent, NEITHER),
    "peak": Metric("peak {} utilisation", percent, NEITHER),
    "fragmentation": Metric("{} fragmentation", percent, LOWER, RUN_TIME._replace(is_two_sided=True)),
}


def describe(name: str) -> Metric:
    """Return the label, format and direction of a metric."""
    if name in METRICS:
        return METRICS[name]
    resource, _, kind = name.rpartition("_")
    if kind not in RESOURCE_METRICS:  # a user-defined metric
        return Metric(name, number, NEITHER)
    return RESOURCE_METRICS[kind]._replace(label=RESOURCE_METRICS[kind].label.format(resource))


def is_built_in(name: str) -> bool:
    """Return whether kubesim defines a metric, and not the user."""
    return name in METRICS or name.rpartition("_")[2] in RESOURCE_METRICS


def is_same(metric: str, value: float, base: float) -> bool:
    """Return whether two values count as equal.

    Counts must match exactly. Other values get a tolerance, because they vary with the milliseconds that a run takes to start and end.
    """
    if isinstance(value, int):
        return value == base
    if metric == AVAILABILITY:
        return isclose(1 - value, 1 - base, rel_tol=SAME_FRACTION, abs_tol=SAME_UNAVAILABILITY)
    return isclose(value, base, rel_tol=SAME_FRACTION, abs_tol=SAME_SECONDS if metric.endswith("_seconds") else 0)


def resources_of(series: Table) -> list[str]:
    """Return the resources that a series table has columns for."""
    return [name.removesuffix("_allocated") for name in series.names if name.endswith("_allocated")]


def share(series: Table, resource: str, part: str) -> Any:
    """Return a part of a resource as a fraction of the allocatable amount, at each time.

    ``part`` is "allocated", or "stranded" for capacity that is free but that the workload's Pods cannot use.
    """
    allocatable = series.array(f"{resource}_allocatable")
    return np.divide(series.array(f"{resource}_{part}"), allocatable, out=np.zeros(len(allocatable)), where=allocatable > 0)


def statistics(name: str, values: Any) -> dict[str, float | None]:
    """Sort an array in place, and return its mean and percentiles. ``name`` is a format string for the keys, such as "wait_{}"."""
    values.sort()
    return dict(zip(_statistic_names(name), mean_and_percentiles(values)))


@cache
def _statistic_names(name: str) -> tuple[str, ...]:
    return tuple(map(name.format, STATISTICS))
