"""The steps of ``Cluster.apply`` that concern Nodes: fill in a default capacity, start a simulated kubelet, and update the capacity.

A ``Decoded`` is one object of a manifest, and its ``key`` is (resource, namespace, name). ``peek`` and ``peek_all`` read stored objects
without making an API request. ``decoded.item`` is the object's place in the manifest, which warnings cite. ``TEMPLATES`` maps each workload
resource to the path of its Pod template.
"""

from collections.abc import Iterable, Iterator, Sequence

from kubesim.api.meta import labels_of
from kubesim.api.problems import Problem
from kubesim.api.reading.documents import value_at
from kubesim.apiserver.requests import Request
from kubesim.cluster.applying.decode import Decoded
from kubesim.cluster.applying.workload_checks import TEMPLATES
from kubesim.cluster.plane.api_client import ApiClient
from kubesim.kubelet.kubelets import Kubelets
from kubesim.kubelet.stages.definition import RESOURCE as STAGES
from kubesim.types import Object
from kubesim.workload import nodes
from kubesim.workload.exported import without

CAPACITY_FIELDS = ("capacity", "allocatable")


def has_node_stages(apiserver: ApiClient, objects: Sequence[Decoded]) -> bool:
    """Return whether the cluster or the manifest has a kwok Stage for Nodes. If so, Stages update the Nodes and no kubelets start."""
    return any(value_at(stage, "spec.resourceRef.kind") == "Node" for stage in stages_of(apiserver, objects))


def stages_of(apiserver: ApiClient, objects: Sequence[Decoded]) -> list[Object]:
    """Return the kwok Stages of the cluster and of the manifest."""
    return [*apiserver.peek_all(STAGES), *(each.object for each in objects if each.key[0] == STAGES)]


def without_builder_defaults(apiserver: ApiClient, decoded: Decoded, warnings: list[Problem]) -> Decoded:
    """If a Node exists, drop the amounts that ``builders.node`` has filled in, unless the user has edited them since."""
    metadata = decoded.object["metadata"]
    defaulted = metadata.get("annotations", {}).get(nodes.DEFAULTED)
    live = apiserver.peek(*decoded.key)
    capacity = value_at(decoded.object, "status.capacity") or {}
    if defaulted is None:  # as after the user has replaced the annotations of a built node
        if live is not None and capacity == nodes.CAPACITY:
            present = value_at(live, "status.capacity") or {}
            if resets := [f"{name} from {present[name]} to {size}" for name, size in capacity.items() if present.get(name, size) != size]:
                warnings.append(decoded.item.warning(f"status.capacity resets {', '.join(resets)}; remove status to keep the node's size"))
        return decoded
    node = {**decoded.object, "metadata": nodes.without_defaulted_annotation(metadata)}
    if live is not None:
        unedited = [name for name in defaulted.split(",") if capacity.get(name) == nodes.CAPACITY.get(name)]
        node = without(node, "status.capacity", unedited)
    return decoded._replace(object=node)


def with_default_capacity(apiserver: ApiClient, decoded: Decoded, warnings: list[Problem]) -> Decoded:
    """Fill in the default capacity of a Node that does not exist yet. Return an existing Node's manifest unchanged."""
    if apiserver.peek(*decoded.key) is not None:
        return decoded
    warnings += nodes.not_ready_warnings([decoded.object])
    _, _, name = decoded.key
    node = nodes.from_template(decoded.object, name)
    return decoded._replace(object={**node, "metadata": decoded.object["metadata"]})


def unknown_node_warnings(apiserver: ApiClient, objects: Sequence[Decoded]) -> Iterator[Problem]:
    """Yield a warning for each workload whose Pods name a node that does not exist."""
    for each in objects:
        resource = each.key[0]
        if resource not in TEMPLATES:
            continue
        name = value_at(each.object, f"{TEMPLATES[resource]}.spec.nodeName")
        if name and apiserver.peek("nodes", "", name) is None:
            yield each.item.warning(f'nodeName: there is no node "{name}"; Pods bound to it are garbage collected')


def warn_if_without_zone(stored: Iterable[Object], warnings: list[Problem]) -> None:
    """Warn, once for a cluster, if one of the objects is a Node that the option ``zones`` has not reached."""
    problem = Problem("zones", f"has no effect on nodes that are added later; give them the label {nodes.ZONE}")
    if any(obj.get("kind") == "Node" and nodes.ZONE not in labels_of(obj) for obj in stored) and problem not in warnings:
        warnings.append(problem)


def start(kubelets: Kubelets, node: Object) -> None:
    name = node["metadata"]["name"]
    if name in kubelets.nodes:  # a kubelet is left over from a deleted Node of the same name
        kubelets.remove(name, delete_object=False)
    kubelets.add_node(node, is_stored=True)


def resize(apiserver: ApiClient, wanted: Object, live: Object) -> Object:
    """Write the applied capacity through the status subresource, since a patch of the Node itself ignores it. Return the Node.

    ``wanted`` is the Node in the manifest, and ``live`` is the stored one.
    """
    given, status = wanted.get("status") or {}, live.get("status") or {}
    changes = {}
    for key in CAPACITY_FIELDS:
        changes[key] = {name: size for name, size in given.get(key, {}).items() if status.get(key, {}).get(name) != size}
    if not any(changes.values()):
        return live
    changes["allocatable"] = changes["capacity"] | given.get("allocatable", {})  # as for a new Node, the capacity is only the default
    body = {"status": changes}
    options = {"patchType": "merge"}
    return apiserver.call(Request("patch", "nodes", "", live["metadata"]["name"], body, "status", options, user="kubelet"))
