"""End a replay in which only endless jobs take turns, and warn if it has ended before a job's time slice.

In a batch queue that suspends jobs and sorts them again at an interval, jobs take turns on the nodes. Jobs without an end would do so for
ever. So a replay without ``until`` stops once only such jobs run, although the next turn may go to a job that would end.

For example, a service without an end and a job of two hours take turns on one node. The replay stops in the service's turn, so the
unfinished job gets a warning. If the service had a higher priority, the job would never get a turn, and so it gets no such warning.

The timer of the next turn does not keep the replay going. But each turn may set one that does, such as an autoscaler's next scan. If that
outlasts the turn, the replay is never idle, and ``EndlessTurns`` stops it.
"""

from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from kubesim._base.spelling import spell_option
from kubesim._core.batch.dispatcher import Dispatcher
from kubesim.scheduler.state import Ints
from kubesim.studies.replay.player import Player
from kubesim.workload.traces.trace import NEVER

TURNS_MAX = 1000


class EndlessTurns:
    """Stops a replay without ``until`` after ``TURNS_MAX`` turns in a row in which no job could end, or come nearer to its start."""

    def __init__(self, player: Player) -> None:
        self._player = player
        self._count = 0
        self._turn_ns = -1

    def on_pod_end(self, pod: int, state: int) -> None:
        """Count a turn. All the suspensions of one instant belong to one."""
        player = self._player
        job = player.trace.job_P[pod]
        has_end = player.trace.duration_ns_J[job] != NEVER or player.trace.time_limit_ns_J[job] != NEVER
        if has_end or player.has_time_limit or self._expects_progress():
            self._count = 0
        elif player.now_ns != self._turn_ns:
            self._turn_ns = player.now_ns
            self._count += 1
            if self._count == TURNS_MAX:
                player.has_endless_turns = True
                player.kernel.stop()

    def _expects_progress(self) -> bool:
        player = self._player
        retries = player.scheduler.retries
        is_launching = player.autoscaler is not None and player.autoscaler.fleet.starting
        awaits_plugin = retries.timers.due_ns or retries.deferrals.due_ns
        return bool(player.progress.ending_count or is_launching or awaits_plugin or player.awaits_scheduled_event())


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
