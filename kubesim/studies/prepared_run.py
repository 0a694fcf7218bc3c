"""``Run``: one simulation of a ``Workload`` with one configuration and seed. It runs to the end, and collects the results and warnings.

A run has one of three forms:

- A trace (a recorded list of batch jobs) in *direct mode* has only a ``player``, which submits the jobs to a bare scheduler.
- A trace in *cluster mode* has a ``player`` and a ``cluster``.
- Any other input has only a ``cluster``, and perhaps the ``playback`` of a real cluster's recorded changes.
"""

import gc
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, NamedTuple, cast

from kubesim._base.long_call import long_call
from kubesim._base.spelling import spell_option
from kubesim.errors import as_text
from kubesim.kernel.durations import Nanoseconds
from kubesim.results import Results
from kubesim.scheduler import work_of_rank
from kubesim.studies.contents import TIMEOUT
from kubesim.studies.replay.decisions import Policy, run_policy
from kubesim.studies.replay.direct.player import DirectPlayer
from kubesim.studies.replay.dispatch import Queues
from kubesim.studies.replay.player import Player
from kubesim.workload.traces.tables.headers import drop_ignored_column_warnings

if TYPE_CHECKING:  # these import half of all modules, and direct mode needs none of them
    from kubesim.cluster.cluster import Cluster
    from kubesim.faults.injector import Injector
    from kubesim.studies.recording.playback import Playback

COLLECTED_PODS_MIN = 100_000  # in a smaller replay, a garbage collection is not worth its time


class PendingResults(NamedTuple):
    """The inputs of a run's results, without the run itself. A caller can drop the run, and so free its memory, before ``build``."""

    tabulate: Callable[[], Results]
    warnings: list[str]
    fields: dict[str, Any]  # of ``Results``
    pod_count: int

    def build(self) -> Results:
        if self.pod_count >= COLLECTED_PODS_MIN:
            gc.collect()  # the parts of a run refer to one another
        results = self.tabulate()
        if self.warnings:
            later_warnings = [warning for warning in results._coded_warnings if warning not in self.warnings]
            results._with_warnings([*self.warnings, *later_warnings])
        return results._update(**self.fields)


class Run(NamedTuple):
    """A workload that is ready to run with one configuration and seed."""

    cluster: "Cluster | None"  # None in direct mode
    until_ns: int | None
    player: Player | None  # submits the jobs of the trace; None without a trace
    warnings: Sequence[str]
    mode: str
    mode_reason: str
    loop_reason: str = ""  # why a direct replay does not run on the array loop
    policy: Policy | None = None  # a user's function that chooses nodes
    queues: Queues | None = None  # the batch queue and quotas
    playback: "Playback | None" = None  # replays the changes of a recording

    @property
    def digest(self) -> str:
        """A hash of the run so far. Equal runs in one mode have equal digests."""
        return cast(DirectPlayer, self.player).digest if self.cluster is None else self.cluster.digest

    @property
    def faults(self) -> "Injector | None":
        """The injector of the run's faults, if it has any."""
        if self.cluster is None:
            return cast(Player, self.player).faults
        return self.cluster.faults if "faults" in vars(self.cluster) else None  # ``cluster.faults`` is created on first use

    def fault_warnings(self) -> list[str]:
        """Return warnings about the faults that have had no effect."""
        return [] if self.faults is None else list(map(as_text, self.faults.no_effect_warnings()))

    @long_call
    def finish(self, progress: Callable[[], object] | None = None) -> Results:
        """Run to the end and return the results."""
        return self.play(progress).build()

    def play(self, progress: Callable[[], object] | None = None) -> PendingResults:
        """Run to the end."""
        if self.cluster is None:
            self._run(progress)
            return self._pending_results(self.fault_warnings())
        from kubesim.cluster.cluster import NotConverged
        from kubesim.studies.usage_warnings import early_end_warnings

        warnings = []
        try:
            self._run(progress)
        except NotConverged as error:
            warnings.append(f"{error.headline}; set the length of the run with {spell_option('--until')}")
        finally:
            self.close()
        warnings += self.fault_warnings()
        if self.until_ns is None:
            warnings += early_end_warnings(self.cluster)
        warnings += map(str, self.playback.warnings() if self.playback else ())
        return self._pending_results(warnings)

    def close(self) -> None:
        """Stop the process of an external scheduler, if there is one."""
        if self.cluster is not None and self.cluster.supervisor.replaceable:  # the components that a program may replace
            self.cluster.supervisor.close()

    @long_call
    def results(self, warnings: Sequence[str] = ()) -> Results:
        """Return the results of the run so far."""
        return self._pending_results(warnings).build()

    def input_warnings(self) -> Sequence[str]:
        """Return ``warnings``, without the ignored columns that the user's function that orders the batch queue has read after all."""
        return drop_ignored_column_warnings(self.warnings, self.queues.columns.read) if self.queues else self.warnings

    def play_warnings(self) -> list[str]:
        """Return the warnings of the player and of the batch queue."""
        of_player = self.player.warnings(self.until_ns) if self.player else ()
        of_queue = self.queues.queue.warnings(self.until_ns) if self.queues and self.queues.queue else ()
        return [*of_player, *of_queue]

    def _pending_results(self, warnings: Sequence[str]) -> PendingResults:
        tabulate = self.player.tabulation() if self.player else cast("Cluster", self.cluster).results
        engine = self.player.engine if self.player else cast("Cluster", self.cluster).parts.scheduler.engine
        routes = (self.player or engine).routes()
        if self.loop_reason:
            routes = replace(routes, loop="general", loop_reason=self.loop_reason)
        if self.queues and self.queues.queue:
            why_plain = self.queues.queue.why_plain()
            routes = replace(routes, queue_search="plain" if why_plain else "index", queue_search_reason=why_plain)
            if rank := self.queues.queue.rank:
                routes = replace(routes, plugins={**routes.plugins, "rank": work_of_rank(rank)})
        fields = {"mode": self.mode, "mode_reason": self.mode_reason, "scheduler_routes": routes}
        fields["kubernetes_version"] = engine.config.release.version
        of_plugins = () if routes.loop == "array" else [*engine.profile_set.plugin_warnings(), *self._error_warnings()]
        pod_count = self.player.trace.pod_count if self.player else 0
        return PendingResults(tabulate, [*self.input_warnings(), *warnings, *of_plugins, *self.play_warnings()], fields, pod_count)

    def _error_warnings(self) -> list[str]:
        scheduler = self.player.scheduler if self.player else cast("Cluster", self.cluster).parts.scheduler
        return scheduler.errors.warnings()

    def _run(self, progress: Callable[[], object] | None) -> None:
        if self.player is not None:
            if self.policy is not None:
                run_policy(self.player, self.until_ns, self.policy, progress)
            else:
                self.player.begin_whole_run()
            self.player.run(self.until_ns, progress)
        elif self.cluster is not None and self.until_ns is not None:
            self.cluster.run_for(Nanoseconds(self.until_ns), progress)
        elif self.cluster is not None:
            if self.playback is not None:
                self.playback.run(progress)
            self.cluster.run_until_converged(TIMEOUT, progress)
