"""Build the ``jobs`` and ``owners`` tables and the job metrics after a workload trace has been replayed through the scheduler.

A job has one or more Pods. An *attempt* is one Pod object, so a Pod that is preempted and created again has two attempts. The input has an
entry per attempt. The last attempt of a Pod decides how that Pod ended, and a job ends when all its Pods have ended.

The suffix of an array says what it has one entry for: ``_J`` the jobs that arrived before the end of the run, ``_P`` their Pods, ``_A`` all
attempts, and ``_T`` only the attempts of the trace's Pods.

``NEVER`` is the time of something that did not happen. ``DictEncoded(codes, values)`` is a dictionary-encoded column, whose
``where`` and ``is_in`` return a mask of some rows. A column that is given as a function is computed only when it is read.
"""

from collections.abc import Callable, Mapping
from functools import cached_property, partial
from typing import Any

import numpy as np

from kubesim._core.tables.outcomes import JOB_STATES, JobOutcomes, PodOutcomes
from kubesim._core.tables.sums import total
from kubesim.api.resources import CPU
from kubesim.observe.pod_outcome import PREEMPTED
from kubesim.results import accounts
from kubesim.results.attempts import Times
from kubesim.results.columns import DictEncoded, in_units, seconds
from kubesim.results.metrics import statistics
from kubesim.results.node_history import NodeVersions
from kubesim.results.oversized import NodeSizes, largest_requests, oversized_warning
from kubesim.results.pod_columns import PodColumns, as_index, trace_amounts
from kubesim.results.table import Table
from kubesim.workload.traces.trace import NEVER, Trace

JobColumn = Callable[[], Any]  # returns a new array with a value per job
STATISTIC_NAMES = {
    "wait": "job_wait_{}_seconds",
    "total_wait": "job_total_wait_{}_seconds",
    "completion": "job_completion_{}_seconds",
    "slowdown": "job_slowdown_{}",
}


