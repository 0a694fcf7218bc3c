"""GangTopology: keep each segment of a gang in one domain, such as a rack. kubesim enables it for a trace with the column ``topology``.

A *domain* is the nodes with one value of a label. Its *room* is the number of the gang's Pods that fit on its feasible nodes. The first Pod
of a *segment* gets the domain with the least room that holds the segment, and the others follow it. For example, a segment of 3 Pods takes
a rack with room for 4, and leaves one with room for 6 to a larger gang. The scores choose among the nodes of the domain.

This is the reference for _core/batch/nodes/domains.pyx. Array suffixes: N all rows, K the feasible rows, D domains.
"""

from collections.abc import Hashable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, NamedTuple

import numpy as np

from kubesim.api.gpus import WHOLE
from kubesim.api.segments import SEGMENT_LABEL, Segment, topology_of
from kubesim.scheduler.framework import contract
from kubesim.scheduler.framework.contract import SKIP, UNSIGNABLE, ClusterEvent, Handle, Hint, Plugin, Prepared, Rejection, Scope, Skip
from kubesim.scheduler.framework.filtering import passes
from kubesim.scheduler.plugins.gpu_devices import GpuDevices
from kubesim.scheduler.state import Ints, NodeTable, PodInfo, RowsOrAll

NO_DOMAIN = -1


class Member(NamedTuple):
    """A Pod of a gang that has a node."""

    segment_number: int
    row: int


class DomainChoice(NamedTuple):
    """The state after PreFilter."""

    label: str
    is_outside_N: Any  # whether each node is in another domain than the chosen one


