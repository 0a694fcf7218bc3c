"""``RemainingNodes``: the state of a search for why a Pod is pending, and helpers that word its findings.

The search applies the Pod's requirements one at a time. With five nodes:

    requirement         rejects     rows afterwards
    nodeSelector        0, 1, 2     3, 4
    37Gi of memory      3, 4        3, 4    (this cause *blocks* the Pod)

A blocking cause removes no node, so that the later requirements are checked too, and the user learns all that must change.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import chain, islice, product

import numpy as np

from kubesim.api.meta import deployment_name, name_of
from kubesim.scheduler.framework.contract import Plugin
from kubesim.scheduler.framework.filtering import passes
from kubesim.scheduler.pending.cause import PendingCause
from kubesim.scheduler.pending.origins import PodSources
from kubesim.scheduler.state import Bools, Ints, NodeTable, PodInfo, Requirement, Term

LISTED_MAX = 4  # a long list is cut to this many names
SAMPLED_NODES_MAX = 20  # the Pods that are in the way are looked up on only so many nodes
COMBINATIONS_MAX = 1000  # of node selector terms, whose number can grow exponentially


class RemainingNodes:
    """The nodes that may still take the Pod, and why the others do not.

    Attributes:
        table: All nodes, with their labels and Pods.
        rows: The nodes that are left. There is always at least one.
        candidate_rows: The nodes at the start.
        suitable_rows: The nodes that would take the Pod if no other Pod were in the way, once that is known.
        closed_rows: The nodes that were found cordoned or unhealthy.
        attached_nodes: The names of the nodes on which other Pods use a ReadWriteOnce volume of the Pod.
        causes: The requirements that have ruled out nodes so far, in order.
        sources: Where the values of the Pod come from.
        is_displaced: Whether the Pod replaces one whose node was drained or lost.
        selectors: The Pod's node selectors, and those of its volumes. A node must match one term of each.
        is_pinned: Whether the Pod can run only on certain existing nodes, so that a new node would not help.
        needs_neighbour: Whether its podAffinity needs another Pod on the same node, so that an empty node would not help.
    """

    def __init__(
        self, pod: PodInfo, table: NodeTable, rows: Ints, plugins: Mapping[str, Plugin], sources: PodSources | None, is_displaced: bool
    ) -> None:
        self._pod = pod
        self._plugins = plugins
        self.table = table
        self.sources = sources or PodSources()
        self.is_displaced = is_displaced
        self.rows = rows
        self.candidate_rows = rows
        self.suitable_rows = rows
        self.closed_rows: list[int] = []
        self.attached_nodes: set[str] = set()
        self.selectors: list[Sequence[Term]] = []
        self.causes: list[PendingCause] = []
        self.is_pinned = False
        self.needs_neighbour = False

    def rule_out(self, is_rejected: Bools, explain: Callable[[Ints], PendingCause]) -> None:
        """Apply one requirement. ``is_rejected`` has an item for each of ``rows``, and ``explain`` is called with the rejected rows."""
        rejected_rows = self.rows[is_rejected]
        if not len(rejected_rows):
            return
        blocks = len(rejected_rows) == len(self.rows)
        cause = explain(rejected_rows)
        self.causes.append(replace(cause, nodes=len(rejected_rows), blocks=blocks))
        if not blocks:
            self.rows = self.rows[~is_rejected]

    def block(self, cause: PendingCause) -> None:
        """Add a cause that holds on every node."""
        self.rule_out(np.ones(len(self.rows), bool), lambda rows: cause)

    def fitting(self, rows: Ints, ignoring: Collection[str] = ()) -> Ints:
        """Return those of some nodes that pass all filter plugins but the named ones."""
        plugins = [plugin for name, plugin in self._plugins.items() if name not in ignoring]
        return rows[passes(plugins, self._pod, rows)]

    def can_attach(self, row: int) -> bool:
        """Whether the Pod would get its volumes on a node, and not wait there with a Multi-Attach error."""
        return not self.attached_nodes or self.table.names[row] in self.attached_nodes

    def could_match(self, *requirements: Requirement) -> bool:
        """Whether any labels would let a node meet these requirements together with ``selectors``."""
        combinations = islice(product(*self.selectors), COMBINATIONS_MAX)
        return any(_is_satisfiable([*requirements, *chain(*terms)]) for terms in combinations)

    def further_node_hint(self, detail: str = "", *requirements: Requirement) -> str:
        """Say how to get the Pod a further node, with a ``detail`` such as " with 2 cpu free". Return "" if it could use none.

        ``requirements`` are what the detail demands of that node's labels.
        """
        if self.is_pinned or not self.could_match(*requirements):
            return ""
        if self.needs_neighbour:
            return f"run a Pod that its podAffinity selects on another node{detail}"
        return f"add a node{detail}"

    def each_of(self, rows: Ints) -> str:
        """Name some of the nodes as a singular noun: "node-1", "each of 3 nodes" or "every node"."""
        return self._noun(rows, "each of", "every")

    def any_of(self, rows: Ints) -> str:
        """Like ``each_of``, but with "any"."""
        return self._noun(rows, "any of", "any")

    def one_of(self, rows: Ints) -> str:
        """Name the node that a hint is about. Of several, not every one will do, since later checks may rule out some."""
        return self.each_of(rows) if len(rows) == 1 else "a suitable node"

    def lack(self, what: str, rows: Ints) -> str:
        """Say that some nodes lack something, as in "no node has that label"."""
        if len(rows) == 1 or len(rows) < len(self.rows):
            return f"{self.each_of(rows)} lacks {what}"
        return f"{self._noun(rows, 'none of', 'no')} has {what}"

    def _noun(self, rows: Ints, for_some: str, for_all: str) -> str:
        """Name a single node, count several after the words ``for_some``, or refer to all remaining ones with ``for_all``."""
        if len(rows) == 1:
            name = self.table.names[rows[0]] or ""
            return name if name.startswith("node") else f"the node {name}"
        if len(rows) < len(self.rows):
            return f"{for_some} {len(rows):,} nodes"
        return f"{for_all} node" if len(rows) == self.table.node_count else f"{for_all} eligible node"

    def label_values(self, key: str, rows: Ints) -> str:
        """Say which values of a label some nodes have, as in "every node has disk=hdd"."""
        # ``values`` lists the label's distinct values, and ``ids_N`` has an index into that list for each row.
        column = self.table.label_column(key)
        value_ids = set(column.ids_N[rows].tolist())  # 0 stands for a missing label
        values = sorted(str(column.values[each]) for each in value_ids if each)
        if not values:
            return self.lack(f"the label {key}", rows)
        ending = ", or lacks that label" if 0 in value_ids else ""
        return f"{self.each_of(rows)} has {key}={listed(values, 'or')}{ending}"

    def users_of(self, claim_name: str) -> list[PodInfo]:
        """Return the Pods on any node that use one of the Pod's claims."""
        namespace = self._pod.namespace
        if not self.table.claims.count(f"{namespace}/{claim_name}"):
            return []
        placed = (other for row in self.table.node_rows() for other in self.table.pods[row].values())
        return [other for other in placed if claim_name in other.facts.claims and other.namespace == namespace]

    def pods_on(self, rows: Ints) -> Iterator[PodInfo]:
        """Yield the Pods on the first few of these nodes."""
        for row in rows[:SAMPLED_NODES_MAX].tolist():
            yield from self.table.pods[row].values()


