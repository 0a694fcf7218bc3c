"""NodePorts: only one Pod per node can use a host port with a given address and protocol.

``pod.facts`` is the Pod's parsed spec. ``filter`` handles many rows at once and ``filter_row`` one; both give 1 for a conflict and 0
otherwise. ``group_filters`` is the same check for the scheduler's Cython fast path.

Upstream: plugins/nodeports/node_ports.go, framework.HostPortInfo.
"""

from collections.abc import Hashable, Mapping, Sequence
from typing import Any

import numpy as np

from kubesim._core.scheduler.scan import Step
from kubesim._core.scheduler.steps import AntiAffinityFilter
from kubesim.scheduler.framework.contract import (
    ASSIGNED_POD_DELETE,
    NODE_ADD,
    SKIP,
    UNSCHEDULABLE,
    ClusterEvent,
    Hint,
    Plugin,
    Prepared,
    Rejection,
    Scope,
    Skip,
    always,
)
from kubesim.scheduler.state import HOST_PORTS, DomainCache, Ints, PodInfo, PortKey, RowsOrAll, addresses_overlap, host_ports
from kubesim.types import Object

REJECTION = Rejection(UNSCHEDULABLE, ("node(s) didn't have free ports for the requested pod ports",))
Ports = tuple[PortKey, ...]  # each is (address, protocol, port)


class NodePorts(Plugin):
    """Rejects nodes where a host port is in use. Its state is the Pod's ports."""

    name = "NodePorts"
    extends = frozenset({"preFilter", "filter"})
    feature = HOST_PORTS  # the plugin is relevant only to Pods with host ports
    filter_scope = Scope.ROW  # the result depends only on the node and its own Pods

    def signature(self, pod: PodInfo) -> Hashable:
        return pod.facts.host_ports

    def pre_filter(self, pod: PodInfo) -> Prepared | Rejection | Skip:
        return Prepared(pod.facts.host_ports) if pod.facts.host_ports else SKIP

    def filter(self, state: Ports, rows: RowsOrAll) -> Ints:
        conflict_counts = self.table.zeros(rows)
        for sparse_counts in self.table.ports.conflicts(state):  # for each conflicting port: how many Pods use it on each node
            conflict_counts += self.table.take(sparse_counts.dense(self.table.row_count), rows)
        return np.minimum(conflict_counts, 1)

    def group_filters(self, pod: PodInfo, domains: DomainCache) -> Sequence[Step]:
        """Return one fast-path step for each conflicting port in use. A step works like anti-affinity to the Pods that use the port."""
        return [AntiAffinityFilter(counts, domains.per_node()) for counts in self.table.ports.conflicts(pod.facts.host_ports)]

    def filter_row(self, state: Ports, row: int) -> int:
        used_ports = [port for info in self.table.pods[row].values() for port in info.facts.host_ports]
        return int(any(_ports_conflict(port, other) for port in state for other in used_ports))

    def rejection(self, state: Any, code: int) -> Rejection:
        return REJECTION

    def events(self) -> Mapping[ClusterEvent, Hint]:
        return {ASSIGNED_POD_DELETE: _frees_a_port, NODE_ADD: always}


def _ports_conflict(one: PortKey, other: PortKey) -> bool:
    """Whether two Pods with these ports cannot share a node."""
    return one[1:] == other[1:] and addresses_overlap(one[0], other[0])  # a port is (address, protocol, number)


def _frees_a_port(pod: PodInfo, old: Object, new: None) -> bool:
    """Queueing hint: the deleted Pod held a port that this one needs."""
    freed = host_ports(old["spec"])
    return any(_ports_conflict(port, other) for port in pod.facts.host_ports for other in freed)


PLUGIN = NodePorts
