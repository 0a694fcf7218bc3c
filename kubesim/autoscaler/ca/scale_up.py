"""Cluster Autoscaler's scale-up decision: find the Pods that need a new node, and estimate what each node group could do for them.

Only a ``Trial`` (tentative changes to the autoscaler's copy of the cluster) is modified; ``autoscaler.py`` launches the nodes. Arrays that
end in ``_N`` have an entry per row. The ``View`` is that copy of the cluster, a ``Stream`` is a seeded random generator, and a group's
``offering`` is the kind of node that it launches.

Upstream: core/podlistprocessor, core/scaleup/orchestrator.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from operator import attrgetter, itemgetter

import numpy as np

from kubesim.autoscaler.ca.expanders import Option
from kubesim.autoscaler.ca.groups import Group
from kubesim.autoscaler.ca.similarity import difference
from kubesim.autoscaler.cloud import capacity_of
from kubesim.autoscaler.filters import replica_key
from kubesim.autoscaler.options import UNLIMITED, CaOptions
from kubesim.autoscaler.packing import equivalence_groups, fit_anywhere, groups_that_fit, pack
from kubesim.autoscaler.records import DELETING, READY, UNREADY, UPCOMING, Node, Pod
from kubesim.autoscaler.trial import Trial
from kubesim.autoscaler.view import View
from kubesim.kernel.rng import Stream
from kubesim.report.units import format_count
from kubesim.snapshot.model import list_briefly

AT_MAX, IN_BACKOFF, UNHEALTHY = "max node group size reached", "in backoff after failed scale-up", "not ready for scale-up"
TOTAL_FLAGS = {"cpu": "cores-total", "memory": "memory-total"}


def filter_out_schedulable(trial: Trial, make_stream: Callable[[], Stream]) -> tuple[list[Pod], dict[Pod, int]]:
    """Pack the unschedulable Pods, and the Pods of nodes being drained, onto existing and upcoming (still starting) nodes.

    Return the Pods that fit nowhere, and the row of each Pod that was placed.

    Upstream visits nodes, and Pods of equal priority, in the random order of a Go map, and does not remember which upcoming node it chose
    for a Pod. Each loop therefore packs from scratch, and a packing that is worse than the earlier estimate launches extra nodes.
    """
    view = trial.view
    pods = list(view.pending.values())
    for row in view.rows(DELETING):
        pods += view.at[row].movable.values()
        trial.remove_pods(view.at[row].movable.values(), row)
    if not pods:
        return [], {}
    stream = make_stream()
    rows = view.rows(READY, UPCOMING)
    phase_of = view.columns.phase_N.item  # maps a row to its node's phase, such as READY
    # Order the Pods by priority, and randomly within a priority. The first sort makes the shuffle independent of the input order.
    pods.sort(key=attrgetter("order"))
    stream.shuffle(pods)
    stream.shuffle(rows)
    pods.sort(key=lambda pod: -pod.facts.priority)
    search = trial.search(rows, wraps=True)  # first fit; each Pod's search continues where the previous one ended
    placed = {}
    refused: set[Hashable] = set()  # once a controller's Pod fits nowhere, equivalent Pods are skipped
    for pod in pods:
        owner_kind = pod.owner[0]  # "" for a Pod without a controller
        is_like_refused = refused and owner_kind and replica_key(pod) in refused
        if is_like_refused and view.filters.equivalence_key(pod) in refused:
            continue
        # A Pod that is tried only because a user's plugin may tell it from the refused one draws no number.
        if (row := trial.fit(pod, search) if is_like_refused else fit_anywhere(trial, pod, search, stream)) >= 0:
            placed[pod] = row
            pod.last_fit_row = row if phase_of(row) == READY else -1  # the row to try first in the next loop
        elif owner_kind:
            refused.add(replica_key(pod))
    return [pod for pod in pods if pod not in placed], placed


def is_healthy(options: CaOptions, unready_count: int, node_count: int) -> bool:
    """Return whether the number of unready nodes in a group or a cluster is within the configured limits."""
    return unready_count <= options.ok_total_unready_count or 100 * unready_count <= options.max_total_unready_percentage * node_count


def resource_limits(options: CaOptions) -> dict[str, tuple[int, int]]:
    """Return the cluster's (minimum, maximum) capacity for each resource that has limits, in millicores and bytes."""
    limits = {"cpu": (options.cores_total, 1000), "memory": (options.memory_total, 2**30)}
    return {name: (low * unit, high * unit) for name, ((low, high), unit) in limits.items() if (low, high) != (0, UNLIMITED)}


