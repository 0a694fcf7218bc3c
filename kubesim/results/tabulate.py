"""Build the ``Results`` of a run: tables of its Pods, nodes and faults, a time series, and summary metrics.

``tabulate`` takes a cluster's recording. ``tabulate_replay`` takes the outcome of a direct replay, which runs a trace of jobs through the
scheduler without an API server. Both convert the Pods to arrays (``PodColumns``), reconstruct each node's states over time from them
(``NodeHistory``), and reduce those to tables. Each table and the metrics are computed on first use, and so is a column that is given as a
function.

In the tables, times are seconds since the start, cpu is in cores, and gpu is in devices.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Protocol

import numpy as np

from kubesim._core.tables.outcomes import PodOutcomes
from kubesim.errors import CodedText, as_text
from kubesim.observe.pod_outcome import PREEMPTED
from kubesim.observe.recorder import Recorder
from kubesim.results.accounting import accounting
from kubesim.results.attempts import Attempts, Submitted, Times
from kubesim.results.columns import DictEncoded, in_units, seconds
from kubesim.results.jobs import Jobs, pod_table_columns
from kubesim.results.metrics import statistics
from kubesim.results.node_history import NodeHistory, Nodes, NodeVersions
from kubesim.results.pod_columns import PodColumns, from_attempts, from_records, since_arrival
from kubesim.results.results import Results
from kubesim.results.table import Table
from kubesim.results.unplayed import unplayed_warnings
from kubesim.types import Object
from kubesim.workload.traces.trace import Trace

if TYPE_CHECKING:
    from kubesim.faults.injector import Entry


class Scaling(Protocol):
    """The data that a node autoscaler adds to the results. ``autoscaler.history.History`` implements it."""

    launchable: Sequence[Object]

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
    devices = None
    if recorder.devices is not None:
        from kubesim.results.devices import DeviceResults

        devices = DeviceResults(recorder.devices, recorder.nodes)
        warnings = [*warnings, *devices.warnings]
    by_node = recorder.nodes if devices is None else devices.nodes()
    recorded = {name: [each._replace(time_ns=max(each.time_ns - start_ns, 0)) for each in states] for name, states in by_node.items()}
    nodes = recorded if scaling is None else scaling.states_for_billing(recorded, start_ns)
    pods = from_records(recorder.records(), list(nodes), start_ns, replay, devices)
    jobs = None if replay is None else (replay.trace, replay.times)
    versions = NodeVersions(nodes, () if scaling is None else scaling.launchable)
    tables = _Tables(lambda: pods, versions, now_ns - start_ns, partial(_faults_table, list(faults), start_ns), jobs)
    return with_scaling(tables.results(warnings), scaling)


def with_scaling(results: Results, scaling: Scaling | None) -> Results:
    """Return the results with the metrics of an autoscaler."""
    return results if scaling is None else results._update(metrics={**results.metrics, **scaling.metrics()})


def tabulate_replay(
    trace: Trace,
    attempts: Attempts,
    times: Times,
    nodes: NodeVersions,
    end_ns: int,
    warnings: Iterable[object],
    faults: Iterable["Entry"] = (),
    is_played_whole: bool = False,
    has_attempt_per_job: bool = False,
) -> Results:
    """Return the results of a direct replay that ended at ``end_ns``. All times count from the start of the trace.

    ``is_played_whole`` says that all jobs of the input have completed, so that no warning needs their outcomes.
    ``has_attempt_per_job`` says that each job had exactly one attempt, which was bound, so that the waits need no outcomes either.
    """
    pods = partial(from_attempts, trace, attempts, nodes.names)
    tables = _Tables(pods, nodes, end_ns, partial(_faults_table, list(faults), 0), (trace, times))
    tables.attempts = attempts
    if has_attempt_per_job:
        tables.logged_job_columns = {"wait": partial(_logged_waits, trace, attempts)}
    return tables.results(warnings, is_played_whole)


def _logged_waits(trace: Trace, attempts: Attempts) -> Any:
    bound_ns_J = np.empty(len(attempts.pod_A), np.int64)
    bound_ns_J[attempts.pod_A] = attempts.bound_ns_A  # a batch queue may create the Pods in any order
    bound_ns_J -= trace.arrival_ns_J
    return bound_ns_J / 1e9


class _Tables:
    """Builds the parts of one ``Results``. It refers to nothing that a run can still change."""

    def __init__(
        self,
        pods: Callable[[], PodColumns],
        nodes: NodeVersions,
        end_ns: int,
        faults: Callable[[], Table],
        replayed: tuple[Trace, Times] | None,
    ) -> None:
        self._replayed = replayed
        self._trace = trace = None if replayed is None else replayed[0]
        self._end_ns = end_ns
        self._all_faults = faults
        self._may_end_early = trace is not None and trace.inelastic is not None  # before an allocator's last rounds
        self._nodes = nodes.until(end_ns) if self._may_end_early else nodes
        self._first_arrival_ns: int = trace.arrival_ns_J.item(0) if trace is not None and trace.job_count else 0
        self._build_pods = pods
        self.attempts: Attempts | None = None  # the log of a direct replay, from which some columns need no ``PodColumns``
        self.logged_job_columns: dict[str, Any] = {}  # those of the jobs table

    @cached_property
    def _pods(self) -> PodColumns:
        pods = self._build_pods()
        return since_arrival(pods, self._trace) if self._trace is not None and self._trace.job_count else pods

    @cached_property
    def _outcomes(self) -> PodOutcomes:
        return self._pods.outcomes()

    @cached_property
    def _jobs(self) -> Jobs:
        assert self._replayed is not None
        trace, times = self._replayed
        return Jobs(trace, self._pods, self._outcomes, times, self._end_ns, self._nodes)

    def results(self, warnings: Iterable[object], is_played_whole: bool = False) -> Results:
        builders: dict[str, Callable[[], object]] = {
            "pods": self._pods_table,
            "nodes": lambda: self._history.nodes_table(),  # noqa: PLW0108 - the history is built on first use
            "series": lambda: self._history.series_table(),  # noqa: PLW0108
            "faults": self._faults,
            "metrics": self._metrics,
        }
        texts = [*map(as_text, warnings), *self._warnings()]
        if self._trace is None:
            return Results._on_demand(builders, reading=None)._with_warnings(texts)
        nominal = self._trace.nominal
        builders["jobs"] = self._jobs_table
        builders["accounting"] = lambda: accounting(nominal, self._jobs.count)
        if not is_played_whole:
            texts += self._job_warnings()
        return Results._on_demand(builders, reading=nominal.reading)._with_warnings(texts)

    def _warnings(self) -> Iterator[str]:
        prices = self._nodes.prices
        if 0 < (unpriced := prices.count(None)) < len(prices):
            yield CodedText("unpriced-nodes", f"{unpriced:,} of {len(prices):,} nodes have no price and count as free")
        if self._first_arrival_ns > self._end_ns:
            yield CodedText(
                "ended-before-arrival",
                f"the run ended before the first arrival, at {self._first_arrival_ns / 1e9:,.0f} s; a time window moves it to 0",
            )

    def _job_warnings(self) -> list[str]:
        return [*self._jobs.oversized_warnings(), *unplayed_warnings(self._jobs)]

    @cached_property
    def _history(self) -> NodeHistory:
        begin_ns = int(self._pods.created_ns_A.min(initial=self._first_arrival_ns))  # the time before it is no part of the workload
        return NodeHistory(self._nodes, self._pods, begin_ns if begin_ns < self._end_ns else 0, self._end_ns)

    def _metrics(self) -> dict[str, Any]:
        """Return all metrics by name. One that is undefined for this run is None."""
        counts = self._outcomes.counts()
        waits = statistics("wait_{}_seconds", self._outcomes.waits())
        of_jobs = {} if self._trace is None else self._jobs.outcomes.pod_counts(counts) | self._jobs.metrics()
        return {**counts, **waits, "makespan_seconds": self._outcomes.makespan(), **self._history.metrics(), **of_jobs}

    def _pods_table(self) -> Table:
        logged = {}
        if self.attempts is not None:
            logged = {"node": DictEncoded(self.attempts.node_A, self._nodes.names), **_time_columns(self.attempts)}
        return Table._on_demand(logged, self._all_pod_columns)

    def _jobs_table(self) -> Table:
        if not self.logged_job_columns:
            return self._jobs.table()
        return Table._on_demand(self.logged_job_columns, lambda: self._jobs.table()._data)

    def _all_pod_columns(self) -> dict[str, Any]:
        columns = _pod_columns(self._pods, lambda: self._outcomes.waits())  # noqa: PLW0108
        return columns if self._trace is None else columns | pod_table_columns(self._trace, self._pods.trace_pod_A)

    def _faults(self) -> Table:
        faults = self._all_faults()
        return faults.take(np.flatnonzero(faults.array("start") <= self._end_ns / 1e9)) if self._may_end_early else faults


def _time_columns(pods: PodColumns | Attempts) -> dict[str, Any]:
    return {
        "bound": partial(seconds, pods.bound_ns_A),
        "ready": partial(seconds, pods.ready_ns_A),
        "ended": partial(seconds, pods.ended_ns_A),
    }


def _pod_columns(pods: PodColumns, waits: Callable[[], Any]) -> dict[str, Any]:
    return {
        "namespace": pods.namespace,
        "name": pods.name,
        "owner": pods.owner,
        "priority": pods.priority,
        "created": partial(seconds, pods.created_ns_A),
        **_time_columns(pods),
        "wait": waits,
        "node": pods.node,
        "preempted": partial(pods.reason.is_in, PREEMPTED),
        "phase": pods.phase,
        "reason": pods.reason,
        "wait_reason": pods.wait_reason,
        "finished": pods.finished_A,
        "batch": pods.batch_A,  # whether the Pod's restartPolicy lets it finish
        "initial": pods.initial_A,  # whether the Pod already had a node when the run began
        **{name: partial(in_units, name, pods.amounts[name]) for name in pods.resources},
    }


def _faults_table(entries: Sequence["Entry"], start_ns: int) -> Table:
    """Return a row per injected fault. The log entries for the beginning and the end of a fault have the same ``number``."""
    beginnings = [entry for entry in entries if entry.what == "begins"]
    end_by_number = {entry.number: (entry.time_ns - start_ns) / 1e9 for entry in entries if entry.what == "ends"}
    columns: dict[str, list[Any]] = {
        "name": [entry.name for entry in beginnings],
        "kind": [entry.kind for entry in beginnings],
        "start": [(entry.time_ns - start_ns) / 1e9 for entry in beginnings],
        "end": [end_by_number.get(entry.number) for entry in beginnings],
    }
    return Table(columns)
