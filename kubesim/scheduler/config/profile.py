"""The scheduler's settings, and its profiles: the enabled plugins with their order, weights and arguments.

The default profile is upstream's at v1.36.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from kubesim.api.release import DEFAULT_RELEASE, Release
from kubesim.kernel.time import MINUTE, SECOND
from kubesim.scheduler.state import DEFAULT_SCHEDULER_NAME

FIRST, SEEDED = "first", "seeded"  # the values of ``SchedulerConfig.tie_break``
SCREENED, UPSTREAM = "screened", "upstream"  # the values of ``SchedulerConfig.backlog``
# Compiled code adds two such spans to the clock. That fits in 64 bits, even after a replay of 100 years that began in 2099.
SPAN_NS_MAX = 30 * 365 * 24 * 60 * MINUTE
SPAN_FIELDS = ("cycle_ns", "backoff_initial_ns", "backoff_max_ns", "unschedulable_max_ns", "unschedulable_flush_ns")
BATCH_MAX = 2**31 - 1


@dataclass(frozen=True, slots=True)
class PluginConfig:
    """An enabled plugin, with the weight of its score (0 means 1) and its arguments."""

    name: str
    weight: int = 1
    arguments: Mapping[str, Any] = field(default_factory=dict)


DEFAULT_PLUGINS = (
    PluginConfig("SchedulingGates"),
    PluginConfig("PrioritySort"),
    PluginConfig("NodeUnschedulable"),
    PluginConfig("NodeName"),
    PluginConfig("TaintToleration", weight=3),
    PluginConfig("NodeAffinity", weight=2),
    PluginConfig("NodePorts"),
    PluginConfig("NodeResourcesFit", weight=1),
    PluginConfig("VolumeRestrictions"),
    PluginConfig("NodeVolumeLimits"),
    PluginConfig("VolumeBinding"),
    PluginConfig("VolumeZone"),
    PluginConfig("PodTopologySpread", weight=2),
    PluginConfig("InterPodAffinity", weight=2),
    PluginConfig("DynamicResources", weight=2),
    PluginConfig("DefaultPreemption"),
    PluginConfig("NodeResourcesBalancedAllocation", weight=1),
    PluginConfig("ImageLocality", weight=1),
    PluginConfig("DefaultBinder"),
)


@dataclass(frozen=True)
class Profile:
    """The plugins that schedule the Pods with one ``spec.schedulerName``.

    Attributes:
        scheduler_name: The ``spec.schedulerName`` of the Pods that use this profile.
        plugins: The enabled plugins, in order.
        points: Maps an extension point, such as "filter", to its plugins' names, where they differ from ``plugins``.
        percentage: This profile's ``percentageOfNodesToScore``; None means ``SchedulerConfig.percentage``.
        unused_arguments_of: The plugins for which the configuration has arguments, although it does not enable them in this profile.
        unused_arguments: Those arguments, by plugin. A plugin of ``scheduler_plugins`` that joins the profile gets them.
        evaluates_resizes: Whether upstream's plugin DeferredPodScheduling is enabled, so that a deferred resize may preempt.
    """

    scheduler_name: str = DEFAULT_SCHEDULER_NAME
    plugins: tuple[PluginConfig, ...] = DEFAULT_PLUGINS
    points: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    percentage: int | None = None
    unused_arguments_of: tuple[str, ...] = field(default=(), repr=False, compare=False)
    unused_arguments: Mapping[str, Mapping[str, Any]] = field(default_factory=dict, repr=False, compare=False)
    evaluates_resizes: bool = field(default=True, repr=False)


@dataclass(frozen=True, slots=True)
class SchedulerConfig:
    """The settings of a scheduler. An invalid value raises ValueError.

    A time above 30 years, such as ``sys.maxsize``, counts as 30 years. A negative back-off or retry time counts as 0.

    Attributes:
        profiles: One per scheduler name.
        extenders: ``kubesim.scheduler.framework.extender.Extender`` entries.
        tie_break: Which of equally good nodes wins: ``"seeded"`` for a random one, or ``"first"``.
        tries_all_nodes: Preemption considers all candidate nodes, instead of upstream's 10 % (at least 100).
        percentage: ``percentageOfNodesToScore``: 100 scores all nodes, 0 uses upstream's adaptive formula.
        cycle_ns: The virtual time that one scheduling cycle takes.
        batch_max: The most Pods scheduled in one simulation event when ``cycle_ns`` is 0.
        backoff_initial_ns: A Pod's back-off after its first failed attempt.
        backoff_max_ns: The longest back-off.
        unschedulable_max_ns: An unschedulable Pod is retried after this time even without an event.
        unschedulable_flush_ns: The interval of the check for such Pods. With 0, each is retried on time, but at most once a second.
        backlog: ``"screened"`` skips the retries of unschedulable Pods that are certain to fail; ``"upstream"`` makes them all.
        release: The version of Kubernetes and its gates, from the options ``kubernetes_version`` and ``feature_gates``.
    """

    profiles: tuple[Profile, ...] = (Profile(),)
    extenders: tuple[Any, ...] = ()
    tie_break: str = SEEDED
    tries_all_nodes: bool = False
    percentage: int = 100
    cycle_ns: int = 0
    batch_max: int = 256
    backoff_initial_ns: int = SECOND
    backoff_max_ns: int = 10 * SECOND
    unschedulable_max_ns: int = 5 * MINUTE
    unschedulable_flush_ns: int = 30 * SECOND
    backlog: str = SCREENED
    release: Release = DEFAULT_RELEASE

    def __post_init__(self) -> None:
        names = [profile.scheduler_name for profile in self.profiles]
        if not names or len(set(names)) != len(names):
            raise ValueError(f"profiles: one per scheduler name, at least one, got {names}")
        if self.tie_break not in (FIRST, SEEDED):
            raise ValueError(f"tie_break: must be {FIRST!r} or {SEEDED!r}, got {self.tie_break!r}")
        if self.backlog not in (SCREENED, UPSTREAM):
            raise ValueError(f"backlog: must be {SCREENED!r} or {UPSTREAM!r}, got {self.backlog!r}")
        if not 0 <= self.percentage <= 100:
            raise ValueError(f"percentage: must be from 0 to 100, got {self.percentage}")
        if self.cycle_ns < 0 or self.batch_max < 1:
            raise ValueError(f"cycle_ns must not be negative and batch_max at least 1, got {self.cycle_ns} and {self.batch_max}")
        self._clamp_numbers()

    def _clamp_numbers(self) -> None:
        """Bring the numbers into the ranges that the compiled loops rely on."""
        for name in SPAN_FIELDS:
            if not 0 <= getattr(self, name) <= SPAN_NS_MAX:
                object.__setattr__(self, name, 0 if getattr(self, name) < 0 else SPAN_NS_MAX)
        if not self.unschedulable_flush_ns:
            object.__setattr__(self, "unschedulable_flush_ns", 1 if self.unschedulable_max_ns >= SECOND else SECOND)
        if self.batch_max > BATCH_MAX:
            object.__setattr__(self, "batch_max", BATCH_MAX)

    def enables(self, plugin: str) -> bool:
        """Whether any profile has this plugin."""
        return plugin in [config.name for profile in self.profiles for config in profile.plugins]
