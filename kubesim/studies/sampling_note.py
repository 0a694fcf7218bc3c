"""The sentence in which ``run``, ``replay`` and ``compare`` say whether the scheduler has scored all nodes.

Above 100 nodes, kube-scheduler stops its search once it has a sample of feasible nodes. kubesim does so only with a scheduler
configuration, so even an empty one can change the placements.
"""

from typing import TYPE_CHECKING

from kubesim.cluster.config import ClusterConfig
from kubesim.scheduler import SchedulerConfig

if TYPE_CHECKING:
    from kubesim.results import Results

UNSAMPLED_NODES_MAX = 100
ALL_NODES = 100  # the percentageOfNodesToScore that turns sampling off
ADAPTIVE = 0  # upstream's default, with which the sample's share shrinks as the cluster grows
_SETTING = "percentageOfNodesToScore"


def sampling_note(cluster_config: ClusterConfig, node_count: int) -> str:
    """Return the sentence for a run with at most ``node_count`` nodes at once, or "" if no configuration would sample so few."""
    is_external = getattr(cluster_config, "external_scheduler", None) is not None  # only a replay has this option
    if is_external or node_count <= UNSAMPLED_NODES_MAX:
        return ""
    config = cluster_config.scheduler or SchedulerConfig()
    by_profile = {each.scheduler_name: config.percentage if each.percentage is None else each.percentage for each in config.profiles}
    percentages = set(by_profile.values())
    if len(percentages) == 1:
        scored = f"The scheduler scored {_scored_nodes(*percentages)}"
    else:
        scored = "; ".join(f"the profile {name} scored {_scored_nodes(percentage)}" for name, percentage in by_profile.items())
        scored = scored[0].upper() + scored[1:]
    if percentages == {ADAPTIVE}:
        return f"{scored}; to score all, set {_SETTING}: {ALL_NODES}."
    return f"{scored}; for kube-scheduler's default sample, give a scheduler configuration with {_SETTING}: {ADAPTIVE}."


def _scored_nodes(percentage: int) -> str:
    if percentage == ALL_NODES:
        return "all feasible nodes"
    if percentage == ADAPTIVE:
        return "kube-scheduler's default sample of the nodes"
    return f"a sample of {percentage} % of the nodes, and at least {UNSAMPLED_NODES_MAX}"


def peak_node_count(results: "Results") -> int:
    """Return the most nodes that a run had at once."""
    return int(results.series.array("nodes").max(initial=0))
