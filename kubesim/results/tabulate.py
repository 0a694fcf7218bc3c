"""Build the ``Results`` of a run: tables of its Pods, nodes and faults, a time series, and summary metrics.

``tabulate`` takes a cluster's recording. ``tabulate_replay`` takes the outcome of a direct replay, which runs a trace of jobs through the
scheduler without an API server. Both convert the Pods to arrays (``PodColumns``), reconstruct each node's states over time from them
(``NodeHistory``), and reduce those to tables. A column that is given as a function is computed on first use.

In the tables, times are seconds since the start, cpu is in cores, and gpu is in devices. The suffix of an array's name gives its
dimensions: A Pod objects, J jobs, V versions of Node objects, E node states, R resources, G shared GPUs of a node, T distinct times.

Three methods of ``NodeHistory`` reduce an array with one value per node state. ``total`` sums over all nodes at each time. ``integral``
integrates each node's value over time, and ``peak`` returns each node's maximum. ``column.where(test)`` is a mask of the values that pass.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol

import numpy as np

from kubesim._core.tables.node_states import counts_up_to
from kubesim.observe.pod_outcome import PREEMPTED
from kubesim.observe.recorder import NodeState, Recorder
from kubesim.results.accounting import accounting
from kubesim.results.attempts import SUSPENDED, Attempts, Submitted, Times
from kubesim.results.columns import in_units, seconds
from kubesim.results.jobs import Jobs, job_metrics
from kubesim.results.metrics import compute_metrics
from kubesim.results.node_history import PRICE_SCALE, NodeHistory
from kubesim.results.oversized import oversized
from kubesim.results.pod_columns import PodColumns, from_attempts, from_records, since_arrival
from kubesim.results.results import Results
from kubesim.results.stranded import stranded
from kubesim.results.table import Table
from kubesim.types import Object
from kubesim.workload.node_pool import pool_of, price_of
from kubesim.workload.traces.trace import NEVER, Trace

if TYPE_CHECKING:
    from kubesim.faults.injector import Entry

ZONE_LABEL = "topology.kubernetes.io/zone"
Nodes = Mapping[str, Sequence[NodeState]]


class Scaling(Protocol):
    """The data that a node autoscaler adds to the results. ``autoscaler.history.History`` implements it."""

    def states_for_billing(self, states: Nodes, origin_ns: int) -> Nodes:
        """Return the nodes with their prices, and with the time from their launch until they registered."""

    def metrics(self) -> Mapping[str, float | None]:
        """Return the autoscaler's metrics."""


def tabulate(
    recorder: Recorder,
    now_ns: int,
    faults: Iterable["Entry"],
    warnings: Iterable[object],
    scaling: Scaling | None = None,
    replay: Submitted | None = None,
) -> Results:
    """Return the results of a cluster's run up to now."""
    recorder.resync(now_ns)
    start_ns = recorder.start_ns if replay is None else replay.origin_ns
    recorded = {
        name: [each._replace(time_ns=max(each.time_ns - start_ns, 0)) for each in states] for name, states in recorder.nodes.items()
    }
    nodes = recorded if scaling is None else scaling.states_for_billing(recorded, start_ns)
    pods = from_records(recorder.records(), list(nodes), start_ns, replay)
    jobs = None if replay is None else (replay.trace, replay.times)
    return with_scaling(_build_results(pods, nodes, now_ns - start_ns, _faults_table(faults, start_ns), warnings, jobs), scaling)


def with_scaling(results: Results, scaling: Scaling | None) -> Results:
    """Return the results with the metrics of an autoscaler."""
    return results if scaling is None else replace(results, metrics={**results.metrics, **scaling.metrics()})


def tabulate_replay(
    trace: Trace, attempts: Attempts, times: Times, nodes: Nodes, end_ns: int, warnings: Iterable[object], faults: Iterable["Entry"] = ()
) -> Results:
    """Return the results of a direct replay that ended at ``end_ns``. All times count from the start of the trace."""
    return _build_results(from_attempts(trace, attempts, list(nodes)), nodes, end_ns, _faults_table(faults, 0), warnings, (trace, times))


