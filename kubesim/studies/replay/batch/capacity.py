"""Read from the scheduler's node table what the nodes offer to the Pods of a trace, for the batch queue of a replay.

The table has one *row* per node. A *mask* is the set of nodes that one kind of Pod may use, going by selectors, taints and the like.

The suffix of an array's name gives its dimensions: J jobs, P Pods, T Pod templates, N nodes, M masks; R the requested resources, followed
by the Pod count; C the columns of R, followed by one column for each GPU of a node; K some of the nodes.
"""

from functools import cached_property
from itertools import compress
from typing import Any, NamedTuple, cast

import numpy as np

from kubesim._core.array_loop.loop import ArrayLoop
from kubesim.api.gpus import SHARE_RESOURCE, WHOLE
from kubesim.scheduler import PodInfo
from kubesim.scheduler.runtime import NodeVerdicts
from kubesim.scheduler.state import Bools, Ints
from kubesim.studies.replay.batch.domains import NodeDomains
from kubesim.studies.replay.batch.intake import DerivedArrays
from kubesim.studies.replay.direct.fixed_nodes import CapacityReading
from kubesim.studies.replay.player import Player
from kubesim.workload.traces.tables.frame import combinations
from kubesim.workload.traces.topologies import JobTopologies

NO_MASKS_READ: tuple[int, Bools] = (0, np.zeros(0, bool))


class NodeInterference(NamedTuple):
    """Whether injected faults, or Pods that are not part of the trace, affect the nodes of a replay."""

    has_faults: bool
    has_other_pods: bool


