"""Build the summary sentences, charts and tables of a simulation's report. ``Results`` calls these functions with its tables and metrics.

``pods``, ``nodes`` and ``jobs`` have a row per object, and ``series`` has a row per instant at which the cluster changed. Times are in
seconds, and NaN if the event has not happened. A Pod is "initial" if it already had a node when the run began. Stranded capacity is free
capacity that the workload's Pods cannot use.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import numpy as np

from kubesim._base.spelling import spell_option
from kubesim.report import Chart, Section
from kubesim.report.charts import Line, Span, bar_chart, downsample, time_chart
from kubesim.report.heat_map import heat_map
from kubesim.report.units import duration, format_count, number
from kubesim.results.columns import DictEncoded
from kubesim.results.metrics import SCALING_METRICS, STATISTICS, describe, resources_of, share
from kubesim.results.table import Table, unbuilt_names
from kubesim.workload.traces.description import Reading

WAIT_EDGES = (0.1, 1, 3, 10, 30, 120, 600, 3600, 6 * 3600, 86400)
WAIT_BINS = ("< 0.1 s", "0.1–1 s", "1–3 s", "3–10 s", "10–30 s", "30–120 s", "2–10 min", "10–60 min", "1–6 h", "6–24 h", "≥ 1 d", "never")
CAUSE_COLUMNS = ("cause", "Pods", "still waiting", "mean wait", "for example")
MAPPED_RESOURCES_MAX = 4
EXAMPLES_MAX = 50_000  # at most this many Pods are searched for the most frequent workload
JOB_FIGURES = {"wait": "job_wait_{}_seconds", "completion time": "job_completion_{}_seconds", "bounded slowdown": "job_slowdown_{}"}
INCOMPLETE_STATES = {
    "Rejected": "rejected",
    "Cancelled": "cancelled",
    "TimedOut": "timed out",
    "Pending": "still waiting",
    "Running": "still running",
}
OWNER_METRICS = {
    "jobs": "jobs",
    "jobs_unscheduled": "unscheduled",
    "job_wait_mean_seconds": "mean wait",
    "job_wait_p99_seconds": "p99 wait",
    "job_completion_mean_seconds": "mean completion",
    "job_slowdown_mean": "mean slowdown",
}


def _has_value(table: Table, column: str) -> Any:
    """Return the mask of the rows in which a text column is not empty."""
    return table.coded(column).where(test=bool)  # ``bool`` is false for the empty string


def _is_unready(pods: Table) -> Any:
    return _has_value(pods, "node") & _has_value(pods, "reason") & np.isnan(pods.array("ended"))


def unready_count(pods: Table) -> int:
    """Return how many Pods have a node but are not ready."""
    return int(_is_unready(pods).sum())


def answer(pods: Table, nodes: Table, metrics: Mapping[str, Any], jobs: Table | None = None) -> str:
    """Return the report's opening sentences: how many Pods were scheduled, what went wrong, and how long it took."""
    sentences = [f"{_scheduled_phrase(pods, metrics)}, on {np.count_nonzero(nodes.array('pods')):,} of {format_count(len(nodes), 'node')}"]
    removed = len(nodes) - nodes["removed"].count(None)
    if removed:
        sentences[0] += f" ({removed:,} removed, {len(nodes) - removed:,} left)"
    problems = {"still without a node": metrics["pods_unscheduled"], "not ready": unready_count(pods)}
    problems |= {"failed": metrics["pods_failed"], "preempted": metrics["preemptions"], "evicted": metrics["evictions"]}
    if any(problems.values()):
        sentences[0] += "; " + ", ".join(f"{count:,} {problem}" for problem, count in problems.items() if count)
    wait = pods.array("wait")
    had_to_wait = (wait >= 1) | _has_value(pods, "wait_reason")
    queued = int((~np.isnan(wait) & had_to_wait).sum())
    if queued:
        noun = " attempts" if metrics.get("attempts", 0) > metrics["pods"] else ""
        sentences.append(f"{queued:,}{noun} queued before being scheduled, for up to {duration(metrics['wait_max_seconds'])}")
    if jobs and metrics["job_wait_mean_seconds"] is not None and (len(jobs) < metrics["pods"] or _jobs_waited_before_pods(metrics)):
        sentences.append(f"{_started_jobs(jobs)} waited {duration(metrics['job_wait_mean_seconds'])} on average")
    if jobs and (incomplete := _incomplete_jobs(jobs)):
        sentences.append(f"Of {format_count(len(jobs), 'job')}, {incomplete}")
    if metrics["makespan_seconds"] is not None:
        sentences.append(f"The last Pod finished after {duration(metrics['makespan_seconds'])}")
    return ". ".join(sentences) + "."