def _build_results(
    pods: PodColumns, states: Nodes, end_ns: int, faults: Table, warnings: Iterable[object], replayed: tuple[Trace, Times] | None
) -> Results:
    trace, times = replayed or (None, None)
    if trace is not None and trace.inelastic is not None:  # its results may end before an allocator's last rounds
        states = {name: [each[0], *(state for state in each[1:] if state.time_ns <= end_ns)] for name, each in states.items()}
        faults = faults.take(np.flatnonzero(faults.array("start") <= end_ns / 1e9))
    begin_ns = 0
    if trace is not None and trace.job_count:  # the time before the first arrival is no part of the workload
        pods = since_arrival(pods, trace)
        begin_ns = int(pods.created_ns_A.min(initial=trace.arrival_ns_J[0]))
    history = NodeHistory(states, pods, begin_ns if begin_ns < end_ns else 0, end_ns)
    node_objects = list(map(_last_node_object, states.values()))
    node_table = _nodes_table(states, node_objects, pods, history)
    del history.seconds_E  # only the nodes table needs it
    series = _series_table(pods, history)
    notes = list(map(str, warnings))
    del history  # free its arrays
    unpriced = node_table["price_per_hour"].count(None)
    if 0 < unpriced < len(node_table):
        notes.append(f"{unpriced:,} of {len(node_table):,} nodes have no price and count as free")
    if trace is None or times is None:
        pod_table = Table(_pod_columns(pods))
        return Results(pod_table, node_table, series, faults, compute_metrics(pod_table, series), notes)

    # A replayed trace also has jobs, with their own table and metrics.
    if trace.job_count and trace.arrival_ns_J[0] > end_ns:  # the note suggests the option that reads only a time window of the trace
        notes.append(f"the run ended before the first arrival, at {trace.arrival_ns_J[0] / 1e9:,.0f} s; a time window moves it to 0")
    jobs = Jobs(trace, pods, times, end_ns)
    pod_table = Table(_pod_columns(pods) | jobs.pod_table_columns())
    job_table = jobs.table()
    metrics = compute_metrics(pod_table, series)
    notes += oversized(trace.nominal, job_table, node_objects)
    metrics |= jobs.pod_counts(metrics) | job_metrics(job_table) | {"jobs_unfinished": jobs.unfinished_count()}
    return Results(
        pod_table,
        node_table,
        series,
        faults,
        metrics,
        notes,
        job_table,
        accounting=accounting(trace.nominal, jobs.count),
        reading=trace.nominal.reading,
    )


def _last_node_object(states: Sequence[NodeState]) -> Object:
    """Return the latest Node object of a node. The final state of a removed node has none."""
    return states[-1].node or next(state.node for state in reversed(states) if state.node)


def _reported_resources(pods: PodColumns) -> list[str]:
    """Return the resources that get columns. That leaves out the last one, "pods", which only counts the Pods."""
    return list(pods.amounts)[:-1]


def _pod_columns(pods: PodColumns) -> dict[str, Any]:
    return {
        "namespace": pods.namespace,
        "name": pods.name,
        "owner": pods.owner,
        "priority": pods.priority,
        **{name: partial(seconds, getattr(pods, f"{name}_ns_A")) for name in ("created", "bound", "ready", "ended")},
        "wait": partial(_waits, pods),
        "node": pods.node,
        "preempted": pods.reason.where(PREEMPTED.__eq__),
        "phase": pods.phase,
        "reason": pods.reason,
        "wait_reason": pods.wait_reason,
        "finished": pods.finished_A,
        "batch": pods.batch_A,  # whether the Pod's restartPolicy lets it finish
        "initial": pods.initial_A,  # whether the Pod already had a node when the run began
        **{name: partial(in_units, name, pods.amounts[name]) for name in _reported_resources(pods)},
    }


def _waits(pods: PodColumns) -> Any:
    wait_A = seconds(pods.bound_ns_A, pods.created_ns_A)
    wait_A[pods.initial_A] = np.nan
    return wait_A


def _nodes_table(states: Nodes, nodes: Sequence[Object], pods: PodColumns, history: NodeHistory) -> Table:
    prices = [price_of(node) for node in nodes]
    costs = history.integral(history.price_V[history.version_E]) / PRICE_SCALE / 3600  # prices are per hour
    # The number of Pods that each node has had. Adding 1 moves the code -1, for "no node", into a bin that is dropped.
    pod_counts = np.bincount(pods.node.codes + 1, minlength=len(nodes) + 1)[1 : len(nodes) + 1]
    columns: dict[str, Any] = {
        "name": list(states),
        "zone": lambda: [(node["metadata"].get("labels") or {}).get(ZONE_LABEL, "") for node in nodes],
        "pool": lambda: list(map(pool_of, nodes)),
        "added": [each[0].time_ns / 1e9 for each in states.values()],
        "removed": [None if each[-1].node else each[-1].time_ns / 1e9 for each in states.values()],
        "pods": pod_counts,
        "in_use_seconds": history.integral(history.in_use_E),
        "price_per_hour": prices,
        "cost": [None if price is None else cost for price, cost in zip(prices, costs.tolist())],
    }
    for name, allocatable_V, used_E in zip(_reported_resources(pods), history.allocatable_VR.T, history.allocated_RE):
        allocatable_E = allocatable_V[history.version_E]
        peak_N = history.peak(allocatable_E)
        columns[name] = in_units(name, peak_N)
        columns[f"{name}_mean"] = _fractions(history.integral(used_E), history.integral(allocatable_E))
        columns[f"{name}_peak"] = _fractions(history.peak(used_E), peak_N)
    return Table(columns)