class NodeCapacity:
    """The capacity of the nodes at the latest ``refresh``. The arrays never shrink, because a removed node may still have Pods.

    Attributes:
        size_NC: What each node can allocate, minus the requests of Pods from outside the trace; 0 if no job may use the node.
        allowed_MN: Whether each mask has each node.
        mask_J: The number of each job's mask.
        partition_M: A number that is equal for masks with equal selectors and tolerations.
        arrived_masks: The masks of the jobs that have arrived, to which a queue appends; None if all count.
        changed_rows: The nodes whose size or masks the latest ``refresh`` has changed; None if it has read all nodes.
        has_other_pods: Whether any Pod from outside the trace is on a node.
        domains: Where the nodes are for the jobs with a topology; None if there is no such job.
    """

    def __init__(self, player: Player, derived: DerivedArrays, resource_names: list[str], interference: NodeInterference) -> None:
        self._player = player
        self._resource_names = resource_names
        self._interference = interference
        self.table = player.engine.node_table()
        self._mask_T, self._sample_jobs, specs = _assign_masks(player)
        self.mask_J: Ints = derived.by_template(self._mask_T.__getitem__)
        self.arrived_masks: list[int] | None = None
        self._open_to_arrived = NO_MASKS_READ  # how many of those masks are in the array, and which nodes they have
        self.changed_rows: list[int] | None = None
        self.has_other_pods = False
        self._allocatable_NR: Ints = np.zeros((0, 0), np.int64)
        self._log_position = -1  # how far ``refresh`` has read the table's log of changed nodes
        topologies = JobTopologies.of(player.trace)
        self.domains = None if topologies is None else NodeDomains(topologies.labels, player.trace, derived, self.table)
        self._read_or_restore(key=(resource_names, specs))
        self._next_spare_mask = len(specs)
        if player.trace.spare_mask_count:
            self._append_spare_masks(player.trace.spare_mask_count)

    def _read_or_restore(self, key: tuple[list[str], list[str]]) -> None:
        shared = self._player.shared_nodes
        if shared is not None and shared.capacity is not None and shared.capacity.key == key:
            self._restore(shared.capacity)
            return
        self._read_first()
        if shared is not None:
            shared.capacity = CapacityReading(key, self.size_NC, self.allowed_MN, self._is_open_N, self.partition_M)
            shared.forget_samples()

    def _restore(self, reading: CapacityReading) -> None:
        self.size_NC: Ints = reading.size_NC
        self.allowed_MN: Bools = reading.allowed_MN
        self._is_open_N: Bools = reading.is_open_N
        self.partition_M: Ints = reading.partition_M

    def _read_first(self) -> None:
        self.partition_M = _assign_partitions(self._player, self._sample_jobs)
        # The arrays start with one empty node, since the compiled queue needs at least one.
        self.size_NC = np.zeros((1, len(self._resource_names) + 1), np.int64)
        self.allowed_MN = np.zeros((len(self._sample_jobs), 1), bool)
        # The most that each node has ever offered, and to whom. A fault or other Pods may have taken that away only for a while.
        self._peak_NR = self.size_NC
        self._ever_allowed_MN = self.allowed_MN
        self.refresh()

    def _append_spare_masks(self, count: int) -> None:
        """Make room for ``add_template``. A submitted job may use no other nodes than a plain one, so it can join that partition."""
        plain_masks = np.full(count, self._mask_T[0])
        self.allowed_MN = np.concatenate([self.allowed_MN, self.allowed_MN[plain_masks]])
        self.partition_M = np.concatenate([self.partition_M, self.partition_M[plain_masks]])

    def add_template(self, allowed_N: Bools) -> None:
        """Note that an ``OpenTrace`` gets a further template, which takes a spare mask with these nodes."""
        self.allowed_MN[self._next_spare_mask] = allowed_N
        self._mask_T.append(self._next_spare_mask)
        self._next_spare_mask += 1

    def add_template_like(self, template: int) -> None:
        """Note that an ``OpenTrace`` gets a further template, which allows the same nodes as an earlier one."""
        self._mask_T.append(self._mask_T[template])

    @cached_property
    def _sample_pods(self) -> list[PodInfo]:
        """One Pod for each mask, which shows which nodes the scheduler's filters allow."""
        player = self._player
        pods = player.trace.first_pod_J[self._sample_jobs].tolist()
        return [player.engine.parse(player.pods.stored_object(pod, uid="sample")) for pod in pods]

    @cached_property
    def _verdicts_M(self) -> list[NodeVerdicts]:
        """The filters' answers for each mask, which cost less to update. Only the array loop is sure to have no other filters."""
        profile = self._player.engine.profile_set.plain_profile()
        return [cast(NodeVerdicts, profile.verdicts(pod)) for pod in self._sample_pods]

    def refresh(self) -> bool:
        """Read the node table again, and return whether the capacity or the masks have changed."""
        changed_rows = self.table.node_log.since(self._log_position)
        self._log_position = self.table.node_log.end
        # In a cluster, other Pods and objects such as ResourceSlices matter too, and the log does not have their changes.
        is_log_complete = self._player.has_indexed_infos and not self._interference.has_other_pods
        if changed_rows is None or not is_log_complete or self.table.row_count != len(self._allocatable_NR):
            return self._read_all()
        self.changed_rows = []
        if not changed_rows:
            return False
        if isinstance(self._player, ArrayLoop):  # its nodes keep their resources
            for verdicts in self._verdicts_M:
                if verdicts.position != self._log_position:
                    verdicts.refresh()
            return self._update_masks({row: [verdicts.open_N.item(row) for verdicts in self._verdicts_M] for row in changed_rows})
        rows = np.array(changed_rows, np.int64)
        if self._read_allocatable(rows).tobytes() != self._allocatable_NR[rows].tobytes():
            return self._read_all()
        return self._update_masks(dict(zip(changed_rows, self._read_masks(rows).T.tolist())))

    def _update_masks(self, masks_by_row: dict[int, list[bool]]) -> bool:
        """Do ``refresh`` for nodes that have kept their resources, as in a failure or a repair."""
        changes = [
            (mask, row, has_node)
            for row, allowed_M in masks_by_row.items()
            for mask, has_node in enumerate(allowed_M)
            if has_node != self.allowed_MN.item(mask, row)
        ]
        if not changes:
            return False
        self.changed_rows = list({row: None for _, row, _ in changes})
        # The queue's model has the former masks, and compares them with the new ones. It has its own copy of the sizes.
        self.allowed_MN = self.allowed_MN.copy()
        for mask, row, has_node in changes:
            self.allowed_MN[mask, row] = has_node
            if has_node and any(self._interference):
                self._ever_allowed_MN[mask, row] = True
        for row in self.changed_rows:
            is_open = any(masks_by_row[row])
            self._is_open_N[row] = is_open
            self.size_NC[row] = self._open_size_NC[row] if is_open else 0
        self._open_to_arrived = NO_MASKS_READ
        return True

    def _read_all(self) -> bool:
        count = self.table.row_count
        self.changed_rows = None
        self._allocatable_NR = allocatable_NR = self._read_allocatable(self.table.index(None))
        allowed_MN = self._read_masks(self.table.index(None))
        self._is_open_N = np.asarray(allowed_MN.any(axis=0))
        used_NR = self._used_by_others(count)
        self.has_other_pods = self._interference.has_other_pods and bool(used_NR.any())
        size_NC = np.hstack((allocatable_NR - used_NR, self._gpu_sizes(allocatable_NR)))
        self._open_size_NC: Ints = _padded(size_NC, like=self.size_NC)  # the sizes if every node were open
        size_NC = size_NC * self._is_open_N[:, None]
        if any(self._interference):
            self._peak_NR = _maximum(self._peak_NR, allocatable_NR)
            self._ever_allowed_MN = _maximum(self._ever_allowed_MN, allowed_MN)

        size_NC = np.ascontiguousarray(_padded(size_NC, like=self.size_NC), np.int64)
        allowed_MN = _padded(allowed_MN, like=self.allowed_MN)
        if np.array_equal(size_NC, self.size_NC) and np.array_equal(allowed_MN, self.allowed_MN):
            return False
        self.size_NC = size_NC
        self.allowed_MN = allowed_MN
        self._open_to_arrived = NO_MASKS_READ
        return True

    def merge_into_slots(self, request_PR: Ints) -> bool:
        """Replace the nodes by one whose only resource is a number of Pods. Return False instead if it matters which Pod goes where."""
        # Most traces are ruled out cheaply, because the first node holds different numbers of their first Pods.
        first_node_C = self.size_NC[0].tolist()
        if len({_pod_count(first_node_C, request_R) for request_R in request_PR[:4].tolist()}) > 1:
            return False
        has_several_masks = (self.allowed_MN != self.allowed_MN[0]).any()
        if SHARE_RESOURCE in self._resource_names or has_several_masks or self.domains is not None:
            return False
        # If a node holds as many of the largest Pod as of the smallest, it holds that many of any mix.
        request_RP = np.ascontiguousarray(request_PR.T)  # numpy reduces long rows many times as fast as long columns
        most_N = pod_counts(self.size_NC, request_RP.min(axis=1))
        fewest_N = pod_counts(self.size_NC, request_RP.max(axis=1))
        if not np.array_equal(most_N, fewest_N):
            return False
        self.size_NC = np.array([[most_N.sum()]], np.int64)
        self.allowed_MN = np.ones((len(self.allowed_MN), 1), bool)
        return True

    def takes_pods(self, row: int) -> bool:
        """Return whether the node at ``row`` is known, and has capacity for Pods."""
        return row < len(self.size_NC) and self.size_NC.item(row, len(self._resource_names)) != 0

    def open_names(self) -> list[str]:
        """Return the names of the nodes that some job may use."""
        return [name for name in compress(self.table.names, self._is_open_N) if name]

    def is_open_N(self, count: int) -> Bools:
        """Return whether some job that has arrived may use each of the first ``count`` rows. Rows that are not read yet are False."""
        is_open_N = self._is_open_N if self.arrived_masks is None else self._open_to(self.arrived_masks)
        return is_open_N if len(is_open_N) == count else np.append(is_open_N, np.zeros(count, bool))[:count]

    def _open_to(self, masks: list[int]) -> Bools:
        """Return which nodes any of these masks has. Only the masks that were appended since the last call are read."""
        known_count, is_open_N = self._open_to_arrived
        if known_count < len(masks):
            added_N = np.asarray(self.allowed_MN[masks[known_count:]].any(axis=0))
            is_open_N = is_open_N | added_N if known_count else added_N
            self._open_to_arrived = (len(masks), is_open_N)
        return is_open_N

    def count_fitting(self, job: int, request_R: Ints, room_NC: Ints, removed_rows: Ints) -> int:
        """Return how many Pods with a request fit into ``room_NC``, on the nodes that ``job`` may use and that no filter has removed."""
        return self._count_on(job, self.allowed_MN[self.mask_J[job]], removed_rows, room_NC, request_R)

    def count_returning(self, job: int, request_R: Ints, room_NC: Ints, removed_rows: Ints) -> int:
        """Return how many more such Pods ``room_NC`` would hold if the faults ended, and the Pods from outside the trace left."""
        if not any(self._interference):
            return 0
        used_NR = (self.size_NC - room_NC)[:, : len(request_R)]
        at_peak = self._count_on(job, self._ever_allowed_MN[self.mask_J[job]], removed_rows, self._peak_NR - used_NR, request_R)
        return at_peak - self.count_fitting(job, request_R, room_NC, removed_rows)

    def _count_on(self, job: int, allowed_N: Bools, removed_rows: Ints, room_NC: Ints, request_R: Ints) -> int:
        count_N = pod_counts(room_NC, request_R) * allowed_N
        count_N[removed_rows] = 0
        return int(count_N.sum()) if self.domains is None else self.domains.count_in_segments(job, count_N)

    def ever_allowed_N(self, job: int) -> Bools:
        """Return which nodes a job may use now, or could before a fault."""
        allowed_MN = self._ever_allowed_MN if any(self._interference) else self.allowed_MN
        return np.asarray(allowed_MN[self.mask_J[job]])

    def has_other_pods_below(self, priority: int) -> bool:
        """Return whether a Pod from outside the trace is on a node, and has a lower priority than this."""
        infos = (info for row in range(self.table.row_count) for info in self.table.pods[row].values())
        return any(info.facts.priority < priority and not self._player.is_trace_pod(info) for info in infos)

    def _used_by_others(self, count: int) -> Ints:
        """Return the requests of the Pods that are not part of the trace, on each of the first ``count`` rows."""
        used_NR = np.zeros((count, len(self._resource_names) + 1), np.int64)
        if not self._interference.has_other_pods:
            return used_NR
        for row in range(count):
            for info in self.table.pods[row].values():
                if not self._player.is_trace_pod(info):
                    # Add the Pod's requests (``real``: without the scheduler's non-zero defaults), and 1 to the Pod count.
                    used_NR[row] += [*(info.facts.requests.real.get(name, 0) for name in self._resource_names), 1]
        return used_NR

    def _gpu_sizes(self, size_NR: Ints) -> Ints:
        """Return the capacity of each individual GPU in thousandths. There are no columns unless Pods request fractions of a GPU."""
        if SHARE_RESOURCE not in self._resource_names:
            return size_NR[:, :0]
        count_N = size_NR[:, self._resource_names.index(SHARE_RESOURCE)] // WHOLE
        return np.where(np.arange(count_N.max(initial=1)) < count_N[:, None], WHOLE, 0)

    def _read_allocatable(self, rows: Ints) -> Ints:
        table = self.table
        columns = [table.column(name) for name in self._resource_names]
        allocatable_KR = np.empty((len(rows), len(columns) + 1), np.int64)
        allocatable_KR[:, :-1] = table.allocatable_NR.take(rows, axis=0).take(columns, axis=1)
        allocatable_KR[:, -1] = table.pod_count_max_N[rows]
        return allocatable_KR

    def _read_masks(self, rows: Ints) -> Bools:
        """Return whether each mask has each of these nodes."""
        return np.array([self._allowed(pod, rows) for pod in self._sample_pods], bool).reshape(len(self._sample_pods), len(rows))

    def _allowed(self, pod: PodInfo, rows: Ints) -> Bools:
        """Return which of these nodes a Pod may use, according to the built-in filter plugins that depend only on the node."""
        engine = self._player.engine
        if pod.facts.scheduler_name in engine.profile_set:
            return engine.filters.allowed_when_empty(pod, rows)
        return np.asarray(self.table.alive_N[rows] != 0)


