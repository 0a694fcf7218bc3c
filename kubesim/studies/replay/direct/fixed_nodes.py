"""``FixedNodes``: the engine of a direct replay whose nodes never change. When its run is over, it can serve another."""

from collections.abc import Callable
from functools import partial

from kubesim.cluster.config import ClusterConfig
from kubesim.results.node_history import NodeVersions
from kubesim.scheduler import NodeTable, PodInfo, SchedulingEngine
from kubesim.workload.traces.trace import Template, Trace

TEMPLATES_MAX = 256  # an engine that has parsed more is not used again, which bounds its caches
ParsedTemplates = dict[str, tuple[Template, PodInfo]]  # by the template's repr


class FixedNodes:
    """An engine with the nodes of ``config``, and what else follows from them.

    Attributes:
        scheduler: The configuration from which the engine's profiles were built; None if it has none now.
        templates: The Pod templates that the engine has parsed.
    """

    def __init__(
        self, engine: SchedulingEngine, config: ClusterConfig, trace: Trace, versions: NodeVersions, templates: ParsedTemplates
    ) -> None:
        self.engine, self.versions, self.templates = engine, versions, templates
        self.scheduler = config.scheduler
        self._nodes, self._resources = config.nodes, trace.resources

    def suits(self, config: ClusterConfig, trace: Trace) -> bool:
        """Return whether a new engine for this run would have the same node table."""
        assert config.scheduler is not None
        if config.nodes is not self._nodes or trace.resources != self._resources or len(self.templates) > TEMPLATES_MAX:
            return False
        if any(repr(template) != text for text, (template, _) in self.templates.items()):  # the caller has changed one in place
            return False
        return config.scheduler is self.scheduler or self.engine.can_take_profiles(config.scheduler)

    def vacate(self, trace: Trace) -> Callable[[], NodeTable]:
        """Remove all that the run of ``trace`` has left in the engine. Return a function that rebuilds its last node table."""
        placements = self.engine.remove_all_pods()
        # Only the compiled cycle without preemption is known to cache nothing about particular Pods.
        may_have_preempted = len({template.spec.get("priority", 0) for template in trace.templates}) > 1
        if not self.engine.restart(keeps_profiles=not may_have_preempted):
            self.scheduler = None
        return partial(_table_with, self.engine.node_table(), placements)


def _table_with(nodes: NodeTable, pods: list[PodInfo]) -> NodeTable:
    table = NodeTable()
    table.copy_nodes(nodes)
    for info in pods:
        table.add_pod(info, info.node_name)
    return table
