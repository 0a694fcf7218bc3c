"""Restart the simulated kubelets of a stored cluster."""

from collections.abc import Iterator, Sequence

from kubesim.api.conditions import is_down
from kubesim.api.kinds.parts.shape import get_in
from kubesim.api.meta import name_of
from kubesim.api.node_labels import is_for_kwok
from kubesim.apiserver.standing import ANNOTATION as LAZY_RENEWAL
from kubesim.kubelet.kubelets import Kubelets
from kubesim.types import Object


def simulated_nodes(nodes: Sequence[Object], leases: Sequence[Object]) -> list[Object]:
    """The Nodes that a simulated kubelet registered or should run, as opposed to those of a real kubelet or a client."""
    renewed = {name_of(lease) for lease in leases if get_in(lease, "metadata", "annotations", LAZY_RENEWAL)}
    renewed.update(name_of(node) for node in nodes if is_for_kwok(node))
    return [node for node in nodes if name_of(node) in renewed or get_in(node, "status", "nodeInfo", "osImage") == "kubesim"]


def start_nodes(kubelets: Kubelets, stored: Sequence[Object], wanted: Sequence[Object]) -> list[str]:
    """Take over the stored nodes and their Pods as they are, and add those of ``--nodes`` that are missing. Returns warnings."""
    by_name = {name_of(node): node for node in stored}
    if stored:
        healthy = {name_of(node) for node in wanted if not is_down(node)}
        kubelets.adopt_nodes((), {name_of(node) for node in stored if is_down(node)} - healthy, by_name)
    for node in wanted:
        if name_of(node) not in by_name:
            kubelets.add_node(node)
        elif is_down(by_name[name_of(node)]) and not is_down(node):
            kubelets.disconnect(name_of(node))
            kubelets.reconnect(name_of(node))  # reports Ready
    return list(_warnings(by_name, wanted))


def _warnings(stored: dict[str, Object], wanted: Sequence[Object]) -> Iterator[str]:
    if others := stored.keys() - set(map(name_of, wanted)):
        yield f"--nodes leaves out {len(others)} of the stored nodes, such as {min(others)}; they run until you delete them"
    for node in wanted:
        for path in (("status", "capacity"), ("metadata", "labels")):
            if not (get_in(node, *path) or {}).items() <= (get_in(stored.get(name_of(node), node), *path) or {}).items():
                yield f"--nodes does not change the {path[1]} of stored nodes, such as {name_of(node)}; edit or delete them"
                return
