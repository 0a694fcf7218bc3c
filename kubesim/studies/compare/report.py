"""The parts of a comparison's report."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from kubesim.report import Cell, Section
from kubesim.report.charts import thin, time_chart
from kubesim.report.heat_map import heat_map
from kubesim.report.units import counted, duration
from kubesim.results import Results, Table, sections, service_sections
from kubesim.results.metrics import JOB_METRICS, METRICS, SERVICE_METRICS, describe

Row = Mapping[str, Any]
MAPS_MAX, CAUSES_MAX = 4, 8
NOT_SHOWN = ("pods", "attempts", "duration_seconds", "wait_p90_seconds", "nodes_removed", "autoscaler_evictions")
JOBS_SHOWN = ("job_completion_mean_seconds", "job_completion_p99_seconds", "job_slowdown_mean", "job_slowdown_p99")
LIKE_PODS = {"jobs_unscheduled": "pods_unscheduled", **{f"job_wait_{each}_seconds": f"wait_{each}_seconds" for each in ("mean", "p99")}}
ZERO_NOT_SHOWN = (
    *("pods_failed", "evictions", "launches_failed", "jobs_timed_out", "suspensions"),
    *("work_lost_cpu_seconds", "work_lost_gpu_seconds"),
)
OWNERS_SHOWN = ("job_wait_mean_seconds", "job_slowdown_mean")
FIRST_IN_ANSWER = (
    *("unserved_demand", "availability", "replica_hours"),
    *("pods_unscheduled", "pods_failed", "job_wait_mean_seconds", "wait_mean_seconds"),
    *("makespan_seconds", "cost", "cost_per_hour", "preemptions"),
)
COLOURS = {"better": "good", "worse": "bad"}


def details_of(results: Results) -> dict[str, Any]:
    """Return what the report shows of one run. It is stored in the journal, so it is part of the output format."""
    series = results.series
    return {
        "resources": sections.by_scarcity(series),
        **{part: sections.percent_lines(series, part) for part in ("allocated", "stranded")},
        **{column: thin(series.array("time"), series.array(column)) for column in ("pending_pods", "nodes_in_use")},
        "faults": sections.fault_spans(results.faults),
        "waits": sections.wait_counts(results.pods),
        "nodes": sections.node_tiles(results.nodes, series),
        "causes": sections.causes(results.pods, series.array("time")[-1]).rows[:CAUSES_MAX],
        **_service_details(results),
    }


def _service_details(results: Results) -> dict[str, Any]:
    """The ready Pods over time of the first Services and workloads, if the run was about them. Those with a demand come first."""
    rows = sorted(results.services, key=lambda row: row["unserved_demand"] is None)[:MAPS_MAX] if results.lead() else []
    ready = {service_sections.name_of(row): service_sections.lines(results.replicas, row, "ready")["ready"] for row in rows}
    return {"ready": ready} if ready else {}


def _shown(table: Table) -> dict[str, list[Row]]:
    """The rows of each metric that is worth showing. Total cost only means something for work that finishes."""
    rows: dict[str, list[Row]] = {}
    for row in table:
        rows.setdefault(row["metric"], []).append(row)
    costs = ("cost_per_hour", "cost_in_use_per_hour") if "makespan_seconds" in rows else ("cost", "cost_in_use")
    means = defaultdict(list, {metric: [row["mean"] for row in each] for metric, each in rows.items()})
    absent = [metric for metric in ZERO_NOT_SHOWN if not any(means[metric])]
    absent += [metric for metric, of_pods in LIKE_PODS.items() if means[metric] == means[of_pods]]
    absent += [] if means["unserved_demand"] or any(means["outages"]) else SERVICE_METRICS
    absent += [] if means["nodes_launched"] else ["node_hours"]
    absent += [metric for metric in JOB_METRICS if metric not in (*JOBS_SHOWN, *LIKE_PODS, *ZERO_NOT_SHOWN)]
    return {metric: each for metric, each in rows.items() if metric not in (*NOT_SHOWN, *costs, *absent)}


def answer(table: Table, variants: Sequence[str]) -> str:
    """Return a line for each variant but the baseline."""
    shown = _shown(table).values()
    return "\n".join(_finding(name, variants[0], [(rows[index], rows[0]) for rows in shown]) for index, name in enumerate(variants[1:], 1))


def _finding(name: str, baseline: str, pairs: list[tuple[Row, Row]]) -> str:
    decided = sorted((pair for pair in pairs if _is_decided(pair[0])), key=_importance)
    parts = []
    for verdict in dict.fromkeys(row["verdict"] for row, _ in decided):
        (row, base), *rest = (pair for pair in decided if pair[0]["verdict"] == verdict)
        metric, others = describe(row["metric"]), f" and {counted(len(rest), 'other metric')}" if rest else ""
        parts.append(f"{verdict} in {metric.label} ({metric.format(row['mean'])} against {metric.format(base['mean'])}){others}")
    if parts:
        return f"Against {baseline}, {name} is {', but '.join(parts)}."
    verdicts = {row["verdict"] for row, _ in pairs if row["pairs"]}
    if verdicts == {"same"}:
        return f"{name} gives the same results as {baseline}."
    if "within noise" in verdicts:
        return f"Every difference between {name} and {baseline} is within the noise."
    return f"There are too few runs to tell {name} from {baseline}."


def _is_decided(row: Row) -> bool:
    return row["verdict"] in COLOURS or (row["verdict"] in ("higher", "lower") and row["metric"] not in METRICS)


def _importance(pair: tuple[Row, Row]) -> tuple[int, float]:
    row, base = pair
    rank = FIRST_IN_ANSWER.index(row["metric"]) if row["metric"] in FIRST_IN_ANSWER else len(FIRST_IN_ANSWER)
    is_share = describe(row["metric"]).format(0).endswith("%")
    return rank, -abs(row["difference"]) / (1 if is_share else max(abs(row["mean"]), abs(base["mean"])) or 1)


def metrics_section(table: Table, variants: Sequence[str], seed_count: int) -> Section:
    """Return the one table: a row per metric and a column per variant."""
    rows = [(describe(metric).label, *map(_cell, each)) for metric, each in _shown(table).items()]
    text = f"Means of {counted(seed_count, 'seed')}, with the difference from {variants[0]} and its paired 95 % confidence interval."
    return Section("Metrics", ("metric", *variants), rows, text)


def owner_sections(owners: Table, variants: Sequence[str]) -> list[Section]:
    """Return the table of each owner's waits and slowdown, if the jobs have owners."""
    cells: dict[tuple[str, str], list[Cell]] = {}
    for row in owners:
        if row["metric"] in OWNERS_SHOWN:
            cells.setdefault((row["owner"] or "none", describe(row["metric"]).label), []).append(_cell(row))
    return [Section("Jobs by owner", ("owner", "metric", *variants), [(*key, *each) for key, each in cells.items()])] if cells else []


