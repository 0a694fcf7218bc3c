"""Make nodes: by count, from a template, or from Node objects and groups.

A node is described by a Node object: its labels, its taints and ``status.capacity`` (``status.allocatable`` where it differs). The rest
of the object (addresses, conditions, node info) is the kubelet's to report.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any

from kubesim.api import schema
from kubesim.api.checker import Record, check, whole
from kubesim.api.conditions import is_down
from kubesim.api.problems import ManifestError, Problem
from kubesim.kubelet.interfaces.cni import NODE_COUNT_MAX
from kubesim.types import Object
from kubesim.workload.exported import SERVER_FIELDS, without
from kubesim.workload.fields import field_problems
from kubesim.workload.manifests import Item, shown, unrolled

HOSTNAME, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"
ZONES_MAX = 1000
# Specific to one machine, and so dropped when a Node is used as a template.
OWN_FIELDS = {
    "metadata.labels": (HOSTNAME,),
    "spec": ("podCIDR", "podCIDRs", "providerID"),
    "status": ("addresses", "conditions", "volumesAttached", "volumesInUse"),
    "status.nodeInfo": ("machineID", "systemUUID", "bootID"),
}
NODES_MAX = NODE_COUNT_MAX
GROUP = Record({"count": whole(0, NODES_MAX), "template": dict, "prefix": str}, required=("count",))
CAPACITY = {"cpu": "8", "ephemeral-storage": "100Gi", "memory": "32Gi", "pods": "110"}


def from_count(count: int, template: Mapping[str, Any] | None = None, prefix: str = "node-", first: int = 1) -> list[Object]:
    """Return ``count`` nodes like ``template`` (a Node without a name), named ``node-1`` onwards with zero-padded numbers.

    They share one status object, so that it is parsed only once. Replace it; never modify it in place.
    """
    if isinstance(count, bool) or not isinstance(count, int) or not 0 <= count <= NODES_MAX:
        raise ValueError(f"the number of nodes is {count}; expected a number from 0 to {NODES_MAX}")
    width = len(str(count + first - 1))
    like = dict(template or {})
    for path, keys in OWN_FIELDS.items():
        like = without(like, path, keys)
    status = _status(like)
    return [_named(like, status, f"{prefix}{index:0{width}}") for index in range(first, first + count)]


def from_template(template: Mapping[str, Any], name: str) -> Object:
    """Return one node called ``name``, with the standard labels. ``CAPACITY`` fills in what the template omits."""
    return _named(template, _status(template), name)


def named_like(template: Mapping[str, Any]) -> Callable[[str], Object]:
    """Return ``from_template`` for one template. Its nodes share their status, as those of ``from_count`` do."""
    return partial(_named, template, _status(template))


def _status(template: Mapping[str, Any]) -> Object:
    status = dict(template.get("status") or {})
    status["capacity"] = {**CAPACITY, **(status.get("allocatable") or {}), **(status.get("capacity") or {})}
    status["allocatable"] = {**status["capacity"], **(status.get("allocatable") or {})}
    return status


def _named(template: Mapping[str, Any], status: Object, name: str) -> Object:
    metadata = dict(template.get("metadata") or {})
    metadata["name"] = name
    metadata["labels"] = {
        "kubernetes.io/arch": "amd64",
        HOSTNAME: name,
        "kubernetes.io/os": "linux",
        **(metadata.get("labels") or {}),
    }
    node: Object = {"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": status}
    if template.get("spec"):
        node["spec"] = dict(template["spec"])
        if ":" in node["spec"].get("podCIDR", ""):  # the simulated Pod network is IPv4
            node = without(node, "spec", ("podCIDR", "podCIDRs"))
    return node


def with_zones(nodes: Sequence[Object], zones: int) -> list[Object]:
    """Put the nodes that have no zone into ``zone-1`` to ``zone-N`` in turn; 0 changes nothing."""
    if type(zones) is not int or not 0 <= zones <= ZONES_MAX:
        raise ValueError(f"the number of zones is {zones!r}; expected a number from 0 to {ZONES_MAX}")
    result = list(nodes)
    unzoned = [index for index, node in enumerate(nodes) if zones and ZONE not in node["metadata"]["labels"]]
    for turn, index in enumerate(unzoned):
        metadata = nodes[index]["metadata"]
        result[index] = {**nodes[index], "metadata": {**metadata, "labels": {**metadata["labels"], ZONE: f"zone-{turn % zones + 1}"}}}
    return result


def not_ready_warnings(nodes: Iterable[Object]) -> list[Problem]:
    """A warning for each node that is given as unhealthy: it either stays down or starts healthy."""
    suspects = (node for node in nodes if node.get("spec") or "conditions" in (node.get("status") or ()))
    return [Problem(f"Node {node['metadata'].get('name')}", text) for node in suspects if (text := _health_warning(node))]


def _health_warning(node: Object) -> str:
    if is_down(node):
        return "its Ready condition is not True, so it stays down and runs no Pods; remove status.conditions to start it"
    cleared = ", ".join(dict.fromkeys(_cleared_problems(node)))
    return cleared and f"it starts healthy, without {cleared}; set spec.unschedulable to keep Pods away"


def _cleared_problems(node: Object) -> Iterable[str]:
    """The conditions that a new kubelet resets, and the taints that go with them."""
    for condition in (node.get("status") or {}).get("conditions") or ():
        if condition.get("status") == "True" and condition.get("type", "").endswith(("Pressure", "NetworkUnavailable")):
            yield condition["type"]
    for taint in (node.get("spec") or {}).get("taints") or ():
        prefix, _, name = taint.get("key", "").partition("/")
        if prefix == "node.kubernetes.io" and name.endswith(("-pressure", "network-unavailable", "not-ready", "unreachable")):
            yield taint["key"]


def entry_nodes(item: Item, before: int) -> list[Object]:
    """Return the Nodes of a Node, a list of Nodes or a group. Unnamed ones are numbered after the ``before`` earlier nodes."""
    value: Any = item.object
    if isinstance(value, dict) and "kind" not in value and not value.keys().isdisjoint(GROUP.fields):
        return _group(item, before)
    return [_valid(each, from_template(_decoded(each), each.object["metadata"].get("name", ""))) for each in unrolled([item])]


def _group(item: Item, before: int) -> list[Object]:
    """``{count: 3, template: {metadata, spec, status}, prefix: "gpu-"}``."""
    group = check(item.object, GROUP, item.source, item.document, item.prefix.rstrip("."))
    template, prefix = Item(item.source, group.get("template", {}), item.document, f"{item.prefix}template."), group.get("prefix")
    nodes = from_count(group["count"], _decoded(template), prefix or "node-", 1 if prefix else before + 1)
    if nodes:
        _valid(template, nodes[0])
    return nodes


def _decoded(item: Item) -> Object:
    """Return a Node or a template as an apiserver decodes it. Raises ManifestError for unknown and mistyped fields."""
    if item.object.get("kind", "Node") != "Node":
        raise ManifestError([item.problem("kind", f'Invalid value: {shown(item.object["kind"])}: expected "Node"')])
    from kubesim.api.kinds import KINDS  # slow to import, and generated nodes need no checks

    definition = KINDS.by_resource("nodes").schema
    if problems := field_problems(item, definition):
        raise ManifestError(problems)
    return without(schema.clean(item.object, definition), "metadata", SERVER_FIELDS | {"namespace"})


def _valid(item: Item, node: Object) -> Object:
    """Return a Node that its kubelet can register. Raises ManifestError for any other."""
    from kubesim.api.kinds import KINDS
    from kubesim.api.kinds.parts.judgement import create_errors

    kind = KINDS.by_resource("nodes")
    if errors := create_errors(kind, kind.default(node)):
        raise ManifestError([item.problem(error.field, error.message) for error in errors])
    return node