class Jobs:
    """The outcome of each job of a trace."""

    def __init__(self, trace: Trace, pods: PodColumns, pod_outcomes: PodOutcomes, times: Times, end_ns: int, nodes: NodeVersions) -> None:
        self._nodes = nodes
        self.trace, self._pods, self._times, self._end_ns = trace, pods, times, end_ns
        self.outcomes = JobOutcomes(trace, pod_outcomes, pods.trace_pod_A, times, end_ns)
        self.count, self.pod_count = self.outcomes.count, self.outcomes.pod_count
        self._started_ns_J, self._ended_ns_J, state_J = self.outcomes.arrays()
        self._state = DictEncoded(state_J, JOB_STATES)

    @cached_property
    def _attempts(self) -> Any:
        """The attempts that belong to the trace."""
        return as_index(np.flatnonzero(self._pods.trace_pod_A >= 0))

    @cached_property
    def _job_T(self) -> Any:
        pod_T = self._pods.trace_pod_A[self._attempts]
        return pod_T if self.trace.pod_count == self.trace.job_count else self.trace.job_P[pod_T]

    @cached_property
    def _amounts(self) -> dict[str, Any]:
        """The requests of the Pods with which the jobs were submitted."""
        trace = self.trace.nominal
        return trace_amounts(trace, slice(trace.first_pod_J[self.count] if self.count < trace.job_count else None))

    @cached_property
    def _node_sizes(self) -> NodeSizes:
        return NodeSizes(self._nodes.objects)

    def _oversized(self, is_asked_J: Any) -> Any:
        """Return those of the marked jobs that are too large for the nodes."""
        trace = self.trace.nominal
        jobs = np.flatnonzero(is_asked_J)
        return np.union1d(self._node_sizes.oversized(trace, jobs), self._node_sizes.exceeding_domains(trace, jobs))

    @cached_property
    def hopeless(self) -> Any:
        """The pending jobs, and those cancelled before their start, that are too large for the nodes that they may use."""
        if not self.outcomes.pending_count and self.trace.nominal.cancel_after_ns_J is None:
            return np.zeros(0, np.int64)
        trace = self.trace.nominal
        is_cancelled_J = self._state.is_in("Cancelled") & (self._started_ns_J == NEVER)
        if self._nodes.launchable and is_cancelled_J.any():  # the job may have left before the autoscaler launched its node
            is_cancelled_J &= NodeSizes(self._nodes.launchable).fitting_counts(largest_requests(trace, np.arange(self.count))) == 0
        is_asked_J = self._state.is_in("Pending") | is_cancelled_J
        return np.union1d(self._oversized(is_asked_J), self._node_sizes.excluded(trace, np.flatnonzero(is_asked_J)))

    def oversized_warnings(self) -> list[str]:
        """Return one warning if some jobs are hopeless, or else none."""
        return [oversized_warning(self.trace.nominal, self.hopeless, self.count, self._node_sizes)] if len(self.hopeless) else []

    def metrics(self) -> dict[str, Any]:
        """Return the metrics of the jobs."""
        outcomes = self.outcomes
        columns: dict[str, JobColumn] = {
            "wait": outcomes.waits,
            "total_wait": self._total_waits,
            "completion": outcomes.completions,
            "slowdown": outcomes.slowdowns,
            "suspensions": outcomes.suspensions,
        }
        return _metrics(self._state, columns | self._loss_columns()) | {"jobs_unfinished": outcomes.unfinished_count()}

    def state_counts(self) -> dict[str, int]:
        """Return how many jobs are in each state. A state without jobs may be absent."""
        return _counts(self._state)

    def _count_by_job(self, is_counted_A: Any) -> Any:
        return np.bincount(self._job_T[is_counted_A[self._attempts]], minlength=self.count)

    def _pod_seconds(self, time_ns_P: Any, resource: str = "") -> Any:
        """Add up a time of each job's Pods, optionally times their requests of a resource."""
        seconds_P = time_ns_P[: self.pod_count] / 1e9
        if resource and np.count_nonzero(seconds_P):
            seconds_P *= in_units(resource, trace_amounts(self.trace, slice(self.pod_count))[resource])
        return seconds_P if self.pod_count == self.count else np.add.reduceat(seconds_P, self.trace.first_pod_J[: self.count])

    def _seconds_columns(self, prefix: str, time_ns_P: Any) -> dict[str, JobColumn]:
        """Return the columns of a time in Pod-seconds, core-seconds and GPU-seconds."""
        resources = ("", CPU, "gpu") if "gpu" in self._amounts else ("", CPU)
        return {f"{prefix}_{name or 'pod'}_seconds": partial(self._pod_seconds, time_ns_P, name) for name in resources}

    def _loss_columns(self) -> dict[str, JobColumn]:
        return self._seconds_columns("lost", self._times.lost_ns_P)

    def _total_waits(self) -> Any:
        """Return for how many seconds each job has not run since its arrival.

        A job that never started counts too, or a policy would gain by starving it. But no policy could start one that is too large.
        A cancelled job has waited until it ended.
        """
        wait_J = self.outcomes.idle_seconds() + self.outcomes.waits()
        is_starved_J = self._started_ns_J == NEVER
        if not is_starved_J.any():
            return wait_J
        is_starved_J &= ~self._state.is_in("Rejected")
        is_starved_J[self._oversized(is_starved_J & ~self._state.is_in("Cancelled"))] = False
        until_ns_J = np.where(self._ended_ns_J == NEVER, self._end_ns, self._ended_ns_J)
        waited_ns_J = np.maximum(until_ns_J - self.trace.arrival_ns_J[: self.count], 0)
        return np.where(is_starved_J, waited_ns_J / 1e9, wait_J)

    def _later_waits(self) -> Any:
        """Return for how many seconds each job had no Pod on a node, from its start until its end or that of the run."""
        has_ended_J = self._ended_ns_J != NEVER
        bound_T = self._pods.bound_ns_A[self._attempts]
        ended_T = self._pods.ended_ns_A[self._attempts]
        may_wait_J = ~has_ended_J | self._state.is_in("Rejected", "Cancelled") | (np.bincount(self._job_T, minlength=self.count) > 1)
        is_counted_T = may_wait_J[self._job_T] & (bound_T != NEVER)
        job_T, bound_T, ended_T = self._job_T[is_counted_T], bound_T[is_counted_T], ended_T[is_counted_T]
        # Sort the bindings (+1) and the ends (-1) by job and time. A job waits after each change that leaves it with no Pod on a node.
        job_X, time_ns_X = np.tile(job_T, 2), np.concatenate([bound_T, np.where(ended_T == NEVER, self._end_ns, ended_T)])
        order = np.lexsort((time_ns_X, job_X))
        job_X, time_ns_X = job_X[order], time_ns_X[order]
        is_waiting_X = np.where(order < len(job_T), 1, -1).cumsum() == 0
        is_last_X = np.diff(job_X, append=-1) != 0
        until_ns_X = np.where(is_last_X, np.where(has_ended_J, self._ended_ns_J, self._end_ns)[job_X], np.roll(time_ns_X, -1))
        return np.bincount(job_X, (until_ns_X - time_ns_X) * is_waiting_X, self.count) / 1e9

    def _stalls(self) -> Any:
        """Return how much of the seconds in which each job did not run since its start it spent on a node."""
        return np.maximum((self.outcomes.idle_seconds() - self._later_waits()).round(9), 0)

    def _requests(self, resource: str, amount_P: Any) -> Any:
        """Return what each job requests with the size that it has in the trace."""
        has_one_pod_each = len(amount_P) == self.count
        amount_J = amount_P if has_one_pod_each else np.add.reduceat(amount_P, self.trace.nominal.first_pod_J[: self.count])
        return in_units(resource, amount_J)

    def table(self) -> Table:
        """Return a row per job."""
        trace = self.trace
        times = self._times
        jobs = slice(self.count)
        template_J = trace.template_J[jobs]
        priorities = np.array([template.spec.get("priority", 0) for template in trace.templates], np.int64)
        labels = [" ".join(f"{key}={value}" for key, value in template.labels.items()) for template in trace.templates]
        columns = {
            "namespace": DictEncoded(template_J, [template.namespace for template in trace.templates]),
            "name": partial(_job_names, trace, self.count),
            "owner": DictEncoded(trace.owner_J[jobs], trace.owners),
            "labels": DictEncoded(template_J, labels),
            "priority": partial(np.take, priorities, template_J),
            "pods": trace.nominal.size_J[jobs],
            "gang": trace.gang_J[jobs],
            "duration": partial(seconds, trace.duration_ns_J[jobs]),
            "time_limit": partial(seconds, trace.time_limit_ns_J[jobs]),
            "arrival": partial(seconds, trace.arrival_ns_J[jobs]),
            "started": partial(seconds, self._started_ns_J),
            "ended": partial(seconds, self._ended_ns_J),
            "state": self._state,
            "wait": self.outcomes.waits,
            "total_wait": self._total_waits,
            "stalled": self._stalls,
            "running": lambda: times.running_ns_J[jobs] / 1e9,
            "completion": self.outcomes.completions,
            "slowdown": self.outcomes.slowdowns,
            "attempts": lambda: np.bincount(self._job_T, minlength=self.count),
            "suspensions": self.outcomes.suspensions,
            "preemptions": lambda: self._count_by_job(self._pods.reason.is_in(PREEMPTED)),
            **self._seconds_columns("running", times.running_ns_P),
            "overhead_pod_seconds": partial(self._pod_seconds, times.cost_ns_P),
            **self._loss_columns(),
        }
        inputs = Table(columns)
        columns["outcome"] = partial(accounts.outcomes, inputs, self._times)
        columns["done_pod_seconds"] = partial(accounts.work_done, inputs, self._times, self._end_ns)
        columns["left_pod_seconds"] = partial(accounts.work_left, inputs, self._times, self._end_ns)
        return Table(columns | {name: partial(self._requests, name, amount_P) for name, amount_P in self._amounts.items()})