def _fractions(parts: Any, wholes: Any) -> Any:
    return np.divide(parts, wholes, out=np.full(len(parts), np.nan), where=wholes != 0)


def _series_table(pods: PodColumns, history: NodeHistory) -> Table:
    """Return the totals of the cluster, with a row for each time at which something changed. This uses up ``history``."""
    stranded_RE = _stranded(pods, history)
    columns = {
        "time": history.time_ns_T / 1e9,
        "pending_pods": _pending_counts(pods, history.time_ns_T),
        "bound_pods": history.total(history.allocated_RE.pop()).astype(np.int32),
        "nodes": history.total_of_nodes(history.present_V),
        "nodes_ready": history.total_of_nodes(history.ready_V),
        "nodes_in_use": history.total(history.in_use_E).astype(np.int32),
    }
    for name, allocatable_V in zip(_reported_resources(pods), history.allocatable_VR.T):
        columns[f"{name}_allocatable"] = in_units(name, history.total_of_nodes(allocatable_V))
        columns[f"{name}_allocated"] = in_units(name, history.total(history.allocated_RE.pop(0)))
        columns[f"{name}_stranded"] = in_units(name, history.total(stranded_RE.pop(0)))  # pop frees each array after its use
    return Table(columns | _cost_columns(history))


def _pending_counts(pods: PodColumns, time_ns_T: Any) -> Any:
    """Return the number of pending Pods at each time. A Pod is pending from its creation until it is bound or ends."""
    dequeued_ns_A = np.where(pods.bound_ns_A == NEVER, pods.ended_ns_A, pods.bound_ns_A)
    created_count_T = counts_up_to(np.sort(pods.created_ns_A), time_ns_T)
    dequeued_count_T = counts_up_to(np.sort(dequeued_ns_A[dequeued_ns_A != NEVER]), time_ns_T)
    return created_count_T - dequeued_count_T


def _stranded(pods: PodColumns, history: NodeHistory) -> list[Any]:
    """Return the free capacity that the workload's Pods cannot use, by resource and node state."""
    # Leave out DaemonSet Pods, and the preempted or suspended Pods, whose replacements are counted instead.
    is_counted_A = ~pods.daemon_A & ~pods.reason.where((PREEMPTED, SUSPENDED).__contains__)
    requests_RA = [amount_A if is_counted_A.all() else amount_A[is_counted_A] for amount_A in pods.amounts.values()]
    gpu = list(pods.amounts).index("gpu") if "gpu" in pods.amounts else None
    return stranded(
        history.allocatable_VR, history.version_E, history.allocated_RE, history.shared_GE, requests_RA, gpu, len(_reported_resources(pods))
    )


def _cost_columns(history: NodeHistory) -> dict[str, Any]:
    columns = {}
    if history.price_V.any():
        price_E = history.price_V[history.version_E]
        for name, paid_E in (("cost", price_E), ("cost_in_use", price_E * history.in_use_E)):
            columns[f"{name}_per_hour"] = rates = history.total(paid_E) / PRICE_SCALE
            # The cumulative cost: each hourly rate times the hours until the next point in time.
            columns[name] = np.append(0.0, (rates[:-1] * np.diff(history.time_ns_T) / 3600e9).cumsum())
    return columns


def _faults_table(log: Iterable["Entry"], start_ns: int) -> Table:
    """Return a row per injected fault. The log entries for the beginning and the end of a fault have the same ``number``."""
    entries = list(log)
    beginnings = [entry for entry in entries if entry.what == "begins"]
    end_by_number = {entry.number: (entry.time_ns - start_ns) / 1e9 for entry in entries if entry.what == "ends"}
    columns: dict[str, list[Any]] = {
        "name": [entry.name for entry in beginnings],
        "kind": [entry.kind for entry in beginnings],
        "start": [(entry.time_ns - start_ns) / 1e9 for entry in beginnings],
        "end": [end_by_number.get(entry.number) for entry in beginnings],
    }
    return Table(columns)
