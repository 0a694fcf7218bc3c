"""Give the batch queue of a trace replay its own model of the nodes, so that it can check whether a job fits without the scheduler.

The model is read from the scheduler's node table, which has one row per node. It has the capacity that is available to the trace's Pods,
and *masks*: the sets of nodes that each kind of Pod may use. If the nodes are interchangeable, as when every Pod takes one processor, they
are merged into one *pool* of Pod slots. That gives the same results and is faster.

The suffix of an array's name gives its dimensions, so ``request_PR`` is Pods by resources:

- N nodes, M masks, P Pods, J jobs, T Pod templates
- R the requested resources, followed by the Pod count
- C the R columns, followed by one column for each GPU of a node
"""

import numpy as np

from kubesim._core.batch.node_resources import NodeResources
from kubesim._core.batch.timeline import Timeline
from kubesim.api.gpus import GPU, SHARE_RESOURCE, WHOLE
from kubesim.scheduler import Prepared, Rejection, Scope
from kubesim.scheduler.state import Bools, Ints
from kubesim.studies.replay.batch.jobs import JobColumns
from kubesim.studies.replay.player import Player
from kubesim.workload.traces.tables.frame import combinations


class QueueNodes:
    """Keeps the queue's free resources (a ``NodeResources``) and its optional ``Timeline`` in sync with the scheduler's node table.

    Args:
        player: The replay, which has the trace and the scheduling engine.
        columns: The attributes of the trace's jobs.
        may_change: Whether nodes may be added, removed or changed.
        has_other_pods: Whether Pods that are not part of the trace use the nodes.
        may_merge_nodes: Whether resource amounts, node selectors and taints alone determine where a Pod fits.

    Attributes:
        node_resources: The free resources of each node.
        request_PR: What each Pod requests of a node, or of the pool.
        smallest_pod_JR: The requests of each job's last Pod, which is its smallest.
        has_unequal_pods_J: Whether a job's Pods have different requests.
        count_J: How many Pods of each job must start together.
    """

    def __init__(self, player: Player, columns: JobColumns, *, may_change: bool, has_other_pods: bool, may_merge_nodes: bool) -> None:
        trace = player.trace
        self._player, self._table = player, player.engine.table
        self.may_change = may_change
        self._has_other_pods = has_other_pods
        is_requested_R = trace.requests_PR.any(axis=0)
        self._resource_names = [name for name, is_requested in zip(trace.resources, is_requested_R) if is_requested]
        self.request_PR: Ints = np.ones((trace.pod_count, len(self._resource_names) + 1), np.int64)
        self.request_PR[:, :-1] = trace.requests_PR[:, is_requested_R]
        mask_J, self._sample_jobs = _assign_masks(player)
        self._size_NC, self._allowed_MN = self._read_nodes()
        pool_size = self._pool_size() if may_merge_nodes and not may_change else None
        if pool_size is not None:
            self.request_PR = np.ones((trace.pod_count, 1), np.int64)
            self._size_NC, self._allowed_MN = np.array([[pool_size]], np.int64), np.ones((len(self._allowed_MN), 1), bool)
        largest_JR = self.request_PR[trace.first_pod_J]
        self.smallest_pod_JR = self.request_PR[trace.first_pod_J + trace.size_J - 1]
        self.has_unequal_pods_J: Bools = (largest_JR != self.smallest_pod_JR).any(axis=1)
        self.count_J: Ints = np.where(trace.gang_J, trace.size_J, 1)
        # Jobs with the same shape number fit in the same places. Each job with unequal Pods gets a number of its own.
        uneven_id_J = self.has_unequal_pods_J * (np.arange(trace.job_count) + 1)  # 0 for a job whose Pods are equal
        shape_J = _group_numbers(mask_J, self.count_J, uneven_id_J, *largest_JR.T)
        jobs = columns.states  # the queue's compiled ``Jobs`` table
        self.node_resources = NodeResources(jobs, self.request_PR, self._gpu_milli_P(), mask_J, shape_J)
        self.node_resources.resize(self._size_NC, self._allowed_MN)
        self.timeline: Timeline | None = None

    def add_timeline(self) -> Timeline:
        """Create and return a ``Timeline``, which tracks when running Pods are expected to end. Backfilling needs it."""
        self.timeline = Timeline(self.node_resources)
        self.timeline.resize()
        return self.timeline

    def refresh(self) -> bool:
        """Read the node table again, and return whether that changed anything."""
        size_NC, allowed_MN = self._read_nodes()
        if np.array_equal(size_NC, self._size_NC) and np.array_equal(allowed_MN, self._allowed_MN):
            return False
        # Never shrink the arrays, because a removed node may still have Pods.
        padding = np.maximum(np.subtract(self._size_NC.shape, size_NC.shape), 0)
        self._size_NC = np.pad(size_NC, [(0, each) for each in padding])
        self._allowed_MN = np.pad(allowed_MN, ((0, 0), (0, padding[0])))
        self.node_resources.resize(self._size_NC, self._allowed_MN)
        if self.timeline is not None:
            self.timeline.resize()
        return True

    def row_of(self, node_name: str) -> int:
        """Return the row of a node that a Pod was just bound to. Refresh the model first if the node is new to it."""
        row = self._table.find(node_name)
        if self.may_change and (row >= len(self._size_NC) or not self._size_NC[row].any()):
            self.refresh()
        return row

    def devices_of(self, pod: int, row: int) -> tuple[int, ...]:
        """Return the indices of the GPUs that the scheduler assigned to a Pod on the node at ``row``."""
        info = next((info for each, info in self._player.infos_on(row) if each == pod), None)
        # ``info.gpus`` is None, or (the indices of the Pod's GPUs, the thousandths that it uses of each).
        return () if info is None or info.gpus is None else tuple(info.gpus[0])

    # ---- reading the node table ----------------------------------------------------------------------------------------------

    def _read_nodes(self) -> tuple[Ints, Bools]:
        """Return each node's available capacity, and the masks. There is at least one row. A node that no Pod may use has no capacity."""
        table, count = self._table, self._table.row_count
        columns = [table.column(name) for name in self._resource_names]
        size_NR = np.column_stack((table.allocatable_NR[:count, columns], table.pod_count_max_N[:count]))
        size_NC = np.hstack((size_NR - self._used_by_others(count), self._gpu_sizes(size_NR)))
        allowed_MN = np.array([self._allowed_N(job) for job in self._sample_jobs], bool).reshape(len(self._sample_jobs), count)
        size_NC *= np.reshape(allowed_MN.any(axis=0), (-1, 1))
        padding = (0, 0 if count else 1)  # add an empty row if there is no node
        return np.ascontiguousarray(np.pad(size_NC, (padding, (0, 0))), np.int64), np.pad(allowed_MN, ((0, 0), padding))

    def _used_by_others(self, count: int) -> Ints:
        """Return the requests of the Pods that are not part of the trace, on each of the first ``count`` rows."""
        used_NR = np.zeros((count, len(self._resource_names) + 1), np.int64)
        if not self._has_other_pods:
            return used_NR
        for row in range(count):
            for info in self._table.pods[row].values():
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

    def _gpu_milli_P(self) -> Ints:
        """Return each Pod's GPU request in thousandths, or a one-element placeholder unless Pods request fractions of a GPU."""
        if SHARE_RESOURCE not in self._resource_names:
            return np.zeros(1, np.int64)
        milli_P = self.request_PR[:, self._resource_names.index(SHARE_RESOURCE)]
        whole_P = self.request_PR[:, self._resource_names.index(GPU)] if GPU in self._resource_names else 0
        return np.ascontiguousarray(np.maximum(milli_P, whole_P * WHOLE))

    def _allowed_N(self, job: int) -> Bools:
        """Return which nodes a job's Pods may use, according to the built-in filter plugins that depend only on the node."""
        engine, table = self._player.engine, self._table
        pod = engine.parse(self._player.pods.stored_object(int(self._player.trace.first_pod_J[job]), uid="sample"))
        framework = engine.frameworks.get(pod.facts.scheduler_name)
        allowed_N: Bools = table.alive_N[: table.row_count] != 0
        if not framework or not table.row_count:
            return allowed_N
        for plugin in framework.filter:
            if plugin.filter_scope is not Scope.NODE or plugin in framework.custom:
                continue
            outcome = plugin.pre_filter(pod)
            if isinstance(outcome, Prepared):
                allowed_N &= plugin.filter(outcome.state, None) == 0  # None filters all rows; the result code 0 means that the Pod fits
            elif isinstance(outcome, Rejection):
                allowed_N[:] = False
        return allowed_N

    def _pool_size(self) -> int | None:
        """Return how many Pods fit on all nodes together, or None if that depends on which Pods they are or where they go."""
        if SHARE_RESOURCE in self._resource_names or (self._allowed_MN != self._allowed_MN[0]).any():
            return None
        pod_counts = []  # how many Pods fit on each node: first with the smallest requests, then with the largest
        for request_R in (self.request_PR.min(axis=0), self.request_PR.max(axis=0)):
            is_requested_R = request_R > 0
            pod_counts.append((self._size_NC[:, is_requested_R] // request_R[is_requested_R]).min(axis=1))
        return int(pod_counts[0].sum()) if np.array_equal(*pod_counts) else None


def _assign_masks(player: Player) -> tuple[Ints, list[int]]:
    """Return a mask number for each job, and a sample job for each number. Jobs whose templates have equal specs share a number."""
    numbers: dict[str, int] = {}
    mask_T = np.array([numbers.setdefault(repr(template.spec), len(numbers)) for template in player.trace.templates], np.int64)
    # ``combinations`` numbers the distinct rows of its columns. It returns each row's number, and the first row with each number.
    return combinations([mask_T[player.trace.template_J]], player.trace.job_count)


def _group_numbers(*columns_J: Ints) -> Ints:
    """Return a group number for each job, below the number of jobs. Jobs that agree in all these columns share a number."""
    varied = [np.unique(column_J, return_inverse=True)[1] for column_J in columns_J if (column_J != column_J[0]).any()]
    return np.asarray(combinations(varied, len(columns_J[0]))[0])
