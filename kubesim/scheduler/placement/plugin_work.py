"""``PluginWork``: how many nodes a custom plugin computes for each attempt, and which Pods share its results."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from kubesim.scheduler.framework.contract import Plugin
from kubesim.scheduler.framework.scalar_plugin import ScalarPlugin

WHOLE_POD = "*"


@dataclass(frozen=True)
class PluginWork:
    """What a custom plugin has cost. Pods with equal signatures share its results, so the fewer signatures, the fewer nodes.

    Attributes:
        filtered_nodes: The mean number of nodes for which its filter was computed, per attempt of a profile that has the plugin. That
            includes explanations, and the checks of cached results.
        scored_nodes: The same for its score.
        signature_fields: The fields of the Pod that its signature consists of, such as ``"metadata.labels.team"``. ``"*"`` is the
            whole Pod. None if the plugin defines ``signature`` itself, or shares no results.
        shares_results: False if its results are never shared: it has ``pre_filter`` or ``pre_score`` and no signature, or a cached
            result was out of date.
    """

    filtered_nodes: float
    scored_nodes: float
    signature_fields: tuple[str, ...] | None
    shares_results: bool = True

    def __str__(self) -> str:
        return f"filters {self.filtered_nodes:,.1f} and scores {self.scored_nodes:,.1f} nodes per attempt; {self._signature_text()}"

    def _signature_text(self) -> str:
        if not self.shares_results:
            return "no Pods share its results"
        if self.signature_fields is None:
            return "it defines its signature"
        if WHOLE_POD in self.signature_fields:
            return "its signature is the whole Pod"
        return f"its signature has {', '.join(self.signature_fields) or 'no field'}"


def work_by_plugin(profiles: Iterable[tuple[Sequence[Plugin], int]]) -> dict[str, PluginWork]:
    """Return the work of the plugins that filter or score, given the custom plugins and the number of attempts of each profile."""
    instances: defaultdict[str, list[Plugin]] = defaultdict(list)
    attempt_counts: Counter[str] = Counter()
    for plugins, attempt_count in profiles:
        for plugin in plugins:
            if plugin.checks and {"filter", "score"}.intersection(plugin.extends):
                instances[plugin.name].append(plugin)
                attempt_counts[plugin.name] += attempt_count
    return {name: _work_of(plugins, max(attempt_counts[name], 1)) for name, plugins in instances.items()}


def _work_of(instances: Sequence[Plugin], attempt_count: int) -> PluginWork:
    filtered_counts, scored_counts, paths = zip(*map(_counts_and_paths, instances))
    fields = tuple(sorted({path or WHOLE_POD for each in paths for path in each}))
    shares_results = all(plugin.checks.audit.shares_results for plugin in instances)
    has_known_signature = shares_results and type(instances[0]).signature in (Plugin.signature, ScalarPlugin.signature)
    return PluginWork(
        filtered_nodes=sum(filtered_counts) / attempt_count,
        scored_nodes=sum(scored_counts) / attempt_count,
        signature_fields=fields if has_known_signature else None,
        shares_results=shares_results,
    )


def _counts_and_paths(plugin: Plugin) -> tuple[int, int, list[str]]:
    filtered_count, scored_count, paths = plugin._kubesim_work() if isinstance(plugin, ScalarPlugin) else (0, 0, [])
    # A ``ScalarPlugin`` counts its own calls, unless its author has replaced the method that makes them.
    return filtered_count or plugin.checks.filtered_count, scored_count or plugin.checks.scored_count, paths