class GangTopology(Plugin):
    """Restricts a Pod to the nodes of its segment's domain. Its rejections are unresolvable, so they never lead to preemption.

    Attributes:
        other_filters: The profile's other filters, which say which nodes are feasible. The framework sets them.
    """

    name = "GangTopology"
    extends = frozenset({"preFilter", "filter", "reserve"})
    filter_scope = Scope.CLUSTER

    def __init__(self, arguments: Mapping[str, Any], handle: Handle) -> None:
        super().__init__(arguments, handle)
        self.other_filters: list[Plugin] = []
        self._limits: Ints | list[int] | None = None
        self._reserved: dict[Hashable, dict[str, Member]] = {}  # the gangs that are partly placed: by attempt, and by uid
        self._domains: dict[str, Ints] = {}  # by label
        self._domains_version: object = None

    @contextmanager
    def within(self, limits: Ints | list[int] | None) -> Iterator[None]:
        """Within the block, count only the room that a dry run's limits leave. A list fixes each Pod's node, so the filter is skipped."""
        outer_limits = self._limits
        self._limits = limits
        try:
            yield
        finally:
            self._limits = outer_limits

    def concerns(self, pod: PodInfo) -> bool:
        """A single domain rules out no node. The gang then gets the same attempts, and draws the same ties, as without a topology."""
        topology = topology_of(pod.labels, pod.facts.spec) if SEGMENT_LABEL in pod.labels else None
        return topology is not None and bool(self._domains_of(topology.label).any())

    def signature(self, pod: PodInfo) -> Hashable:
        return UNSIGNABLE if self.concerns(pod) else None

    def pre_filter(self, pod: PodInfo) -> Prepared | Rejection | Skip:
        if not self.concerns(pod) or isinstance(self._limits, list):
            return SKIP
        topology = topology_of(pod.labels, pod.facts.spec)
        assert topology is not None
        domain_N = self._domains_of(topology.label)
        segment = Segment.of(pod.obj)
        members = self._members(pod, segment)
        mate = next((member for member in reversed(members) if member.segment_number == segment.number), None)
        domain = self._best_domain(pod, segment, members, domain_N) if mate is None else domain_N[mate.row]
        return Prepared(DomainChoice(topology.label, domain_N != domain))

    def filter(self, state: DomainChoice, rows: RowsOrAll) -> Ints:
        return self.table.take(state.is_outside_N, rows).astype(np.int64)

    def filter_row(self, state: DomainChoice, row: int) -> int:
        return int(state.is_outside_N[row])

    def rejection(self, state: DomainChoice, code: int) -> Rejection:
        return Rejection(contract.UNRESOLVABLE, (f"node(s) were not in a {state.label} with room for the gang",))

    def reserve(self, pod: PodInfo, row: int) -> Rejection | None:
        if not self.concerns(pod):
            return None
        segment = Segment.of(pod.obj)
        attempt = _attempt_of(pod, segment)
        reserved = self._reserved.setdefault(attempt, {})
        reserved[pod.uid] = Member(segment.number, row)
        if len(reserved) == segment.segment_count * segment.size:  # no Pod is left to follow these
            del self._reserved[attempt]
        return None

    def events(self) -> Mapping[ClusterEvent, Hint]:
        gains = (contract.ASSIGNED_POD_DELETE, contract.NODE_ADD, contract.NODE_ALLOCATABLE, contract.NODE_LABEL, contract.NODE_TAINT)
        return dict.fromkeys(gains, contract.always)

    def _domains_of(self, label: str) -> Ints:
        version = (self.table.node_log.end, self.table.row_count)
        if version != self._domains_version:
            self._domains_version = version
            self._domains.clear()
        if label not in self._domains:
            self._domains[label] = domain_numbers(self.table, label)
        return self._domains[label]

    def _members(self, pod: PodInfo, segment: Segment) -> list[Member]:
        """Return the other Pods of this attempt that are on nodes. A Pod that has left its node, as after a dry run, is forgotten."""
        attempt = _attempt_of(pod, segment)
        reserved = self._reserved.pop(attempt, {})
        if not reserved:  # a binding may have failed, or a scheduler may have crashed while it bound the gang
            bound_pods = filter(None, map(self.handle.placed_pod, self.handle.gangs.members(pod.namespace, pod.facts.group)))
            segments = {other: Segment.of(other.obj) for other in bound_pods}
            reserved = {other.uid: Member(each.number, other.row) for other, each in segments.items() if each.attempt == segment.attempt}
        on_nodes = {uid: member for uid, member in reserved.items() if uid != pod.uid and uid in self.table.pods[member.row]}
        if on_nodes:
            self._reserved[attempt] = on_nodes
        return list(on_nodes.values())

    def _best_domain(self, pod: PodInfo, segment: Segment, members: list[Member], domain_N: Ints) -> int:
        """Return the domain of a segment that has none yet, or NO_DOMAIN."""
        rows = np.flatnonzero(self.table.named_N(None))
        rows = rows[passes(self.other_filters, pod, rows)]
        room_K = self._room(pod, rows)
        if self._limits is not None:
            room_K = self._limited_room(room_K, rows, segment, members)
        room_D = np.bincount(domain_N[rows], room_K).astype(np.int64)
        wanted_count = 1 if members else segment.segment_count  # a gang that cannot fit need not try its first segments
        if (room_D // segment.size).sum() < wanted_count:
            return NO_DOMAIN
        return int(np.where(room_D >= segment.size, room_D, room_D.max() + 1).argmin())

    def _room(self, pod: PodInfo, rows: Ints) -> Ints:
        """Return how many such Pods fit on each of some nodes, beside those that are nominated there."""
        table = self.table
        requests = {table.exact_column(name): amount for name, amount in pod.facts.requests.real.items() if amount}
        free_NR = table.allocatable_NR - table.used_NR
        room_N = (table.pod_count_max_N - table.pod_count_N).astype(np.int64)
        if nominator := self.handle.nominated:
            for node_name in nominator.nodes():
                row = table.find(node_name)
                for other in nominator.nominated_ahead_of(pod, node_name) if row >= 0 else ():
                    room_N[row] -= 1
                    for name, amount in other.facts.requests.real.items():
                        free_NR[row, table.exact_column(name)] -= amount
        room_K = room_N[rows]
        for column, amount in requests.items():
            room_K = np.minimum(room_K, free_NR[rows, column] // amount)
        if any(isinstance(plugin, GpuDevices) for plugin in self.other_filters) and (gpu_milli := table.gpus.need(pod)):
            milli_per_gpu = min(gpu_milli, WHOLE)
            room_K = np.minimum(room_K, (table.gpu_free(rows) // milli_per_gpu).sum(axis=1) // (gpu_milli // milli_per_gpu))
        return np.asarray(np.maximum(room_K, 0))

    def _limited_room(self, room_K: Ints, rows: Ints, segment: Segment, members: list[Member]) -> Ints:
        """Return the room within the limits. A batch queue caps each limit at the gang's size, so a limit that high is ignored."""
        assert self._limits is not None
        limit_N = np.pad(self._limits, (0, max(self.table.row_count - len(self._limits), 0)))
        taken_N = np.bincount([member.row for member in members], minlength=len(limit_N))
        is_limited_K = limit_N[rows] < segment.segment_count * segment.size
        return np.where(is_limited_K, np.minimum(room_K, (limit_N - taken_N)[rows]), room_K)


def domain_numbers(table: NodeTable, label: str) -> Ints:
    """Return the domain of each row. Domains are numbered in the order of their first nodes. Nodes without the label form one domain."""
    _, first_rows, value_N = np.unique(table.take(table.label_column(label).ids_N, None), return_index=True, return_inverse=True)
    return np.asarray(first_rows.argsort().argsort()[value_N])


def _attempt_of(pod: PodInfo, segment: Segment) -> Hashable:
    return pod.namespace, pod.facts.group or pod.uid, segment.attempt
