"""Warn if a replay has ended before a job's time slice.

In a batch queue that suspends jobs and sorts them again at an interval, jobs take turns on the nodes. Jobs without an end would do so for
ever. So a replay without ``until`` stops once only such jobs run, although the next turn may go to a job that would end.

For example, a service without an end and a job of two hours take turns on one node. The replay stops in the service's turn, so the
unfinished job gets a warning. If the service had a higher priority, the job would never get a turn, and so it gets no such warning.
"""

from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from kubesim._base.spelling import spell_option
from kubesim._core.batch.dispatcher import Dispatcher
from kubesim.scheduler.state import Ints
from kubesim.studies.replay.player import Player
from kubesim.workload.traces.trace import NEVER


class TimeSlices(NamedTuple):
    """A queue in which jobs take turns."""

    player: Player
    dispatcher: Dispatcher
    priority_J: Ints | None  # each job's priority; None for a user's rank function, which need not heed it

    def warnings(self) -> Iterator[str]:
        """For a run without ``until``, yield a warning about the jobs that would end, and still wait for their turn."""
        if self.player.arrived_count == self.player.trace.job_count and (jobs := self._jobs_without_turn()):
            cause = "the run stopped before its time slice, when only jobs without an end ran"
            yield self.player.warning_of(jobs, f"did not end: {cause}; to run on, set its length with {spell_option('--until')}")

    def _jobs_without_turn(self) -> list[int]:
        units = self.dispatcher.units_behind_endless_ones()
        if not units:
            return []
        trace = self.player.trace
        jobs = np.unique(trace.job_P[units])
        may_end = (trace.duration_ns_J[jobs] != NEVER) | (trace.time_limit_ns_J[jobs] != NEVER)
        if self.priority_J is not None:  # a job gets no turn if all running jobs have a higher priority
            is_running_J = self.dispatcher.jobs.running(np.arange(trace.job_count))
            priority_J = self.priority_J[: trace.job_count]  # the array of an open run has spare room
            may_end &= priority_J[jobs] >= priority_J.min(where=is_running_J, initial=priority_J.max())
        return list(map(int, jobs[may_end]))
