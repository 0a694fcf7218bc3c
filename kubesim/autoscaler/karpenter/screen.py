"""Set up the compiled precheck with which Karpenter's consolidation skips simulations that must fail, as most of them do.

The precheck is a first-fit placement. It is exact for *simple* Pods, which only resources and one set of node rules constrain, and it
detects many failures for other Pods.
"""

from operator import attrgetter

from kubesim._core.autoscaler.removal_precheck import RemovalPrecheck
from kubesim._core.autoscaler.search import Search
from kubesim.autoscaler.karpenter.state import State
from kubesim.autoscaler.records import Node


def make_screen(state: State, settled: Search, everywhere: Search) -> RemovalPrecheck | None:
    """Return the precheck for the current state, or None if the scheduler's configuration does not enforce all resource requests.

    ``settled`` searches the nodes that may take the candidates' Pods, and ``everywhere`` those that may take other Pods.
    """
    view, others = state.view, state.placeable_pending_pods()
    if not view.filters.amounts_must_fit:
        return None
    others += state.displaced_pods()
    has_pod_affinity = bool(view.table.index_of_pods.carriers)
    are_plain = not state.soft_taints and all(pod.is_simple and (not has_pod_affinity or view.filters.plain_mask(pod)) for pod in others)

    def is_plain(node: Node) -> bool:
        """Return whether only resources and node rules constrain the node's Pods, and no anti-affinity selects them."""
        return all(map(view.filters.plain_mask, node.movable.values()))

    in_order = sorted(others, key=attrgetter("order")) if are_plain else None
    return RemovalPrecheck(
        view, settled, everywhere, in_order, state.choices(), state.keeps_spot_nodes, is_plain if has_pod_affinity else None
    )
