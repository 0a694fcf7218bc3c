"""Cluster Autoscaler's two simulations: ``pack`` for scale-up, and ``relocate`` for scale-down.

``pack`` estimates how many new nodes some pending Pods need. ``relocate`` checks whether the Pods of a node fit on the other nodes.

Both work in a ``Trial``, which makes tentative changes to ``View``, the autoscaler's copy of the cluster. ``trial.undo(mark)`` reverts all
changes since ``trial.mark()``. Nodes are identified by their row in the node table, and -1 means no node. A ``Search`` is a list of
candidate rows: ``trial.find`` returns the first on which a Pod fits, and ``trial.fit`` also places the Pod there. With ``wraps``, a search
starts at its ``cursor`` and wraps around. An UPCOMING node is launched, but not ready yet.

Upstream: estimator/binpacking_estimator.go, simulator/cluster.go.
"""

from collections.abc import Hashable, Iterable, Sequence
from typing import NamedTuple

from kubesim._core.autoscaler.search import Search
from kubesim.api.node_labels import HOSTNAME
from kubesim.api.node_template import NodeTemplate
from kubesim.api.resources import node_amounts
from kubesim.autoscaler.filters import replica_key
from kubesim.autoscaler.records import READY, UPCOMING, Node, Pod
from kubesim.autoscaler.trial import Trial, format_reason_counts
from kubesim.autoscaler.view import View
from kubesim.kernel.rng import Stream
from kubesim.scheduler.state import SPREAD
from kubesim.types import Object

SPREAD_PLUGIN = "PodTopologySpread"


class Packing(NamedTuple):
    """The result of ``pack``: the number of new nodes, and the Pods that fit on them."""

    node_count: int
    pods: list[Pod]


def equivalence_groups(view: View, pods: Iterable[Pod]) -> list[list[Pod]]:
    """Group the Pods that have the same controller and that all filters treat alike. A Pod without a controller is a group of one."""
    groups: dict[Hashable, list[Pod]] = {}
    for pod in pods:
        controller_kind, _ = pod.owner
        groups.setdefault(view.filters.equivalence_key(pod) if controller_kind else pod, []).append(pod)
    return list(groups.values())


def groups_that_fit(trial: Trial, groups: Sequence[list[Pod]], template: NodeTemplate) -> list[list[Pod]]:
    """Return the equivalence groups of which one Pod fits on an otherwise empty new node."""
    mark = trial.mark()
    search = trial.search([trial.add_node(template)])
    found = [pods for pods in groups if trial.find(pods[0], search) >= 0]
    trial.undo(mark)
    return found


def fit_anywhere(trial: Trial, pod: Pod, search: Search, stream: Stream) -> int:
    """Place a Pod on the first row that fits, and return that row or -1.

    The search starts at a random row, because upstream iterates over a Go map, whose order is random.
    """
    search.cursor = stream.below(len(search) or 1)
    return trial.fit(pod, search)


def pack(trial: Trial, groups: Sequence[list[Pod]], template: NodeTemplate, node_count_max: int, stream: Stream) -> Packing:
    """Pack equivalence groups onto at most ``node_count_max`` new nodes, the largest Pods first. The trial is left unchanged."""
    mark = trial.mark()
    allocatable = node_amounts(template.node["status"]["allocatable"])

    def size(pods: list[Pod]) -> float:
        requests = pods[0].facts.requests.real  # as written in the Pod, without the defaults that scoring assumes
        return sum(requests.get(name, 0) / allocatable[name] for name in ("cpu", "memory") if allocatable.get(name))

    estimate = _Estimate(trial, template, node_count_max, stream)
    replicas: dict[Hashable, list[Pod]] = {}  # a user's plugin makes each Pod a group of its own, so join those again
    for pods in groups:
        controller_kind, _ = pods[0].owner
        replicas.setdefault(replica_key(pods[0]) if controller_kind else pods[0], []).extend(pods)
    for pods in sorted(replicas.values(), key=size, reverse=True):
        estimate.add(pods)
    trial.undo(mark)
    return Packing(len(estimate.used_rows), estimate.placed)


