"""``ProfileSet``: what an engine builds from its configuration, and the queries that other packages make about it.

Each profile has a ``Framework``, which holds its plugins, and a ``Placer``, which chooses nodes with them.
"""

from collections import Counter
from typing import Any, NamedTuple

from kubesim._core.scheduler.assumptions import Assumptions
from kubesim._core.scheduler.availability import AvailabilityCache
from kubesim._core.scheduler.eligibility import Eligibility
from kubesim.kernel.rng import Stream
from kubesim.scheduler.config.profile import SchedulerConfig
from kubesim.scheduler.config.settings import (
    Transport,
)
from kubesim.scheduler.contents import EngineState
from kubesim.scheduler.framework.clock import PluginClock
from kubesim.scheduler.framework.contract import Handle, Plugin
from kubesim.scheduler.framework.extender import clients_of
from kubesim.scheduler.framework.plugin_objects import PluginHandles
from kubesim.scheduler.framework.score_function import NAME as SCORE_NAME
from kubesim.scheduler.framework.score_function import Score, ScoreFunction
from kubesim.scheduler.placement.extended_placer import ExtendedPlacer
from kubesim.scheduler.placement.placer import Placer
from kubesim.scheduler.placement.plain_profile import PlainProfile
from kubesim.scheduler.placement.plugin_work import work_by_plugin, work_of_score
from kubesim.scheduler.placement.routes import NO_PLUGINS, Routes
from kubesim.scheduler.placement.sampling import ALL, Sampler
from kubesim.scheduler.plugins.default_preemption import may_preempt
from kubesim.scheduler.plugins.dynamic_resources import count_devices
from kubesim.scheduler.preemption.nominations import Nominations
from kubesim.scheduler.runtime.cycle import SignatureStateCache
from kubesim.scheduler.runtime.framework import Framework
from kubesim.scheduler.state import (
    DEFAULT_SCHEDULER_NAME,
)


class UserParts(NamedTuple):
    """The user's code that takes part in decisions."""

    plugins: tuple[type[Plugin], ...]
    score: Score | None
    transport: Transport  # sends the requests to extenders


