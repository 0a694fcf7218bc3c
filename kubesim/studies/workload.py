"""Read the inputs of the ``replay`` and ``compare`` commands once, and start any number of simulation runs from them.

    workload = read_workload(trace="jobs.csv")     # parses the input; the result can be pickled for a worker process
    config = workload.configure({"nodes": 100})    # one cluster configuration to try
    results = workload.start(config, seed=0).finish()

The input is a *trace* (a recorded list of batch jobs), Kubernetes manifests, or a *snapshot* (a dump of a real cluster, which
messages call a "dump"). A trace runs either in *direct mode* (only the scheduler and a clock) or in *cluster mode* (a whole simulated
cluster). Other inputs need cluster mode.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from kubesim._base.long_call import long_call, long_creation
from kubesim.api.meta import name_of
from kubesim.api.problems import SPLIT_JOBS
from kubesim.cluster.config import DEFAULT_NODES, SEED_MAX, ClusterConfig, Duration, check_names, configure
from kubesim.errors import QuietText, code_of
from kubesim.kernel.durations import long_duration_ns
from kubesim.kernel.time import DURATION_NS_MAX
from kubesim.kubelet.config import KubeletConfig
from kubesim.studies import variant
from kubesim.studies.contents import ClusterContents, sample_cluster
from kubesim.studies.fault_source import FaultSource
from kubesim.studies.prepared_run import Run
from kubesim.studies.replay import dispatch
from kubesim.studies.replay.arrays.coverage import coverage
from kubesim.studies.replay.arrays.plan import AMOUNT_MAX
from kubesim.studies.replay.arrays.player import ArrayPlayer
from kubesim.studies.replay.batch.capacity import NodeInterference
from kubesim.studies.replay.direct.fixed_nodes import FixedNodes
from kubesim.studies.replay.direct.player import DirectPlayer
from kubesim.studies.replay.dispatch import ReplayConfig
from kubesim.studies.replay.external.options import ExternalScheduler
from kubesim.studies.replay.modes import AUTO, CLUSTER, DIRECT, ConfigChecks, choose_mode, cluster_requirements
from kubesim.studies.replay.player import TIMEOUT_NS, Player
from kubesim.studies.replay.saturation import saturating_trace
from kubesim.studies.replay.topology import check_beside_topologies
from kubesim.types import Object
from kubesim.workload.manifests import pod_specs
from kubesim.workload.node_pool import price_of
from kubesim.workload.node_sources import GeneratedNodes, make_nodes
from kubesim.workload.pools import describes_pools, read_pools
from kubesim.workload.traces.arrays import has_simple_pods
from kubesim.workload.traces.consistency import checked_copy
from kubesim.workload.traces.csv_rows import TableError
from kubesim.workload.traces.reading import read_arrays, read_trace
from kubesim.workload.traces.tables.headers import drop_ignored_column_warnings
from kubesim.workload.traces.topologies import may_have_topology
from kubesim.workload.traces.trace import Trace

if TYPE_CHECKING:  # these import half of all modules, and direct mode needs none of them
    from kubesim.snapshot import Snapshot

BEYOND_THE_CLOCK = "until lies after the year 2262, in which virtual time ends, so the run lasts 100 years"
NUMPY_TYPES = (np.generic, np.ndarray)
NO_TRACE_ON_DUMP = "a trace cannot run on a dump; expected one of them"


@dataclass
class Workload(ClusterContents):
    """The parsed inputs that all runs share.

    The base class has the manifests (``manifest``), the number of Pods to generate as Deployments (``pods``), ``faults``, ``demand`` (load
    over time), ``recording`` (the changes of a real cluster after its snapshot, to be replayed) and ``warnings``.
    """

    trace: Trace | None = None
    snapshot: "Snapshot | None" = None
    reschedule: bool = False  # whether the snapshot's Pods are made pending, and scheduled again
    saturate: float | None = None  # if set, jobs are repeated until they request this percentage of the scarcest resource
    until_ns: int | None = None  # the length of a run; None runs to the end
    mode: str = AUTO
    has_generated_nodes: bool = False  # whether kubesim has built the trace's nodes from a file, so that they need no further checks
    is_trace_shared: bool = False  # whether user code has the trace too, and so may change it in place
    is_trace_plain: bool = False  # whether it is known to satisfy ``_is_plain``

    def __getstate__(self) -> dict[str, Any]:
        """Leave out what a worker process does not need.

        The manifests' source documents are needed only for validation, and each configuration has its own reference to the snapshot.
        """
        state = {**vars(self), "snapshot": None}
        if self.manifest:
            items = tuple(replace(item, document=None) for item in self.manifest.items)
            state["manifest"] = replace(self.manifest, items=items)
        return state

    def with_trace(self, trace: Trace | None, is_shared: bool) -> "Workload":
        """Return a copy with another trace. It takes a tenth of the time of ``dataclasses.replace``."""
        other = object.__new__(Workload)
        vars(other).update(vars(self), trace=trace, is_trace_shared=is_shared, is_trace_plain=False, warnings=list(self.warnings))
        return other

    def with_own_trace(self) -> "Workload":
        """Return a copy whose trace user code can no longer change. Raises ValueError if its arrays do not fit together."""
        assert self.trace is not None
        trace = checked_copy(self.trace)
        other = self.with_trace(trace, is_shared=False)
        other.is_trace_plain = _is_plain(trace)
        return other

    def read_trace(
        self,
        source: Any,
        nodes: Any,
        cluster_options: Mapping[str, Any],
        limit: int | None = None,
        saturate: float | None = None,
        **options: Any,
    ) -> None:
        """Read the trace, which is to run on ``nodes`` and on the pools in ``cluster_options``. Raises ValueError.

        ``options`` are those of the function ``read_trace``.
        """
        if self.snapshot is not None:
            raise ValueError(NO_TRACE_ON_DUMP)
        if limit is not None and limit < 1:
            raise ValueError(f"limit is {limit}; expected 1 or more")
        self.trace = None if options or limit else read_arrays(source, self.warnings.append)
        self.is_trace_plain = self.trace is not None and has_simple_pods(self.trace)
        if self.trace is None:
            needs_times = saturate is None or options.get("window") is not None
            options["pool_sizes"] = partial(_pool_sizes, cluster_options)
            self.trace = _read_trace(source, nodes, warn=self.warnings.append, limit=limit, needs_times=needs_times, **options)
        self.saturate = saturate
        self.has_generated_nodes = isinstance(source, (str, Path))
        self.is_trace_shared = isinstance(source, Trace)

    def split_for(self, cluster_options: Mapping[str, Any]) -> "Workload":
        """Return the workload whose wide jobs are split for the nodes and pools of these options. Raises ValueError."""
        if self.trace is None or self.trace.splitting is None:
            return self
        warnings = [each for each in self.warnings if code_of(each) != SPLIT_JOBS]
        pool_sizes = partial(_pool_sizes, cluster_options)
        trace = _read_trace(self.trace, cluster_options.get("nodes"), warn=warnings.append, pool_sizes=pool_sizes)
        return replace(self, trace=trace, warnings=warnings)

    @long_call
    def configure(self, options: Mapping[str, Any]) -> ClusterConfig:
        """Return the configuration for running this workload with these ``Cluster`` and replay options. Raises ValueError if invalid."""
        options = plain_numbers(options)
        replay_options = {name: options[name] for name in dispatch.OPTIONS if name in options}
        if replay_options and self.trace is None:
            raise ValueError(f"{' and '.join(replay_options)} can only be used with a trace, and there is none")
        config = self.configure_cluster(options)
        return ReplayConfig.of(config, options) if replay_options else config

    def trace_needs(self) -> tuple[object, ...]:
        """Return all that a configuration depends on in the trace."""
        assert self.trace is not None
        if self.is_trace_plain:
            return [], False, False, False, False
        has_gangs = bool(np.count_nonzero(self.trace.gang_J))
        return self.trace.nodes, self.trace.is_pod_per_core, has_gangs, variant.shares_gpus(self.trace), may_have_topology(self.trace)

    def configure_cluster(self, options: Mapping[str, Any]) -> ClusterConfig:
        """Like ``configure``, but of the replay options read only ``overcommit``."""
        # Collect the arguments of ``Cluster``. Later lines override earlier ones. The cluster's timeline of writes is off by default.
        arguments = {"timeline_entries_max": 0, **(self.snapshot.arguments if self.snapshot else {}), **self.cluster_arguments()}
        arguments |= {name: value for name, value in options.items() if name not in dispatch.OPTIONS}
        arguments |= self._node_arguments(options.get("nodes"), options.get("pools") is not None)
        arguments |= variant.scheduler_arguments(options, self.trace, self.warnings.append, self._scheduler_names())
        if self.snapshot:
            from kubesim.cluster.copies import lost_option_warnings

            self.warnings += lost_option_warnings(self.snapshot, options)
        try:
            config = configure(**arguments)
        except TypeError as error:
            raise ValueError(f"expected arguments of Cluster: {error}") from error
        for node in config.all_nodes:
            price_of(node)  # raises ValueError for an invalid price annotation
        if self.trace:  # make containers start at once and GPUs shareable, and overcommit the nodes if asked
            config = variant.for_trace(config, self.trace, options.get("overcommit", 1))
        return config

    def _scheduler_names(self) -> set[str]:
        """Return the schedulers that the Pods of the manifests and the dump name, except the dump's profiles of a cloud provider."""
        specs = [spec for _, spec in pod_specs(self.manifest)] if self.manifest else []
        with_profile: list[str] = []
        if self.snapshot:
            from kubesim.snapshot.profiles import provider_names

            specs += (pod["spec"] for pod in self.snapshot.all("pods"))
            with_profile = provider_names(self.snapshot)
        return {str(spec["schedulerName"]) for spec in specs if spec.get("schedulerName")}.difference(with_profile)

    def _node_arguments(self, nodes: Any, has_pools: bool) -> dict[str, Any]:
        """Return the ``Cluster`` arguments that determine the nodes.

        If the trace or snapshot supplies nodes, ``nodes=None`` selects all of them, and a number selects that many.
        """
        if self.snapshot is not None:
            return self._snapshot_node_arguments(self.snapshot, nodes)
        uses_input_nodes = nodes is None or isinstance(nodes, int)
        if has_pools and uses_input_nodes and not nodes:  # the node pools define the initial nodes
            return {"nodes": 0}
        if self.trace and self.trace.nodes and uses_input_nodes:
            subset = variant.node_subset(self.trace.nodes, nodes)
            return {"nodes": GeneratedNodes(subset) if self.has_generated_nodes else subset}
        if self.trace and nodes is None:
            raise ValueError(
                "the trace has no nodes; expected --nodes-file FILE, --nodes N, or nodes that fit its Pods (nodes= or machine= in Python): "
                "--machine size=fit"
            )
        if nodes is None:
            self.warn_of_default_nodes(DEFAULT_NODES)
        return {"nodes": DEFAULT_NODES if nodes is None else nodes}

    def _snapshot_node_arguments(self, snapshot: "Snapshot", nodes: Any) -> dict[str, Any]:
        """Like ``_node_arguments``, for a snapshot. In the result, "nodes" are those to create in addition to the snapshot's."""
        if self.recording is not None and nodes is not None:
            from kubesim.studies.recording.resizing import with_nodes

            snapshot, nodes = with_nodes(snapshot, self.recording, nodes)
        elif self.reschedule:  # given nodes replace those of the dump
            from kubesim.studies import rescheduling

            kept_nodes: list[Object] = []
            if nodes is None or isinstance(nodes, int):
                kept_nodes = variant.node_subset(snapshot.all("nodes"), nodes)
                nodes = 0
            snapshot = rescheduling.with_pods_pending(snapshot, set(map(name_of, kept_nodes)))
        return {"nodes": 0 if nodes is None else nodes, "snapshot": snapshot, "start_ns": snapshot.now_ns}

    def cluster_requirement(self, config: ClusterConfig, checks: ConfigChecks) -> str:
        """Return the first feature of this workload or of ``config`` that requires cluster mode, or "" if none does."""
        if self.trace is None:
            return "a workload that is no trace"
        other_inputs = {"manifests": self.manifest, "generated Deployments": self.pods, "an external scheduler": _external(config)}
        for description, given in other_inputs.items():
            if given:
                return description
        return next(cluster_requirements(config, checks, self.trace, self.faults), "")

    def start(
        self,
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
        ``spare`` has the engine of an earlier run, and ``checks`` are those of ``config``, if the caller has kept them.
        """
        seed, checks = plain_number(seed), checks or ConfigChecks.of(config)
        mode, reason = choose_mode(self.mode, need or self.cluster_requirement(config, checks))
        nodes = reference_nodes or config.all_nodes
        if mode != DIRECT or type(seed) is not int or not 0 <= seed <= SEED_MAX:
            config = replace(config, seed=seed)  # it checks the seed, but also each node
        trace = self._trace_to_play(config, seed, nodes)
        if trace is not None and mode == DIRECT:
            player, loop_reason = self._direct_player(config, seed, trace, decisions, spare)
            run = Run(None, self.until_ns, player, [*self.warnings, *checks.read_warnings, *checks.warnings], mode, reason, loop_reason)
            if self.until_ns is not None and player.origin_ns + self.until_ns > DURATION_NS_MAX:
                run = run._replace(until_ns=TIMEOUT_NS, warnings=[*run.warnings, BEYOND_THE_CLOCK])
        else:
            run = self._start_cluster(config, checks, trace, nodes, reason)
        return self.with_replay_options(run, config)

    def _trace_to_play(self, config: ClusterConfig, seed: int, nodes: Sequence[Object]) -> Trace | None:
        if self.trace is None:
            return None
        trace = checked_copy(self.trace) if self.is_trace_shared else self.trace  # compiled code trusts the arrays, and results keep them
        if not self.is_trace_plain and may_have_topology(trace):
            check_beside_topologies(trace, config, has_other_pods=self.manifest is not None or bool(self.pods))
        if self.saturate is not None:
            trace = saturating_trace(trace, nodes, self.saturate, seed)
        return config.trace_to_play(trace, may_add_nodes=self.manifest is not None) if isinstance(config, ReplayConfig) else trace

    def _direct_player(
        self, config: ClusterConfig, seed: int, trace: Trace, decisions: str, spare: FixedNodes | None
    ) -> tuple[Player, str]:
        """Return the player of a direct replay, and the reason if that is not the array loop."""
        plan, spare = coverage(config, trace, self.faults, decisions, spare)
        if not isinstance(plan, str):
            assert spare is not None
            if self.faults is None:
                return ArrayPlayer(config, seed, trace, spare, plan), ""
            from kubesim.studies.replay.arrays.faults import FaultPlayer  # slow to import

            return FaultPlayer(config, seed, trace, spare, plan, self.faults), ""
        # A run on a used engine is too small to be worth the collections that ``long_creation`` starts.
        new_player: Callable[..., DirectPlayer] = _new_player_and_engine if spare is None else DirectPlayer
        return new_player(config, seed, trace, self.faults, spare), plan

    def with_replay_options(self, run: Run, config: ClusterConfig) -> Run:
        """Return a new run with the queue, the policy and the other options of a replay that ``config`` has."""
        if not isinstance(config, ReplayConfig) or run.player is None or run.player.keeps_arrival_order:
            return run
        warnings = drop_ignored_column_warnings(run.warnings, used=config.attach_progress(run.player))
        # Add the batch queues. They need to know whether anything but the trace can use or disturb the nodes.
        interference = NodeInterference(has_faults=self.faults is not None, has_other_pods=self.manifest is not None or bool(self.pods))
        queues = config.attach_queues(run.player, interference)
        queue_warnings = queues.warnings if queues else ()
        return run._replace(warnings=[*warnings, *queue_warnings], policy=config.policy, queues=queues)

    def _start_cluster(self, config: ClusterConfig, checks: ConfigChecks, trace: Trace | None, nodes: Sequence[Object], reason: str) -> Run:
        from kubesim.cluster.cluster import Cluster
        from kubesim.studies import rescheduling
        from kubesim.studies.replay.trace_player import ClusterPlayer

        warnings = [*self.warnings, *checks.read_warnings]
        if not self.cluster_requirement(config, checks):
            # This is a plain trace, whose Pods all use one image. Reporting it in each Node's status would only slow down the run.
            config = replace(config, kubelet=KubeletConfig(report_images=False))
            warnings += checks.warnings  # the cluster gives these too, but later than a direct replay does
        cluster = Cluster(config=config)
        if self.reschedule:
            rescheduling.release(cluster)  # removes the scheduling gates that ``rescheduling.with_pods_pending`` added
        if trace is not None and (external := _external(config)) is not None:
            from kubesim.studies.replay.external.player import start_replay

            player = start_replay(cluster, trace, external, partial(self.apply, cluster, nodes))
            return Run(cluster, self.until_ns, player, warnings, CLUSTER, reason)
        # This creates the manifests' objects and the generated Deployments, and schedules the faults.
        playback = self.apply(cluster, nodes, has_length=self.until_ns is not None)
        cluster_player = None if trace is None else ClusterPlayer(cluster, trace)
        return Run(cluster, self.until_ns, cluster_player, warnings, CLUSTER, reason, playback=playback)


@long_creation
def _new_player_and_engine(*arguments: Any) -> DirectPlayer:
    return DirectPlayer(*arguments)


def check_option_names(options: Mapping[str, Any], caller: str, own: Collection[str]) -> None:
    """Raise ValueError for an option that neither ``Cluster`` has, nor ``caller`` among its ``own`` arguments."""
    try:
        check_names(options, caller, own)
    except TypeError as error:
        raise ValueError(str(error)) from error


def plain_number(value: Any) -> Any:
    """Convert a numpy scalar to Python's number, bool or string. Return any other value unchanged."""
    is_scalar = isinstance(value, NUMPY_TYPES) and not value.ndim
    return value.item() if is_scalar and value.dtype.kind in "biufU" else value


def plain_numbers(options: Mapping[str, Any]) -> dict[str, Any]:
    """Apply ``plain_number`` to each option."""
    return {name: plain_number(value) for name, value in options.items()}


def _external(config: ClusterConfig) -> ExternalScheduler | None:
    return config.external_scheduler if isinstance(config, ReplayConfig) else None


def read_workload(
    trace: Any = None,
    manifests: Any = None,
    snapshot: Any = None,
    reschedule: bool = False,
    *,
    changes: Any = None,
    pods: int = 0,
    limit: int | None = None,
    saturate: float | None = None,
    faults: FaultSource | None = None,
    demand: Any = None,
    until: Duration | None = None,
    recursive: bool = False,
    create_namespaces: bool = False,
    mode: str = AUTO,
    nodes: Any = None,
    status: Callable[[str], object] | None = None,
    cluster_options: Mapping[str, Any] | None = None,
    **trace_options: Any,
) -> Workload:
    """Read the inputs of ``replay`` or ``compare``, which document them. Raises ValueError.

    ``nodes`` are those that a trace is to run on, and ``status`` and ``trace_options`` are further arguments of ``read_trace``.
    ``changes`` is a recording of what happened in the real cluster after ``snapshot`` was taken. A chart is rendered for the version
    in ``cluster_options``.
    """
    if trace is not None and demand is not None:
        raise ValueError("demand applies to manifests or a dump; expected no trace beside it")
    if trace is None and (limit is not None or saturate is not None):
        raise ValueError("limit and saturate apply to a trace, and there is none")
    if snapshot and trace is not None:
        raise ValueError(NO_TRACE_ON_DUMP)
    if reschedule and not snapshot:
        raise ValueError("reschedule needs a dump")
    if changes and (reschedule or not snapshot):
        raise ValueError("changes follow the dump as it is; expected a dump, and no reschedule")

    workload = Workload.read(manifests, pods, faults, recursive, create_namespaces)
    workload.mode = mode
    workload.until_ns = None if until is None else long_duration_ns("until", until)
    demand_end_ns = workload.read_demand(demand)
    if until is None:
        workload.until_ns = demand_end_ns
    if trace is not None:
        if status is not None:
            trace_options["status"] = status
        workload.read_trace(trace, nodes, cluster_options or {}, limit, saturate, **trace_options)
    else:
        _reject_trace_options(trace_options)

    if changes:
        prepared_dump = workload.read_changes(_as_list(snapshot), changes, status or (lambda text: None))
        _add_snapshot(workload, prepared_dump, reschedule=False)
    elif snapshot:
        has_other_input = manifests or pods or faults or workload.demand
        _add_snapshot(workload, snapshot, reschedule or not has_other_input)  # a snapshot on its own is always rescheduled
    if manifests:
        workload.read_manifests(sample_cluster(workload.snapshot, cluster_options or {}), manifests, recursive)
    return workload


def _is_plain(trace: Trace) -> bool:
    """Return whether a trace has only independent Pods with ordinary requests, and so needs nothing special of a cluster or a loop."""
    if trace.objects is not None or trace.deletion_ns_P is not None or trace.after_E2 is not None or trace.inelastic is not None:
        return False
    if trace.cancel_after_ns_J is not None or may_have_topology(trace):
        return False
    if trace.nodes or trace.is_pod_per_core or np.count_nonzero(trace.gang_J) or variant.shares_gpus(trace):
        return False
    return 0 < trace.job_count == trace.pod_count and trace.requests_PR.item(trace.requests_PR.argmax()) < AMOUNT_MAX


def _read_trace(source: Any, nodes: Any, **options: Any) -> Trace:
    """Call ``read_trace`` for a trace that is to run on ``nodes``. Raises ValueError."""
    built: list[Object] = []

    def built_nodes() -> list[Object]:
        """Build the nodes once, and only if the trace's format needs their size. The lambda discards warnings."""
        if not built:
            built.extend(make_nodes(nodes, lambda _: None))
        return built

    target = nodes if nodes is None or isinstance(nodes, int) else built_nodes
    try:
        return read_trace(source, target=target, **options)
    except TableError as error:
        if error.suggested_options and nodes is None:  # the next attempt could fail for lack of nodes
            raise error.with_option("--machine size=fit") from None
        raise


def _pool_sizes(cluster_options: Mapping[str, Any]) -> list[tuple[Object, int]]:
    """Return the allocatable amounts of each node pool that states them, and how many nodes it can have. Raises ValueError."""
    has_autoscaler = cluster_options.get("autoscaler") is not None
    source = cluster_options.get("pools")
    if source is None and has_autoscaler and describes_pools(cluster_options.get("nodes")):
        source = cluster_options["nodes"]
    pools = [] if source is None else read_pools(source)
    sized_pools = [pool for pool in pools if pool.allocatable.keys() >= {"cpu", "memory"}]  # the others copy an existing node
    counts = [pool.max if has_autoscaler else pool.count for pool in sized_pools]
    return [(pool.template(zone="")["status"]["allocatable"], count) for pool, count in zip(sized_pools, counts) if count]


def _as_list(dumps: Any) -> Sequence[Any]:
    return dumps if isinstance(dumps, list | tuple) else [dumps]


def _reject_trace_options(trace_options: Mapping[str, Any]) -> None:
    """Raise ValueError if any option of ``read_trace`` differs from its default."""
    for name, value in trace_options.items():
        is_default = not value or (name == "load" and value == 1)
        if not is_default:
            raise ValueError(f"{name} applies to a trace, and there is none")


def _add_snapshot(workload: Workload, source: Any, reschedule: bool) -> None:
    """Set the workload's snapshot from ``source``, which is a ``Snapshot``, a path, or several paths."""
    from kubesim.snapshot import Snapshot, read_snapshot
    from kubesim.studies import rescheduling

    workload.snapshot = source if isinstance(source, Snapshot) else read_snapshot(*_as_list(source))
    workload.reschedule = reschedule
    workload.warnings += map(QuietText, workload.snapshot.warnings)
    if reschedule:
        workload.warnings.append(QuietText(rescheduling.NOTE))
