"""Set up the fast precheck of Karpenter's consolidation. Most simulations of a node's removal fail, and the precheck skips many of those.

The precheck places the node's Pods on other nodes by first fit. It is exact if only resource requests, node selectors, simple node affinity
and tolerations decide where the Pods fit. For other Pods it detects only some of the failures.
"""

from operator import attrgetter

from kubesim._core.autoscaler.removal_precheck import RemovalPrecheck
from kubesim._core.autoscaler.search import Search
from kubesim.autoscaler.karpenter.state import State
from kubesim.autoscaler.records import Node


def make_precheck(state: State, destinations: Search, everywhere: Search) -> RemovalPrecheck | None:
    """Return the precheck for the current state, or None if the scheduler's configuration does not enforce all resource requests.

    ``destinations`` lists the nodes that may take the Pods of a removed node. ``everywhere`` lists those that may take the competing Pods:
    pending Pods, and the Pods of nodes that are already being removed.
    """
    view = state.view  # the autoscaler's model of the cluster
    competing_pods = state.placeable_pending_pods()
    if not view.filters.amounts_must_fit:
        return None
    competing_pods += state.displaced_pods()
    has_pod_affinity = bool(view.table.index_of_pods.counts_by_term)  # whether Pod affinity or anti-affinity terms are in use
    # ``soft_taints`` are PreferNoSchedule taints. A simple Pod has only the constraints that the module docstring lists.
    # ``plain_mask`` returns None for a Pod that has other constraints, or that another Pod's anti-affinity selects.
    can_be_exact = not state.soft_taints and all(
        pod.is_simple and (not has_pod_affinity or view.filters.plain_mask(pod)) for pod in competing_pods
    )

    def is_plain(node: Node) -> bool:
        """Return whether the precheck can be exact for the Pods that would have to leave this node."""
        return all(map(view.filters.plain_mask, node.movable.values()))

    sorted_competing_pods = sorted(competing_pods, key=attrgetter("order")) if can_be_exact else None
    node_test = is_plain if has_pod_affinity else None
    return RemovalPrecheck(view, destinations, everywhere, sorted_competing_pods, state.choices(), state.keeps_spot_nodes, node_test)
