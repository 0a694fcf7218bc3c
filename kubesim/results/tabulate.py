"""Turn a recording into the tables of ``Results``. Times become seconds since the start, cpu cores and gpu devices."""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Any

import numpy as np

from kubesim.api.resources import CPU, MEMORY, PODS
from kubesim.faults.injector import Entry
from kubesim.observe.pod_outcome import PREEMPTED
from kubesim.observe.recorder import Recorder
from kubesim.results.metrics import compute_metrics
from kubesim.results.node_history import AMOUNT_MAX, PRICE_SCALE, NodeHistory
from kubesim.results.results import Results
from kubesim.results.stranded import stranded
from kubesim.results.table import Table
from kubesim.workload.node_pool import pool_of, price_of

ZONE_LABEL = "topology.kubernetes.io/zone"


def tabulate(recorder: Recorder, now_ns: int, faults: Iterable[Entry], warnings: Iterable[object]) -> Results:
    """Return the results of a run up to now."""
    recorder.resync(now_ns)
    tables = _Tables(recorder, now_ns)
    pods, nodes, series, notes = tables.pods(), tables.nodes(), tables.series(), list(map(str, warnings))
    if 0 < (unpriced := nodes["price_per_hour"].count(None)) < len(nodes):
        notes.append(f"{unpriced:,} of {len(nodes):,} nodes have no price and count as free")
    return Results(pods, nodes, series, tables.faults(faults), compute_metrics(pods, series), notes)


