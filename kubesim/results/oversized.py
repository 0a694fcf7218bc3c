"""Name the jobs that could not run even in an empty cluster.

Dimension key: J unscheduled jobs; S distinct node sizes; R resources.
"""

from collections.abc import Iterable
from typing import Any

import numpy as np

from kubesim.api.resources import PODS, amounts_of
from kubesim.observe.pod_outcome import amounts as node_amounts
from kubesim.report.units import counted
from kubesim.results.pod_columns import trace_amounts
from kubesim.results.table import Table
from kubesim.types import Object
from kubesim.workload.traces.trace import PODS_MAX, Trace, memory_text


def oversized(trace: Trace, jobs: Table, nodes: Iterable[Object]) -> list[str]:
    """Return a warning if some unscheduled jobs are too large for these nodes."""
    job_J = np.flatnonzero(jobs.coded("state").where("Pending".__eq__))
    sizes = [node_amounts(amounts_of((node.get("status") or {}).get("allocatable"))) for node in nodes] if len(job_J) else []
    if not sizes:
        return []
    amounts = trace_amounts(trace, trace.first_pod_J[job_J]) | {PODS: np.ones(len(job_J), np.int64)}
    smallest = trace_amounts(trace, trace.first_pod_J[job_J] + trace.size_J[job_J] - 1) | {PODS: amounts[PODS]}
    is_too_large_J = (_room(amounts, sizes) == 0) | (trace.gang_J[job_J] & (_room(smallest, sizes) < trace.size_J[job_J]))
    if not is_too_large_J.any():
        return []
    first = int(is_too_large_J.argmax())
    job, requests = job_J[first], ", ".join(_text(name, int(each[first])) for name, each in amounts.items() if name != PODS and each[first])
    what = f"{'a gang of ' * bool(trace.gang_J[job])}{counted(int(trace.size_J[job]), 'Pod')} with {requests or 'no requests'}"
    count = f"{is_too_large_J.sum():,} of {counted(len(jobs), 'job')}"
    return [f"{trace.place(job)}: job {trace.job_name(job)} ({what}) is too large for these nodes, and never runs ({count})"]


def _room(amounts: dict[str, Any], sizes: list[dict[str, int]]) -> Any:
    """How many Pods with each of these requests the empty nodes hold."""
    size_SR, count_S = np.unique([[size.get(name, 0) for name in amounts] for size in sizes], axis=0, return_counts=True)
    room_J = np.zeros(len(amounts[PODS]), np.int64)
    for size_R, count in zip(size_SR, count_S):
        fitting = [np.where(each > 0, size // np.maximum(each, 1), PODS_MAX) for size, each in zip(size_R, amounts.values())]
        room_J += count * np.minimum.reduce(fitting)
    return room_J


def _text(resource: str, amount: int) -> str:
    return f"{resource} {f'{amount / 1000:g}' if resource in ('cpu', 'gpu') else memory_text(amount) if resource == 'memory' else amount}"
