"""Cluster Autoscaler's expanders, which choose the node group to scale up when several could take the pending Pods.

The expanders run as a chain. Each keeps the options with the lowest score, and a remaining tie is broken at random. Upstream: expander/.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from operator import itemgetter
from typing import NamedTuple

from kubesim.api.gpus import GPU
from kubesim.autoscaler.ca.groups import Group
from kubesim.autoscaler.cloud import capacity_of
from kubesim.autoscaler.records import Pod
from kubesim.kernel.rng import Stream
from kubesim.report.units import format_count
from kubesim.snapshot.model import list_briefly

CPU_PRICE, GIB_PRICE, GPU_PRICE = 0.033174, 0.004446, 0.7  # hourly prices with which the price expander values a Pod's requests
# Pairs of (largest cluster size, preferred CPUs per node). Larger clusters prefer 32 CPUs.
PREFERRED_CPUS = ((2, 1), (6, 2), (20, 4), (60, 8), (200, 16))
GPU_UNFITNESS = 1000  # the price expander's penalty factor for nodes with GPUs


class Option(NamedTuple):
    """A possible scale-up: ``node_count`` new nodes of ``group`` for ``pods``. The nodes may be balanced across ``similar`` groups.

    ``group.offering`` is the type of machine that the group launches, with its price and its Node template.
    """

    group: Group
    node_count: int
    pods: list[Pod]
    similar: Sequence[Group] = ()

    def requested(self, resource: str) -> int:
        """Return the sum of the Pods' requests for a resource."""
        # ``facts`` is the parsed spec. ``real`` has the requests as written, without the defaults that the scheduler's scoring adds.
        return sum(pod.facts.requests.real.get(resource, 0) for pod in self.pods)


def choose(
    options: list[Option], expanders: Sequence[str], node_count: int, priorities: Mapping[int, list[str]], stream: Stream
) -> tuple[Option, list[str]]:
    """Return the winning option, and phrases that explain how the other options were eliminated.

    Args:
        options: The possible scale-ups.
        expanders: The names of the expanders, in the order in which they run.
        node_count: The number of nodes in the cluster now, unlike ``Option.node_count``, which counts new nodes.
        priorities: For the priority expander, the regular expressions for the names of the node groups that have each priority.
        stream: The source of random numbers for breaking a tie.
    """
    scores: dict[str, Callable[[Option], float]] = {
        "least-waste": _waste,
        "least-nodes": lambda option: option.node_count,
        "most-pods": lambda option: -len(option.pods),
        "price": lambda option: _price(option, node_count),
        "priority": lambda option: -_priority(option, priorities),
        "random": lambda option: 0,
    }
    explanations = []
    for name in expanders:
        scored = sorted(((scores[name](option), option) for option in options), key=itemgetter(0))
        best_score, _ = scored[0]
        options = [option for score, option in scored if score == best_score]
        losers = [f"{option.group.name} ({_format_score(name, score)})" for score, option in scored[len(options) :]]
        if losers:
            explanations.append(f"{name} prefers it ({_format_score(name, best_score)}) to {list_briefly(losers)}")
    best = stream.choice(options)
    tied = [option.group.name for option in options if option is not best]
    if tied:
        explanations.append(f"it was drawn from a tie with {list_briefly(tied)}")
    return best, explanations


def _format_score(expander: str, score: float) -> str:
    if expander == "priority":
        return "no priority" if score == math.inf else f"priority {-score}"
    if expander in ("least-nodes", "most-pods"):
        return format_count(abs(int(score)), "node" if expander == "least-nodes" else "Pod")
    return f"{'waste' if expander == 'least-waste' else 'score'} {score:.3g}"


def _waste(option: Option) -> float:
    """Return the unused fraction of the new nodes' CPU plus the unused fraction of their memory."""
    capacity = capacity_of(option.group.offering.template.node)
    return sum(1 - option.requested(name) / (capacity[name] * option.node_count) for name in ("cpu", "memory") if capacity.get(name))


def _price(option: Option, cluster_size: int) -> float:
    """Return the score of the price expander: unfitness * (price of the nodes + s) / (price of the Pods + s).

    s is the price of a small Pod. The unfitness grows with the distance between the node's size and the preferred size. As
    upstream, this penalty fades as more nodes are added at once: about a quarter of it is left at 16 nodes.
    """
    capacity = capacity_of(option.group.offering.template.node)
    preferred = 1000 * next((cpus for size_max, cpus in PREFERRED_CPUS if cluster_size <= size_max), 32)
    # ``preferred`` and the capacity are in millicores. The ratio is the larger one divided by the smaller one.
    ratio = max(preferred, capacity["cpu"]) / max(min(preferred, capacity["cpu"]), 1)
    unfitness = GPU_UNFITNESS if capacity.get(GPU) else 1 + (ratio - 1) * (1 - math.tanh((option.node_count - 1) / 15))
    small_pod_price = 0.5 * CPU_PRICE + 500 / 1024 * GIB_PRICE
    pods_price = (
        option.requested("cpu") / 1000 * CPU_PRICE + option.requested("memory") / 2**30 * GIB_PRICE + option.requested(GPU) * GPU_PRICE
    )
    return unfitness * (option.node_count * option.group.offering.price + small_pod_price) / (pods_price + small_pod_price)


def _priority(option: Option, priorities: Mapping[int, list[str]]) -> float:
    """Return the highest priority with a pattern that matches the node group's name, or minus infinity if none matches."""
    import re2  # type: ignore[import-untyped]

    matching = (priority for priority, patterns in priorities.items() if any(re2.search(each, option.group.name) for each in patterns))
    return max(matching, default=-math.inf)
