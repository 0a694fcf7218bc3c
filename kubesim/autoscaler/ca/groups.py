"""Node groups: a pool has one in each of its zones, and its ``min`` and ``max`` apply to all of them together.

Upstream: processors/nodegroupset, utils/backoff.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from kubesim.api.meta import labels_of
from kubesim.api.node_labels import HOSTNAME, INSTANCE_TYPE, is_place
from kubesim.api.resources import node_amounts
from kubesim.autoscaler.cloud import Cloud, Offering, capacity_of
from kubesim.autoscaler.options import CaOptions
from kubesim.autoscaler.records import LONG_AGO_NS
from kubesim.autoscaler.view import View
from kubesim.workload.node_pool import POOL_LABELS

MEMORY_TOLERANCE, TOLERANCE = 0.015, 0.05
GROUP_LABELS = frozenset((HOSTNAME, *POOL_LABELS, "alpha.eksctl.io/nodegroup-name", "agentpool")) - {INSTANCE_TYPE}


@dataclass(eq=False)
class Group:
    """Identical nodes. After a failed scale-up it is in back-off."""

    index: int
    name: str
    offering: Offering
    backoff_until_ns: int = LONG_AGO_NS
    _backoff_ns: int = 0
    _failed_ns: int = LONG_AGO_NS

    def back_off(self, options: CaOptions, now_ns: int) -> None:
        """Begin a back-off: twice as long as the last one, unless that is long ago."""
        if now_ns < self.backoff_until_ns:
            return
        is_recent = now_ns - self._failed_ns <= options.node_group_backoff_reset_timeout_ns
        doubled_ns = min(2 * self._backoff_ns, options.max_node_group_backoff_duration_ns)
        self._backoff_ns = doubled_ns if is_recent else options.initial_node_group_backoff_duration_ns
        self._failed_ns, self.backoff_until_ns = now_ns, now_ns + self._backoff_ns


def make_groups(cloud: Cloud) -> list[Group]:
    """One group for each pool and zone, of the pool's own capacity type."""
    offerings = [each for each in cloud.offerings if each.capacity_type == each.pool.capacity_type]
    pools = [each.pool.name for each in offerings]
    names = [each.pool.name if pools.count(each.pool.name) == 1 else f"{each.pool.name}-{each.zone}" for each in offerings]
    return [Group(index, name, offering) for index, (name, offering) in enumerate(zip(names, offerings))]


def are_similar(view: View, one: Group, other: Group, options: CaOptions) -> bool:
    """Whether two groups have the same capacity, nearly the same room, and the same labels apart from place and group.

    With ``balancing-label``, only those labels count.
    """
    nodes = [group.offering.template.node for group in (one, other)]
    if options.balancing_label:
        return all(
            key in labels_of(nodes[0]) and labels_of(nodes[0])[key] == labels_of(nodes[1]).get(key) for key in options.balancing_label
        )
    ignored = GROUP_LABELS.union(options.balancing_ignore_label)
    labels = [{key: value for key, value in labels_of(node).items() if key not in ignored and not is_place(key)} for node in nodes]
    return (
        labels[0] == labels[1]
        and _are_close([capacity_of(node) for node in nodes], 0, MEMORY_TOLERANCE)
        and _are_close([node_amounts(node["status"]["allocatable"]) for node in nodes], TOLERANCE, TOLERANCE)
        and _are_close([view.daemons.free_on(group.offering.template) for group in (one, other)], TOLERANCE, TOLERANCE)
    )


def _are_close(pair: Sequence[Mapping[str, int]], tolerance: float, memory_tolerance: float) -> bool:
    one, other = pair
    return one.keys() == other.keys() and all(
        abs(one[name] - other[name]) <= max(one[name], other[name]) * (memory_tolerance if name == "memory" else tolerance) for name in one
    )
