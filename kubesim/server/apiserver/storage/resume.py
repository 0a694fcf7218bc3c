"""Restart the simulated kubelets when ``kubesim serve`` starts on a stored cluster, and reconcile its Nodes with ``--nodes``."""

from collections.abc import Iterator, Sequence

from kubesim.api.conditions import is_down
from kubesim.api.kinds.parts.copy_on_write import get_in
from kubesim.api.meta import name_of
from kubesim.api.node_labels import is_for_kwok
from kubesim.apiserver.lazy_leases import ANNOTATION as LAZY_RENEWAL
from kubesim.kubelet.kubelets import Kubelets
from kubesim.types import Object


def simulated_nodes(nodes: Sequence[Object], leases: Sequence[Object]) -> list[Object]:
    """Return the Nodes that belong to simulated kubelets, as opposed to those of a real kubelet or a client.

    A Node is simulated if its Lease has the annotation with which kubesim skips periodic renewals, if it is marked as a fake node for the
    kwok tool, or if it reports kubesim as its OS image.
    """
    simulated_names = {name_of(lease) for lease in leases if get_in(lease, "metadata", "annotations", LAZY_RENEWAL)}
    simulated_names.update(name_of(node) for node in nodes if is_for_kwok(node))
    return [node for node in nodes if name_of(node) in simulated_names or get_in(node, "status", "nodeInfo", "osImage") == "kubesim"]


def start_nodes(kubelets: Kubelets, stored: Sequence[Object], requested: Sequence[Object]) -> list[str]:
    """Start kubelets for the ``stored`` Nodes and their Pods, and add the ``requested`` Nodes that are missing. Return warnings.

    A stored Node that is down stays down, unless it is requested as healthy.
    """
    by_name = {name_of(node): node for node in stored}
    if stored:
        healthy = {name_of(node) for node in requested if not is_down(node)}
        still_down = {name_of(node) for node in stored if is_down(node)} - healthy
        # Start a kubelet for each stored Node, and let it take over the Node's Pods, none of which is frozen in its stored state.
        kubelets.adopt_nodes(frozen_pod_uids=(), down=still_down, only=by_name)
    for node in requested:
        if name_of(node) not in by_name:
            kubelets.add_node(node)
        elif is_down(by_name[name_of(node)]) and not is_down(node):
            kubelets.disconnect(name_of(node))
            kubelets.reconnect(name_of(node))  # reconnecting makes the kubelet report the Node as Ready
    return list(_warnings(by_name, requested))


def _warnings(stored: dict[str, Object], requested: Sequence[Object]) -> Iterator[str]:
    """Yield warnings about differences between ``--nodes`` and the stored Nodes that are not acted on."""
    if unlisted := stored.keys() - set(map(name_of, requested)):
        yield f"--nodes leaves out {len(unlisted)} of the stored nodes, such as {min(unlisted)}; they run until you delete them"
    for node in requested:
        for path in (("status", "capacity"), ("metadata", "labels")):
            requested_values = get_in(node, *path) or {}
            stored_values = get_in(stored.get(name_of(node), node), *path) or {}
            if not requested_values.items() <= stored_values.items():
                yield f"--nodes does not change the {path[1]} of stored nodes, such as {name_of(node)}; edit or delete them"
                return
