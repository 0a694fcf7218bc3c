"""The sentence in which ``run``, ``replay`` and ``compare`` say whether the scheduler has scored all nodes.

Above 100 nodes, kube-scheduler stops filtering once it has found enough feasible nodes, and scores only that *sample*. kubesim does so
only if it is given a scheduler configuration. Even an empty configuration can thus change the placements, which the answer must explain.
"""

from typing import TYPE_CHECKING

from kubesim.cluster.config import ClusterConfig
from kubesim.scheduler import SchedulerConfig

if TYPE_CHECKING:
    from kubesim.results import Results

SAMPLE_SIZE_MIN = 100  # nodes; a cluster of this size or less is never sampled
_SETTING = "percentageOfNodesToScore"
# Two of its values:
ALL_NODES = 100  # turns sampling off
ADAPTIVE = 0  # upstream's default, with which the sampled percentage shrinks as the cluster grows


def sampling_note(cluster_config: ClusterConfig, node_count: int) -> str:
    """Return the sentence for a run whose peak was ``node_count`` nodes. It is "" for a small cluster, or an external scheduler."""
    is_external = getattr(cluster_config, "external_scheduler", None) is not None  # only a replay has this option
    if is_external or node_count <= SAMPLE_SIZE_MIN:
        return ""
    config = cluster_config.scheduler or SchedulerConfig()
    # A profile's own percentage overrides that of the configuration.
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
    return f"a sample of {percentage} % of the nodes, and at least {SAMPLE_SIZE_MIN}"


def peak_node_count(results: "Results") -> int:
    """Return the most nodes that a run had at once."""
    return int(results.series.array("nodes").max(initial=0))
