"""The part of a run's report about Services and workloads."""

from collections.abc import Mapping
from typing import Any

import numpy as np

from kubesim.report import Chart, Section
from kubesim.report.charts import Line, Span, thin, time_chart
from kubesim.report.units import counted, duration, number
from kubesim.results.metrics import SERVICE_METRICS, describe
from kubesim.results.table import Table

CHARTED_MAX, ROWS_MAX = 4, 200
Row = Mapping[str, Any]


def name_of(row: Row) -> str:
    """Such as ``Service default/web``."""
    return f"{row['kind']} {row['namespace']}/{row['name']}"


def by_interest(services: Table) -> list[Row]:
    """The rows with a demand first, then those with the most downtime, then those that vary most."""

    def rank(row: Row) -> tuple[float, ...]:
        return row["unserved_demand"] is None, -(row["unserved_demand"] or 0), -row["downtime_seconds"], row["ready_min"] - row["ready_max"]

    return sorted(services, key=rank)


def _shown(metric: str, values: Row) -> str:
    return describe(metric).format(values[metric])


def answer(services: Table, metrics: Row) -> str:
    """Say how the demand was served, and how available the Services were."""
    rows = by_interest(services)
    loaded = [row for row in rows if row["unserved_demand"] is not None]
    measured = [row for row in rows if row["availability"] is not None]
    judged = [row for row in measured if row["kind"] == "Service"] or measured
    sentences = [_demand_sentence(loaded)] if loaded else []
    if judged and (not loaded or metrics["downtime_seconds"]):
        sentences.append(_availability_sentence(judged, metrics))
    return " ".join(sentences)


def _demand_sentence(loaded: list[Row]) -> str:
    row = loaded[0]
    ready = f"{row['ready_min']:,} to {row['ready_max']:,}" if row["ready_min"] < row["ready_max"] else f"{row['ready_max']:,}"
    share = _shown("unserved_demand", row) if row["unserved_demand"] >= 1e-5 else "under 0.001 %"
    outcome = f"left {share} of its demand unserved" if row["unserved_demand"] else "served all its demand"
    others = f", the most of {counted(len(loaded), 'workload')}" if len(loaded) > 1 and row["unserved_demand"] else ""
    return f"{name_of(row)} {outcome}{others}, with {ready} ready replicas and {_shown('replica_hours', row)} replica-hours."


def _availability_sentence(judged: list[Row], metrics: Row) -> str:
    worst = min(judged, key=lambda row: row["availability"])
    if not metrics["downtime_seconds"]:
        several = counted(len(judged), "Service" if worst["kind"] == "Service" else "workload")
        return f"{name_of(worst)} was always available." if len(judged) == 1 else f"All {several} were always available."
    down = f"down for {duration(worst['downtime_seconds'])} in {counted(worst['outages'], 'outage')}"
    state = f"was available {_shown('availability', worst)} of the time, and {down}" if worst["ready_max"] else "never had a ready Pod"
    others = sum(row["downtime_seconds"] > 0 for row in judged) - 1
    return f"{name_of(worst)} {state}{f'; {others:,} more had downtime' if others else ''}."


def table_section(services: Table, charts: list[Chart] | None = None) -> Section:
    """A row for each Service and workload."""
    metrics = [name for name in SERVICE_METRICS if any(value is not None for value in services[name])]
    rows = [(name_of(row), *(_shown(name, row) for name in metrics), number(row["ready_mean"])) for row in by_interest(services)[:ROWS_MAX]]
    text = f"The first {ROWS_MAX} of {len(services):,}." if len(services) > ROWS_MAX else ""
    columns = ("", *(describe(name).label for name in metrics), "mean ready")
    return Section("Services and workloads", columns, rows, text, charts=charts or [])


def lines(table: Table, row: Row, *columns: str, **more: str) -> dict[str, Line]:
    """Columns of the rows of one Service or workload over time, thinned for a chart. One with missing values is left out."""
    wanted = {name: row[name] for name in ("namespace", "kind", "name")} | more
    own = table.take(np.logical_and.reduce([table.coded(name).where(value.__eq__) for name, value in wanted.items()]))
    return {name: thin(own["time"], own[name]) for name in columns if len(own) and None not in own[name]}


def charts(services: Table, replicas: Table, demand: Table, spans: list[Span]) -> list[Chart]:
    """The replicas and the demand of the most interesting ones over time."""
    found = []
    for row in by_interest(services)[:CHARTED_MAX]:
        for metric in dict.fromkeys(demand["metric"]) if row["unserved_demand"] is not None else ():
            if curves := lines(demand, row, "demand", "capacity", metric=metric):
                found.append(time_chart(f"{name_of(row)}: demand for {metric}", curves, "", spans))
        what = "endpoints" if row["kind"] == "Service" else "replicas"
        found.append(time_chart(f"{name_of(row)}: {what}", lines(replicas, row, "desired", "ready"), "", spans))
    return found