class _Tables:
    def __init__(self, recorder: Recorder, end_ns: int) -> None:
        self._start_ns, self._end_ns, self._states = recorder.start_ns, end_ns, recorder.nodes
        self._records = recorder.records()
        self._pods = [record.outcome() for record in self._records]
        self._nodes = [next(state.node for state in reversed(states) if state.node) for states in self._states.values()]
        self._resources = [CPU, MEMORY, *sorted({name for pod in self._pods for name in pod.amounts} - {CPU, MEMORY, PODS})]
        self._history = NodeHistory(self._states, list(zip(self._records, self._pods)), [*self._resources, PODS], end_ns)

    def _seconds(self, times_ns: Iterable[int | None]) -> list[float | None]:
        return [None if time_ns is None else (time_ns - self._start_ns) / 1e9 for time_ns in times_ns]

    def pods(self) -> Table:
        records, pods = self._records, self._pods
        columns = {name: [getattr(pod, name) for pod in pods] for name in ("namespace", "name", "owner", "priority")}
        for name in ("created", "bound", "ready", "ended"):
            columns[name] = self._seconds(getattr(record, f"{name}_ns") for record in records)
        columns["wait"] = [None if each.initial or each.bound_ns is None else (each.bound_ns - each.created_ns) / 1e9 for each in records]
        columns["node"] = [pod.node or None for pod in pods]
        columns["preempted"] = [pod.reason == PREEMPTED for pod in pods]
        columns |= {name: [getattr(pod, name) for pod in pods] for name in ("phase", "reason", "wait_reason", "finished")}
        columns["batch"] = [pod.is_batch for pod in pods]
        columns["initial"] = [record.initial for record in records]
        columns |= {name: _in_units(name, [pod.amounts.get(name, 0) for pod in pods]) for name in self._resources}
        return Table(columns)

    def nodes(self) -> Table:
        history, hosted = self._history, Counter(pod.node for pod in self._pods)
        prices = [price_of(node) for node in self._nodes]
        costs = (history.integral(history.price_E) / PRICE_SCALE / 3600).tolist()
        columns: dict[str, list[Any]] = {
            "name": list(self._states),
            "zone": [(node["metadata"].get("labels") or {}).get(ZONE_LABEL, "") for node in self._nodes],
            "pool": [pool_of(node) for node in self._nodes],
            "added": self._seconds(states[0].time_ns for states in self._states.values()),
            "removed": self._seconds(None if states[-1].node else states[-1].time_ns for states in self._states.values()),
            "pods": [hosted[name] for name in self._states],
            "in_use_seconds": history.integral(history.in_use_E).tolist(),
            "price_per_hour": prices,
            "cost": [None if price is None else cost for price, cost in zip(prices, costs)],
        }
        for name, size_E, used_E in zip(self._resources, history.allocatable_ER.T, history.allocated_ER.T):
            columns[name] = _in_units(name, history.peak(size_E).tolist())
            columns[f"{name}_mean"] = _fractions(history.integral(used_E), history.integral(size_E))
            columns[f"{name}_peak"] = _fractions(history.peak(used_E), history.peak(size_E))
        return Table(columns)

    def series(self) -> Table:
        history = self._history
        created = [record.created_ns for record in self._records]
        dequeued = [each.ended_ns if each.bound_ns is None else each.bound_ns for each in self._records]
        dequeued = [time_ns for time_ns in dequeued if time_ns is not None]
        times = np.union1d(np.array([self._start_ns, self._end_ns, *created, *dequeued], np.int64), history.time_E)
        counts = {"bound_pods": history.allocated_ER[:, -1], "nodes": history.present_E}
        counts |= {"nodes_ready": history.ready_E, "nodes_in_use": history.in_use_E}
        columns = {"time": self._seconds(times.tolist()), "pending_pods": (_until(created, times) - _until(dequeued, times)).tolist()}
        columns |= {name: history.total(values_E, times).tolist() for name, values_E in counts.items()}
        parts = {"allocatable": history.allocatable_ER, "allocated": history.allocated_ER, "stranded": self._stranded()}
        for index, name in enumerate(self._resources):
            for part, values_ER in parts.items():
                columns[f"{name}_{part}"] = _in_units(name, history.total(values_ER[:, index], times).tolist())
        return Table(columns | self._costs(times))

    def _stranded(self) -> Any:
        history, resources = self._history, [*self._resources, PODS]
        pods = [pod for pod in self._pods if not pod.is_daemon and pod.reason != PREEMPTED]  # its replacement counts instead
        shapes = [tuple(min(pod.amounts.get(name, 0), AMOUNT_MAX) for name in resources) for pod in pods]
        return stranded(history.allocatable_ER, history.allocated_ER, history.shared_EG, shapes, resources)

    def _costs(self, times: Any) -> dict[str, list[float]]:
        history, columns = self._history, {}
        if history.price_E.any():
            for name, price_E in (("cost", history.price_E), ("cost_in_use", history.price_E * history.in_use_E)):
                rates = history.total(price_E, times) / PRICE_SCALE
                columns[f"{name}_per_hour"] = rates.tolist()
                columns[name] = [0.0, *(rates[:-1] * np.diff(times) / 3600e9).cumsum().tolist()]
        return columns

    def faults(self, log: Iterable[Entry]) -> Table:
        begun: list[Entry] = []
        ends: list[int | None] = []
        active: dict[tuple[str, str], list[int]] = {}
        for entry in log:
            rows = active.setdefault((entry.name, entry.kind), [])
            if entry.what == "begins":
                rows.append(len(begun))
                begun.append(entry)
                ends.append(None)
            elif rows:
                ends[rows.pop(0)] = entry.time_ns
        names: dict[str, list[Any]] = {"name": [entry.name for entry in begun], "kind": [entry.kind for entry in begun]}
        return Table({**names, "start": self._seconds(entry.time_ns for entry in begun), "end": self._seconds(ends)})


def _in_units(resource: str, amounts: list[int]) -> list[Any]:
    return [amount / 1000 for amount in amounts] if resource in (CPU, "gpu") else amounts


def _fractions(parts: Any, wholes: Any) -> list[float | None]:
    return [part / whole if whole else None for part, whole in zip(parts.tolist(), wholes.tolist())]


def _until(events_ns: Sequence[int | None], times: Any) -> Any:
    """The number of events up to and including each of the times."""
    return np.searchsorted(np.sort(np.array(events_ns, np.int64)), times, side="right")
