"""The metrics of a run, computed from its tables, and how each is shown. ``run``, ``replay`` and ``compare`` all use these."""

from collections.abc import Callable
from math import fsum
from typing import Any, NamedTuple

import numpy as np

from kubesim.report.units import duration, number, percent
from kubesim.results.table import Table

LOWER, HIGHER, NEITHER = -1, 1, 0


class Metric(NamedTuple):
    """How a metric is named and formatted, and which direction is ``better``."""

    label: str
    format: Callable[[float | None], str]
    better: int


METRICS = {
    "pods": Metric("Pods", number, NEITHER),
    "pods_unscheduled": Metric("unscheduled Pods", number, LOWER),
    "pods_failed": Metric("failed Pods", number, LOWER),
    "preemptions": Metric("preemptions", number, LOWER),
    "evictions": Metric("evictions", number, LOWER),
    "wait_mean_seconds": Metric("mean wait", duration, LOWER),
    "wait_p50_seconds": Metric("median wait", duration, LOWER),
    "wait_p90_seconds": Metric("p90 wait", duration, LOWER),
    "wait_p99_seconds": Metric("p99 wait", duration, LOWER),
    "wait_max_seconds": Metric("longest wait", duration, LOWER),
    "makespan_seconds": Metric("makespan", duration, LOWER),
    "duration_seconds": Metric("virtual time", duration, NEITHER),
    "nodes_in_use": Metric("mean nodes in use", number, LOWER),
    "cost": Metric("cost", number, LOWER),
    "cost_in_use": Metric("cost of nodes in use", number, LOWER),
    "cost_per_hour": Metric("hourly cost", number, LOWER),
    "cost_in_use_per_hour": Metric("hourly cost of nodes in use", number, LOWER),
}
RESOURCE_METRICS = {
    "utilisation": Metric("mean {} utilisation", percent, HIGHER),
    "peak": Metric("peak {} utilisation", percent, HIGHER),
    "fragmentation": Metric("{} fragmentation", percent, LOWER),
}


def describe(name: str) -> Metric:
    """Return the label, format and direction of a metric."""
    if name in METRICS:
        return METRICS[name]
    resource, _, kind = name.rpartition("_")
    return RESOURCE_METRICS[kind]._replace(label=RESOURCE_METRICS[kind].label.format(resource))


def resources_of(series: Table) -> list[str]:
    """Return the resources that a series table has columns for."""
    return [name.removesuffix("_allocated") for name in series.columns if name.endswith("_allocated")]


def share(series: Table, resource: str, part: str) -> Any:
    """Return the "allocated" or "stranded" part of a resource as a fraction of the allocatable amount, at each time."""
    whole = np.array(series[f"{resource}_allocatable"], float)
    return np.divide(series[f"{resource}_{part}"], whole, out=np.zeros(len(whole)), where=whole > 0)


def compute_metrics(pods: Table, series: Table) -> dict[str, Any]:
    """Return every metric; one that the run does not define is None."""
    return {**_counts(pods), **_waits(pods), "makespan_seconds": _makespan(pods), **_over_time(series)}


def _counts(pods: Table) -> dict[str, int]:
    ended = [pod for pod in pods if pod["ended"] is not None and (pod["ended"] or not pod["initial"])]  # during the run
    return {
        "pods": len(pods),
        "pods_unscheduled": sum(bound is None and end is None for bound, end in zip(pods["bound"], pods["ended"])),
        "pods_failed": sum(pod["finished"] and pod["phase"] == "Failed" for pod in ended),
        "preemptions": sum(pod["preempted"] for pod in ended),
        "evictions": sum(not (pod["finished"] or pod["preempted"] or pod["reason"] == "Deleted") for pod in ended),
    }


def _waits(pods: Table) -> dict[str, float | None]:
    waits = sorted(wait for wait in pods["wait"] if wait is not None)
    metrics = {"wait_mean_seconds": fsum(waits) / len(waits) if waits else None}
    for name, rank in (("p50", 50), ("p90", 90), ("p99", 99), ("max", 100)):
        metrics[f"wait_{name}_seconds"] = waits[(rank * len(waits) - 1) // 100] if waits else None  # nearest rank
    return metrics


def _makespan(pods: Table) -> float | None:
    batch = [pod for pod in pods if pod["batch"] and not pod["initial"] and pod["bound"] is not None]
    if not any(pod["finished"] for pod in batch) or any(pod["ended"] is None for pod in batch):
        return None
    return round(max(pod["ended"] for pod in batch) - min(pod["created"] for pod in batch), 9)


def _over_time(series: Table) -> dict[str, float | None]:
    end = series["time"][-1]
    steps = np.diff(series["time"], append=end)

    def mean(column: str) -> float:
        # fsum is exact, so machines with different vector units agree to the bit.
        return fsum(steps * series[column]) / end if end else series[column][-1]

    metrics = {"duration_seconds": end, "nodes_in_use": mean("nodes_in_use")}
    for name in resources_of(series):
        whole = mean(f"{name}_allocatable")
        metrics[f"{name}_utilisation"] = mean(f"{name}_allocated") / whole if whole else None
        metrics[f"{name}_peak"] = float(share(series, name, "allocated").max()) if whole else None
        metrics[f"{name}_fragmentation"] = mean(f"{name}_stranded") / whole if whole else None
    for name in ("cost", "cost_in_use"):
        metrics[name] = series[name][-1] if name in series.columns else None
        metrics[f"{name}_per_hour"] = mean(f"{name}_per_hour") if name in series.columns else None
    return metrics