class _Estimate:
    """The state of one bin-packing run. ``used_rows`` are the nodes that received a Pod."""

    def __init__(self, trial: Trial, template: NodeTemplate, node_count_max: int, stream: Stream) -> None:
        self._trial, self._template, self._node_count_max, self._stream = trial, template, node_count_max, stream
        self._new_rows: list[int] = []
        self._newest_node_search = trial.search([])
        self._new_nodes_search: Search | None = None  # created on demand
        self._reached_node_limit = False
        self.used_rows: set[int] = set()
        self.placed: list[Pod] = []

    def add(self, pods: list[Pod]) -> None:
        """Place one equivalence group. Try all new nodes until a Pod fits on none; after that, try only the newest and add more."""
        if self._new_nodes_search is None:
            self._new_nodes_search = self._trial.search(self._new_rows, wraps=True)
        placed_count = 0
        for pod in pods:
            if not self._record_placement(pod, self._fit_without_hint(pod, self._new_nodes_search)):
                break
            placed_count += 1
        if self._reached_node_limit:
            return
        for pod in pods[placed_count:]:
            if not (
                self._record_placement(pod, self._trial.fit(pod, self._newest_node_search))
                or self._fit_for_spread(pod)
                or self._fit_on_new_node(pod)
            ):
                return

    def _record_placement(self, pod: Pod, row: int) -> bool:
        if row >= 0:
            self.used_rows.add(row)
            self.placed.append(pod)
        return row >= 0

    def _fit_without_hint(self, pod: Pod, search: Search) -> int:
        """Like ``fit_anywhere``, but neither use nor change ``pod.last_fit_row``, the row on which the Pod last fitted."""
        hint, pod.last_fit_row = pod.last_fit_row, -1
        row = fit_anywhere(self._trial, pod, search, self._stream)
        pod.last_fit_row = hint
        return row

    def _fit_for_spread(self, pod: Pod) -> bool:
        """If a hostname spread constraint keeps the Pod off the newest node, try all other nodes. Return whether it was placed.

        As upstream, the chosen node counts as a new node even if it already exists.
        """
        spreads = pod.facts.spec["topologySpreadConstraints"] if pod.facts.features & SPREAD else ()
        if not self._new_rows or all(each["topologyKey"] != HOSTNAME for each in spreads):
            return False
        if self._trial.rejecting_plugin(pod, self._new_rows[-1]) != SPREAD_PLUGIN:
            return False
        others = self._trial.search([*self._trial.view.rows(READY, UPCOMING), *self._new_rows[:-1]], wraps=True)
        return self._record_placement(pod, self._fit_without_hint(pod, others))

    def _fit_on_new_node(self, pod: Pod) -> bool:
        if self._new_rows and self._new_rows[-1] not in self.used_rows:  # the newest node is empty, so another would not help
            return False
        self._reached_node_limit = len(self._new_rows) >= self._node_count_max
        if self._reached_node_limit:
            return False
        self._new_rows.append(self._trial.add_node(self._template))
        self._newest_node_search, self._new_nodes_search = self._trial.search(self._new_rows[-1:]), None
        return self._record_placement(pod, self._trial.fit(pod, self._newest_node_search))


class UnmovablePod(NamedTuple):
    """A Pod that fits on no other node. ``reasons`` has the filters' reasons if ``relocate`` was called with ``explains``."""

    pod: Pod
    reasons: str


def relocate(
    trial: Trial, node: Node, search: Search, explains: bool = False, taint: Object | None = None, pods: list[Pod] | None = None
) -> UnmovablePod | None:
    """Move the Pods of a node, or only ``pods``, to other rows of ``search``, and remove the node from the search and the trial.

    Return None on success. If a Pod fits nowhere, return it and change nothing. With ``taint``, the node still counts as a topology domain
    while its Pods move, as it does during a real drain.
    """
    mark = trial.mark()
    if pods is None:
        pods = trial.movable(node)
    was_candidate = search.set_open(node.row, False)  # exclude the node from the search
    trial.remove_pods(pods, node.row)
    trial.hide(node.row, taint)  # remove it from all topology domains, or only taint it
    if (pod := trial.place_until_stuck(pods, search)) is None:
        trial.hide(node.row)  # all Pods have moved, so a node that was only tainted now leaves its topology domains too
        return None
    reasons = ""
    if explains:
        other_rows = (each for each in trial.view.rows(READY) if each != node.row)
        reasons = format_reason_counts(trial.rejections(pod, other_rows))
    trial.undo(mark)
    search.set_open(node.row, was_candidate)
    return UnmovablePod(pod, reasons)
