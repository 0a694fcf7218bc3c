"""Let one engine serve one replay after another, since it takes longer to build than a short replay takes to run.

This works only with built-in plugins, since ``restart`` cannot reset the state of any other.
"""

from kubesim.scheduler.config.profile import SchedulerConfig
from kubesim.scheduler.engine import SchedulingEngine
from kubesim.scheduler.profile_set import samples_nodes
from kubesim.scheduler.state import (
    PodFactsCache,
    PodInfo,
)


class EngineReuse:
    """Empties an engine after a run, and prepares it for the next."""

    def __init__(self, engine: SchedulingEngine) -> None:
        self._engine = engine

    def remove_all_pods(self) -> list[PodInfo]:
        """Forget all Pods and nominations, outside any trial. Return the Pods that were on nodes, with their node names and GPUs."""
        engine = self._engine
        placed = list(engine.cache.pods.values())
        for info in placed:
            gpus = info.gpus
            engine.cache.remove(info.uid)
            info.gpus = gpus
        for uid in list(engine.nominator):
            engine.nominator.remove(uid)
        return placed

    def restart(self, keeps_profiles: bool) -> bool:
        """Detach an engine without Pods from its scheduling loop, and reset its counters. Return whether it still has profiles.

        If not, call ``set_profiles``. Even with ``keeps_profiles``, they are dropped if a Pod took the Python cycle, whose caches would
        keep that Pod alive.
        """
        engine = self._engine
        profiles = engine.profile_set
        profiles.sampler.restart()
        profiles.states.clear()
        engine.memo = PodFactsCache(engine.config.release)  # it is keyed by the identity of specs, and the next run has its own
        engine.table.pod_log.drop_all()
        engine.table.start_log.drop_all()
        engine.gangs.reset()
        engine.waiting.on_decided = lambda _: None
        if not keeps_profiles or any(placer.python_counts for placer in profiles.placers.values()):
            self._drop_profiles()
            return False
        observers, listeners = profiles.own_callbacks
        engine.objects.observers = {resource: list(each) for resource, each in observers.items()}
        engine.nominator.listeners[:] = listeners
        for placer in profiles.placers.values():
            placer.compiled.placed_count = placer.compiled.rejected_count = placer.compiled.preempting_count = 0
        return True

    def _drop_profiles(self) -> None:
        self._engine.profile_set.drop(self._engine)
        vars(self._engine).pop("filters", None)  # a cached property

    def can_take_profiles(self, config: SchedulerConfig) -> bool:
        """Return whether ``set_profiles`` can apply a configuration. It cannot change the release, the tie break, or whether to sample."""
        present = self._engine.config
        has_same_basis = (config.release, config.tie_break) == (present.release, present.tie_break)
        return has_same_basis and samples_nodes(config) == samples_nodes(present)

    def set_profiles(self, config: SchedulerConfig) -> None:
        """Give an engine without Pods another configuration, and keep its nodes."""
        self._drop_profiles()
        self._engine.config = config
        self._engine.profile_set.build(self._engine, config)
