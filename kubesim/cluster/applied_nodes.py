"""Give the Nodes of a manifest their kubelets."""

from collections.abc import Iterator, Sequence

from kubesim.api.documents import value_at
from kubesim.api.problems import Problem
from kubesim.apiserver.requests import Request
from kubesim.cluster.api_client import ApiClient
from kubesim.cluster.decode import Decoded
from kubesim.cluster.workload_checks import TEMPLATES
from kubesim.kubelet.kubelets import Kubelets
from kubesim.kubelet.stages.definition import RESOURCE as STAGES
from kubesim.types import Object
from kubesim.workload import nodes

AMOUNTS = ("capacity", "allocatable")


def stages_play_nodes(apiserver: ApiClient, objects: Sequence[Decoded]) -> bool:
    """Whether the cluster or the manifest has a kwok Stage for Nodes, which then takes the place of their kubelets."""
    stages = [*apiserver.peek_all(STAGES), *(each.object for each in objects if each.key[0] == STAGES)]
    return any(value_at(stage, "spec.resourceRef.kind") == "Node" for stage in stages)


def completed(apiserver: ApiClient, decoded: Decoded, warnings: list[Problem]) -> Decoded:
    """Return a new Node with the default capacity that it would get in a nodes file."""
    if apiserver.peek(*decoded.key) is not None:
        return decoded
    warnings += nodes.not_ready_warnings([decoded.object])
    node = nodes.from_template(decoded.object, decoded.key[2])
    return decoded._replace(object={**node, "metadata": decoded.object["metadata"]})


def unknown_node_warnings(apiserver: ApiClient, objects: Sequence[Decoded]) -> Iterator[Problem]:
    """Yield a warning for each workload whose Pods name a node that does not exist."""
    for each in objects:
        name = each.key[0] in TEMPLATES and value_at(each.object, f"{TEMPLATES[each.key[0]]}.spec.nodeName")
        if name and apiserver.peek("nodes", "", name) is None:
            yield each.item.warning(f'nodeName: there is no node "{name}"; Pods bound to it are garbage collected')


def start(kubelets: Kubelets, node: Object) -> None:
    """Start the kubelet of a stored Node."""
    name = node["metadata"]["name"]
    if name in kubelets.nodes:  # its Node was deleted
        kubelets.remove(name, delete_object=False)
    kubelets.add_node(node, is_stored=True)


def resize(apiserver: ApiClient, wanted: Object, live: Object) -> Object:
    """Write the capacity of an applied Node to its status, which a patch of the Node itself ignores; return the Node."""
    given, status = wanted.get("status") or {}, live.get("status") or {}
    changes = {key: {name: size for name, size in given.get(key, {}).items() if status.get(key, {}).get(name) != size} for key in AMOUNTS}
    if not any(changes.values()):
        return live
    changes["allocatable"] = changes["capacity"] | changes["allocatable"]
    body = {"status": changes}
    return apiserver.call(Request("patch", "nodes", "", live["metadata"]["name"], body, "status", {"patchType": "merge"}, user="kubelet"))
