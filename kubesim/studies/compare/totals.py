"""``Totals``: a summary of what one run was given and what it did, from which ``likeness`` tells whether two runs did the same work.

Each job of a replay has an outcome (finished, rejected, cancelled, given up or unfinished), and some work that is left. The totals sum
these up. They are saved with every run, so a set of jobs is stored only as a hash of their names.

An array whose name ends in ``_J`` has one entry per job.
"""

from collections.abc import Iterable, Mapping
from hashlib import blake2b
from typing import Any, NamedTuple, Self

import numpy as np

from kubesim.report.units import duration
from kubesim.results import Results, Table
from kubesim.results.accounts import CANCELLED, FINISHED, GIVEN_UP, REJECTED
from kubesim.studies.fault_source import Scenario
from kubesim.workload.traces.trace import NEVER, Trace

Run = Mapping[str, Any]  # a row of the table of runs
CAUSES_MAX = 200
WAS_REJECTED = "was rejected"
CAUSES = {"Pending": "still waited", "TimedOut": "reached its time limit", "Failed": "failed", "Deleted": "was deleted"}
CAUSES["Cancelled"] = "was cancelled"
# The metric, the verb and the cause for each way in which a job is ended early.
EARLY_ENDS = (("jobs_rejected", "rejected", WAS_REJECTED), ("jobs_cancelled", "cancelled", CAUSES["Cancelled"]))


class Totals(NamedTuple):
    """The totals of one run. The fields are part of the format of an output folder.

    ``given``, ``started`` and ``ended`` are fingerprints, which are only tested for equality between two runs of one workload.
    """

    given: str | None  # the work that the run was given
    until: int | None  # the time limit of the run, in nanoseconds
    faults: str | None = None  # the scenario; None if it is not known
    fault_count: int = 0
    fault_seconds: float = 0
    started: str | int | None = None  # the work that has started
    ended: str | int | None = None  # the work that has ended, and how
    shortfall: dict[str, float] = {}  # noqa: RUF012 (read-only)  # how much was left undone, by several measures
    unfinished: dict[str, str] = {}  # noqa: RUF012 (read-only)  # by job: why it has work left; CAUSES_MAX at most

    @classmethod
    def of(cls, results: Results, trace: Trace | None, until_ns: int | None, scenario: Scenario | None) -> Self:
        """Return the totals of a run that has ended."""
        # A fault that has no end lasts until the run ends.
        fault_ends = np.nan_to_num(np.array(results.faults["end"], float), nan=results.series.array("time")[-1])
        fault_seconds = float(fault_ends.sum() - sum(results.faults["start"]))
        faults = _digest([scenario.text] if scenario else [])
        common = cls(None, until_ns, faults, len(fault_ends), fault_seconds)  # the fields that need no trace
        return common._with_pod_counts(results) if trace is None else common._with_jobs(results, trace)

    def _with_pod_counts(self, results: Results) -> Self:
        """Complete the totals of a run without a trace. It has no jobs, and its Pods have random names, so the fingerprints are counts."""
        unscheduled = results.metrics["pods_unscheduled"]
        succeeded = int(results.pods.coded("phase").is_in("Succeeded").sum())
        return self._replace(given=str(self.until), started=unscheduled, ended=succeeded, shortfall={"never_served": unscheduled})

    def _with_jobs(self, results: Results, trace: Trace) -> Self:
        """Complete the totals of a replay. The fingerprints are hashes of the names of jobs."""
        jobs = results.jobs
        names = trace.job_names()
        given = _digest(sorted(names))

        def digest_of(is_member_J: Any) -> str:
            # Most runs start and finish all jobs, whose names need not be sorted again.
            members = np.flatnonzero(is_member_J)
            return given if len(members) == len(names) else _digest(sorted(names[job] for job in members.tolist()))

        outcome = jobs.coded("outcome")
        ended = [digest_of(outcome.is_in(each)) for each in (FINISHED, REJECTED, GIVEN_UP)]
        if (is_cancelled_J := outcome.is_in(CANCELLED)).any():  # other runs keep the hash that earlier releases have saved
            ended.append(digest_of(is_cancelled_J))
        return self._replace(
            given=given,
            started=digest_of(~np.isnan(jobs.array("started"))),
            ended=_digest(ended),
            shortfall=_shortfall(jobs, trace),
            unfinished=_causes(results, trace, self.until),
        )

    @classmethod
    def read(cls, run: Run) -> Self:
        """Return the totals of a saved run. Earlier releases saved fewer."""
        saved = run.get("outcome")
        shortfall = {name: run.get(name) or 0 for name in ("jobs_unfinished", "pods_unscheduled")}
        if not saved:  # the oldest folders have only counts
            counts = {name: each["count"] for name, each in (run.get("distributions") or {}).items()}
            started, ended = (counts.get(name, run.get("pods_unscheduled")) for name in ("total_wait", "completion"))
            return cls(None, None, started=started, ended=ended, shortfall=shortfall)
        # 0.6.0 saved the work done, and no shortfall. Less work done is more left, so it is negated. A saved shortfall overrides this.
        shortfall["core_seconds"] = -saved.get("work_done", 0)
        known = {name: saved[name] for name in cls._fields if name in saved}
        return cls(**{"shortfall": shortfall, **known})


