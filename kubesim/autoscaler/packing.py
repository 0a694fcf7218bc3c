"""Cluster Autoscaler's two simulations: how many new nodes do these Pods need, and can this node's Pods go elsewhere?

Upstream: estimator/binpacking_estimator.go, simulator/cluster.go.
"""

from collections.abc import Hashable, Iterable, Sequence
from typing import NamedTuple

from kubesim._core.autoscaler.search import Search
from kubesim.api.node_labels import HOSTNAME
from kubesim.api.node_template import NodeTemplate
from kubesim.api.resources import node_amounts
from kubesim.autoscaler.records import READY, UPCOMING, Node, Pod
from kubesim.autoscaler.trial import Trial, summed
from kubesim.autoscaler.view import View
from kubesim.kernel.rng import Stream
from kubesim.scheduler.state import SPREAD
from kubesim.types import Object

SPREAD_PLUGIN = "PodTopologySpread"


class Packing(NamedTuple):
    """New nodes of one kind, and the Pods that they take."""

    node_count: int
    pods: list[Pod]


def equivalence_groups(view: View, pods: Iterable[Pod]) -> list[list[Pod]]:
    """The Pods of one controller that no filter can tell apart are one group, and any other Pod is its own."""
    groups: dict[Hashable, list[Pod]] = {}
    for pod in pods:
        groups.setdefault(view.filters.likeness(pod) if pod.owner[0] else pod, []).append(pod)
    return list(groups.values())


def fitting(trial: Trial, groups: Sequence[list[Pod]], template: NodeTemplate) -> list[list[Pod]]:
    """The equivalence groups whose Pods pass the filters alone on a fresh node."""
    mark = trial.mark()
    search = trial.search([trial.add_node(template)])
    found = [pods for pods in groups if trial.find(pods[0], search) >= 0]
    trial.undo(mark)
    return found


def fit_anywhere(trial: Trial, pod: Pod, search: Search, stream: Stream) -> int:
    """Place a Pod on the first row that takes it from a random start, as upstream does on its map of nodes. Returns the row, or -1."""
    search.cursor = stream.below(len(search) or 1)
    return trial.fit(pod, search)


def pack(trial: Trial, groups: Sequence[list[Pod]], template: NodeTemplate, node_count_max: int, stream: Stream) -> Packing:
    """Pack equivalence groups onto at most so many fresh nodes, the largest Pods first. The trial is left as it was."""
    mark, allocatable = trial.mark(), node_amounts(template.node["status"]["allocatable"])

    def size(pods: list[Pod]) -> float:
        requests = pods[0].facts.requests.real
        return sum(requests.get(name, 0) / allocatable[name] for name in ("cpu", "memory") if allocatable.get(name))

    estimate = _Estimate(trial, template, node_count_max, stream)
    for pods in sorted(groups, key=size, reverse=True):
        estimate.add(pods)
    trial.undo(mark)
    return Packing(len(estimate.used_rows), estimate.placed)


class _Estimate:
    """The new nodes so far. ``used_rows`` are those that got a Pod."""

    def __init__(self, trial: Trial, template: NodeTemplate, node_count_max: int, stream: Stream) -> None:
        self._trial, self._template, self._node_count_max, self._stream = trial, template, node_count_max, stream
        self._rows: list[int] = []
        self._newest = trial.search([])
        self._all: Search | None = None  # made when it is needed
        self._is_full = False
        self.used_rows: set[int] = set()
        self.placed: list[Pod] = []

    def add(self, pods: list[Pod]) -> None:
        """Fill the nodes so far until one Pod fits on none. From then on only the newest node is tried, and more are added."""
        if self._all is None:
            self._all = self._trial.search(self._rows, True)
        count = 0
        while count < len(pods) and self._note(pods[count], self._fit_anew(pods[count], self._all)):
            count += 1
        for pod in () if self._is_full else pods[count:]:
            if not (self._note(pod, self._trial.fit(pod, self._newest)) or self._fit_for_spread(pod) or self._fit_on_new_node(pod)):
                return

    def _note(self, pod: Pod, row: int) -> bool:
        if row >= 0:
            self.used_rows.add(row)
            self.placed.append(pod)
        return row >= 0

    def _fit_anew(self, pod: Pod, search: Search) -> int:
        hint, pod.hint = pod.hint, -1
        row = fit_anywhere(self._trial, pod, search, self._stream)
        pod.hint = hint
        return row

    def _fit_for_spread(self, pod: Pod) -> bool:
        """A Pod that only its spread over hosts keeps off the newest node may take any other, which upstream counts as new."""
        spreads = pod.facts.spec["topologySpreadConstraints"] if pod.facts.features & SPREAD else ()
        if not self._rows or all(each["topologyKey"] != HOSTNAME for each in spreads):
            return False
        if self._trial.rejecting_plugin(pod, self._rows[-1]) != SPREAD_PLUGIN:
            return False
        others = self._trial.search([*self._trial.view.rows(READY, UPCOMING), *self._rows[:-1]], True)
        return self._note(pod, self._fit_anew(pod, others))

    def _fit_on_new_node(self, pod: Pod) -> bool:
        if self._rows and self._rows[-1] not in self.used_rows:
            return False
        self._is_full = len(self._rows) >= self._node_count_max
        if self._is_full:
            return False
        self._rows.append(self._trial.add_node(self._template))
        self._newest, self._all = self._trial.search(self._rows[-1:]), None
        return self._note(pod, self._trial.fit(pod, self._newest))


class Stuck(NamedTuple):
    """A Pod that has nowhere to go, and the filters' reasons if they were asked for."""

    pod: Pod
    reasons: str


def relocate(
    trial: Trial, node: Node, search: Search, explains: bool = False, taint: Object | None = None, pods: list[Pod] | None = None
) -> Stuck | None:
    """Move the Pods of a node, or only ``pods``, to other rows of a search, and take the node out of the search and of the trial.

    If a Pod fits nowhere, it is returned, and nothing is changed. With ``taint``, the node still counts as a topology domain
    while its Pods move, as it does during a real drain.
    """
    mark, pods, was_open = trial.mark(), trial.movable(node) if pods is None else pods, search.set_open(node.row, False)
    trial.lift(pods, node.row)
    trial.hide(node.row, taint)
    if (pod := trial.place_until_stuck(pods, search)) is None:
        trial.hide(node.row)
        return None
    reasons = summed(trial.rejections(pod, (each for each in trial.view.rows(READY) if each != node.row))) if explains else ""
    trial.undo(mark)
    search.set_open(node.row, was_open)
    return Stuck(pod, reasons)
