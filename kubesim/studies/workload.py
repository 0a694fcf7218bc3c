"""Read the inputs of the ``replay`` and ``compare`` commands once, for any number of simulation runs.

    workload = read_workload(trace="jobs.csv")              # the result can be pickled for a worker process
    config = configure_run(workload, {"nodes": 100})        # configuration.py: one cluster configuration to try
    results = start_run(workload, config, seed=0).finish()  # replay/start.py

The input is a *trace* (a recorded list of batch jobs), Kubernetes manifests, or a *snapshot* (a dump of a real cluster, which
messages call a "dump").
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from kubesim.api.problems import SPLIT_JOBS
from kubesim.cluster.config import Duration
from kubesim.errors import QuietText, code_of
from kubesim.kernel.durations import long_duration_ns
from kubesim.studies import variant
from kubesim.studies.contents import ClusterContents, sample_cluster
from kubesim.studies.fault_source import FaultSource
from kubesim.studies.replay.arrays.plan import AMOUNT_MAX
from kubesim.studies.replay.modes import AUTO
from kubesim.types import Object
from kubesim.workload.node_sources import make_nodes
from kubesim.workload.pools import describes_pools, read_pools
from kubesim.workload.traces.arrays import has_simple_pods
from kubesim.workload.traces.consistency import checked_copy
from kubesim.workload.traces.csv_rows import TableError, Warn
from kubesim.workload.traces.reading import CodedWarn, read_arrays, read_trace
from kubesim.workload.traces.topologies import may_have_topology
from kubesim.workload.traces.trace import Trace

if TYPE_CHECKING:  # these import half of all modules, and direct mode needs none of them
    from kubesim.snapshot import Snapshot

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


def _read_trace(source: Any, nodes: Any, warn: Warn, **options: Any) -> Trace:
    """Call ``read_trace`` for a trace that is to run on ``nodes``. Raises ValueError."""
    built: list[Object] = []

    def built_nodes() -> list[Object]:
        """Build the nodes once, and only if the trace's format needs their size. The lambda discards warnings."""
        if not built:
            built.extend(make_nodes(nodes, lambda _: None))
        return built

    target = nodes if nodes is None or isinstance(nodes, int) else built_nodes
    try:
        return read_trace(source, warn=CodedWarn(warn), target=target, **options)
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