def _digest(texts: Iterable[str]) -> str:
    return blake2b("\n".join(texts).encode(), digest_size=8).hexdigest()


def _seconds_left(jobs: Table) -> Any:
    """Return the work left of each job, without the milliseconds that its Pods take to start."""
    return np.round(jobs.array("left_pod_seconds") / jobs.array("pods"), 1)


def _shortfall(jobs: Table, trace: Trace) -> dict[str, float]:
    """Return how much a run has left undone, by several measures. "never_served" counts the endless jobs that never started.

    A job that requests no CPU counts as one millicore, so that its work left still shows in "core_seconds".
    """
    outcome = jobs.coded("outcome")
    count = len(jobs)  # the table has only the jobs that have arrived
    left_J = _seconds_left(jobs)
    work = trace.work()
    is_endless_J = trace.duration_ns_J == NEVER
    served_count = np.count_nonzero(is_endless_J[:count] & ~np.isnan(jobs.array("started")))
    return {
        "not_finished": trace.job_count - int(outcome.is_in(FINISHED).sum()),
        "rejected": int(outcome.is_in(REJECTED, CANCELLED).sum()),
        "never_served": int(is_endless_J.sum() - served_count),  # counted apart, since a short run makes their loss look small
        "core_seconds": float((left_J * np.maximum(work.millicores_J[:count], 1)).sum() / 1000),
        "gpu_seconds": float((left_J * work.gpu_milli_J[:count]).sum() / 1000),
    }


def _causes(results: Results, trace: Trace, until_ns: int | None) -> dict[str, str]:
    """Return why a job has work left, by its name, for the first ``CAUSES_MAX`` such jobs."""
    jobs = results.jobs
    pods = results.pods
    is_unfinished_J = ~jobs.coded("outcome").is_in(FINISHED) & (_seconds_left(jobs) > 0)
    causes = {}
    if is_unfinished_J.any():
        waiting = pods.take(np.isnan(pods.array("bound")) & np.isnan(pods.array("ended")))
        reasons = dict(zip(waiting["job"], waiting["wait_reason"]))
        for job in jobs.take(np.flatnonzero(is_unfinished_J)[:CAUSES_MAX]):
            reason = reasons.get(job["name"])
            causes[job["name"]] = _cause(job, until_ns) + (f" ({reason})" if reason else "")
    # The jobs that have not arrived come after those in the table.
    late_jobs = range(len(jobs), trace.job_count)[: CAUSES_MAX - len(causes)]
    return causes | {trace.job_name(job): "had not arrived when until ended the run" for job in late_jobs}


def _cause(job: Mapping[str, Any], until_ns: int | None) -> str:
    """Return why one job has work left, as words that follow its name."""
    if job["state"] != "Running":
        return CAUSES.get(job["state"], WAS_REJECTED)
    if job["duration"] is None:  # an endless job, whose work left is the time in which it did not run
        return f"was down for {duration(job['left_pod_seconds'] / job['pods'])}"
    return "was on a node, but did no work" if until_ns is None else "was on a node when until ended the run"
