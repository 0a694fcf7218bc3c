"""Give the batch queue of a trace replay its own model of the nodes, so that it can check whether a job fits without the scheduler.

The model is read from the scheduler's node table, which has one row per node. It has the capacity that is available to the trace's Pods,
and *masks*: the sets of nodes that each kind of Pod may use. If the nodes are interchangeable, as when every Pod takes one processor, they
are *merged* into one row of Pod slots, of which each Pod requests one. That gives the same results and is faster.

The suffix of an array's name gives its dimensions: J jobs, P Pods, T Pod templates, N nodes, M masks; R the requested resources, followed
by the Pod count; C the columns of R, followed by one column for each GPU of a node.
"""

from collections.abc import Callable
from itertools import compress
from typing import NamedTuple

import numpy as np

from kubesim._core.batch.jobs import Jobs
from kubesim._core.batch.node_resources import NodeResources
from kubesim._core.batch.timeline import Timeline
from kubesim.api.gpus import GPU, SHARE_RESOURCE, WHOLE
from kubesim.scheduler import PodInfo
from kubesim.scheduler.state import Bools, Ints
from kubesim.studies.replay.player import Player
from kubesim.workload.traces.tables.frame import combinations


class NodeInterference(NamedTuple):
    """Whether injected faults, or Pods that are not part of the trace, affect the nodes of a replay."""

    has_faults: bool
    has_other_pods: bool


