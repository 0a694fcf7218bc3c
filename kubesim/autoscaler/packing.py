"""Two questions that every sizing of a cluster asks: how many new nodes do these Pods need, and can this node's Pods go elsewhere?

Upstream: cluster-autoscaler/estimator/binpacking_estimator.go, simulator/cluster.go.
"""

from collections.abc import Sequence
from typing import NamedTuple

from kubesim._core.autoscaler.search import Search
from kubesim.api.node_labels import HOSTNAME
from kubesim.api.node_template import NodeTemplate
from kubesim.api.resources import node_amounts
from kubesim.autoscaler.records import READY, UPCOMING, Node, Pod
from kubesim.autoscaler.trial import Trial, summed
from kubesim.types import Object


class Packing(NamedTuple):
    """New nodes of one kind, and the Pods that they take."""

    node_count: int
    pods: list[Pod]


def fitting(trial: Trial, pods: Sequence[Pod], template: NodeTemplate) -> list[Pod]:
    """The Pods that pass the filters alone on a fresh node."""
    mark = trial.mark()
    search = trial.search([trial.add_node(template)])
    keys = list(map(trial.view.filters.likeness, pods))
    fits = {key: trial.find(pod, search) >= 0 for key, pod in dict(zip(keys, pods)).items()}
    trial.undo(mark)
    return [pod for key, pod in zip(keys, pods) if fits[key]]


def pack(trial: Trial, pods: Sequence[Pod], template: NodeTemplate, node_count_max: int) -> Packing:
    """Pack Pods onto at most so many fresh nodes, first fit and the largest first. The trial is left as it was."""
    mark, allocatable = trial.mark(), node_amounts(template.node["status"]["allocatable"])

    def size(pod: Pod) -> float:
        return sum(pod.facts.requests.real.get(name, 0) / allocatable[name] for name in ("cpu", "memory") if allocatable.get(name))

    rows: list[int] = []
    used: set[int] = set()
    placed, search = [], trial.search([])
    for pod in sorted(pods, key=size, reverse=True):
        pod.hint = -1
        row = trial.find(pod, search)
        if row < 0 and rows:
            row = _for_spread(trial, pod, rows[-1])
        if row < 0 and len(rows) < node_count_max and (not rows or rows[-1] in used):
            rows.append(trial.add_node(template))
            search = trial.search(rows, True, search.cursor)
            row = trial.find(pod, search)
        if row >= 0:
            trial.place(pod, row)
            used.add(row)
            placed.append(pod)
    trial.undo(mark)
    return Packing(len(used), placed)


def _for_spread(trial: Trial, pod: Pod, last_row: int) -> int:
    """A Pod that only its spread over hosts keeps off the newest node may take an existing one, which upstream counts as new."""
    if not any(each["topologyKey"] == HOSTNAME for each in pod.facts.spec.get("topologySpreadConstraints") or ()):
        return -1
    is_skewed = any("topology spread" in reason for reason in trial.rejections(pod, [last_row]))
    return trial.find(pod, trial.view.search(READY, UPCOMING)) if is_skewed else -1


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
