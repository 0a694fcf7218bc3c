"""Compute lower bounds for the capacity planner: the nodes that some Pods may use must have at least the resources that those Pods request.

The planner chooses how many nodes of each *option* (a kind of node) the cluster has, in addition to the *fixed* nodes that stay in any
case. Each bound is a ``Need(amount, what one node of each option supplies)``. search.py uses them to discard choices without simulating
them.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from typing import NamedTuple

import orjson

from kubesim.api.meta import labels_of, name_of
from kubesim.kubelet.admission import matches_node, tolerates
from kubesim.types import Object
from kubesim.whatif.planning.amounts import Amounts
from kubesim.whatif.planning.search import Need
from kubesim.whatif.pods import node_of


class NodeSupply(NamedTuple):
    """A node with its free resources. ``daemons`` are its DaemonSet Pods, whose requests are already subtracted."""

    node: Object
    free: Counter[str]
    daemons: Sequence[Object] = ()

    def admits(self, pod: Object) -> bool:
        """Return whether the Pod's node selector, node affinity and tolerations allow it on this node."""
        taints = (taint for taint in self.node["spec"].get("taints", ()) if taint["effect"] != "PreferNoSchedule")
        spec = pod["spec"]
        return matches_node(spec, dict(labels_of(self.node)), name_of(self.node)) and all(tolerates(spec, taint) for taint in taints)


def needs_of(pods: Iterable[Object], options: Sequence[NodeSupply], fixed: Sequence[NodeSupply], amounts: Amounts) -> list[Need]:
    """Return the resources that the chosen ``options`` must supply in addition to the ``fixed`` nodes.

    Totals are computed for all Pods, and for each group of Pods that selectors, affinity or taints confine to a subset of nodes.
    """
    requests_by_nodes = _requests_by_usable_nodes(pods, [*options, *fixed], amounts)
    all_usable = frozenset[str]().union(*requests_by_nodes)
    needs = []
    for names in dict.fromkeys([*requests_by_nodes, all_usable]):
        # Start with the requests of all Pods that can run only on the nodes ``names``, and subtract what the fixed ones supply.
        unmet = sum((requests for usable, requests in requests_by_nodes.items() if usable <= names), Counter[str]())
        for supply in fixed:
            if name_of(supply.node) in names:
                unmet -= supply.free
        for resource, amount in unmet.items():
            supply_by_option = tuple(each.free[resource] if name_of(each.node) in names else 0 for each in options)
            needs.append(Need(amount, supply_by_option))
    return needs


def _requests_by_usable_nodes(pods: Iterable[Object], supplies: list[NodeSupply], amounts: Amounts) -> dict[frozenset[str], Counter[str]]:
    """Map a set of node names to the total requests of the Pods that may use exactly those nodes."""
    requests = defaultdict[frozenset[str], Counter[str]](Counter)
    for group in _by_constraints(pods):
        current_nodes = set(map(node_of, group))  # a running Pod may stay on a node that no longer matches it
        usable = (name_of(each.node) for each in supplies if name_of(each.node) in current_nodes or each.admits(group[0]))
        requests[frozenset(usable)] += amounts.requests(group)
    return requests


def _by_constraints(pods: Iterable[Object]) -> Iterable[list[Object]]:
    """Group the Pods that have equal node selectors, node affinities and tolerations."""
    groups = defaultdict(list)
    for pod in pods:
        spec = pod["spec"]
        constraints = [spec.get("nodeSelector"), spec.get("affinity", {}).get("nodeAffinity"), spec.get("tolerations")]
        groups[orjson.dumps(constraints)].append(pod)
    return groups.values()