class QueueNodes:
    """Keeps the queue's free resources (a ``NodeResources``) and its optional ``Timeline`` in sync with the scheduler's node table.

    Args:
        player: The replay, which has the trace and the scheduling engine.
        jobs: The states of the trace's jobs.
        interference: What else affects the nodes.
        is_autoscaled: Whether an autoscaler adds and removes nodes.
        may_merge_nodes: Whether resource amounts, node selectors and taints alone determine where a Pod fits.

    Attributes:
        node_resources: The free resources of each node.
        request_PR: What each Pod requests of a node, or one slot if the nodes are merged.
        smallest_pod_JR: The requests of each job's last Pod, which is its smallest.
        has_unequal_pods_J: Whether a job's Pods have different requests.
        count_J: How many Pods of each job must start together.
        mask_J, shape_J: Jobs with the same mask may use the same nodes, and jobs with the same shape fit in the same places.
        on_change: Callbacks that run when ``refresh`` has changed the model.
    """

    def __init__(self, player: Player, jobs: Jobs, interference: NodeInterference, *, is_autoscaled: bool, may_merge_nodes: bool) -> None:
        trace = player.trace
        self._player = player
        self._table = player.engine.node_table()
        self._tracks_peak = any(interference)
        self.has_other_pods = interference.has_other_pods
        self.may_change = any(interference) or is_autoscaled
        self.on_change: list[Callable[[], object]] = []

        # The requests, of only those resources that some Pod requests. The last column counts Pods.
        is_requested_R = trace.requests_PR.any(axis=0)
        self.resource_names = list(compress(trace.resources, is_requested_R))
        self.request_PR: Ints = np.ones((trace.pod_count, len(self.resource_names) + 1), np.int64)
        self.request_PR[:, :-1] = trace.requests_PR[:, is_requested_R]

        # The nodes. One sample Pod for each mask shows which nodes the scheduler's filters allow.
        self.mask_J, sample_jobs = _assign_masks(player)
        sample_pods = trace.first_pod_J[sample_jobs].tolist()
        self._sample_pods = [player.engine.parse(player.pods.stored_object(pod, uid="sample")) for pod in sample_pods]
        # The *peak* of a node is the most that it has ever offered. A fault or other Pods may have taken that away only for a while.
        self._peak_NR = np.zeros((0, len(self.resource_names) + 1), np.int64)
        self._ever_allowed_MN = np.zeros((len(sample_jobs), 0), bool)
        self._size_NC, self._allowed_MN = self._read_nodes()
        if may_merge_nodes and not self.may_change:
            self._merge_nodes()

        self._group_jobs()
        self.node_resources = NodeResources(jobs, self.request_PR, self._gpu_milli_P(), self.mask_J)
        self.node_resources.resize(self._size_NC, self._allowed_MN)
        self.timeline: Timeline | None = None

    def _merge_nodes(self) -> None:
        """Replace the nodes by one row of Pod slots, unless it matters which Pods run or where they go."""
        if SHARE_RESOURCE in self.resource_names or (self._allowed_MN != self._allowed_MN[0]).any():
            return
        # If a node holds as many of the largest Pod as of the smallest, it holds that many of any mix.
        most_N = pod_counts(self._size_NC, self.request_PR.min(axis=0))
        fewest_N = pod_counts(self._size_NC, self.request_PR.max(axis=0))
        if np.array_equal(most_N, fewest_N):
            self.request_PR = np.ones((len(self.request_PR), 1), np.int64)
            self._size_NC = np.array([[most_N.sum()]], np.int64)
            self._allowed_MN = np.ones((len(self._allowed_MN), 1), bool)

    def _group_jobs(self) -> None:
        """Set ``shape_J``, and the facts about each job's Pods from which it follows."""
        trace = self._player.trace
        largest_JR = self.request_PR[trace.first_pod_J]
        self.smallest_pod_JR = self.request_PR[trace.first_pod_J + trace.size_J - 1]
        self.has_unequal_pods_J: Bools = (largest_JR != self.smallest_pod_JR).any(axis=1)
        self.count_J: Ints = np.where(trace.gang_J, trace.size_J, 1)
        # Each job with unequal Pods gets a shape of its own.
        uneven_id_J = self.has_unequal_pods_J * (np.arange(trace.job_count) + 1)  # 0 for a job whose Pods are equal
        self.shape_J = _group_numbers(self.mask_J, self.count_J, uneven_id_J, *largest_JR.T)

    def add_timeline(self) -> Timeline:
        """Create and return a ``Timeline``, which tracks when running Pods are expected to end. Backfilling needs it."""
        self.timeline = Timeline(self.node_resources)
        self.timeline.resize()
        return self.timeline

    def refresh(self) -> None:
        """Read the node table again. If anything has changed, update the model and call the ``on_change`` callbacks."""
        size_NC, allowed_MN = self._read_nodes()
        # Never shrink the arrays, because a removed node may still have Pods.
        padding = np.maximum(np.subtract(self._size_NC.shape, size_NC.shape), 0)  # how many rows and columns were lost
        if padding.any():
            size_NC = np.pad(size_NC, [(0, each) for each in padding])
            allowed_MN = np.pad(allowed_MN, ((0, 0), (0, padding[0])))
        if np.array_equal(size_NC, self._size_NC) and np.array_equal(allowed_MN, self._allowed_MN):
            return
        self._size_NC = size_NC
        self._allowed_MN = allowed_MN
        self.node_resources.resize(self._size_NC, self._allowed_MN)
        if self.timeline is not None:
            self.timeline.resize()
        for callback in self.on_change:
            callback()

    def open_names(self) -> list[str]:
        """Return the names of the nodes that some job may use."""
        return [name for name in compress(self._table.names, self._is_open_N) if name]

    def is_open_N(self, count: int) -> Bools:
        """Return whether some job may use each of the first ``count`` rows of the node table. Rows that are not read yet are False."""
        return self._is_open_N if len(self._is_open_N) == count else np.append(self._is_open_N, np.zeros(count, bool))[:count]

    def room_for(self, job: int, request_R: Ints, on_empty: bool) -> tuple[int, int]:
        """Return two counts of Pods with a request, on the nodes that ``job`` may use, going by amounts alone.

        The first is how many fit now. The second is how many more would fit if every node were back at its peak, because its faults had
        ended and the Pods from outside the trace had left. It tells whether a job that does not fit has reason to wait.

        With ``on_empty``, the Pods of the trace that are on the nodes do not count.
        """
        allowed_N = self._allowed_MN[self.mask_J[job]]
        room_NC = self._size_NC if on_empty else self.node_resources.free()
        present = int(pod_counts(room_NC[allowed_N], request_R).sum())
        if not self._tracks_peak:
            return present, 0
        at_peak = pod_counts(self._peak_NR[self._ever_allowed_MN[self.mask_J[job]]], request_R).sum()
        return present, int(at_peak - pod_counts(self._size_NC[allowed_N], request_R).sum())

    def row_of(self, node_name: str) -> int:
        """Return the row of a node that a Pod was just bound to. Refresh the model first if the node is new to it."""
        row = self._table.find(node_name)
        # A node is new to the model if it has no row there, or a row without room for Pods.
        if self.may_change and (row >= len(self._size_NC) or not self._size_NC.item(row, len(self.resource_names))):
            self.refresh()
        return row

    def devices_of(self, pod: int, row: int) -> tuple[int, ...]:
        """Return the indices of the GPUs that the scheduler assigned to a Pod on the node at ``row``."""
        info = next((info for each, info in self._player.infos_on(row) if each == pod), None)
        # ``info.gpus`` is None, or (the indices of the Pod's GPUs, the thousandths that it uses of each).
        return () if info is None or info.gpus is None else tuple(info.gpus[0])

    # ---- reading the node table ----------------------------------------------------------------------------------------------

    def _read_nodes(self) -> tuple[Ints, Bools]:
        """Return each node's available capacity, and the masks. A node that no Pod may use has no capacity.

        Both arrays cover at least one node, which is empty if the table has none. This also updates the peaks and ``_is_open_N``.
        """
        table = self._table
        count = self._table.row_count
        columns = [table.column(name) for name in self.resource_names]
        size_NR = np.column_stack((table.allocatable_NR[:count, columns], table.pod_count_max_N[:count]))
        size_NC = np.hstack((size_NR - self._used_by_others(count), self._gpu_sizes(size_NR)))
        allowed_MN = np.array([self._allowed_N(pod) for pod in self._sample_pods], bool).reshape(len(self._sample_pods), count)
        if self._tracks_peak:
            self._update_peak(size_NR, allowed_MN)
        self._is_open_N: Bools = np.asarray(allowed_MN.any(axis=0))
        size_NC *= self._is_open_N[:, None]
        padding = (0, 0 if count else 1)  # how many empty nodes to add before and after the others
        return np.ascontiguousarray(np.pad(size_NC, (padding, (0, 0))), np.int64), np.pad(allowed_MN, ((0, 0), padding))

    def _update_peak(self, size_NR: Ints, allowed_MN: Bools) -> None:
        """Raise the peak of each node to its present capacity, and add the nodes that each mask allows now to those that it ever did."""
        count = len(size_NR)
        if (added := count - len(self._peak_NR)) > 0:
            self._peak_NR = np.pad(self._peak_NR, ((0, added), (0, 0)))
            self._ever_allowed_MN = np.pad(self._ever_allowed_MN, ((0, 0), (0, added)))
        np.maximum(self._peak_NR[:count], size_NR, out=self._peak_NR[:count])
        self._ever_allowed_MN[:, :count] |= allowed_MN

    def _used_by_others(self, count: int) -> Ints:
        """Return the requests of the Pods that are not part of the trace, on each of the first ``count`` rows."""
        used_NR = np.zeros((count, len(self.resource_names) + 1), np.int64)
        if not self.has_other_pods:
            return used_NR
        for row in range(count):
            for info in self._table.pods[row].values():
                if not self._player.is_trace_pod(info):
                    # Add the Pod's requests (``real``: without the scheduler's non-zero defaults), and 1 to the Pod count.
                    used_NR[row] += [*(info.facts.requests.real.get(name, 0) for name in self.resource_names), 1]
        return used_NR

    def _gpu_sizes(self, size_NR: Ints) -> Ints:
        """Return the capacity of each individual GPU in thousandths. There are no columns unless Pods request fractions of a GPU."""
        if SHARE_RESOURCE not in self.resource_names:
            return size_NR[:, :0]
        count_N = size_NR[:, self.resource_names.index(SHARE_RESOURCE)] // WHOLE
        return np.where(np.arange(count_N.max(initial=1)) < count_N[:, None], WHOLE, 0)

    def _gpu_milli_P(self) -> Ints:
        """Return each Pod's GPU request in thousandths, or a one-element placeholder unless Pods request fractions of a GPU."""
        if SHARE_RESOURCE not in self.resource_names:
            return np.zeros(1, np.int64)
        milli_P = self.request_PR[:, self.resource_names.index(SHARE_RESOURCE)]
        whole_P = self.request_PR[:, self.resource_names.index(GPU)] if GPU in self.resource_names else 0
        return np.ascontiguousarray(np.maximum(milli_P, whole_P * WHOLE))

    def _allowed_N(self, pod: PodInfo) -> Bools:
        """Return which nodes a Pod may use, according to the built-in filter plugins that depend only on the node."""
        engine = self._player.engine
        if engine.has_profile(pod.facts.scheduler_name):
            return engine.filters.allowed_when_empty_N(pod)
        return np.asarray(self._table.alive_N[: engine.row_count] != 0)


def pod_counts(amounts_NC: Ints, request_R: Ints) -> Ints:
    """Return how many Pods with a request fit in each row of amounts."""
    columns = np.flatnonzero(request_R)
    return np.asarray(np.maximum(amounts_NC[:, columns] // request_R[columns], 0).min(axis=1))


def _assign_masks(player: Player) -> tuple[Ints, list[int]]:
    """Return a mask number for each job, and a sample job for each number. Jobs whose templates have equal specs share a number."""
    numbers: dict[str, int] = {}
    mask_T = np.array([numbers.setdefault(repr(template.spec), len(numbers)) for template in player.trace.templates], np.int64)
    # ``combinations`` numbers the distinct rows of its columns. It returns each row's number, and the first row with each number.
    return combinations([mask_T[player.trace.template_J]], player.trace.job_count)


def _group_numbers(*columns_J: Ints) -> Ints:
    """Return a group number for each job, below the number of jobs. Jobs that agree in all these columns share a number."""
    # Skip the constant columns, and replace the values of the others by small integers, which ``combinations`` needs.
    varied = [np.unique(column_J, return_inverse=True)[1] for column_J in columns_J if (column_J != column_J[0]).any()]
    return np.asarray(combinations(varied, len(columns_J[0]))[0])
