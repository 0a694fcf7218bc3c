"""The nodes as a batch queue counts them: what each offers to the trace's Pods, and which Pods it allows.

Where the nodes are interchangeable, as with a Pod per processor, they are counted as one pool. That is exact, and faster.

Dimension key: N rows of the node table, R the requested resources and then Pod slots, G GPUs of a node, M node masks, P Pods, J jobs.
"""

import numpy as np

from kubesim._core.batch.room import Room
from kubesim._core.batch.timeline import Timeline
from kubesim.api.gpus import GPU, SHARE_RESOURCE, WHOLE
from kubesim.scheduler import Prepared, Rejection, Scope
from kubesim.scheduler.state import Bools, Ints
from kubesim.studies.replay.batch.jobs import JobColumns
from kubesim.studies.replay.player import Player
from kubesim.workload.traces.tables.frame import combinations


class Nodes:
    """Keeps a ``Room``, and optionally a ``Timeline``, in step with the scheduler's node table.

    Args:
        player: The replay.
        columns: Its jobs.
        may_change: Whether nodes come, go or change.
        has_other_pods: Whether Pods that are not the trace's use the nodes.
        may_pool: Whether amounts, selectors and taints alone decide where a Pod fits.

    Attributes:
        request_PR: What each Pod takes of a node, or of the pool.
        is_uneven_J: Whether a job's Pods differ in that.
    """

    def __init__(self, player: Player, columns: JobColumns, *, may_change: bool, has_other_pods: bool, may_pool: bool) -> None:
        trace = player.trace
        self._player, self._table = player, player.engine.table
        self.may_change = may_change
        self._own_pods = set(trace.pod_names()) if has_other_pods else None
        is_requested_R = trace.requests_PR.any(axis=0)
        self._resources = [name for name, is_requested in zip(trace.resources, is_requested_R) if is_requested]
        self.request_PR: Ints = np.ones((trace.pod_count, len(self._resources) + 1), np.int64)
        self.request_PR[:, :-1] = trace.requests_PR[:, is_requested_R]
        mask_J, self._sample_jobs = _masks(player)
        self._size_NC, self._allowed_MN = self._measure()
        pool_size = self._pool_size() if may_pool and not may_change else None
        if pool_size is not None:
            self.request_PR = np.ones((trace.pod_count, 1), np.int64)
            self._size_NC, self._allowed_MN = np.array([[pool_size]], np.int64), np.ones((len(self._allowed_MN), 1), bool)
        most_JR, self.least_JR = self.request_PR[trace.first_pod_J], self.request_PR[trace.first_pod_J + trace.size_J - 1]
        self.is_uneven_J: Bools = (most_JR != self.least_JR).any(axis=1)
        self.count_J: Ints = np.where(trace.gang_J, trace.size_J, 1)  # Pods that start together
        shape_J = _equal_rows(mask_J, self.count_J, self.is_uneven_J * (np.arange(trace.job_count) + 1), *most_JR.T)
        self.room = Room(columns.states, self.request_PR, self._gpu_milli_P(), mask_J, shape_J)
        self.room.resize(self._size_NC, self._allowed_MN)
        self.timeline: Timeline | None = None

    def add_timeline(self) -> Timeline:
        """Also follow when the running Pods are expected to end."""
        self.timeline = Timeline(self.room)
        self.timeline.resize()
        return self.timeline

    def refresh(self) -> bool:
        """Read the node table again, and return whether that changed anything."""
        size_NC, allowed_MN = self._measure()
        if np.array_equal(size_NC, self._size_NC) and np.array_equal(allowed_MN, self._allowed_MN):
            return False
        growth = np.maximum(np.subtract(self._size_NC.shape, size_NC.shape), 0)  # a removed node may still have Pods
        self._size_NC, self._allowed_MN = np.pad(size_NC, [(0, each) for each in growth]), np.pad(allowed_MN, ((0, 0), (0, growth[0])))
        self.room.resize(self._size_NC, self._allowed_MN)
        if self.timeline is not None:
            self.timeline.resize()
        return True

    def row_of(self, node_name: str) -> int:
        """Return the row of a node that has just been given a Pod."""
        row = self._table.find(node_name)
        if self.may_change and (row >= len(self._size_NC) or not self._size_NC[row].any()):
            self.refresh()
        return row

    def devices_of(self, pod: int, row: int) -> tuple[int, ...]:
        """Return the GPUs that the scheduler has given a Pod."""
        info = next((info for each, info in self._player.infos_on(row) if each == pod), None)
        return () if info is None or info.gpus is None else tuple(info.gpus[0])

    # ---- reading the node table ----------------------------------------------------------------------------------------------

    def _measure(self) -> tuple[Ints, Bools]:
        """What each node offers, and the masks. There is at least one row, and a node that no Pod may use offers nothing."""
        table, count = self._table, self._table.row_count
        columns = [table.column(name) for name in self._resources]
        size_NR = np.column_stack((table.allocatable_NR[:count, columns], table.pod_count_max_N[:count]))
        size_NC = np.hstack((size_NR - self._used_by_others(count), self._gpu_sizes(size_NR)))
        allowed_MN = np.array([self._allowed_N(job) for job in self._sample_jobs], bool).reshape(len(self._sample_jobs), count)
        size_NC *= np.reshape(allowed_MN.any(axis=0), (-1, 1))
        missing = (0, 0 if count else 1)
        return np.ascontiguousarray(np.pad(size_NC, (missing, (0, 0))), np.int64), np.pad(allowed_MN, ((0, 0), missing))

    def _used_by_others(self, count: int) -> Ints:
        used_NR = np.zeros((count, len(self._resources) + 1), np.int64)
        for row in range(count if self._own_pods is not None else 0):
            for info in self._table.pods[row].values():
                if info.obj["metadata"]["name"] not in (self._own_pods or ()):
                    used_NR[row] += [*(info.facts.requests.real.get(name, 0) for name in self._resources), 1]
        return used_NR

    def _gpu_sizes(self, size_NR: Ints) -> Ints:
        """A column for each single GPU, if the trace has shares."""
        if SHARE_RESOURCE not in self._resources:
            return size_NR[:, :0]
        count_N = size_NR[:, self._resources.index(SHARE_RESOURCE)] // WHOLE
        return np.where(np.arange(count_N.max(initial=1)) < count_N[:, None], WHOLE, 0)

    def _gpu_milli_P(self) -> Ints:
        if SHARE_RESOURCE not in self._resources:
            return np.zeros(1, np.int64)
        milli_P = self.request_PR[:, self._resources.index(SHARE_RESOURCE)]
        whole_P = self.request_PR[:, self._resources.index(GPU)] if GPU in self._resources else 0
        return np.ascontiguousarray(np.maximum(milli_P, whole_P * WHOLE))

    def _allowed_N(self, job: int) -> Bools:
        """The nodes that pass the built-in filters that read only the node."""
        engine, table = self._player.engine, self._table
        pod = engine.parse(self._player.pods.shown(int(self._player.trace.first_pod_J[job]), "sample"))
        framework = engine.frameworks.get(pod.facts.scheduler_name)
        allowed_N: Bools = table.alive_N[: table.row_count] != 0
        for plugin in framework.filter if framework and table.row_count else ():
            outcome = plugin.pre_filter(pod) if plugin.filter_scope is Scope.NODE and framework and plugin not in framework.custom else None
            if isinstance(outcome, Prepared):
                allowed_N &= plugin.filter(outcome.state, None) == 0
            elif isinstance(outcome, Rejection):
                allowed_N[:] = False
        return allowed_N

    def _pool_size(self) -> int | None:
        """How many Pods the nodes hold together, if that does not depend on which Pods they are or where they go."""
        if SHARE_RESOURCE in self._resources or (self._allowed_MN != self._allowed_MN[0]).any():
            return None
        copies = []
        for request_R in (self.request_PR.min(axis=0), self.request_PR.max(axis=0)):
            is_requested_R = request_R > 0
            copies.append((self._size_NC[:, is_requested_R] // request_R[is_requested_R]).min(axis=1))
        return int(copies[0].sum()) if np.array_equal(*copies) else None


def _masks(player: Player) -> tuple[Ints, list[int]]:
    """A number for each job, equal if the same nodes are allowed, and a job with each number."""
    numbers: dict[str, int] = {}
    mask_T = np.array([numbers.setdefault(repr(template.spec), len(numbers)) for template in player.trace.templates], np.int64)
    return combinations([mask_T[player.trace.template_J]], player.trace.job_count)


def _equal_rows(*columns_J: Ints) -> Ints:
    """A number for each job, equal for jobs that agree in all these columns, and less than the number of jobs."""
    varied = [np.unique(column_J, return_inverse=True)[1] for column_J in columns_J if (column_J != column_J[0]).any()]
    return np.asarray(combinations(varied, len(columns_J[0]))[0])