def _is_satisfiable(requirements: Sequence[Requirement]) -> bool:
    for key in {each.key for each in requirements}:
        rules = [each for each in requirements if each.key == key]
        named = [value for each in rules for value in each.values]
        beside_bounds = [str(int(value) + step) for value in named if value.isdecimal() for step in (-1, 1)]  # for Gt and Lt
        values = [*named, *beside_bounds, "any other value", None]
        if not any(all(each.matches(value) for each in rules) for value in values):
            return False
    return True


def listed(names: Iterable[str], conjunction: str = "and") -> str:
    """Join the distinct names, as in "a, b and c" or "a, b, c, d or 5 more"."""
    shown = list(dict.fromkeys(names))
    if len(shown) > LISTED_MAX + 1:  # "1 more" would be no shorter than the name
        shown[LISTED_MAX:] = [f"{len(shown) - LISTED_MAX:,} more"]
    if len(shown) < 2:
        return "".join(shown)
    return f"{', '.join(shown[:-1])} {conjunction} {shown[-1]}"


def either(*hints: str) -> str:
    """Join alternative hints, and leave out the empty ones."""
    return ", or ".join(filter(None, hints))


def is_daemon(pod: PodInfo) -> bool:
    """Whether a Pod belongs to a DaemonSet."""
    return "/DaemonSet/" in workload_of(pod)


def workload_of(pod: PodInfo) -> str:
    """Return ``namespace/Kind/name`` of a Pod's workload.

    The scheduler does not watch Deployments, so their names are inferred. If a Pod has ``pod-template-hash: 5d8f`` and belongs to the
    ReplicaSet web-5d8f, its Deployment is web.
    """
    kind, name = pod.owner() or ("Pod", name_of(pod.obj))
    if kind == "Node":  # the owner of a static Pod
        return f"{pod.namespace}/Pod/{name_of(pod.obj)}"
    if kind == "ReplicaSet" and (deployment := deployment_name(name, pod.labels.get("pod-template-hash"))):
        return f"{pod.namespace}/Deployment/{deployment}"
    return f"{pod.namespace}/{kind}/{name}"


def workloads_of(pods: Iterable[PodInfo]) -> str:
    """List the workloads of some Pods."""
    return listed(sorted(map(workload_of, pods)), "or")