def _job_names(trace: Trace, count: int) -> DictEncoded:
    return DictEncoded(np.arange(count), trace.job_names())


def pod_table_columns(trace: Trace, pod_A: Any) -> dict[str, Any]:
    """Return the columns that a replay adds to the Pods table."""
    return {"job": partial(_job_of_attempts, trace, pod_A), "attempt": partial(_attempt_numbers, pod_A)}


def _job_of_attempts(trace: Trace, pod_A: Any) -> DictEncoded:
    return DictEncoded(np.append(trace.job_P, -1)[pod_A], trace.job_names())  # a Pod outside the trace (-1) gets no job (-1)


def _attempt_numbers(pod_A: Any) -> Any:
    """Number the attempts of each Pod: 1 for its first, 2 for its second, and so on."""
    order = np.argsort(pod_A, kind="stable")
    sorted_pods = pod_A[order]  # such as [0, 0, 1, 2, 2]
    first_positions = np.searchsorted(sorted_pods, sorted_pods)  # [0, 0, 2, 3, 3]
    ordinal_A = np.empty(len(order), np.int64)
    ordinal_A[order] = np.arange(len(order)) - first_positions + 1  # [1, 2, 1, 1, 2]
    return np.where(pod_A < 0, 1, ordinal_A)


def _counts(state: DictEncoded) -> dict[str, int]:
    return dict(zip(state.values, np.bincount(state.codes).tolist()))


