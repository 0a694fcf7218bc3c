"""Which jobs of a trace to keep: those of a time window, optionally with the jobs that ran at its start, up to a limit.

Dimension key: J all jobs, K those that are kept.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from kubesim.kernel.time import DAY, SECOND, format_duration
from kubesim.workload.traces.accounting import Tally, Work
from kubesim.workload.traces.tables.values import TIME_NS_MAX
from kubesim.workload.traces.trace import NEVER

SPAN_NS_MAX = 10 * 365 * DAY  # of the arrivals, and of one Pod; a later first arrival is a date
Ints = NDArray[np.int64]


class Selection(NamedTuple):
    """It applies before jobs become Pods, so that a part of any trace can be read."""

    window: tuple[int | None, int | None] | None = None
    limit: int | None = None  # of Pods
    warm_start: bool = False


class Times(NamedTuple):
    """The times of some jobs, under the names that a ``Trace`` has for them."""

    arrival_ns_J: Ints
    recorded_wait_ns_J: Ints
    duration_ns_J: Ints
    time_limit_ns_J: Ints
    done_ns_J: Ints


class Kept(NamedTuple):
    """The jobs in order of arrival, their times from the window's start on, and the rest."""

    jobs: Ints
    times: Times
    left_out: list[Tally]


def select(selection: Selection, times: Times, size_J: Ints, work: Work, origin_ns: int, source: str) -> Kept:
    """Return the jobs to keep. ``origin_ns`` is the written time of the trace's time 0. Raises ValueError if none is."""
    jobs, from_ns = np.argsort(times.arrival_ns_J, kind="stable"), 0
    left_out = []
    if selection.window is not None:
        from_ns, to_ns = _bounds(selection.window, times.arrival_ns_J, origin_ns, source)
        is_inside_J = (times.arrival_ns_J >= from_ns) & (times.arrival_ns_J < to_ns)
        earlier = _unfinished(times, jobs, from_ns) if selection.warm_start else jobs[:0]
        jobs = np.concatenate([earlier, jobs[is_inside_J[jobs]]])
        is_inside_J[earlier] = True
        left_out.append(work.tally("jobs outside the window", ~is_inside_J))
    if selection.limit is not None:
        is_within = size_J[jobs].cumsum() - size_J[jobs] < selection.limit
        left_out.append(work.tally("jobs past the limit", jobs[~is_within]))
        jobs = jobs[is_within]
    kept = Times(*(each[jobs] for each in times))
    left_out = [each for each in left_out if each.rows]
    if selection.warm_start:
        kept, done_ns_K = _from(kept, from_ns)
        if done_ns_K.any():
            done = Work(work.millicores_J[jobs], work.gpu_milli_J[jobs], done_ns_K)
            left_out.append(done.tally("work done before the window")._replace(rows=0))
    return Kept(jobs, kept._replace(arrival_ns_J=np.maximum(kept.arrival_ns_J - from_ns, 0)), left_out)


def _bounds(window: tuple[int | None, int | None], arrival_J: Ints, origin_ns: int, source: str) -> tuple[int, int]:
    """A window on the trace's clock."""
    from_ns, to_ns = (end if end is None or end <= SPAN_NS_MAX else min(end, TIME_NS_MAX) - origin_ns for end in window)
    from_ns, to_ns = max(from_ns or 0, 0), TIME_NS_MAX if to_ns is None else to_ns
    if not ((arrival_J >= from_ns) & (arrival_J < to_ns)).any():
        first, last = (format_duration(int(each) // SECOND * SECOND) for each in (arrival_J.min(), arrival_J.max()))
        raise ValueError(f"{source}: no job arrives in the window; expected one that overlaps {first}..{last}")
    return from_ns, to_ns


def _unfinished(times: Times, jobs: Ints, from_ns: int) -> Ints:
    """The jobs that had arrived before a time and not ended by then: first those that ran, then those that waited."""
    start_J = times.arrival_ns_J + times.recorded_wait_ns_J
    limit_J, duration_J = (np.where(each == NEVER, TIME_NS_MAX, each) for each in (times.time_limit_ns_J, times.duration_ns_J))
    is_open_J = (times.arrival_ns_J < from_ns) & (start_J + np.minimum(limit_J, duration_J) > from_ns)
    found = jobs[is_open_J[jobs]]
    return np.asarray(found[np.argsort(start_J[found] >= from_ns, kind="stable")])


def _from(times: Times, from_ns: int) -> tuple[Times, Ints]:
    """What is left of the jobs at a time, and the part of each duration that is over."""
    late_K = np.maximum(from_ns - times.arrival_ns_J, 0)
    done_K = np.maximum(late_K - times.recorded_wait_ns_J, 0)
    duration_K, limit_K = (np.where(each == NEVER, NEVER, each - done_K) for each in (times.duration_ns_J, times.time_limit_ns_J))
    wait_K = np.maximum(times.recorded_wait_ns_J - late_K, 0)
    left = Times(times.arrival_ns_J, wait_K, duration_K, limit_K, times.done_ns_J + done_K)
    return left, np.where(duration_K == NEVER, 0, done_K)