def _started_jobs(jobs: Table) -> str:
    """Name the jobs that the mean wait covers. A job that never started has no wait."""
    count = int(np.count_nonzero(~np.isnan(jobs.array("wait"))))
    phrase = format_count(count, "job")
    return phrase if count == len(jobs) else f"The {phrase} that started"


def _incomplete_jobs(jobs: Table) -> str:
    """Count the jobs that did not run to their end. The Pods do not show them all, since a job in a batch queue has none."""
    state = jobs.coded("state")
    counts = {phrase: np.count_nonzero(state.where(name.__eq__)) for name, phrase in INCOMPLETE_STATES.items()}
    return ", ".join(f"{count:,} {phrase}" for phrase, count in counts.items() if count)


def verdict(pods: Table, metrics: Mapping[str, Any]) -> str:
    """Return "bad" if a Pod is pending, unready or failed, or if most jobs were rejected or never started. Otherwise return "good"."""
    has_bad_pods = unready_count(pods) or metrics["pods_unscheduled"] or metrics["pods_failed"]
    unserved_count = metrics.get("jobs_rejected", 0) + metrics.get("jobs_unscheduled", 0)
    return "bad" if has_bad_pods or 2 * unserved_count > metrics.get("jobs", 0) else "good"


def autoscaling_summary(metrics: Mapping[str, Any]) -> str:
    """Summarize what a node autoscaler did. Return "" if none ran."""
    if "nodes_launched" not in metrics:
        return ""
    return f"The autoscaler launched {format_count(metrics['nodes_launched'], 'node')} and removed {metrics['nodes_removed']:,}."


def _jobs_waited_before_pods(metrics: Mapping[str, Any]) -> bool:
    """Whether jobs queued before their Pods were created: the longest wait of a job exceeds that of a Pod by over a second."""
    return bool(metrics["job_wait_max_seconds"] > metrics["wait_max_seconds"] + 1)


def _scheduled_phrase(pods: Table, metrics: Mapping[str, Any]) -> str:
    """Return a phrase such as "8 of 10 Pods scheduled". A Pod that was recreated has one row per attempt, but counts once."""
    has_node, count = _has_value(pods, "node"), metrics["pods"]
    bound, attempts = int(has_node.sum()), ""
    if _has_retries(pods):
        bound = _distinct_count(pods, has_node)
        attempts = f" in {len(pods):,} attempts"
        if bound + metrics["pods_unscheduled"] > count:  # some Pods lost their node and are pending again
            attempts = f" at least once{attempts}"
    how_many = "All" if bound == count and count > 1 else f"{bound:,} of"
    return f"{how_many} {format_count(count, 'Pod')} scheduled{attempts}"


def _has_retries(pods: Table) -> bool:
    """Return whether some Pod has several attempts."""
    if names := unbuilt_names(pods):
        return bool(np.bincount(names.pod_A).max(initial=0) > 1)
    return "attempt" in pods.names and bool((pods.array("attempt") > 1).any())


