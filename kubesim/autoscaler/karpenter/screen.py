"""Most consolidation trials fail. A compiled first fit says so without a batch: exactly for simple Pods, and often for others."""

from operator import attrgetter

from kubesim._core.autoscaler.search import Search
from kubesim._core.autoscaler.vacancy import Vacancy
from kubesim.autoscaler.karpenter.state import State
from kubesim.autoscaler.records import Node


def make_screen(state: State, settled: Search, everywhere: Search) -> Vacancy | None:
    """The screen at this moment; None if the scheduler lets Pods exceed the nodes' amounts.

    ``settled`` are the destinations of the candidates' Pods, ``everywhere`` those of other Pods.
    """
    view, others = state.view, state.hopeful_pods()
    if not view.filters.amounts_must_fit:
        return None
    others += state.displaced_pods()
    has_carriers = bool(view.table.index_of_pods.carriers)
    are_plain = not state.soft_taints and all(pod.is_simple and (not has_carriers or view.filters.plain_mask(pod)) for pod in others)

    def is_plain(node: Node) -> bool:
        return all(map(view.filters.plain_mask, node.movable.values()))

    in_order = sorted(others, key=attrgetter("order")) if are_plain else None
    return Vacancy(view, settled, everywhere, in_order, state.choices(), state.keeps_spot_nodes, is_plain if has_carriers else None)
