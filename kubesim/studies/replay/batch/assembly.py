"""Build the batch queue of a trace replay from its Cython parts, and attach it to the ``Player``, which submits the trace's jobs.

A batch queue delays jobs before they reach the scheduler, as Slurm or Kueue do. Its ``Dispatcher`` reacts to arrivals and completions,
an ``Order`` sorts the waiting jobs, and a ``Strategy`` picks the jobs that start. With quotas but no queue, a ``QuotaGate`` is used.

A *gang* is a job whose Pods must start together. A job's *owner* is its user or team, to which a quota applies.

Array suffixes give the dimensions: J jobs, P Pods, R resources, T Pod templates, X columns of a job's size (see ``_job_sizes``).
"""

from typing import NamedTuple

import numpy as np

from kubesim._core.batch.dispatcher import PRIORITY_LAST, Dispatcher
from kubesim._core.batch.gate import QuotaGate
from kubesim._core.batch.in_order import InOrderStrategy
from kubesim._core.batch.order import IndexedOrder, JobFilter, Order, RankedOrder
from kubesim._core.batch.quota import Quota
from kubesim._core.batch.strategy import TRIAL_ALWAYS, TRIAL_IF_TIGHT, Strategy
from kubesim._core.batch.suspending import SuspendingStrategy
from kubesim.cluster.config import ClusterConfig
from kubesim.kernel.time import MINUTE
from kubesim.scheduler import GpuDevices
from kubesim.scheduler.state import Bools, Ints
from kubesim.studies.replay.batch.jobs import JobColumns
from kubesim.studies.replay.batch.keys import SortKeys
from kubesim.studies.replay.batch.nodes import QueueNodes
from kubesim.studies.replay.batch.options import CONSERVATIVE, BatchQueue
from kubesim.studies.replay.batch.trials import SchedulerTrials
from kubesim.studies.replay.player import Player
from kubesim.types import Object

NEW_NODES_TIMEOUT_NS = 15 * MINUTE  # how long to wait for new nodes before giving up on a job that does not fit an idle cluster
TOTAL_MAX = 2.0**62  # a job's total request is capped here, to stay within int64
Z_BITS = 9  # bits per column in a Z-order key


class NodeInterference(NamedTuple):
    """Whether injected faults, or Pods that are not part of the trace, affect the nodes of a replay."""

    has_faults: bool
    has_other_pods: bool


class Timing(NamedTuple):
    """The delays and options that determine when a ``Dispatcher`` acts."""

    latency_ns: int  # until the scheduler sees a write
    cycle_ns: int  # the duration of one scheduling cycle
    interval_ns: int  # the time between passes over the queue; 0 means a pass at each arrival and completion
    resume_cost_ns: int  # the run time that each suspension adds to a job
    patience_ns: int  # how long to wait before giving up on a job that the scheduler may still place
    reorders_each_pass: bool  # the sort keys are recomputed for each pass, so the order can change as time passes
    creates_blocked_pods: bool  # create the Pods of the first job that does not fit, so that a node autoscaler sees them pending


def attach_gate(player: Player, columns: JobColumns, quota: Quota) -> None:
    """Delay jobs only until they fit their owner's quota. They are released by priority, and then by arrival."""
    no_sizes_JX = np.zeros((player.trace.job_count, 0), np.int64)  # only the quota counts, not whether a job fits the nodes
    job_filter = JobFilter(no_sizes_JX, resource_count=0, quota=quota)
    rank_J = SortKeys(BatchQueue(), columns).rank_J  # each job's position in the default order
    assert rank_J is not None
    jobs_by_owner = np.lexsort((rank_J, player.trace.owner_J))
    QuotaGate(player, IndexedOrder(job_filter, rank_J, jobs_by_owner))  # the gate registers itself on the player