def total_capacity(nodes: Iterable[Node], resource: str) -> int:
    """Return the sum of these nodes' capacities of a resource."""
    return sum(capacity_of(node.obj).get(resource, 0) for node in nodes)


class ScaleUpPlanner:
    """Computes the limits and the scale-up options at one moment. ``sizes`` has the number of nodes in each pool.

    A pool is a configured type of machine. It has one group per zone, and its ``max`` limits the sum of those groups.
    """

    def __init__(self, view: View, groups: Sequence[Group], options: CaOptions, sizes: Mapping[str, int], now_ns: int) -> None:
        self._view, self._groups, self._options, self._sizes, self._now_ns = view, groups, options, sizes, now_ns
        self._resources_left = {
            name: high - total_capacity(view.nodes.values(), name) for name, (_, high) in resource_limits(options).items()
        }
        self._nodes_left = options.max_nodes_total - len(view.nodes) if options.max_nodes_total else UNLIMITED
        # For each node group that can grow: one Pod of each Pod group (Pods with equal scheduling needs) that fits on its nodes.
        self._fitting_samples: dict[Group, set[Pod]] = {}
        self._pod_counts: dict[Group, int] = {}  # for each such node group, the number of Pods that fit on its kind of node

    def why_cannot_grow(self, group: Group) -> str:
        """Return why a group cannot grow, in upstream's words, or "" if it can."""
        columns, capacity = self._view.columns, capacity_of(group.offering.template.node)
        if self._nodes_below_pool_max([group]) <= 0:
            return AT_MAX
        if self._now_ns < group.backoff_until_ns:
            return IN_BACKOFF
        phases = columns.phase_N[columns.group_N == group.index]
        if not is_healthy(self._options, int(np.count_nonzero(phases == UNREADY)), len(phases)):
            return UNHEALTHY
        if exceeded := [name for name, left in self._resources_left.items() if capacity.get(name, 0) > left]:
            return f"max cluster {', '.join(exceeded)} limit reached"
        return "max total nodes in cluster reached" if self._nodes_left <= 0 else ""

    def _nodes_below_pool_max(self, groups: Iterable[Group]) -> int:
        """Return how many more nodes the pools of these groups may have in total. Each pool counts once."""
        return sum({each.offering.pool.name: each.offering.pool.max - self._sizes[each.offering.pool.name] for each in groups}.values())

    def options(self, trial: Trial, pods: Sequence[Pod], stream: Stream) -> list[Option]:
        """Return a bin-packing estimate for each group that can grow and can take at least one of the Pods."""
        pod_groups = equivalence_groups(self._view, pods)
        fits = {
            group: groups_that_fit(trial, pod_groups, group.offering.template) for group in self._groups if not self.why_cannot_grow(group)
        }
        self._fitting_samples = {group: {alike[0] for alike in fitting_pod_groups} for group, fitting_pod_groups in fits.items()}
        self._pod_counts = {group: sum(map(len, fitting_pod_groups)) for group, fitting_pod_groups in fits.items()}
        options = []
        for group, fitting_pod_groups in fits.items():
            similar = []  # the groups that would share the new nodes with this one
            if fitting_pod_groups and self._options.balance_similar_node_groups:
                similar = [other for other in fits if other is not group and not self._why_not_balanced(group, other)]
            count_max = min(self._estimate_limits([group, *similar]).values())
            if fitting_pod_groups and (packing := pack(trial, fitting_pod_groups, group.offering.template, count_max, stream)).pods:
                options.append(Option(group, *packing, similar))
        return options

    def _estimate_limits(self, groups: Sequence[Group]) -> dict[str, int]:
        """Return the limits on the number of new nodes for these groups, keyed by the name of the setting that imposes each."""
        return {
            f"the max of {list_briefly(list(dict.fromkeys(each.offering.pool.name for each in groups)))}": self._nodes_below_pool_max(
                groups
            ),
            "max-nodes-total": self._nodes_left,
            "max-nodes-per-scaleup": self._options.max_nodes_per_scaleup or UNLIMITED,
        }

    def _limiting_settings(self, option: Option) -> list[str]:
        """Return a phrase for the limit that gives an option fewer nodes than its Pods need, or an empty list if no limit does.

        The limits on total CPU and memory are applied after the estimate.
        """
        capacity = capacity_of(option.group.offering.template.node)
        totals = {TOTAL_FLAGS[name]: left // capacity[name] for name, left in self._resources_left.items() if capacity.get(name)}
        limits = self._estimate_limits([option.group, *option.similar]) | totals
        setting, count_max = min(limits.items(), key=itemgetter(1))
        if count_max < option.node_count:
            return [f"{setting} allows only {count_max:,}"]
        if count_max == option.node_count and (left_count := self._pod_counts[option.group] - len(option.pods)):
            return [f"{setting} allows no more, which leaves {format_count(left_count, 'Pod')}"]
        return []

    def _why_not_balanced(self, group: Group, other: Group) -> str:
        """Return why a scale-up of ``group`` is not balanced with ``other``, which can grow, or "" if it is."""
        if differing := difference(self._view, group, other, self._options):
            return f"they differ in {differing}"
        return "" if self._fitting_samples[group] <= self._fitting_samples[other] else "some of the Pods do not fit there"

    def describe(self, best: Option, options: Sequence[Option], steps: Sequence[str]) -> str:
        """Explain why ``best`` won, and why each other group does or does not share its nodes.

        ``options`` must be the latest result of ``self.options()``. ``steps`` has a phrase from each expander about what it chose.
        """
        others: dict[tuple[str, str], list[str]] = {}  # group names, keyed by the text that goes before and after them
        groups_with_option = {option.group for option in options}
        for group in self._groups:
            if group not in self._fitting_samples:
                affixes = ("", f" cannot grow: {self.why_cannot_grow(group)}")
            elif group not in groups_with_option:
                affixes = ("none of the Pods fits on ", "")
            elif group in best.similar:
                affixes = ("shared with ", "")
            elif group is not best.group and self._options.balance_similar_node_groups:
                affixes = ("not shared with ", f": {self._why_not_balanced(best.group, group)}")
            else:
                continue
            others.setdefault(affixes, []).append(group.name)
        need = f"group {best.group.name} needs {format_count(best.node_count, 'node')} for {format_count(len(best.pods), 'Pod')}"
        return "; ".join(
            [
                need,
                *self._limiting_settings(best),
                *steps,
                *(f"{before}{list_briefly(names)}{after}" for (before, after), names in others.items()),
            ]
        )

    def distribute_nodes(self, option: Option, stream: Stream) -> Counter[Group]:
        """Return the number of new nodes for each group. Nodes go one by one to the smallest similar group, until a limit is reached.

        A tie goes to the group that was smaller at the start, and then to the option's group.
        """
        group_N, similar = self._view.columns.group_N, list(option.similar)
        stream.shuffle(similar)
        sizes = {group: int(np.count_nonzero(group_N == group.index)) for group in (option.group, *similar)}
        groups = sorted(sizes, key=sizes.__getitem__)
        added: Counter[Group] = Counter()
        by_pool: Counter[str] = Counter()
        left, count = dict(self._resources_left), min(option.node_count, self._nodes_left)
        while groups and added.total() < count:
            group = min(groups, key=lambda each: sizes[each] + added[each])
            if by_pool[group.offering.pool.name] >= self._nodes_below_pool_max([group]):
                groups[groups.index(group)] = groups[0]  # upstream swaps a full group with the first
                del groups[0]
                continue
            left = {name: amount - capacity_of(group.offering.template.node).get(name, 0) for name, amount in left.items()}
            if any(amount < 0 for amount in left.values()):
                break
            added[group] += 1
            by_pool[group.offering.pool.name] += 1
        return added

    def reasons(self, trial: Trial, pods: Sequence[Pod]) -> list[dict[str, list[str]]]:
        """Return, for each Pod, the reasons why each group cannot give it a node, keyed by group name. An empty list means it can."""
        found: list[dict[str, list[str]]] = [{} for _ in pods]
        for group in self._groups:
            mark = trial.mark()  # a checkpoint, so that the node added below can be removed again
            obstacle = self.why_cannot_grow(group)
            row = trial.add_node(group.offering.template)
            for reasons, pod in zip(found, pods):
                reasons[group.name] = list(trial.rejections(pod, [row])) or ([obstacle] if obstacle else [])
            trial.undo(mark)
        return found
