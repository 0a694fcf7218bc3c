"""The parts of a run's report, made from its tables."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import numpy as np

from kubesim.report import Chart, Section
from kubesim.report.charts import Line, Span, bar_chart, thin, time_chart
from kubesim.report.heat_map import heat_map
from kubesim.report.units import counted, duration
from kubesim.results.metrics import describe, resources_of, share
from kubesim.results.table import Table

WAIT_EDGES = (0.1, 1, 3, 10, 30, 120, 600, 3600, 6 * 3600, 86400)
WAIT_BINS = ("< 0.1 s", "0.1–1 s", "1–3 s", "3–10 s", "10–30 s", "30–120 s", "2–10 min", "10–60 min", "1–6 h", "6–24 h", "≥ 1 d", "never")
CAUSE_COLUMNS = ("cause", "Pods", "still waiting", "mean wait", "for example")
MAPPED_RESOURCES_MAX = 4


def unready_count(pods: Table) -> int:
    """Return how many Pods have a node but are not ready."""
    return sum(bool(node and reason) and ended is None for node, reason, ended in zip(pods["node"], pods["reason"], pods["ended"]))


def answer(pods: Table, nodes: Table, metrics: Mapping[str, Any]) -> str:
    """Say whether everything was placed, what went wrong, and how long it took."""
    bound = sum(node is not None for node in pods["node"])
    placed = f"{'All' if bound == len(pods) > 1 else f'{bound:,} of'} {counted(len(pods), 'Pod')} scheduled"
    sentences = [f"{placed}, on {sum(map(bool, nodes['pods'])):,} of {counted(len(nodes), 'node')}"]
    troubles = {"still without a node": metrics["pods_unscheduled"], "not ready": unready_count(pods)}
    troubles |= {"failed": metrics["pods_failed"], "preempted": metrics["preemptions"], "evicted": metrics["evictions"]}
    if any(troubles.values()):
        sentences[0] += "; " + ", ".join(f"{count:,} {what}" for what, count in troubles.items() if count)
    if queued := sum(wait is not None and (wait >= 1 or bool(reason)) for wait, reason in zip(pods["wait"], pods["wait_reason"])):
        sentences.append(f"{queued:,} queued before being scheduled, for up to {duration(metrics['wait_max_seconds'])}")
    if metrics["makespan_seconds"] is not None:
        sentences.append(f"The last Pod finished after {duration(metrics['makespan_seconds'])}")
    return ". ".join(sentences) + "."


def figures(metrics: Mapping[str, Any], names: Iterable[str]) -> list[tuple[str, str]]:
    """Return (label, formatted value) for those of the named metrics that are defined."""
    return [(describe(name).label, describe(name).format(metrics[name])) for name in names if metrics[name] is not None]


def headline(metrics: Mapping[str, Any], series: Table) -> list[tuple[str, str]]:
    """Return the six figures that head a report."""
    scarcest = by_scarcity(series)[0]
    span, cost = ("duration_seconds", "cost_per_hour") if metrics["makespan_seconds"] is None else ("makespan_seconds", "cost")
    usage = (f"{scarcest}_utilisation", f"{scarcest}_fragmentation")
    return figures(metrics, ("wait_mean_seconds", "wait_p99_seconds", span, *usage, cost, "nodes_in_use"))[:6]


def by_scarcity(series: Table) -> list[str]:
    """Return the resources, the one with the highest peak first."""
    return sorted(resources_of(series), key=lambda name: -share(series, name, "allocated").max())


def percent_lines(series: Table, part: str) -> dict[str, Line]:
    """Return the "allocated" or "stranded" percentage of each resource over time, thinned for a chart."""
    return {name: thin(series["time"], 100 * share(series, name, part)) for name in resources_of(series)}


def fault_spans(faults: Table) -> list[Span]:
    """Return the faults as marks for a chart; one without an end is a line."""
    return [(fault["kind"], fault["start"], fault["start"] if fault["end"] is None else fault["end"]) for fault in faults]


def over_time(series: Table, faults: Table) -> Section:
    """Chart allocation, the queue, stranded capacity and the nodes, with faults marked."""
    spans = fault_spans(faults)

    def counts(title: str, columns: Mapping[str, str]) -> Chart:
        return time_chart(title, {name: thin(series["time"], series[column]) for name, column in columns.items()}, "", spans)

    charts = [
        time_chart("Allocated capacity", percent_lines(series, "allocated"), " %", spans),
        counts("Pods", {"on a node": "bound_pods", "in the queue": "pending_pods"}),
        time_chart("Stranded capacity: free, but where Pods do not fit", percent_lines(series, "stranded"), " %", spans),
        counts("Nodes", {"in use": "nodes_in_use", "ready": "nodes_ready"}),
    ]
    return Section("Allocation and queue over time", text="Faults are marked in red." if spans else "", charts=charts)


def wait_counts(pods: Table, until: str = "bound") -> list[int]:
    """Count the Pods in each of ``WAIT_BINS``, by the time from their creation to the time in column ``until``."""
    times = [(created, time) for created, time, initial in zip(pods["created"], pods[until], pods["initial"]) if not initial]
    bins = np.searchsorted(WAIT_EDGES, [time - created for created, time in times if time is not None], side="right")
    return [*np.bincount(bins, minlength=len(WAIT_EDGES) + 1).tolist(), len(times) - len(bins)]


def wait_section(title: str, groups: Mapping[str, Sequence[float]]) -> Section:
    """Draw histograms of ``wait_counts`` side by side."""
    return Section("Distribution of waits", charts=[bar_chart(title, WAIT_BINS, groups)])


def waits(pods: Table) -> list[Section]:
    """Chart the waits, if any Pod was created or pending during the run."""
    groups = {"until scheduled": wait_counts(pods), "until ready": wait_counts(pods, "ready")}
    if groups["until ready"] == groups["until scheduled"]:
        del groups["until ready"]
    return [] if all(pods["initial"]) else [wait_section("Pods by time since creation", groups)]


def node_tiles(nodes: Table, series: Table) -> dict[str, Any]:
    """Return the arguments of ``heat_map``."""
    resources = sorted(by_scarcity(series)[:MAPPED_RESOURCES_MAX], key=lambda name: not all(nodes[name]))  # first one that all nodes have
    kinds = ("mean", "peak") if series["time"][-1] else ("peak",)
    views = {f"{kind} {name}": nodes[f"{name}_{kind}"] for name in resources for kind in kinds}
    zones, pools = ([name or f"no {column}" for name in nodes[column]] for column in ("zone", "pool"))
    return {"names": nodes["name"], "zones": zones, "pools": pools, "views": views}


def node_map(nodes: Table, series: Table) -> list[Section]:
    """Return the heat map's section, if there are nodes."""
    if not len(nodes):
        return []
    return [Section("Nodes by zone and pool", charts=[heat_map("Allocated share of each node", **node_tiles(nodes, series))])]