def _metrics(state: DictEncoded, columns: Mapping[str, JobColumn]) -> dict[str, Any]:
    """Return the metrics of some jobs. The tables that earlier releases have saved lack some columns."""
    counts = _counts(state)
    metrics: dict[str, Any] = {
        "jobs": len(state.codes),
        "jobs_unscheduled": counts.get("Pending", 0),
        "jobs_timed_out": counts.get("TimedOut", 0),
        "jobs_rejected": counts.get("Rejected", 0),
        "jobs_cancelled": counts.get("Cancelled", 0),
        "suspensions": int(columns["suspensions"]().sum()) if "suspensions" in columns else 0,
    }
    for name, column in columns.items():
        if name in STATISTIC_NAMES:
            metrics |= statistics(STATISTIC_NAMES[name], column())
        elif name.startswith("lost_"):
            metrics[f"work_{name}"] = total(column())
    return metrics


def by_owner(jobs: Table) -> Table:
    """Return the metrics and the usage of each owner's jobs, the owner with the most jobs first. It is empty if no job has an owner."""
    if not len(jobs):
        return Table({})
    owner = jobs.coded("owner")
    if not owner.where(bool).any():  # every owner's name is empty
        return Table({})
    state = jobs.coded("state")
    needed = [name for name in jobs.names if name in STATISTIC_NAMES or name.startswith(("lost_", "suspensions"))]
    numbers = {name: jobs.array(name).astype(float, copy=False) for name in needed}
    hours = _resource_hours(jobs)
    order = np.argsort(owner.codes, kind="stable")
    owner_boundaries = np.flatnonzero(np.diff(owner.codes[order])) + 1
    rows = []
    for group in np.split(order, owner_boundaries):  # the row numbers of each owner's jobs
        columns = {name: partial(values.take, group) for name, values in numbers.items()}
        metrics = _metrics(DictEncoded(state.codes[group], state.values), columns)
        usage = {name: total(hours_J[group]) for name, hours_J in hours.items()}
        rows.append({"owner": owner.values[owner.codes[group[0]]], **metrics, **usage})
    return Table.from_rows(sorted(rows, key=lambda row: (-row["jobs"], row["owner"])))


def _resource_hours(jobs: Table) -> dict[str, Any]:
    """Return each job's core-hours and GPU-hours."""
    if "running_pod_seconds" not in jobs.names:  # an earlier release has saved the table
        return {}
    return {"core_hours": _running_seconds(jobs, CPU) / 3600, "gpu_hours": _running_seconds(jobs, "gpu") / 3600}


def _running_seconds(jobs: Table, resource: str) -> Any:
    if resource not in jobs.names:
        return np.zeros(len(jobs))
    if f"running_{resource}_seconds" in jobs.names:
        return jobs.array(f"running_{resource}_seconds")
    # A table that an earlier release has saved tells only the mean request of a job's Pods.
    return jobs.array("running_pod_seconds") * jobs.array(resource) / jobs.array("pods")


def worst_owner_wait(owners: Table) -> float | None:
    """Return the longest mean wait in a table of ``by_owner``, in seconds; None if no job has started."""
    return max((wait for wait in owners["job_wait_mean_seconds"] if wait is not None), default=None)