def _distinct_count(pods: Table, is_member: Any) -> int:
    """Return how many Pods the selected attempts belong to."""
    if names := unbuilt_names(pods):
        return int(np.count_nonzero(np.bincount(names.pod_A[is_member])))
    return len(set(zip(pods.array("namespace")[is_member], pods.array("name")[is_member])))


def figures(metrics: Mapping[str, Any], names: Iterable[str]) -> list[tuple[str, str]]:
    """Return (label, formatted value) for those of the named metrics that are defined."""
    return [(describe(name).label, describe(name).format(metrics[name])) for name in names if metrics.get(name) is not None]


def headline(metrics: Mapping[str, Any], series: Table, shows_availability: bool = False) -> list[tuple[str, str]]:
    """Return up to six (label, value) pairs for the top of a report: waits and usage, or else the services' availability."""
    scarcest = by_scarcity(series)[0]
    elapsed, cost = ("duration_seconds", "cost_per_hour") if metrics["makespan_seconds"] is None else ("makespan_seconds", "cost")
    usage = (f"{scarcest}_utilisation", f"{scarcest}_fragmentation")
    if shows_availability:
        return figures(metrics, ("unserved_demand", "availability", "downtime_seconds", "replica_hours", elapsed, cost, "nodes_in_use"))[:6]
    # The waits leave out the Pods that never got a node. If those are over 1 %, the true 99th percentile is among them.
    are_waits_known = metrics["pods_unscheduled"] * 100 <= metrics["pods"]
    waiting = ("wait_mean_seconds", "wait_p99_seconds") if are_waits_known else ("pods_unscheduled",)
    return figures(metrics, (*waiting, elapsed, *usage, cost, "nodes_in_use"))[:6]


def by_scarcity(series: Table) -> list[str]:
    """Return the names of the resources in descending order of their peak utilisation."""
    return sorted(resources_of(series), key=lambda name: -share(series, name, "allocated").max())


def percent_lines(series: Table, part: str) -> dict[str, Line]:
    """Return the "allocated" or "stranded" percentage of each resource over time, downsampled for a chart."""
    return {name: downsample(series.array("time"), 100 * share(series, name, part)) for name in resources_of(series)}


def fault_spans(faults: Table) -> list[Span]:
    """Return (kind, start, end) of each fault, to mark it on a chart. A fault that never ended is marked only at its start."""
    return [(fault["kind"], fault["start"], fault["start"] if fault["end"] is None else fault["end"]) for fault in faults]


def over_time(series: Table, faults: Table) -> Section:
    """Chart allocation, the queue, stranded capacity and the nodes, with faults marked."""
    spans = fault_spans(faults)

    def counts(title: str, columns: Mapping[str, str]) -> Chart:
        lines = {name: downsample(series.array("time"), series.array(column)) for name, column in columns.items()}
        return time_chart(title, lines, spans=spans, y_title=f"{title} (count)")

    charts = [
        time_chart("Allocated capacity", percent_lines(series, "allocated"), " %", spans),
        counts("Pods", {"on a node": "bound_pods", "in the queue": "pending_pods"}),
        time_chart("Stranded capacity: free, but where Pods do not fit", percent_lines(series, "stranded"), " %", spans),
        counts("Nodes", {"in use": "nodes_in_use", "ready": "nodes_ready"}),
    ]
    return Section("Allocation and queue over time", text="Faults are marked in red." if spans else "", charts=charts)


def autoscaling(metrics: Mapping[str, Any]) -> list[Section]:
    """Return the figures of a node autoscaler, if one ran."""
    rows = figures(metrics, ("cost", "node_hours", *SCALING_METRICS))
    return [Section("Node autoscaling", ("metric", "value"), rows)] if "nodes_launched" in metrics else []


def wait_counts(pods: Table, until: str = "bound") -> list[int]:
    """Count the Pods in each of ``WAIT_BINS``, by the time from their creation to the time in column ``until``."""
    times = (pods.array(until) - pods.array("created"))[pods.array("initial") == 0]
    bins = np.searchsorted(WAIT_EDGES, times[~np.isnan(times)], side="right")
    return [*np.bincount(bins, minlength=len(WAIT_EDGES) + 1).tolist(), len(times) - len(bins)]


