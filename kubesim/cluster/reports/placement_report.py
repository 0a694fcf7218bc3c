"""Where the Pods of a run are: each node's Pods with their requests, as data for ``--json`` and as a section of a report.

The section has a table for text output:

    node      cpu requested    memory requested    Pods
    node-1    2 of 8           4Gi of 32Gi         web-0, migrate-x7k2p [Succeeded]

An HTML report draws a *card* for each node instead: a box with a bar for each resource, and the Pods coloured by workload.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence

from kubesim.api.meta import controller_of, deployment_name, key_of, labels_of, name_of, namespace_of, phase_of
from kubesim.api.node_labels import zone_of
from kubesim.api.resources import CPU, MEMORY, pod_requests
from kubesim.observe.device_amounts import DeviceAmounts
from kubesim.report import Section
from kubesim.report.document import NodeCard
from kubesim.report.units import format_amount, format_count, format_taint
from kubesim.types import Object

NODES_MAX = 20  # of a larger cluster, only the fullest and the emptiest nodes are shown
EXTREMES = 5  # how many of each
NAMED_PODS_MAX = 12  # if any node has more Pods, those of all nodes are counted by workload
FINISHED = ("Succeeded", "Failed")
ENTRIES_MAX = 40  # the most workloads that are shown for one node
NO_NODE = ""  # stands for the node's name of a Pod that has none


class Placement:
    """The Pods of each node. A finished Pod requests nothing, but still shows where it ran.

    ``objects(resource)`` lists the cluster's objects of a resource.
    """

    def __init__(self, objects: Callable[[str], Iterable[Object]]) -> None:
        self._nodes = {name_of(node): node for node in objects("nodes")}
        self._devices = DeviceAmounts(objects)
        # By node name: the unfinished Pods, the sum of their requests, and the finished Pods.
        self._pods: dict[str, list[Object]] = {name: [] for name in (*self._nodes, NO_NODE)}
        self._requested: dict[str, Counter[str]] = {name: Counter() for name in self._pods}
        self._finished: dict[str, list[Object]] = {name: [] for name in self._pods}
        for pod in objects("pods"):
            name = pod["spec"].get("nodeName", NO_NODE)
            if name not in self._pods:  # its node does not exist
                continue
            if phase_of(pod) in FINISHED:
                self._finished[name].append(pod)
            else:
                self._pods[name].append(pod)
                requested = self._requested[name]
                for resource, amount in self._devices.requests(pod, pod_requests(pod["spec"])).items():
                    requested[resource] += amount
        # CPU and memory are always shown, and any other resource if some Pod requests it.
        requested_anywhere = {resource for each in self._requested.values() for resource, amount in each.items() if amount > 0}
        self._resources = [CPU, MEMORY, *sorted(requested_anywhere - {CPU, MEMORY})]

    def as_dict(self) -> Object:
        """Return ``pods``, ``finished``, ``requested`` and ``allocatable`` of each node. Amounts are millicores, bytes or units."""
        return {
            name: {
                "pods": list(map(key_of, self._pods[name])),
                "finished": list(map(key_of, self._finished[name])),
                "requested": self._requested[name],
                "allocatable": self._allocatable(name),
            }
            for name in self._nodes
        }

    def section(self) -> Section:
        """Return the table of the nodes, which an HTML report draws as a picture. It has no rows if there is no Pod."""
        has_pods = any(self._pods.values()) or any(self._finished.values())
        names = sorted(self._nodes, key=lambda name: (len(name), name)) if has_pods else []  # node-9 before node-10
        heading = "Pods on the nodes"
        is_large = len(names) > NODES_MAX
        if is_large:
            heading = f"The {EXTREMES} fullest and the {EXTREMES} emptiest of {format_count(len(names), 'node')}"
            names.sort(key=self._fullness, reverse=True)
            del names[EXTREMES:-EXTREMES]
        shown = {name: self._pods[name] + self._finished[name] for name in names}
        by_workload = any(len(each) > NAMED_PODS_MAX for each in shown.values())
        cards = [self._card(name, _entries(each, by_workload)) for name, each in shown.items()]
        has_taints = any(card.taints for card in cards)
        rows = []
        for card in cards:
            pods = len(shown[card.name]) if is_large else ", ".join(label for label, _ in card.pods)
            amounts = [text for _, text, _ in card.amounts]
            taints = [card.taints] if has_taints else []
            rows.append((card.name, *amounts, *taints, pods))
        if pending := self._pods[NO_NODE]:
            cards.append(NodeCard("Without a node", "", [], _entries(pending, by_workload=len(pending) > 1)))
        columns = ("node", *(f"{each} requested" for each in self._resources), *(["taints"] if has_taints else []), "Pods")
        return Section(heading, columns, rows, cards=cards)

    def _allocatable(self, name: str) -> dict[str, int]:
        return self._devices.allocatable(self._nodes[name])

    def _shares(self, name: str) -> list[float]:
        """Return the requested fraction of each shown resource on a node."""
        allocatable = self._allocatable(name)
        return [self._requested[name][each] / (allocatable.get(each) or 1) for each in self._resources]

    def _fullness(self, name: str) -> tuple[float, int, int]:
        """A sort key for nodes: the fraction of the fullest resource, and then the numbers of unfinished and finished Pods."""
        return max(self._shares(name)), len(self._pods[name]), len(self._finished[name])

    def _card(self, name: str, entries: list[tuple[str, str]]) -> NodeCard:
        amounts = []
        for resource, share in zip(self._resources, self._shares(name)):
            requested = format_amount(resource, self._requested[name][resource])
            allocatable = format_amount(resource, self._allocatable(name).get(resource, 0))
            amounts.append((resource, f"{requested} of {allocatable}", share))
        node = self._nodes[name]
        taints = [format_taint(each["key"], each.get("value", ""), each["effect"]) for each in node.get("spec", {}).get("taints") or ()]
        return NodeCard(name, zone_of(node) or "", amounts, entries, ", ".join(taints))


def _entries(pods: Sequence[Object], by_workload: bool) -> list[tuple[str, str]]:
    """Return (label, workload) for each Pod, or for each workload with its count, as in "web (3)". The workload decides the colour."""
    if not by_workload:
        return [(key_of(pod).removeprefix("default/") + _phase_suffix(pod), _workload_of(pod)) for pod in pods]
    counts = Counter(_workload_of(pod) + _phase_suffix(pod) for pod in pods).most_common()
    entries = [(f"{workload} ({count:,})" if count > 1 else workload, workload) for workload, count in counts[:ENTRIES_MAX]]
    if others := sum(count for _, count in counts[ENTRIES_MAX:]):
        entries.append((f"and {others:,} more", ""))
    return entries


def _phase_suffix(pod: Object) -> str:
    return f" [{phase_of(pod)}]" if phase_of(pod) in FINISHED else ""


def _workload_of(pod: Object) -> str:
    """Return the name of a Pod's controller, or of its Deployment, with the namespace unless that is ``default``."""
    owner = controller_of(pod) or pod["metadata"]
    name = deployment_name(owner["name"], labels_of(pod).get("pod-template-hash")) or owner["name"]
    return f"{namespace_of(pod)}/{name}".removeprefix("default/")
