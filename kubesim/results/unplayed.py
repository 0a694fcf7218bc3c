"""Warn of a replay whose results say little about its trace, because most of the work was left out or cut short.

A wrong unit is the usual cause. What the user has cut off, by a window, a limit or the length of the run, does not count.
Arrays with the suffix ``_J`` have one value for each job that has arrived.
"""

import shlex
from collections.abc import Iterator

import numpy as np

from kubesim._base.spelling import spell_option
from kubesim.errors import CodedText
from kubesim.report.units import format_count
from kubesim.results.jobs import Jobs
from kubesim.workload.traces.accounting import Work, WorkTotals
from kubesim.workload.traces.selection import CHOSEN_REASONS
from kubesim.workload.traces.trace import NEVER

PLAYED_SHARE_MIN = 0.1
MEASURES = {"core_hours": "core-hours", "gpu_hours": "GPU-hours"}  # by the field of ``WorkTotals``
LOSSES = {"TimedOut": "jobs that their time limit cut short", "Rejected": "jobs that were rejected", "Pending": "jobs that never started"}


def unplayed_warnings(jobs: Jobs) -> Iterator[str]:
    """Yield the warnings. Jobs that never started count only if some are hopeless, so that waiting longer would not have helped."""
    counts = jobs.state_counts()
    if 2 * counts.get("TimedOut", 0) > jobs.count - counts.get("Pending", 0):
        yield from _assumed_limit_warnings(jobs)
    states = [state for state in LOSSES if (len(jobs.hopeless) if state == "Pending" else counts.get(state))]
    skipped = [each for each in jobs.trace.nominal.left_out if each.reason not in CHOSEN_REASONS and (each.core_hours or each.gpu_hours)]
    if states or skipped:
        yield from _small_share_warnings(jobs, skipped, [_undone(jobs, state) for state in states])


def _assumed_limit_warnings(jobs: Jobs) -> Iterator[str]:
    reading = jobs.trace.nominal.reading
    if reading:
        for each in reading.fields:
            if each.field == "time_limit" and each.is_assumed:
                count = f"{jobs.state_counts()['TimedOut']:,} of {format_count(jobs.count, 'job')}"
                option = spell_option(f"--column {shlex.quote(f'time_limit={each.column}:UNIT')}")
                problem = f"the time limits in {each.column!r} cut {count} short, and are only assumed to be in {each.unit}"
                yield CodedText("assumed-time-limits", f"{problem}; if that is wrong, give the unit with {option}")


def _undone(jobs: Jobs, state: str) -> WorkTotals:
    """Return the work that the jobs in a state have left undone."""
    table = jobs.table()
    millicores_J, gpu_milli_J, duration_ns_J = (each[: jobs.count] for each in jobs.trace.nominal.work())
    left_ns_J = np.minimum(table.array("left_pod_seconds") / table.array("pods") * 1e9, duration_ns_J)
    is_counted_J = table.coded("state").where(state.__eq__).copy()
    if state == "Pending":
        is_counted_J[jobs.hopeless] = True  # also those that were cancelled meanwhile
        left_ns_J[jobs.hopeless] = duration_ns_J[jobs.hopeless]
    return Work(millicores_J, gpu_milli_J, left_ns_J).totals(LOSSES[state], is_counted_J)


def _small_share_warnings(jobs: Jobs, skipped: list[WorkTotals], undone: list[WorkTotals]) -> Iterator[str]:
    """Yield one warning if little is left of the core-hours, or else of the GPU-hours."""
    trace = jobs.trace.nominal
    endless_count = np.count_nonzero(trace.duration_ns_J[: jobs.count] == NEVER)
    if endless_count > PLAYED_SHARE_MIN * jobs.count:  # they count as no hours, but may be most of the work
        return
    arrived = trace.work().totals("", slice(jobs.count))
    for measure, unit in MEASURES.items():
        # The rows that the reader has skipped are a part of the whole file, and the undone work is a part of what has arrived.
        skipped_shares = _shares(skipped, trace.read or arrived, measure)
        undone_shares = _shares(undone, arrived, measure)
        played = max(1 - sum(skipped_shares.values()), 0) * max(1 - sum(undone_shares.values()), 0)
        if played < PLAYED_SHARE_MIN:
            shares = skipped_shares | undone_shares
            cause = max(shares, key=shares.__getitem__)
            problem = f"only {played:.1%} of the work that was read, in {unit}, was replayed"
            yield CodedText("little-replayed", f"{problem}; most is in {cause}, so check the units")
            return


def _shares(parts: list[WorkTotals], whole: WorkTotals, measure: str) -> dict[str, float]:
    """Return the share of each part in the whole, by its reason."""
    total = getattr(whole, measure)
    return {each.reason: (getattr(each, measure) or 0) / total for each in parts} if total else {}