def wait_section(title: str, groups: Mapping[str, Sequence[float]]) -> Section:
    """Return a section with the histograms in ``groups`` side by side. Each comes from ``wait_counts``."""
    return Section("Distribution of waits", charts=[bar_chart(title, WAIT_BINS, groups, "wait", "Pods (count)")])


def waits(pods: Table) -> list[Section]:
    """Chart the waits, if any Pod was created or pending during the run."""
    groups = {"until scheduled": wait_counts(pods), "until ready": wait_counts(pods, "ready")}
    if groups["until ready"] == groups["until scheduled"]:
        del groups["until ready"]
    return [] if pods.array("initial").all() else [wait_section("Pods by time since creation", groups)]


def jobs(metrics: Mapping[str, Any], owners: Table) -> list[Section]:
    """Tabulate the wait and completion times of a trace's jobs, overall and per owner (user or team)."""
    if not metrics.get("jobs"):
        return []
    rows = [(label, *_formatted_values(metrics, map(name.format, STATISTICS))) for label, name in JOB_FIGURES.items()]
    work_lost_metrics = [name for name in metrics if name.startswith("work_lost") and metrics[name]]
    problems = [
        name for name in ("jobs_unscheduled", "jobs_timed_out", "jobs_rejected", "jobs_cancelled", "suspensions") if metrics.get(name)
    ]
    notes = figures(metrics, (*problems, *work_lost_metrics))
    text = " ".join(f"{label[0].upper()}{label[1:]}: {value}." for label, value in notes)
    sections = [Section("Jobs", (format_count(metrics["jobs"], "job"), *STATISTICS.values()), rows, text)]
    if len(owners):
        names = OWNER_METRICS | {name: describe(name).label for name in work_lost_metrics[-1:]}  # one column of lost work at most
        rows = [(owner["owner"] or "none", *_formatted_values(owner, names)) for owner in owners]
        sections.append(Section("Jobs by owner", ("owner", *names.values()), rows))
    return sections


def reading(found: Reading | None) -> list[Section]:
    """Tabulate the column and the unit of each field of a trace."""
    if found is None:
        return []
    rows = [(each.field, each.column, each.unit_text) for each in found.fields]
    text = f"The format is {found.format}."
    if any(each.is_assumed for each in found.fields):
        text += f" If an assumed unit is wrong, give another: {spell_option('--column FIELD=HEADER:UNIT')}."
    return [Section("How the trace was read", ("field", "read from", "unit"), rows, text)]


def accounting(table: Table) -> list[Section]:
    """Tabulate how many rows and resource-hours of a trace were read, left out and replayed."""
    rows = [
        (": ".join(filter(None, (row["part"], row["reason"]))), f"{row['rows']:,}", number(row["core_hours"]), number(row["gpu_hours"]))
        for row in table
    ]
    return [Section("Input", ("part of the trace", "rows", "core-hours", "GPU-hours"), rows)] if rows else []


def _formatted_values(metrics: Mapping[str, Any], names: Iterable[str]) -> list[str]:
    return [describe(name).format(metrics[name]) for name in names]


def node_tiles(nodes: Table, series: Table) -> dict[str, Any]:
    """Return the keyword arguments of ``heat_map`` for a map of the nodes' mean and peak utilisation."""
    resources = sorted(by_scarcity(series)[:MAPPED_RESOURCES_MAX], key=lambda name: not all(nodes[name]))  # common resources first
    end_seconds = series.array("time")[-1]  # a run in which no time passed has no mean
    kinds = ("mean", "peak") if end_seconds else ("peak",)
    views = {f"{kind} {name}": nodes[f"{name}_{kind}"] for name in resources for kind in kinds}
    zones, pools = ([name or f"no {column}" for name in nodes[column]] for column in ("zone", "pool"))
    return {"names": nodes["name"], "zones": zones, "pools": pools, "views": views}


