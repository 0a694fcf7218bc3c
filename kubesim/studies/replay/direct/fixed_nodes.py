"""``FixedNodes``: a scheduling engine whose nodes never change, so that one replay after another can use it.

A *direct* replay runs a trace of jobs on the engine alone, without an apiserver. Building the engine takes longer than a short replay,
so it is reused:

    nodes = FixedNodes.build(config, trace)
    ...                                        # replay on nodes.engine
    nodes.vacate(trace)                        # remove the Pods, and keep the nodes
    if nodes.suits(next_config, next_trace):
        nodes.use_profiles(next_config)        # rebuild the plugins if they differ
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, NamedTuple, Self

from kubesim._base.long_call import long_creation
from kubesim.api.meta import name_of
from kubesim.cluster.config import ClusterConfig
from kubesim.kernel.rng import Stream
from kubesim.observe.recorder import NodeState
from kubesim.results.node_history import NodeVersions
from kubesim.scheduler import EngineReuse, GangScheduling, GangTopology, NodeTable, PodInfo, SchedulerConfig, SchedulingEngine
from kubesim.scheduler.state import Bools, Ints
from kubesim.workload.traces.trace import Trace

if TYPE_CHECKING:
    from kubesim._core.array_loop.loop import Plan

TIES = "kube-scheduler/ties"  # the name of the random stream that breaks ties between nodes
TEMPLATES_MAX = 256  # an engine that has parsed more Pod templates is not used again, which bounds its caches
ParsedTemplates = dict[str, PodInfo]  # by the template's repr


class CapacityReading(NamedTuple):
    """What a batch queue has read of the nodes. ``NodeCapacity`` in ../batch/capacity.py explains the arrays."""

    key: tuple[list[str], list[str]]  # the requested resources, and the texts of the distinct Pod specs
    size_NC: Ints
    allowed_MN: Bools
    is_open_N: Bools
    partition_M: Ints


class FixedNodes:
    """An engine with the nodes of ``config``, and the caches that stay valid with it.

    Attributes:
        engine: The scheduler, with its table of nodes.
        versions: The history of the nodes, for the results. Each has one state: ready from time 0.
        templates: The Pod templates that the engine has parsed.
        plans: A cache for the array loop, which is the compiled fast path of a replay. An entry has that loop's settings for one kind
            of trace under the present profiles, or else the reason why the loop does not support it.
        capacity: What the last batch queue in the array loop has read of the nodes under the present profiles, or None.
    """

    def __init__(self, engine: SchedulingEngine, config: ClusterConfig, trace: Trace) -> None:
        self.engine = engine
        self._reuse = EngineReuse(engine)
        nodes = sorted(config.nodes, key=name_of)
        self.versions = NodeVersions({name_of(node): [NodeState(0, node, ready=True)] for node in nodes})
        self.templates: ParsedTemplates = {}
        self.plans: dict[object, Plan | str] = {}
        self.capacity: CapacityReading | None = None
        self._scheduler_config = config.scheduler  # the source of the engine's profiles; None once it has dropped them
        self._nodes = config.nodes
        self._has_score = config.score is not None
        self._resources = trace.resources  # the names of the requested resources, which are columns of the node table

    @classmethod
    @long_creation  # tunes Python's garbage collector for the call
    def build(cls, config: ClusterConfig, trace: Trace) -> Self:
        """Return a new engine with the nodes. The configuration must have no plugin of a user."""
        settings = _with_built_in_plugins(config)
        plugins = [plugin for plugin in config.scheduler_plugins if plugin is not GangTopology]
        engine = SchedulingEngine(settings, stream=Stream(0, TIES), scheduler_plugins=plugins, score=config.score, copies_input=False)
        for node in config.nodes:
            engine.add_node(node)
        return cls(engine, config, trace)

    def suits(self, config: ClusterConfig, trace: Trace) -> bool:
        """Return whether this engine can serve a run: it has the same nodes and resources, and has or can take the run's profiles."""
        assert config.scheduler is not None
        if config.nodes is not self._nodes or trace.resources != self._resources or len(self.templates) > TEMPLATES_MAX:
            return False
        if self._has_score != (config.score is not None):
            return False
        return config.scheduler is self._scheduler_config or self._reuse.can_take_profiles(config.scheduler)

    def use_profiles(self, config: ClusterConfig) -> None:
        """Give the engine the profiles of a configuration that it ``suits``, and its score function."""
        if config.score is not None:
            self.engine.profile_set.replace_score(config.score)
        if self._scheduler_config is not config.scheduler:
            self._reuse.set_profiles(_with_built_in_plugins(config))
            self._scheduler_config = config.scheduler
            self.plans = {}
            self.capacity = None

    def forget_samples(self) -> None:
        """Drop what the engine has cached about sample Pods, which were parsed to prepare a run, but never placed."""
        self._reuse.restart(keeps_profiles=True)

    def vacate(self, trace: Trace) -> Callable[[], NodeTable]:
        """Remove all that the run of ``trace`` has left in the engine.

        The user may still ask for that run's final state, so this returns a function that rebuilds its node table, with the Pods.
        """
        placements = self._reuse.remove_all_pods()
        self.engine.node_table().reserved_gpus = None
        # Preemption may leave particular Pods in the plugins' caches. The profiles, which hold the plugins, must then be rebuilt.
        may_have_preempted = len({template.spec.get("priority", 0) for template in trace.templates}) > 1
        has_profiles = self._reuse.restart(keeps_profiles=not may_have_preempted)
        if not has_profiles:
            self._scheduler_config = None
        return partial(_table_with, self.engine.node_table(), placements)


def without_gang_plugin(config: ClusterConfig) -> SchedulerConfig:
    """Return the scheduler's settings without the plugin GangScheduling.

    That plugin holds Pods back until their PodGroup is complete. A direct replay creates all Pods of a gang together, and has no
    PodGroups.
    """
    assert config.scheduler is not None
    return _without_plugin(config.scheduler, GangScheduling.name)


def _with_built_in_plugins(config: ClusterConfig) -> SchedulerConfig:
    """An engine that serves several runs has only built-in plugins. The array loop has its own code for GangTopology."""
    return _without_plugin(without_gang_plugin(config), GangTopology.name)


def _without_plugin(settings: SchedulerConfig, name: str) -> SchedulerConfig:
    if not settings.enables(name):
        return settings
    profiles = []
    for profile in settings.profiles:
        plugins = tuple(plugin for plugin in profile.plugins if plugin.name != name)
        profiles.append(replace(profile, plugins=plugins))
    return replace(settings, profiles=tuple(profiles))


def _table_with(nodes: NodeTable, pods: list[PodInfo]) -> NodeTable:
    table = NodeTable()
    table.copy_nodes(nodes)
    for info in pods:
        table.add_pod(info, info.node_name)
    return table
