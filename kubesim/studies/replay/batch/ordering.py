"""Build the ``Order`` of a batch queue, which yields the waiting jobs in order and skips those that cannot start.

A job's *size* is the vector by which the order's ``JobFilter`` rules it out, and its *partition* is the nodes that it may use. The suffix
of an array's name gives its dimensions: J jobs, P Pods, R resources, M sets of allowed nodes, X the columns of a size.
"""

from functools import cache, partial
from typing import NamedTuple

import numpy as np

from kubesim._core.batch.jobs import DURATION, NOTHING, Jobs
from kubesim._core.batch.nodes.summaries import RUN_TIME_NS
from kubesim._core.batch.orders.indexed_order import IndexedOrder
from kubesim._core.batch.orders.job_filter import JobFilter, QuotaGuard
from kubesim._core.batch.orders.lane_order import LaneOrder
from kubesim._core.batch.orders.lazy_order import LazyOrder
from kubesim._core.batch.orders.order import Order, RankedOrder
from kubesim._core.batch.orders.shares import FairShares
from kubesim._core.batch.quota import Quota
from kubesim.scheduler.state import Ints
from kubesim.studies.replay.batch.jobs import JobColumns
from kubesim.studies.replay.batch.keys import MEASURES, SortKeys, fifo_positions
from kubesim.studies.replay.batch.nodes import QueueNodes
from kubesim.studies.replay.batch.options import CONSERVATIVE, BatchQueue
from kubesim.studies.replay.player import Player
from kubesim.workload.traces.trace import Trace

CODE_BITS = 63  # of a non-negative int64
QUANTILE_BITS_MAX = 9


class QuotaLimits(NamedTuple):
    """What keeps a job from its owner's quota."""

    quota: Quota | None
    guard: QuotaGuard | None = None  # the reservations of the owners' first jobs


def is_strict(queue: BatchQueue) -> bool:
    """Return whether no job starts while an earlier one does not fit."""
    return queue.blocking and not queue.backfill


def gate_order(columns: JobColumns, quota: Quota) -> Order:
    """Return the order of jobs that wait only for their quota: by priority, and then by arrival."""
    job_filter = JobFilter(_no_sizes(columns.trace), quota)
    return IndexedOrder(job_filter, fifo_positions(columns), columns.trace.owner_J.astype(np.int64))


def queue_order(player: Player, queue: BatchQueue, jobs: Jobs, keys: SortKeys, nodes: QueueNodes, limits: QuotaLimits) -> Order:
    """Return the order of the waiting jobs: a list that is sorted, unless the queue can skip most jobs."""
    trace = player.trace
    job_filter, size_JX = _job_filter(trace, queue, nodes, limits)

    def build_index(position_J: Ints) -> IndexedOrder:
        group_J = _partitions(trace, queue, nodes)
        if limits.quota is not None:
            group_J = (group_J << len(trace.owners).bit_length()) | trace.owner_J
        key_J, key_bits = _z_order(size_JX, bits_max=CODE_BITS - int(group_J.max()).bit_length())
        return IndexedOrder(job_filter, position_J, (group_J << key_bits) | key_J, group_shift=key_bits)

    lists_all_for_autoscaler = player.autoscaler is not None and not is_strict(queue)
    visits_all_jobs = queue.suspend or lists_all_for_autoscaler
    if keys.fixed_position_J is not None and not visits_all_jobs:
        return build_index(keys.fixed_position_J)
    sorted_order = RankedOrder(job_filter, jobs, keys.source())
    if visits_all_jobs or queue.backfill == CONSERVATIVE or not callable(queue.rank):
        return sorted_order
    return LazyOrder(sorted_order, partial(build_index, np.arange(trace.job_count)) if _skips_by_size(queue) else None)


def open_order(
    trace: Trace, queue: BatchQueue, jobs: Jobs, keys: SortKeys, nodes: QueueNodes, shares: FairShares | None, limits: QuotaLimits
) -> Order:
    """Return the order of jobs whose positions are not known in advance: they go by fair shares, or are submitted during the run."""
    job_filter, _ = _job_filter(trace, queue, nodes, limits)
    if callable(queue.rank):  # a ``RankLog`` reads the whole order of each call
        return RankedOrder(job_filter, jobs, keys.source())
    measure = {**MEASURES, "sjf": DURATION}.get(str(queue.rank), NOTHING)
    if queue.suspend or queue.rank in MEASURES:
        return RankedOrder(job_filter, jobs, measure)
    return LaneOrder(job_filter, jobs, measure, shares)


def _skips_by_size(queue: BatchQueue) -> bool:
    return queue.suspend or not (is_strict(queue) or queue.backfill == CONSERVATIVE)


def _job_filter(trace: Trace, queue: BatchQueue, nodes: QueueNodes, limits: QuotaLimits) -> tuple[JobFilter, Ints]:
    """Return the filter that rules out the jobs that cannot start, and their sizes."""
    if not _skips_by_size(queue):
        size_JX = _no_sizes(trace)
        return JobFilter(size_JX, limits.quota, nodes.node_resources), size_JX
    size_JX = nodes.job_sizes(bool(queue.backfill), queue.suspend)
    return JobFilter(size_JX, None if queue.suspend else limits.quota, nodes.node_resources, nodes.timeline, limits.guard), size_JX


def _partitions(trace: Trace, queue: BatchQueue, nodes: QueueNodes) -> Ints:
    """Return each job's partition, or 0 if the queue does not skip jobs by their size."""
    return nodes.capacity.partition_M[nodes.capacity.mask_J] if _skips_by_size(queue) else np.zeros(trace.job_count, np.int64)


def _no_sizes(trace: Trace) -> Ints:
    return np.zeros((trace.job_count, 0), np.int64)


def _z_order(size_JX: Ints, bits_max: int) -> tuple[Ints, int]:
    """Return each job's Z-order (Morton) key, and its number of bits. Jobs that are similar in all columns of their size sort together.

    Each value is replaced by its quantile within its column, as a small integer. The key interleaves the bits of these integers, with the
    most significant first.
    """
    # The run time is left out. Among jobs with similar requests, its minimum alone shows whether one is short enough.
    varied = [column_J for column_J in size_JX.T[RUN_TIME_NS + 1 :] if np.count_nonzero(column_J != column_J[0])]
    key_J = np.zeros(len(size_JX), np.int64)
    if not varied:
        return key_J, 0
    bits = min(bits_max // len(varied), QUANTILE_BITS_MAX)
    spread = _spread_bits(bits, stride=len(varied))
    for column_J in varied:
        quantile_J = (np.sort(column_J).searchsorted(column_J) << bits) // len(column_J)
        key_J = (key_J << 1) | spread[quantile_J]
    return key_J, bits * len(varied)


@cache
def _spread_bits(bits: int, stride: int) -> Ints:
    """Return a table that moves the bits of a number apart. With a stride of 3, 0b11 becomes 0b1001."""
    numbers = np.arange(1 << bits, dtype=np.int64)
    spread = np.zeros_like(numbers)
    for bit in range(bits):
        spread |= ((numbers >> bit) & 1) << (bit * stride)
    return spread