def attach_queue(
    player: Player, columns: JobColumns, queue: BatchQueue, quota: Quota | None, config: ClusterConfig, interference: NodeInterference
) -> Dispatcher:
    """Put a batch queue in front of the scheduler. Raises ValueError if the queue suspends jobs and the trace has no durations."""
    if queue.suspend and player.trace.deletion_ns_P is not None:
        raise ValueError("suspend needs durations, and the Pods of this trace are deleted at recorded times; read it with read_trace")
    # If resource amounts alone do not determine whether a job fits, the queue must dry-run the scheduler. That is called a trial.
    needs_scheduler = interference.has_other_pods or _has_other_filters(player, config)
    nodes_may_change = any(interference) or config.autoscaler is not None
    # The queue's own record of the nodes' free resources. If only amounts matter, it may treat several nodes as one pool.
    nodes = QueueNodes(
        player, columns, may_change=nodes_may_change, has_other_pods=interference.has_other_pods, may_merge_nodes=not needs_scheduler
    )
    keys = SortKeys(queue, columns)
    # ``trial_J`` says when each job gets a trial. Without ``needs_scheduler`` it is 0 (never), except for a gang whose Pods have different
    # requests. That gets TRIAL_IF_TIGHT: a trial only if the gang would not fit with every Pod as large as its largest.
    is_uneven_gang_J = nodes.has_unequal_pods_J & player.trace.gang_J
    trial_J = np.where(needs_scheduler, TRIAL_ALWAYS, TRIAL_IF_TIGHT * is_uneven_gang_J).astype(np.uint8)
    resource_count = nodes.smallest_pod_JR.shape[1]
    order = _build_order(queue, keys, _job_sizes(queue, columns, nodes), resource_count, quota, player.trace.owner_J)
    node_resources = nodes.node_resources
    # With ``queue.blocking``, a job that does not fit blocks the later ones.
    strategy: Strategy
    if queue.suspend:
        strategy = SuspendingStrategy(node_resources, order, SchedulerTrials(player), trial_J, queue.blocking, quota)
    else:
        timeline = nodes.add_timeline() if queue.backfill else None  # tracks when the running Pods are expected to end
        reserves_for_all = queue.backfill == CONSERVATIVE
        strategy = InOrderStrategy(
            node_resources, order, SchedulerTrials(player), trial_J, queue.blocking, timeline, reserves_for_all, _may_preempt(player)
        )
    dispatcher = Dispatcher(player, strategy, quota, nodes, _timing(player, queue, config, keys, nodes_may_change))
    if nodes_may_change:
        _watch_nodes(player, nodes, dispatcher, config.watch_latency_ns)
    return dispatcher


def _timing(player: Player, queue: BatchQueue, config: ClusterConfig, keys: SortKeys, nodes_may_change: bool) -> Timing:
    scheduler = player.scheduler.config
    assert isinstance(queue.interval, int | None) and isinstance(queue.resume_cost, int)
    return Timing(
        latency_ns=config.watch_latency_ns,
        cycle_ns=scheduler.cycle_ns,
        interval_ns=queue.interval or 0,
        resume_cost_ns=queue.resume_cost,
        patience_ns=NEW_NODES_TIMEOUT_NS if nodes_may_change else scheduler.backoff_max_ns,
        reorders_each_pass=keys.rank_J is None,
        creates_blocked_pods=config.autoscaler is not None,
    )


def _job_sizes(queue: BatchQueue, columns: JobColumns, nodes: QueueNodes) -> Ints:
    """Return the size of each job, which the ``JobFilter`` uses to skip jobs that cannot start.

    The columns are the estimated run time, the requests of the job's smallest Pod and, if there are gangs, those requests times the gang's
    size. A queue that suspends jobs, or that considers only its first job, needs no columns.
    """
    if queue.suspend or (queue.blocking and not queue.backfill):
        return np.zeros((len(nodes.smallest_pod_JR), 0), np.int64)
    parts = [columns.estimate_ns_J[:, None], nodes.smallest_pod_JR]
    if (nodes.count_J > 1).any():  # ``count_J`` is the number of Pods of a gang, and 1 for any other job
        is_huge_JR = nodes.smallest_pod_JR.astype(float) * nodes.count_J[:, None] > TOTAL_MAX
        parts.append(np.where(is_huge_JR, int(TOTAL_MAX), nodes.smallest_pod_JR * nodes.count_J[:, None]))
    return np.ascontiguousarray(np.hstack(parts))


