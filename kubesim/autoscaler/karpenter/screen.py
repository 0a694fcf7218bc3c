"""Most consolidation trials fail. For nodes with only simple Pods, a compiled first fit says so without a batch."""

from operator import attrgetter

from kubesim._core.autoscaler.search import Search
from kubesim._core.autoscaler.vacancy import Vacancy
from kubesim.autoscaler.karpenter.state import State
from kubesim.autoscaler.records import DELETING, Node


def make_screen(state: State, settled: Search, everywhere: Search) -> Vacancy | None:
    """The screen at this moment; None if a Pod that takes part in every trial is not simple.

    ``settled`` are the destinations of the candidates' Pods, ``everywhere`` those of other Pods.
    """
    view, others = state.view, state.hopeful_pods()
    for row in view.rows(DELETING):
        others += view.at[row].movable.values()
    has_carriers = bool(view.table.index_of_pods.carriers)
    if not all(pod.is_simple and (not has_carriers or view.filters.plain_mask(pod)) for pod in others):
        return None

    def is_plain(node: Node) -> bool:
        return all(map(view.filters.plain_mask, node.movable.values()))

    others.sort(key=attrgetter("order"))
    return Vacancy(view, settled, everywhere, others, state.choices(), state.keeps_spot_nodes, is_plain if has_carriers else None)
