"""The scale-up decision: which Pods need a node, and what each group could do for them. Nothing is changed.

Upstream: core/podlistprocessor, core/scaleup/orchestrator.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

import numpy as np

from kubesim.autoscaler.ca.expanders import Option
from kubesim.autoscaler.ca.groups import Group, are_similar
from kubesim.autoscaler.cloud import capacity_of
from kubesim.autoscaler.options import UNLIMITED, CaOptions
from kubesim.autoscaler.packing import fitting, pack
from kubesim.autoscaler.records import DELETING, READY, UNREADY, UPCOMING, Node, Pod
from kubesim.autoscaler.trial import Trial
from kubesim.autoscaler.view import View

AT_MAX, IN_BACKOFF, UNHEALTHY = "max node group size reached", "in backoff after failed scale-up", "not ready for scale-up"


def unhelped_pods(trial: Trial) -> list[Pod]:
    """Place the unschedulable Pods, and those of nodes being drained, on existing and upcoming nodes. Return those left over."""
    view = trial.view
    pods = list(view.pending.values())
    for row in view.rows(DELETING):
        pods += view.at[row].movable.values()
        trial.lift(view.at[row].movable.values(), row)
    if not pods:
        return []
    pods.sort(key=lambda pod: (-pod.facts.priority, pod.order))
    return trial.place_all(pods, view.search(READY, UPCOMING, wraps=True))


def is_healthy(options: CaOptions, unready_count: int, node_count: int) -> bool:
    """Whether few enough nodes of a group or a cluster are unready."""
    return unready_count <= options.ok_total_unready_count or 100 * unready_count <= options.max_total_unready_percentage * node_count


def resource_limits(options: CaOptions) -> dict[str, tuple[int, int]]:
    """The least and the most capacity of the cluster, for the resources that have limits."""
    limits = {"cpu": (options.cores_total, 1000), "memory": (options.memory_total, 2**30)}
    return {name: (low * unit, high * unit) for name, ((low, high), unit) in limits.items() if (low, high) != (0, UNLIMITED)}


def total_capacity(nodes: Iterable[Node], resource: str) -> int:
    """The sum of these nodes' capacities."""
    return sum(capacity_of(node.obj).get(resource, 0) for node in nodes)


class ScaleUp:
    """The limits and options at one moment. ``sizes`` are the nodes of each pool."""

    def __init__(self, view: View, groups: Sequence[Group], options: CaOptions, sizes: Mapping[str, int], now_ns: int) -> None:
        self._view, self._groups, self._options, self._sizes, self._now_ns = view, groups, options, sizes, now_ns
        self._left = {name: high - total_capacity(view.nodes.values(), name) for name, (_, high) in resource_limits(options).items()}
        self._nodes_left = options.max_nodes_total - len(view.nodes) if options.max_nodes_total else UNLIMITED

    def obstacle(self, group: Group) -> str:
        """Why a group cannot grow, in upstream's words; "" if it can."""
        columns, capacity = self._view.columns, capacity_of(group.offering.template.node)
        if self._pool_room([group]) <= 0:
            return AT_MAX
        if self._now_ns < group.backoff_until_ns:
            return IN_BACKOFF
        phases = columns.phase_N[columns.group_N == group.index]
        if not is_healthy(self._options, int(np.count_nonzero(phases == UNREADY)), len(phases)):
            return UNHEALTHY
        if exceeded := [name for name, left in self._left.items() if capacity.get(name, 0) > left]:
            return f"max cluster {', '.join(exceeded)} limit reached"
        return "max total nodes in cluster reached" if self._nodes_left <= 0 else ""

    def _pool_room(self, groups: Iterable[Group]) -> int:
        return sum({each.offering.pool.name: each.offering.pool.max - self._sizes[each.offering.pool.name] for each in groups}.values())

    def options(self, trial: Trial, pods: Sequence[Pod]) -> list[Option]:
        """The estimate of each group that can grow and can take any of the Pods."""
        fits = {group: fitting(trial, pods, group.offering.template) for group in self._groups if not self.obstacle(group)}
        options = []
        for group, own in fits.items():
            similar = self._similar(group, fits) if own and self._options.balance_similar_node_groups else []
            count_max = min(self._pool_room([group, *similar]), self._nodes_left, self._options.max_nodes_per_scaleup or UNLIMITED)
            if own and (packing := pack(trial, own, group.offering.template, count_max)).pods:
                options.append(Option(group, *packing, similar))
        return options

    def _similar(self, group: Group, fits: Mapping[Group, list[Pod]]) -> list[Group]:
        others = (other for other in fits if other is not group and set(fits[group]) <= set(fits[other]))
        return [other for other in others if are_similar(self._view, group, other, self._options)]

    def deal(self, option: Option) -> Counter[Group]:
        """The new nodes by group: cut to the limits, and given one by one to the smallest of the similar groups."""
        group_N, groups = self._view.columns.group_N, [option.group, *option.similar]
        sizes = {group: np.count_nonzero(group_N == group.index) for group in groups}
        added: Counter[Group] = Counter()
        by_pool: Counter[str] = Counter()
        left = dict(self._left)
        for _ in range(min(option.node_count, self._nodes_left)):
            with_room = (each for each in groups if by_pool[each.offering.pool.name] < self._pool_room([each]))
            group = min(with_room, key=lambda each: sizes[each] + added[each], default=None)
            if group is None:
                break
            left = {name: amount - capacity_of(group.offering.template.node).get(name, 0) for name, amount in left.items()}
            if any(amount < 0 for amount in left.values()):
                break
            added[group] += 1
            by_pool[group.offering.pool.name] += 1
        return added

    def reasons(self, trial: Trial, pods: Sequence[Pod]) -> list[dict[str, list[str]]]:
        """For each Pod, what speaks against each group, by the group's name."""
        found: list[dict[str, list[str]]] = [{} for _ in pods]
        for group in self._groups:
            mark, obstacle = trial.mark(), self.obstacle(group)
            row = trial.add_node(group.offering.template)
            for reasons, pod in zip(found, pods):
                reasons[group.name] = list(trial.rejections(pod, [row])) or [obstacle] * bool(obstacle)
            trial.undo(mark)
        return found
