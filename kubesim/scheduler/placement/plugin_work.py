"""``PluginWork`` shows why a custom plugin is slow: for how many nodes it is called, and which Pods can share its cached results.

A plugin's *signature* of a Pod consists of the Pod's fields that it reads. An *attempt* is one try to schedule one Pod.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from kubesim.scheduler.framework.contract import Plugin
from kubesim.scheduler.framework.rules import RankFunction
from kubesim.scheduler.framework.scalar_plugin import ScalarPlugin
from kubesim.scheduler.framework.score_function import ScoreFunction

WHOLE_POD = "*"


@dataclass(frozen=True)
class PluginWork:
    """The work that a custom plugin has done, or the function of the option ``score``, or a queue's ``rank``.

    Pods with equal signatures share its cached results. A plugin that reads a Pod's name, for example, runs on all nodes for each Pod.

    Attributes:
        filtered_nodes: The mean number of nodes on which its filter ran, per scheduling attempt of the profiles that have the plugin.
            That includes the calls that explain a rejection, and those that check cached results. It also includes the nodes
            for which a formula has replaced the call.
        scored_nodes: The same for its score.
        signature_fields: The fields of the Pod that its signature consists of, such as ``"metadata.labels.team"``. ``"*"`` is the
            whole Pod. None if the plugin defines ``signature`` itself, or shares no results.
        shares_results: False if its results are never shared: it has ``pre_filter`` or ``pre_score`` but no ``signature``, or a check
            has found a cached result out of date.
        formula_choices: For a ``score`` or a ``rank``, the number of calls that its recorded formula has replaced. For a ``ScalarPlugin``,
            how often a formula has filtered or scored many nodes at once.
        no_formula_reason: For those three, why some or all calls were not replaced, such as ``"float() at rules.py:12"``.
    """

    filtered_nodes: float
    scored_nodes: float
    signature_fields: tuple[str, ...] | None
    shares_results: bool = True
    formula_choices: int = 0
    no_formula_reason: str = ""

    def __str__(self) -> str:
        parts = [f"filters {self.filtered_nodes:,.1f} and scores {self.scored_nodes:,.1f} nodes per attempt", self._signature_text()]
        if (self.formula_choices or self.no_formula_reason) and not (self.scored_nodes or self.filtered_nodes):  # a rank
            parts = []
        if self.formula_choices:
            parts.append(f"its formula made {self.formula_choices:,} choices")
        if self.no_formula_reason:
            parts.append(f"{'others had ' if self.formula_choices else ''}no formula: {self.no_formula_reason}")
        return "; ".join(parts)

    def _signature_text(self) -> str:
        if not self.shares_results:
            return "no Pods share its results"
        if self.signature_fields is None:
            return "it defines its signature"
        if WHOLE_POD in self.signature_fields:
            return "its signature is the whole Pod"
        return f"its signature has {', '.join(self.signature_fields) or 'no field'}"


def work_of_score(scores: Sequence[ScoreFunction], scored_count: int, attempt_count: int) -> PluginWork:
    """Return the work of a score function, from its state in each profile, and the nodes of all its calls."""
    is_shared = all((score.is_per_node or score.pacing.formula_count) and not score.compares_nodes for score in scores)
    return PluginWork(
        filtered_nodes=0.0,
        scored_nodes=scored_count / max(attempt_count, 1),
        signature_fields=("requests",) if is_shared else None,
        shares_results=is_shared,
        formula_choices=sum(score.pacing.formula_count for score in scores),
        no_formula_reason=next((score.no_formula_reason for score in scores if score.no_formula_reason), ""),
    )


def work_of_rank(rank: RankFunction) -> PluginWork:
    """Return the work of a queue's rank function."""
    return PluginWork(0.0, 0.0, None, False, formula_choices=rank.pacing.formula_count, no_formula_reason=rank.no_formula_reason)


def work_by_plugin(profiles: Iterable[tuple[Sequence[Plugin], int]]) -> dict[str, PluginWork]:
    """Return the work of each custom plugin that filters or scores, by its name.

    ``profiles`` has a pair for each scheduler profile: its users' plugins, and its number of attempts.
    """
    instances_by_name: defaultdict[str, list[Plugin]] = defaultdict(list)  # each profile has its own instance of a plugin
    attempt_counts: Counter[str] = Counter()
    for plugins, attempt_count in profiles:
        for plugin in plugins:
            if {"filter", "score"}.intersection(plugin.extends):
                instances_by_name[plugin.name].append(plugin)
                attempt_counts[plugin.name] += attempt_count
    return {name: _work_of(instances, max(attempt_counts[name], 1)) for name, instances in instances_by_name.items()}


def _work_of(instances: Sequence[Plugin], attempt_count: int) -> PluginWork:
    filtered_counts, scored_counts, paths_by_instance = zip(*map(_counts_and_paths, instances))
    fields = tuple(sorted({path or WHOLE_POD for paths in paths_by_instance for path in paths}))
    shares_results = all(plugin.checks.audit.shares_results for plugin in instances)
    inherits_signature = type(instances[0]).signature in (Plugin.signature, ScalarPlugin.signature)
    rules = [rule for plugin in instances if isinstance(plugin, ScalarPlugin) for rule in plugin._kubesim_rules()]
    reasons = filter(None, (rule.no_formula_reason for rule in rules))
    has_known_signature = shares_results and inherits_signature
    return PluginWork(
        filtered_nodes=sum(filtered_counts) / attempt_count,
        scored_nodes=sum(scored_counts) / attempt_count,
        signature_fields=fields if has_known_signature else None,
        shares_results=shares_results,
        formula_choices=sum(rule.formula_count for rule in rules),
        no_formula_reason=next(reasons, ""),
    )


def _counts_and_paths(plugin: Plugin) -> tuple[int, int, list[str]]:
    """Return the nodes that one instance has filtered and scored, and the paths of the Pod fields that it has read ("" for all)."""
    filtered_count, scored_count, paths = plugin._kubesim_work() if isinstance(plugin, ScalarPlugin) else (0, 0, [])
    # ``checks`` has the counts of a numpy plugin, and of a ``ScalarPlugin`` that overrides ``filter`` or ``score``.
    return filtered_count or plugin.checks.filtered_count, scored_count or plugin.checks.scored_count, paths