def node_map(nodes: Table, series: Table) -> list[Section]:
    """Return the heat map's section, if there are nodes."""
    if not len(nodes):
        return []
    return [Section("Nodes by zone and pool", charts=[heat_map("Allocated share of each node", **node_tiles(nodes, series))])]


def causes(pods: Table, end: float) -> Section:
    """Return the table that groups by cause the Pods that waited for a node or are not ready. ``end`` is the run's end, in seconds."""
    bound, ended, wait_reason = pods.array("bound"), pods.array("ended"), pods.coded("wait_reason")
    queued_seconds = np.where(np.isnan(bound), np.nan_to_num(ended, nan=end), bound) - pods.array("created")
    is_queued = np.isnan(ended) & ~_has_value(pods, "node")
    waited = _has_value(pods, "wait_reason") | (queued_seconds >= 1) | is_queued
    unready_seconds = np.where(np.isnan(pods.array("ready")), end - bound, 0)
    rows = [
        (cause or "No decision from a scheduler", *_cause_statistics(pods, members, queued_seconds, is_queued))
        for cause, members in _rows_by_value(wait_reason, waited)
    ]
    is_unready = _is_unready(pods)
    for cause, members in _rows_by_value(pods.coded("reason"), is_unready):
        rows.append((f"On a node: {cause}", *_cause_statistics(pods, members, unready_seconds, is_unready)))
    longest = max((mean_wait for _, _, _, mean_wait, _ in rows), default=0)
    rows.sort(key=lambda row: -row[1])  # the cause with the most Pods first
    # All waits are formatted in the unit that suits the longest.
    shown = [(cause, count, waiting, duration(mean_wait, like=longest), example) for cause, count, waiting, mean_wait, example in rows]
    return Section("Why Pods wait", CAUSE_COLUMNS, shown, text="" if rows else "No Pod had to wait.")


def _rows_by_value(column: DictEncoded, is_member: Any) -> list[tuple[str, Any]]:
    """Group the rows that ``is_member`` selects by their value. Return (value, rows) pairs in order of first occurrence."""
    # ``column.codes`` has each row's index into ``column.values``. Those values may repeat, so encode them again to get one code for each.
    distinct, rows = DictEncoded.of(column.values), np.flatnonzero(is_member)
    codes = distinct.codes[column.codes[rows]]
    groups = [(distinct.values[code], rows[codes == code]) for code in np.unique(codes)]
    return sorted(groups, key=lambda group: group[1][0])


def _cause_statistics(pods: Table, members: Any, seconds: Any, is_waiting: Any) -> tuple[int, int, float, str]:
    """Return the (count, number still waiting, mean wait, most frequent workload) of the Pods in the rows ``members``."""
    example = _most_frequent_workload(pods, members[:EXAMPLES_MAX])
    return len(members), int(is_waiting[members].sum()), float(seconds[members].mean()), example


def _most_frequent_workload(pods: Table, rows: Any) -> str:
    """Return the owner, or the Pod without an owner, that has the most of these rows. The first wins a tie."""
    if names := unbuilt_names(pods):
        # The Pods of a direct replay have no owners, so count their indices and name only the winner.
        pod_of_rows = names.pod_A[rows]
        row = rows[np.bincount(pod_of_rows)[pod_of_rows].argmax()]
        namespace = pods.coded("namespace")
        return f"{namespace.values[namespace.codes[row]]}/{names.trace.pod_name(names.pod_A[row])}"
    members = Table({name: pods.stored(name) for name in ("namespace", "owner", "name")}).take(rows)
    workloads = Counter(f"{pod['namespace']}/{pod['owner'] or pod['name']}" for pod in members)
    return workloads.most_common(1)[0][0]
