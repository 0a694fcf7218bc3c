"""Build the compiled queue or quota gate of a replay, and attach it to the player.

Dimension key: J jobs, X columns of a job's size.
"""

from typing import NamedTuple

import numpy as np

from kubesim._core.batch.dispatcher import PRIORITY_LAST, Dispatcher
from kubesim._core.batch.gate import QuotaGate
from kubesim._core.batch.order import Index, Order, Ranking, Sieve
from kubesim._core.batch.quota import Quota
from kubesim._core.batch.reshuffle import Reshuffle
from kubesim._core.batch.strategy import TRIAL_ALWAYS, TRIAL_IF_TIGHT, Strategy
from kubesim._core.batch.walk import Walk
from kubesim.cluster.config import ClusterConfig
from kubesim.kernel.time import MINUTE
from kubesim.scheduler import GpuDevices
from kubesim.scheduler.state import Bools, Ints
from kubesim.studies.replay.batch.jobs import JobColumns
from kubesim.studies.replay.batch.keys import Keys
from kubesim.studies.replay.batch.nodes import Nodes
from kubesim.studies.replay.batch.options import CONSERVATIVE, BatchQueue
from kubesim.studies.replay.batch.trials import Trials
from kubesim.studies.replay.player import Player
from kubesim.types import Object

PATIENCE_NS = 15 * MINUTE  # for nodes that may still come, before a job that does not fit an idle cluster is given up
TOTAL_MAX = 2.0**62
Z_BITS = 9  # of each column


class Surroundings(NamedTuple):
    """What else acts on the nodes of a replay."""

    has_faults: bool
    has_other_pods: bool


class Timing(NamedTuple):
    """When a dispatcher acts."""

    latency_ns: int  # until the scheduler sees a write
    cycle_ns: int  # that the scheduler takes for a Pod
    interval_ns: int  # between decisions; 0: at each event
    resume_cost_ns: int
    patience_ns: int  # before it gives up a job that the scheduler may still place
    is_ranked: bool  # the order can change while nothing happens
    shows_first: bool  # the first job that does not fit becomes pending Pods, for an autoscaler


def attach_gate(player: Player, columns: JobColumns, quota: Quota) -> None:
    """Hold jobs back only for their quota, by priority and then by arrival."""
    sieve = Sieve(np.zeros((player.trace.job_count, 0), np.int64), 0, quota)
    rank_J = Keys(BatchQueue(), columns).rank_J
    assert rank_J is not None
    QuotaGate(player, Index(sieve, rank_J, np.lexsort((rank_J, player.trace.owner_J))))


def attach_queue(
    player: Player, columns: JobColumns, queue: BatchQueue, quota: Quota | None, config: ClusterConfig, others: Surroundings
) -> Dispatcher:
    """Put a batch queue in front of the scheduler. Raises ValueError."""
    if queue.suspend and player.trace.gone_ns_P is not None:
        raise ValueError("suspend needs durations, and the Pods of this trace are deleted at recorded times; read it with read_trace")
    is_opaque = others.has_other_pods or _has_other_filters(player, config)
    may_change = any(others) or config.autoscaler is not None
    nodes = Nodes(player, columns, may_change=may_change, has_other_pods=others.has_other_pods, may_pool=not is_opaque)
    keys = Keys(queue, columns)
    trial_J = np.where(is_opaque, TRIAL_ALWAYS, TRIAL_IF_TIGHT * (nodes.is_uneven_J & player.trace.gang_J)).astype(np.uint8)
    order = _order(queue, keys, _sizes(queue, columns, nodes), nodes.least_JR.shape[1], quota, player.trace.owner_J)
    strategy: Strategy
    if queue.suspend:
        strategy = Reshuffle(nodes.room, order, Trials(player), trial_J, queue.blocking, quota)
    else:
        timeline = nodes.add_timeline() if queue.backfill else None
        reserves_for_all = queue.backfill == CONSERVATIVE
        strategy = Walk(nodes.room, order, Trials(player), trial_J, queue.blocking, timeline, reserves_for_all, _may_preempt(player))
    dispatcher = Dispatcher(player, strategy, quota, nodes, _timing(player, queue, config, keys, may_change))
    if may_change:
        _follow_nodes(player, nodes, dispatcher, config.watch_latency_ns)
    return dispatcher


