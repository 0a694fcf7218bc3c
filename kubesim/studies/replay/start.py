"""Start a run of a ``Workload``: choose its mode and its loop, and build its player.

A trace runs either in *direct mode* (only the scheduler and a clock) or in *cluster mode* (a whole simulated cluster). Other inputs need
cluster mode. ``reuse.py`` skips these steps when a replay can start as the last one did.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from kubesim._base.long_call import long_creation
from kubesim.cluster.config import SEED_MAX, ClusterConfig
from kubesim.kernel.time import DURATION_NS_MAX
from kubesim.kubelet.config import KubeletConfig
from kubesim.studies.configuration import plain_number
from kubesim.studies.prepared_run import Run
from kubesim.studies.replay.arrays.coverage import coverage
from kubesim.studies.replay.arrays.player import ArrayPlayer
from kubesim.studies.replay.batch.capacity import NodeInterference
from kubesim.studies.replay.direct.fixed_nodes import FixedNodes
from kubesim.studies.replay.direct.player import DirectPlayer
from kubesim.studies.replay.dispatch import ReplayConfig
from kubesim.studies.replay.external.options import ExternalScheduler
from kubesim.studies.replay.modes import CLUSTER, DIRECT, ConfigChecks, choose_mode, cluster_requirements
from kubesim.studies.replay.player import TIMEOUT_NS, Player
from kubesim.studies.replay.saturation import saturating_trace
from kubesim.studies.replay.topology import check_beside_topologies
from kubesim.studies.workload import Workload
from kubesim.types import Object
from kubesim.workload.traces.consistency import checked_copy
from kubesim.workload.traces.tables.headers import drop_ignored_column_warnings
from kubesim.workload.traces.topologies import may_have_topology
from kubesim.workload.traces.trace import Trace

BEYOND_THE_CLOCK = "until lies after the year 2262, in which virtual time ends, so the run lasts 100 years"


def start_run(
    workload: Workload,
    config: ClusterConfig,
    seed: Any,
    reference_nodes: Sequence[Object] = (),
    *,
    need: str = "",
    decisions: str = "",
    spare: FixedNodes | None = None,
    checks: ConfigChecks | None = None,
) -> Run:
    """Prepare a run. Raises ValueError.

    A generated workload is sized for ``reference_nodes``, if given, so that it is the same on different nodes. ``need`` names a
    feature for which the caller requires cluster mode, and ``decisions`` the kind that the caller makes, as in ``SteppedReplay``.
    ``spare`` has the engine of an earlier run, for reuse. ``checks`` is ``ConfigChecks.of(config)``, if the caller has cached it.
    """
    seed, checks = plain_number(seed), checks or ConfigChecks.of(config)
    mode, reason = choose_mode(workload.mode, need or _first_requirement(workload, config, checks))
    nodes = reference_nodes or config.all_nodes
    if mode != DIRECT or type(seed) is not int or not 0 <= seed <= SEED_MAX:
        config = replace(config, seed=seed)  # this validates the seed, but also each node, so direct mode avoids it
    trace = _trace_to_play(workload, config, seed, nodes)
    if trace is not None and mode == DIRECT:
        player, loop_reason = _direct_player(workload, config, seed, trace, decisions, spare)
        run = Run(None, workload.until_ns, player, [*workload.warnings, *checks.read_warnings, *checks.warnings], mode, reason, loop_reason)
        if workload.until_ns is not None and player.origin_ns + workload.until_ns > DURATION_NS_MAX:
            run = run._replace(until_ns=TIMEOUT_NS, warnings=[*run.warnings, BEYOND_THE_CLOCK])
    else:
        run = _start_cluster(workload, config, checks, trace, nodes, reason)
    return with_replay_options(workload, run, config)


def _first_requirement(workload: Workload, config: ClusterConfig, checks: ConfigChecks) -> str:
    """Return the first feature of a workload or of ``config`` that requires cluster mode, or "" if none does."""
    if workload.trace is None:
        return "a workload that is no trace"
    other_inputs = {"manifests": workload.manifest, "generated Deployments": workload.pods, "an external scheduler": _external(config)}
    for description, given in other_inputs.items():
        if given:
            return description
    return next(cluster_requirements(config, checks, workload.trace, workload.faults), "")


def _trace_to_play(workload: Workload, config: ClusterConfig, seed: int, nodes: Sequence[Object]) -> Trace | None:
    if workload.trace is None:
        return None
    trace = (
        checked_copy(workload.trace) if workload.is_trace_shared else workload.trace
    )  # the user may edit a shared trace, but compiled code trusts its arrays, and the results keep them
    if not workload.is_trace_plain and may_have_topology(trace):
        check_beside_topologies(trace, config, has_other_pods=workload.manifest is not None or bool(workload.pods))
    if workload.saturate is not None:
        trace = saturating_trace(trace, nodes, workload.saturate, seed)
    return config.trace_to_play(trace, may_add_nodes=workload.manifest is not None) if isinstance(config, ReplayConfig) else trace


def _direct_player(
    workload: Workload, config: ClusterConfig, seed: int, trace: Trace, decisions: str, spare: FixedNodes | None
) -> tuple[Player, str]:
    """Return the player of a direct replay, and the reason why it cannot use the array loop, or "" if it does."""
    plan, spare = coverage(config, trace, workload.faults, decisions, spare)
    if not isinstance(plan, str):
        assert spare is not None
        if workload.faults is None:
            return ArrayPlayer(config, seed, trace, spare, plan), ""
        from kubesim.studies.replay.arrays.faults import FaultPlayer  # slow to import

        return FaultPlayer(config, seed, trace, spare, plan, workload.faults), ""
    # A run on a reused engine is too small to be worth the garbage collections that ``long_creation`` starts.
    new_player: Callable[..., DirectPlayer] = _new_player_and_engine if spare is None else DirectPlayer
    return new_player(config, seed, trace, workload.faults, spare), plan


def with_replay_options(workload: Workload, run: Run, config: ClusterConfig) -> Run:
    """Return a new run with the queue, the policy and the other options of a replay that ``config`` has."""
    if not isinstance(config, ReplayConfig) or run.player is None or run.player.keeps_arrival_order:
        return run
    warnings = drop_ignored_column_warnings(run.warnings, used=config.attach_progress(run.player))
    # Add the batch queues. They need to know whether anything but the trace can use or disturb the nodes.
    interference = NodeInterference(
        has_faults=workload.faults is not None, has_other_pods=workload.manifest is not None or bool(workload.pods)
    )
    queues = config.attach_queues(run.player, interference)
    queue_warnings = queues.warnings if queues else ()
    return run._replace(warnings=[*warnings, *queue_warnings], policy=config.policy, queues=queues)


def _start_cluster(
    workload: Workload, config: ClusterConfig, checks: ConfigChecks, trace: Trace | None, nodes: Sequence[Object], reason: str
) -> Run:
    from kubesim.cluster.cluster import Cluster
    from kubesim.studies import rescheduling
    from kubesim.studies.replay.trace_player import ClusterPlayer

    warnings = [*workload.warnings, *checks.read_warnings]
    if not _first_requirement(workload, config, checks):
        # This is a plain trace, whose Pods all use one image. Reporting it in each Node's status would only slow down the run.
        config = replace(config, kubelet=KubeletConfig(report_images=False))
        warnings += checks.warnings  # the cluster gives these too, but later than a direct replay does
    cluster = Cluster(config=config)
    if workload.reschedule:
        rescheduling.release(cluster)  # removes the scheduling gates that ``rescheduling.with_pods_pending`` added
    if trace is not None and (external := _external(config)) is not None:
        from kubesim.studies.replay.external.player import start_replay

        player = start_replay(cluster, trace, external, partial(workload.apply, cluster, nodes))
        return Run(cluster, workload.until_ns, player, warnings, CLUSTER, reason)
    # This creates the manifests' objects and the generated Deployments, and schedules the faults.
    playback = workload.apply(cluster, nodes, has_length=workload.until_ns is not None)
    cluster_player = None if trace is None else ClusterPlayer(cluster, trace)
    return Run(cluster, workload.until_ns, cluster_player, warnings, CLUSTER, reason, playback=playback)


@long_creation
def _new_player_and_engine(*arguments: Any) -> DirectPlayer:
    return DirectPlayer(*arguments)


def _external(config: ClusterConfig) -> ExternalScheduler | None:
    return config.external_scheduler if isinstance(config, ReplayConfig) else None