def _build_order(queue: BatchQueue, keys: SortKeys, size_JX: Ints, resource_count: int, quota: Quota | None, owner_J: Ints) -> Order:
    job_filter = JobFilter(size_JX, resource_count, None if queue.suspend else quota)
    if keys.rank_J is None or queue.suspend or queue.backfill == CONSERVATIVE:  # these queues visit all jobs in each pass
        return RankedOrder(job_filter, keys)
    # Group the jobs by owner (if there are quotas) and then by size, so that the index can skip whole groups that cannot start.
    owners = () if quota is None else (owner_J,)
    return IndexedOrder(job_filter, keys.rank_J, np.lexsort((keys.rank_J, _z_order(size_JX), *owners)))


def _z_order(size_JX: Ints) -> Ints:
    """Return a Z-order (Morton) key, under which jobs of similar size sort together. It interleaves the bits of each column's quantile."""
    # Use only the columns whose values differ, and no more of them than fit into an int64.
    varied = [column_J for column_J in size_JX.T[::-1] if (column_J != column_J[0]).any()][: 63 // Z_BITS]
    quantiles = [(np.searchsorted(np.sort(column_J), column_J) << Z_BITS) // len(column_J) for column_J in varied]
    key_J = np.zeros(len(size_JX), np.int64)
    for bit in reversed(range(Z_BITS)):
        for quantile_J in quantiles:
            key_J = (key_J << 1) | ((quantile_J >> bit) & 1)
    return key_J


def _has_other_filters(player: Player, config: ClusterConfig) -> bool:
    """Return whether anything besides resource amounts, node selectors and taints can keep a Pod off a node."""
    plugins = [plugin for plugin in config.scheduler_plugins if plugin is not GpuDevices]
    has_filters = any(not plugin.extends.isdisjoint(("preFilter", "filter", "reserve")) for plugin in plugins)
    return has_filters or bool(player.scheduler.config.extenders) or any(map(_has_complex_constraints, player.trace.objects or ()))


def _has_complex_constraints(pod: Object) -> bool:
    spec = pod["spec"]
    has_pod_affinity = bool((spec.get("affinity") or {}).keys() - {"nodeAffinity"})
    has_ports = any(container.get("ports") for container in spec.get("containers") or ())
    return has_pod_affinity or has_ports or any(spec.get(field) for field in ("topologySpreadConstraints", "volumes", "resourceClaims"))


def _may_preempt(player: Player) -> Bools:
    """Return whether the Pods of each job may preempt other Pods."""
    is_enabled = any(framework.post_filter for framework in player.engine.frameworks.values())
    may_preempt_T = np.array([is_enabled and each.spec.get("preemptionPolicy") != "Never" for each in player.trace.templates], bool)
    return np.asarray(may_preempt_T[player.trace.template_J])


def _watch_nodes(player: Player, nodes: QueueNodes, dispatcher: Dispatcher, latency_ns: int) -> None:
    """Wake the dispatcher after a change to the nodes that affects the trace's Pods, once the scheduler has seen that change."""
    due_ns = -1  # the time of the latest scheduled check, or -1

    def check() -> None:
        nonlocal due_ns
        due_ns = -1
        if nodes.refresh():
            dispatcher.wake(0)  # without delay

    def changed() -> None:
        nonlocal due_ns
        if due_ns != player.kernel.now_ns + latency_ns:
            due_ns = player.kernel.now_ns + latency_ns
            player.kernel.at(due_ns, check, priority=PRIORITY_LAST - 1)  # just before the dispatcher's own event of that time

    player.on_nodes_change.append(changed)