def pod_counts(amounts_NC: Ints, request_R: Ints) -> Ints:
    """Return how many Pods with a request fit in each row of amounts."""
    columns = np.flatnonzero(request_R)
    return np.asarray(np.maximum(amounts_NC[:, columns] // request_R[columns], 0).min(axis=1))


def _pod_count(amounts_C: list[int], request_R: list[int]) -> int:
    return min(amount // request for amount, request in zip(amounts_C, request_R) if request)


def _assign_masks(player: Player) -> tuple[list[int], list[int], list[str]]:
    """Give templates with equal specs the same mask. Return each template's mask, and a sample job and the spec's text for each mask."""
    trace = player.trace
    spec_T = [repr(template.spec) for template in trace.templates]
    if len(spec_T) == 1:
        return [0], [0], spec_T
    masks: dict[str, int] = {}
    sample_jobs = []
    _, first_jobs = combinations([trace.template_J], trace.job_count)  # the first job of each template that has any
    for job, template in zip(first_jobs, trace.template_J[first_jobs].tolist()):
        if spec_T[template] not in masks:
            masks[spec_T[template]] = len(masks)
            sample_jobs.append(job)
    return [masks.get(spec, 0) for spec in spec_T], sample_jobs, list(masks)


def _assign_partitions(player: Player, sample_jobs: list[int]) -> Ints:
    """Return a number for each of these jobs that is equal if they select the same nodes. It affects only the queue's speed."""
    numbers: dict[str, int] = {}
    partitions = []
    for job in sample_jobs:
        spec = player.trace.templates[player.trace.template_J[job]].spec
        selection = (spec.get("nodeSelector"), (spec.get("affinity") or {}).get("nodeAffinity"), spec.get("tolerations"))
        partitions.append(numbers.setdefault(repr(selection), len(numbers)))
    return np.array(partitions, np.int64)


def _padded(array: Any, like: Any) -> Any:
    """Append rows and columns of zeros to an array, until it has at least as many as the array ``like``."""
    if array.shape[0] >= like.shape[0] and array.shape[1] >= like.shape[1]:
        return array
    return np.pad(array, [(0, max(wanted - size, 0)) for size, wanted in zip(array.shape, like.shape)])


def _maximum(first: Any, second: Any) -> Any:
    """Return the larger value in each cell of two arrays. A cell that one of them lacks counts as 0."""
    return np.maximum(_padded(first, like=second), _padded(second, like=first))
