"""Make nodes: by count, from a template, or from a file.

A node is described by a Node object: its labels, its taints and ``status.capacity`` (``status.allocatable`` where it differs). The rest
of the object (addresses, conditions, node info) is the kubelet's to report.
"""

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from kubesim.api import files, schema
from kubesim.api.conditions import is_down
from kubesim.api.kinds import KINDS
from kubesim.api.kinds.parts.judgement import create_errors
from kubesim.api.plain import Interner
from kubesim.api.problems import ManifestError, Problem, refusal
from kubesim.types import Object
from kubesim.workload.exported import SERVER_FIELDS, without
from kubesim.workload.fields import field_problems
from kubesim.workload.manifests import Item, shown, unrolled

HOSTNAME, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"
ZONES_MAX = 1000
GROUP_FIELDS = ("count", "template", "prefix")
# What belongs to one machine, and is left out when a Node is the template of others.
OWN_FIELDS = {
    "metadata.labels": (HOSTNAME,),
    "spec": ("podCIDR", "podCIDRs", "providerID"),
    "status": ("addresses", "conditions", "volumesAttached", "volumesInUse"),
    "status.nodeInfo": ("machineID", "systemUUID", "bootID"),
}
NODES_MAX = 200_000
CAPACITY = {"cpu": "8", "ephemeral-storage": "100Gi", "memory": "32Gi", "pods": "110"}


def from_count(count: int, template: Mapping[str, Any] | None = None, prefix: str = "node-", first: int = 1) -> list[Object]:
    """``count`` nodes like ``template`` (a Node object without a name), named ``node-1`` onwards with equally many digits.

    They share their status, so that what it says is worked out once for all of them: it is to be replaced, not written into.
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
    """One node called ``name``; ``CAPACITY`` fills in what the template leaves out, the labels every node has are added."""
    return _named(template, _status(template), name)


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
    return [Problem(f"Node {node['metadata'].get('name')}", text) for node in nodes if (text := _health_warning(node))]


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


def read_nodes(path: str | Path) -> list[Object]:
    """The nodes of a file: Node documents, a list of Nodes, or ``{count: N, template: …}``, in any mixture.

    Raises ManifestError with file, document, line and what was expected.
    """
    text, source = files.read_text(path), files.source_name(path)
    if not text.strip():  # what a failed `kubectl get nodes > file` leaves
        raise refusal(source, "the file is empty; expected Node objects, or a count and a template")
    return parse_nodes(text, source)


def parse_nodes(text: str, source: str = files.INLINE) -> list[Object]:
    """The same from a text."""
    items: list[Item] = []
    documents = [files.strict(document, source) for document in files.parse_documents(text, source)]
    for document in documents:
        if isinstance(document.value, list):
            items.extend(Item(source, entry, document, f"[{index}].") for index, entry in enumerate(document.value))
        else:
            items.append(Item(source, document.value, document))
    return _nodes(items, source)


def from_entries(entries: Iterable[Any], source: str = "<nodes>") -> list[Object]:
    """The same from Node objects and groups in memory, which are copied."""
    return _nodes([Item(source, entry) for entry in entries], source)


def _nodes(items: Sequence[Item], source: str) -> list[Object]:
    nodes: list[Object] = []
    intern = Interner()
    for item in items:
        nodes.extend(_entry(item.interned(intern), len(nodes)))
        if len(nodes) > NODES_MAX:
            raise refusal(source, f"describes too many nodes; expected at most {NODES_MAX}")
    _refuse_duplicates(nodes, source)
    return nodes


def _entry(item: Item, before: int) -> list[Object]:
    value: Any = item.object
    if isinstance(value, dict) and "kind" not in value and not value.keys().isdisjoint(GROUP_FIELDS):
        return _group(item, before)
    return [_valid(each, from_template(_decoded(each), each.object["metadata"].get("name", ""))) for each in unrolled([item])]


def _group(item: Item, before: int) -> list[Object]:
    """``{count: 3, template: {metadata, spec, status}, prefix: "gpu-"}``."""
    value = item.object
    problems = [item.problem(key, "unknown field; expected count, template or prefix") for key in value if key not in GROUP_FIELDS]
    template, prefix = Item(item.source, value.get("template") or {}, item.document, f"{item.prefix}template."), value.get("prefix")
    if type(value.get("count")) is not int:
        problems.append(item.problem("count", f"Invalid value: {shown(value.get('count'))}: expected the number of nodes"))
    if not isinstance(template.object, dict):
        problems.append(item.problem("template", f"Invalid value: {shown(template.object)}: expected a Node without a name"))
    if prefix is not None and not isinstance(prefix, str):
        problems.append(item.problem("prefix", f"Invalid value: {shown(prefix)}: expected a string"))
    if problems:
        raise ManifestError(problems)
    like = _decoded(template)
    try:
        nodes = from_count(value["count"], like, prefix or "node-", 1 if prefix else before + 1)
    except ValueError as error:
        raise ManifestError([item.problem("count", str(error))]) from None
    if nodes:
        _valid(template, nodes[0])
    return nodes


def _decoded(item: Item) -> Object:
    """Return a Node or a template as an apiserver decodes it. Raises ManifestError for unknown and mistyped fields."""
    if item.object.get("kind", "Node") != "Node":
        raise ManifestError([item.problem("kind", f'Invalid value: {shown(item.object["kind"])}: expected "Node"')])
    definition = KINDS.by_resource("nodes").schema
    if problems := field_problems(item, definition):
        raise ManifestError(problems)
    return without(schema.clean(item.object, definition), "metadata", SERVER_FIELDS | {"namespace"})


def _valid(item: Item, node: Object) -> Object:
    """Return a Node that its kubelet can register. Raises ManifestError for any other."""
    kind = KINDS.by_resource("nodes")
    if errors := create_errors(kind, kind.default(node)):
        raise ManifestError([item.problem(error.field, error.message) for error in errors])
    return node


def _refuse_duplicates(nodes: Sequence[Object], source: str) -> None:
    seen: set[str] = set()
    for node in nodes:
        name = node["metadata"]["name"]
        if name in seen:
            raise ManifestError([Problem(source, f'two nodes are called "{name}"; expected different names')])
        seen.add(name)