def _timing(player: Player, queue: BatchQueue, config: ClusterConfig, keys: Keys, may_change: bool) -> Timing:
    scheduler = player.scheduler.config
    assert isinstance(queue.interval, int | None) and isinstance(queue.resume_cost, int)
    return Timing(
        latency_ns=config.watch_latency_ns,
        cycle_ns=scheduler.cycle_ns,
        interval_ns=queue.interval or 0,
        resume_cost_ns=queue.resume_cost,
        patience_ns=PATIENCE_NS if may_change else scheduler.backoff_max_ns,
        is_ranked=keys.rank_J is None,
        shows_first=config.autoscaler is not None,
    )


def _sizes(queue: BatchQueue, columns: JobColumns, nodes: Nodes) -> Ints:
    """The columns by which a walk rules jobs out; see ``Sieve``. A queue that looks only at its first job needs none."""
    if queue.suspend or (queue.blocking and not queue.backfill):
        return np.zeros((len(nodes.least_JR), 0), np.int64)
    parts = [columns.estimate_ns_J[:, None], nodes.least_JR]
    if (nodes.count_J > 1).any():
        is_huge_JR = nodes.least_JR.astype(float) * nodes.count_J[:, None] > TOTAL_MAX
        parts.append(np.where(is_huge_JR, int(TOTAL_MAX), nodes.least_JR * nodes.count_J[:, None]))
    return np.ascontiguousarray(np.hstack(parts))


def _order(queue: BatchQueue, keys: Keys, size_JX: Ints, resource_count: int, quota: Quota | None, owner_J: Ints) -> Order:
    sieve = Sieve(size_JX, resource_count, None if queue.suspend else quota)
    if keys.rank_J is None or queue.suspend or queue.backfill == CONSERVATIVE:  # these go through all jobs at each decision
        return Ranking(sieve, keys)
    owners = () if quota is None else (owner_J,)
    return Index(sieve, keys.rank_J, np.lexsort((keys.rank_J, _z_order(size_JX), *owners)))


def _z_order(size_JX: Ints) -> Ints:
    """A key under which jobs that are close in every column are neighbours: the interleaved bits of their quantiles."""
    varied = [column_J for column_J in size_JX.T[::-1] if (column_J != column_J[0]).any()][: 63 // Z_BITS]
    quantiles = [(np.searchsorted(np.sort(column_J), column_J) << Z_BITS) // len(column_J) for column_J in varied]
    key_J = np.zeros(len(size_JX), np.int64)
    for bit in reversed(range(Z_BITS)):
        for quantile_J in quantiles:
            key_J = key_J << 1 | quantile_J >> bit & 1
    return key_J


def _has_other_filters(player: Player, config: ClusterConfig) -> bool:
    """Whether more than amounts, selectors and taints can keep a Pod off a node."""
    plugins = [plugin for plugin in config.scheduler_plugins if plugin is not GpuDevices]
    has_filters = any(not plugin.extends.isdisjoint(("preFilter", "filter", "reserve")) for plugin in plugins)
    return has_filters or bool(player.scheduler.config.extenders) or any(map(_reads_other_pods, player.trace.objects or ()))


def _reads_other_pods(pod: Object) -> bool:
    spec = pod["spec"]
    has_terms = bool((spec.get("affinity") or {}).keys() - {"nodeAffinity"})
    has_ports = any(container.get("ports") for container in spec.get("containers") or ())
    return has_terms or has_ports or any(spec.get(field) for field in ("topologySpreadConstraints", "volumes", "resourceClaims"))


def _may_preempt(player: Player) -> Bools:
    is_enabled = any(framework.post_filter for framework in player.engine.frameworks.values())
    may_preempt_T = np.array([is_enabled and each.spec.get("preemptionPolicy") != "Never" for each in player.trace.templates], bool)
    return np.asarray(may_preempt_T[player.trace.template_J])


def _follow_nodes(player: Player, nodes: Nodes, dispatcher: Dispatcher, latency_ns: int) -> None:
    """Decide again once the scheduler has seen a change of the nodes, if it matters to the trace's Pods."""
    due_ns = -1

    def check() -> None:
        nonlocal due_ns
        due_ns = -1
        if nodes.refresh():
            dispatcher.wake(0)

    def changed() -> None:
        nonlocal due_ns
        if due_ns != player.kernel.now_ns + latency_ns:
            due_ns = player.kernel.now_ns + latency_ns
            player.kernel.at(due_ns, check, priority=PRIORITY_LAST - 1)

    player.on_nodes_change.append(changed)
