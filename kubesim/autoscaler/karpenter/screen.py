"""Set up the fast precheck of Karpenter's consolidation. Most simulations of a node's removal fail, and the precheck skips many of those.

The precheck places the node's Pods on other nodes by first fit. It is exact if only resource requests, node selectors, simple node affinity
and tolerations decide where the Pods fit. For other Pods it detects only some of the failures.
"""

from operator import attrgetter

from kubesim._core.autoscaler.removal_precheck import RemovalPrecheck
from kubesim._core.autoscaler.search import Search
from kubesim.autoscaler.karpenter.state import State
from kubesim.autoscaler.records import Node


def make_precheck(state: State, destinations: Search, competitor_destinations: Search) -> RemovalPrecheck | None:
    """Return the precheck for the current state, or None if the scheduler's configuration does not enforce all resource requests.

    Both ``Search`` arguments are ordered lists of nodes. ``destinations`` may take the Pods of a removed node. ``competitor_destinations``
    may take the Pods that compete with them: pending Pods, and the Pods of nodes that are already being removed.
    """
    view = state.view  # the autoscaler's model of the cluster
    competing_pods = state.placeable_pending_pods()
    if not view.filters.checks_all_resources:
        return None
    competing_pods += state.displaced_pods()
    has_pod_affinity = bool(view.table.index_of_pods.counts_by_term)  # whether Pod affinity or anti-affinity terms are in use
    # ``soft_taints`` are PreferNoSchedule taints. ``node_rule_verdicts`` returns None unless only resources, node selectors,
    # node affinity and taints decide where a Pod fits. For example, another Pod's anti-affinity may select it.
    can_be_exact = not state.soft_taints and all(
        pod.has_simple_constraints and (not has_pod_affinity or view.filters.node_rule_verdicts(pod)) for pod in competing_pods
    )

    def can_be_exact_for_node(node: Node) -> bool:
        """Return whether the precheck can be exact for the Pods that would have to leave this node."""
        return all(map(view.filters.node_rule_verdicts, node.movable.values()))

    # A Pod's ``order`` sorts the largest Pods first, then the oldest.
    sorted_competing_pods = sorted(competing_pods, key=attrgetter("order")) if can_be_exact else None
    exactness_test = can_be_exact_for_node if has_pod_affinity else None
    replacement_nodes = state.choices()  # the free resources and price of each node that could be launched
    keeps_spot_nodes = state.keeps_spot_nodes  # True if no spot node can be replaced by a cheaper node
    return RemovalPrecheck(
        view, destinations, competitor_destinations, sorted_competing_pods, replacement_nodes, keeps_spot_nodes, exactness_test
    )