def _cell(row: Row) -> Cell:
    show = describe(row["metric"]).format
    if show is duration:
        show = partial(duration, like=row["mean"] or row["difference"])
    if row["difference"] is None or row["verdict"] == "same":
        return Cell(show(row["mean"]), "same" if row["verdict"] == "same" else "")
    margin = "" if row["high"] is None else f" ± {show(row['high'] - row['difference'])}"
    note = f"{'-' if row['difference'] < 0 else '+'}{show(abs(row['difference']))}{margin}, {row['verdict']}".replace("%", "pp")
    return Cell(show(row["mean"]), note, COLOURS.get(row["verdict"], ""))


def detail_sections(details: Mapping[str, Row], seed: int) -> list[Section]:
    """Return the charts and causes of each variant's run with the first seed."""
    if not details:
        return []
    maps = [heat_map(name, **each["nodes"]) for name, each in list(details.items())[:MAPS_MAX] if each["nodes"]["names"]]
    causes = [(name, *row) for name, each in details.items() for row in each["causes"]]
    return [
        *_ready_over_time(details, seed),
        _over_time(details, seed),
        sections.wait_section("Pods by time until scheduled", {name: each["waits"] for name, each in details.items()}),
        Section("Nodes by zone and pool", text="The allocated share of each node.", charts=maps),
        Section("Why Pods wait", ("variant", *sections.CAUSE_COLUMNS), causes, "" if causes else "No Pod had to wait."),
    ]


def _ready_over_time(details: Mapping[str, Row], seed: int) -> list[Section]:
    first, charts = next(iter(details.values())), []
    for name in first.get("ready", ()):
        lines = {variant: each["ready"][name] for variant, each in details.items() if name in each.get("ready", ())}
        charts.append(time_chart(f"{name}: ready Pods", lines, "", first["faults"]))
    return [Section("Services and workloads", text=f"The runs with seed {seed}.", charts=charts)] if charts else []


def _over_time(details: Mapping[str, Row], seed: int) -> Section:
    first = next(iter(details.values()))
    resource, charts = first["resources"][0], []
    for part, title, column in (("allocated", "Pods in the queue", "pending_pods"), ("stranded", "Nodes in use", "nodes_in_use")):
        lines = {name: each[part].get(resource, [[0], [0]]) for name, each in details.items()}
        charts.append(time_chart(f"{part.capitalize()} {resource}", lines, " %", first["faults"]))
        charts.append(time_chart(title, {name: each[column] for name, each in details.items()}, "", first["faults"]))
    return Section("Allocation and queue over time", text=f"From here on, the report shows the runs with seed {seed}.", charts=charts)