def causes(pods: Table, end: float) -> Section:
    """Group the Pods that waited for a node, or are not ready now, by cause."""
    groups: dict[str, list[tuple[float, bool, str]]] = defaultdict(list)  # seconds, whether it still waits, workload
    for pod in pods:
        workload, is_live = f"{pod['namespace']}/{pod['owner'] or pod['name']}", pod["ended"] is None
        queued = next(time for time in (pod["bound"], pod["ended"], end) if time is not None) - pod["created"]
        if pod["wait_reason"] or queued >= 1 or (is_live and not pod["node"]):
            groups[pod["wait_reason"] or "No decision from a scheduler"].append((queued, is_live and not pod["node"], workload))
        if is_live and pod["node"] and pod["reason"]:
            groups[f"On a node: {pod['reason']}"].append((end - pod["bound"] if pod["ready"] is None else 0, True, workload))
    rows = []
    for cause, group in sorted(groups.items(), key=lambda item: -len(item[1])):
        seconds, waiting, workloads = zip(*group)
        rows.append((cause, len(group), sum(waiting), duration(sum(seconds) / len(group)), Counter(workloads).most_common(1)[0][0]))
    return Section("Why Pods wait", CAUSE_COLUMNS, rows, text="" if rows else "No Pod had to wait.")
