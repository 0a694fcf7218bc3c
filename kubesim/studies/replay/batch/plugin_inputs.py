"""Wake a batch queue when the time or the measured usage may change what a user's scheduler plugin says about a waiting job.

The queue asks the plugins in trials, about Pods that do not exist yet. So the scheduler's own retries do not reach these jobs.
"""

from collections.abc import Callable, Sequence

import numpy as np

from kubesim.scheduler import RetryTimers
from kubesim.scheduler.loop import Limits
from kubesim.scheduler.state import Bools
from kubesim.studies.replay.batch.trials import SchedulerTrials
from kubesim.studies.replay.player import Player


class PluginTrials(SchedulerTrials):
    """Trials that note what the plugins wait for. ``wake`` must be set to a function that makes the queue decide again."""

    def __init__(self, player: Player) -> None:
        super().__init__(player)
        self.wake: Callable[[], object] = lambda: None
        self._retries = RetryTimers(player.kernel, lambda units: self.wake())
        self._needs_sample = False  # whether the plugins have held a unit back since the last sample
        self._inputs: object = None  # the time and the sample for which the possible rows are cached
        self._sample_count = 0
        self._deferred: set[int] = set()  # the units whose last trial has found no node, with plugins that read the clock
        player.on_bind.append(self._on_bind)
        player.on_job_end.append(self._on_job_end)
        self._clock = self._engine._kubesim_clock
        self._metrics = player.scheduler.metrics_feed
        if self._metrics is not None:
            self._metrics.on_sample.append(self._on_sample)

    def fits(self, unit: int, limits: Limits | None) -> bool:
        """As in the base class."""
        return self._ask(super().fits, unit, limits)

    def confirms(self, unit: int, limits: Limits | None, ended_pods: Sequence[int]) -> bool:
        """As in the base class."""
        return self._ask(super().confirms, unit, limits, ended_pods)

    def fits_by_preemption(self, unit: int) -> bool:
        """As in the base class."""
        return self._ask(super().fits_by_preemption, unit)

    def fits_without_delaying(
        self, unit: int, limits: Limits, blocked_unit: int, packed_rows: list[int] | None, ending_pods: Sequence[int]
    ) -> bool:
        """As in the base class."""
        return self._ask(super().fits_without_delaying, unit, limits, blocked_unit, packed_rows, ending_pods)

    def has_lasting_filters(self, unit: int) -> bool:
        """As in the base class. What a plugin makes of the time or of the usage does not last."""
        return not self._clock.is_read and self._metrics is None and super().has_lasting_filters(unit)

    def possible_rows(self, unit: int, row_count: int, or_now: bool = False) -> Bools:
        """As in the base class."""
        inputs = (self._clock.is_read and self._clock.now_ns, self._sample_count)
        if inputs != self._inputs:
            self._inputs = inputs
            self._possible_rows_cache.clear()
        return self._ask(super().possible_rows, unit, row_count, or_now)

    def _ask[Result: (bool, Bools)](self, trial: Callable[..., Result], unit: int, *arguments: object) -> Result:
        """Make a trial, and set a timer for the retry that a plugin requests in it."""
        self._clock.take_request()  # drop one that was made for a different Pod
        result = trial(unit, *arguments)
        self._needs_sample |= result is not True
        if self._clock.is_read:
            self._deferred.discard(unit)
            if not np.any(result):
                self._deferred.add(unit)
        if (due_ns := self._clock.take_request()) is not None:
            self._retries.add(unit, due_ns)
        return result

    def is_deferred(self, unit: int) -> bool:
        """Return whether a retry may start a blocked unit without any event: at a later time, or on a node that Reserve accepts."""
        return unit in self._deferred or self._engine.filters.has_users_reserve_refused()

    def will_wake_for(self, unit: int, is_submitted: bool) -> bool:
        """Return whether a blocked unit waits for a retry or a sample, after which the queue decides again."""
        pod_retries = self._player.scheduler.retries.timers.due_ns
        if is_submitted and pod_retries:  # its Pods are with the scheduler, for example at PreEnqueue
            self._retries.add(unit, min(pod_retries.values()))
        self._needs_sample = True
        return unit in self._retries.due_ns or (self._metrics is not None and self._metrics.is_awaited)

    def _on_sample(self, _was_awaited: bool) -> None:
        self._sample_count += 1
        if self._needs_sample:
            self._needs_sample = False
            self.wake()

    def _on_bind(self, pod: int, _node_name: str) -> None:
        self._retries.cancel(pod)

    def _on_job_end(self, job: int) -> None:
        if not self._retries.due_ns:
            return
        trace = self._player.trace
        first_pod = int(trace.first_pod_J[job])
        for unit in range(first_pod, first_pod + int(trace.size_J[job])):
            self._retries.cancel(unit)