class ProfileSet:
    """The profiles of one engine. It keeps no reference to the engine, which is thus freed without the garbage collector.

    Attributes:
        tie_stream: The random numbers that break ties; None if the first node wins.
        sampler: Holds the order in which nodes are searched, and where the next search starts.
        availability: The resources available on each node, by Pod priority.
        states: The cycle states after PreFilter, each shared by the Pods that look the same to all plugins.
        own_callbacks: The observers of objects and the listeners to nominations that the profiles have registered. Any that are added
            later belong to a scheduling loop.
    """

    def __init__(
        self, frameworks: dict[str, Framework], user_parts: UserParts, tie_stream: Stream | None, sampler: Sampler, clock: PluginClock
    ) -> None:
        self.frameworks = frameworks
        self.placers: dict[str, Placer] = {}
        self.user_parts = user_parts
        self.tie_stream = tie_stream
        self.sampler = sampler
        self._clock = clock

    def __contains__(self, scheduler_name: str) -> bool:
        return scheduler_name in self.frameworks

    def build(self, engine: EngineState, config: SchedulerConfig) -> None:
        """Create the profiles of a configuration."""
        self.availability = AvailabilityCache(engine.table, engine.nominator)
        self._create_frameworks(engine, config)
        count_devices(engine.table, engine.objects)
        hooks = {name: framework.binding_hooks() for name, framework in self.frameworks.items()}
        self.assumptions = Assumptions(engine.cache, engine.nominator, hooks)
        engine.table.logs_every_update = bool(self.user_parts.plugins)  # a custom plugin may read any field of a node
        self.states = SignatureStateCache()
        self.nominations = Nominations(engine.table, engine.nominator)
        placer = ExtendedPlacer if config.extenders else Placer
        shared = (self.availability, self.states, self.nominations, self.tie_stream, self.sampler)
        for name, percentage in _percentages(config).items():
            self.placers[name] = placer(self.frameworks[name], *shared, percentage)
        observers = {resource: tuple(each) for resource, each in engine.objects.observers.items()}
        self.own_callbacks = (observers, tuple(engine.nominator.listeners))

    def _create_frameworks(self, engine: EngineState, config: SchedulerConfig) -> None:
        """Instantiate the extenders, and the plugins of each profile."""
        plugins, score, transport = self.user_parts
        extenders = clients_of(config.extenders, transport, engine.table)
        handle = Handle(  # the plugins' access to the scheduler's state
            engine.table,
            engine.objects,
            engine.nominator,
            config.tries_all_nodes,
            None if self.tie_stream is None else self.tie_stream.below,
            gangs=engine.gangs,
            extenders=extenders,
            waiting=engine.waiting,
            availability=self.availability,
            placed_pod=engine.cache.get,
            release=config.release,
            _clock=self._clock,
        )
        custom_plugins = {plugin.name: plugin for plugin in plugins}
        custom_handles = PluginHandles(handle)
        for profile in config.profiles:
            self.frameworks[profile.scheduler_name] = Framework(profile, handle, custom_plugins, extenders, custom_handles, score)

    def drop(self, engine: EngineState) -> None:
        """Free all that ``build`` has created, with the Pods that the plugins have cached."""
        self.frameworks.clear()
        self.placers.clear()
        engine.objects.observers.clear()
        engine.table.devices = None
        engine.nominator.listeners.clear()
        for name in ("availability", "assumptions", "nominations", "own_callbacks"):
            vars(self).pop(name, None)

    @property
    def has_custom_plugins(self) -> bool:
        """Whether any profile has a custom plugin or an extender."""
        return any(framework.user_code.may_run for framework in self.frameworks.values())

    def may_preempt(self, priority: int, policy: str | None) -> bool:
        """Return whether some profile may evict Pods for one with this ``spec.priority`` and ``spec.preemptionPolicy``."""
        for framework in self.frameworks.values():
            if may_preempt(framework.post_filter, priority, policy):
                return True
            # A custom PostFilter plugin may evict Pods too. Its rule is unknown, so assume the default one.
            has_custom_post_filter = any(plugin in framework.user_code.not_built_in for plugin in framework.post_filter)
            if has_custom_post_filter and not Eligibility().refusal(priority, policy):
                return True
        return False

    def plugin_warnings(self) -> list[str]:
        """Return the distinct warnings about what custom plugins and extenders have done so far."""
        checks = [plugin.checks for framework in self.frameworks.values() for plugin in framework.user_code.plugins]
        objects = [each for framework in self.frameworks.values() for each in framework.plugin_objects.values()]
        extenders = [each for framework in self.frameworks.values() for each in framework.extenders]
        user_code = [framework.user_code for framework in self.frameworks.values()]
        return list(dict.fromkeys(text for each in (*checks, *objects, *extenders, *user_code) for text in each.all_warnings()))

    def plain_profile(self) -> PlainProfile:
        """Describe the default profile on the present nodes."""
        return PlainProfile(self.placers[DEFAULT_SCHEDULER_NAME])

    def routes(self) -> Routes:
        """Return how many attempts so far were compiled, why the others took the slower Python cycle, and the work of plugins."""
        placed = rejected = preempting = 0
        python: Counter[str] = Counter()
        for placer in self.placers.values():
            placed += placer.compiled.placed_count
            rejected += placer.compiled.rejected_count
            preempting += placer.compiled.preempting_count
            if placer.python_counts:
                python.update(placer.python_counts)
        profiles = ((self.frameworks[name].user_code.plugins, placer.attempt_count) for name, placer in self.placers.items())
        plugins = work_by_plugin(profiles) if self.user_parts.plugins else NO_PLUGINS
        if self.user_parts.score is not None:
            scored_count = sum(step.scored_count for step in self._score_steps())
            attempt_count = placed + rejected + preempting + python.total()
            plugins = {**plugins, SCORE_NAME: work_of_score(self.score_functions(), scored_count, attempt_count)}
        return Routes(placed, rejected, preempting, python=dict(python.most_common()) if python else {}, plugins=plugins)

    def replace_score(self, score: Score) -> None:
        """Replace the user's ``score`` in each profile that has one. Even with the same function, cached scores and counts are reset."""
        self.user_parts = self.user_parts._replace(score=score)
        for step in self._score_steps():
            step.use(ScoreFunction(score))

    def score_functions(self) -> list[ScoreFunction]:
        """Return the user's ``score`` as each profile calls it."""
        return [step.score for step in self._score_steps()]

    def _score_steps(self) -> list[Any]:
        return [framework.score_step for framework in self.frameworks.values() if framework.score_step]


def _percentages(config: SchedulerConfig) -> dict[str, int]:
    """Return each profile's percentageOfNodesToScore."""
    return {each.scheduler_name: config.percentage if each.percentage is None else each.percentage for each in config.profiles}


def samples_nodes(config: SchedulerConfig) -> bool:
    """Return whether some profile scores only a part of the nodes."""
    return any(percentage != ALL for percentage in _percentages(config).values())
