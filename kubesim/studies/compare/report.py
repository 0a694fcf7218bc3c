"""Build the report of a ``Comparison``: the summary sentences, the tables of metrics and the charts.

A comparison runs one workload on several variants of a cluster, and compares each with a *baseline*, normally the first variant. If an
option is varied too, there is a baseline for each of its values. For example, "fifo" and "fair" at the loads 1 and 2 are four variants, and
"fair" at load 2 is compared with "fifo" at load 2. The ``Setting`` of that variant has the ``series`` "fair", the ``labels``
{"load": "2"}, and the ``text`` "load=2".

The ``table`` arguments have a row per metric and variant. These are its main keys:

- ``mean``, and ``difference`` from the baseline's mean. ``high`` is the upper bound of the difference, and ``ratio_low`` and ``ratio_high``
  bound the ratio of the two.
- ``verdict``, such as "better" or "same".
- ``pairs``: the number of seeds with a value in both variants. ``varies`` is False if no seed changes the values.
- ``detectable``: how large a difference these seeds would probably have shown.

Charts are drawn from the *details* that ``details_of`` extracts from each variant's run with the first seed.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from math import ceil, inf, log10
from typing import Any

from kubesim.report import Cell, Section
from kubesim.report.charts import downsample, time_chart
from kubesim.report.heat_map import heat_map
from kubesim.report.units import format_count
from kubesim.results import Results, Table, sections, service_sections
from kubesim.results.metrics import JOB_METRICS, METRICS, SERVICE_METRICS, describe, is_built_in, is_same
from kubesim.studies.compare.likeness import NOT_COMPARABLE
from kubesim.studies.compare.paired import TOO_FEW_FAILURES, WITHIN_NOISE
from kubesim.studies.compare.variants import Setting

Row = Mapping[str, Any]
Pair = tuple[Row, Row]  # the rows of one metric for a variant and its baseline
CHARTS_MAX = 4  # limits both the heat maps of nodes and the charts of ready Pods
CAUSES_MAX = 8  # rows per variant in the table "Why Pods wait"
ALWAYS_HIDDEN = ("pods", "attempts", "duration_seconds", "wait_p90_seconds", "nodes_removed", "autoscaler_evictions")
COMPLETION = "job_completion_mean_seconds"
TOTAL_WAIT = "job_total_wait_mean_seconds"
SHOWN_JOB_METRICS = (COMPLETION, "job_completion_p99_seconds", TOTAL_WAIT, "job_slowdown_mean", "job_slowdown_p99")
POD_EQUIVALENTS = {  # a job metric is hidden if its means equal those of the corresponding Pod metric
    "jobs_unscheduled": "pods_unscheduled",
    "job_wait_mean_seconds": "wait_mean_seconds",
    "job_wait_p99_seconds": "wait_p99_seconds",
}
HIDDEN_IF_ZERO = (
    *("jobs_unfinished", "pods_failed", "evictions", "launches_failed", "jobs_timed_out", "jobs_rejected", "suspensions"),
    *("work_lost_cpu_seconds", "work_lost_gpu_seconds"),
)
SHOWN_OWNER_METRICS = ("job_wait_mean_seconds", "job_slowdown_mean")
SUMMARY_ORDER = (  # the metrics that a summary sentence prefers to name, most important first
    *("unserved_demand", "availability", "replica_hours"),
    *(COMPLETION, "jobs_rejected", "jobs_unfinished", "pods_unscheduled", "pods_failed"),
    *(TOTAL_WAIT, "job_wait_mean_seconds", "wait_mean_seconds"),
    *("makespan_seconds", "cost", "cost_per_hour", "preemptions"),
)
COLOURS = {"better": "good", "worse": "bad"}  # the style of a cell, by verdict
CLEAR = (*COLOURS, "higher", "lower")  # the verdicts that find a difference
# The verdicts that find none, each with its wording in a sentence.
UNCLEAR = {"same": "the same", WITHIN_NOISE: "within the noise", TOO_FEW_FAILURES: "undecided"}
VARIANT_COLUMNS_MAX = 4
OVERVIEW_METRICS_MAX = 4
FIXED = "no spread"  # stands in a cell in place of the confidence interval
FIXED_NOTE = f'"{FIXED}": no seed varies this metric, so it has no interval; --slice and --shuffle-nodes vary the input.'


def details_of(results: Results) -> dict[str, Any]:
    """Return the data for the charts of one run. It is saved in the output folder, so its keys are part of the output format."""
    series = results.series
    return {
        "resources": sections.by_scarcity(series),
        # "stranded" resources are free, but the workload's Pods cannot use them because they do not fit on the node.
        **{part: sections.percent_lines(series, part) for part in ("allocated", "stranded")},
        **{column: downsample(series.array("time"), series.array(column)) for column in ("pending_pods", "nodes_in_use")},
        "faults": sections.fault_spans(results.faults),
        "waits": sections.wait_counts(results.pods),
        "nodes": sections.node_tiles(results.nodes, series),
        "causes": sections.causes(results.pods, series.array("time")[-1]).rows[:CAUSES_MAX],
        **_service_details(results),
    }


def _service_details(results: Results) -> dict[str, Any]:
    """Return the number of ready Pods over time for a few Services and workloads. Those with a simulated load (demand) come first."""
    if not results.lead():  # the summary's opening about Services, which exists only with a demand or faults
        return {}
    rows = sorted(results.services, key=lambda row: row["unserved_demand"] is None)[:CHARTS_MAX]
    ready = {service_sections.name_of(row): service_sections.lines(results.replicas, row, "ready")["ready"] for row in rows}
    return {"ready": ready} if ready else {}


def rows_to_show(table: Table) -> dict[str, list[Row]]:
    """Return the rows of each metric that is worth showing, with the most important metrics first."""
    rows: dict[str, list[Row]] = {}
    for row in table:
        rows.setdefault(row["metric"], []).append(row)
    means = defaultdict(list, {metric: [row["mean"] for row in each] for metric, each in rows.items()})
    hidden = {*ALWAYS_HIDDEN, *_irrelevant_metrics(means), *_redundant_waits(means)}
    shown = [metric for metric in rows if metric not in hidden]
    waits = [metric for metric in (TOTAL_WAIT, "job_wait_mean_seconds", "wait_mean_seconds") if metric in shown]
    # These metrics lead, with only one of the waits. The others follow in the order of the table.
    first = ["unserved_demand", "availability", COMPLETION, "jobs_unfinished"]
    if any(means["pods_unscheduled"]):
        first.append("pods_unscheduled")
    first += [*waits[:1], "job_slowdown_mean", "makespan_seconds"]
    return {metric: rows[metric] for metric in (*first, *shown) if metric in shown}


def _irrelevant_metrics(means: Mapping[str, list[Any]]) -> list[str]:
    """Return the metrics that say nothing about this study. ``means`` has each variant's mean, and [] for a missing metric."""
    # Total cost is shown if the work finishes, and cost per hour otherwise.
    found = ["cost_per_hour", "cost_in_use_per_hour"] if means["makespan_seconds"] else ["cost", "cost_in_use"]
    found += [metric for metric in HIDDEN_IF_ZERO if not any(means[metric])]
    found += [metric for metric, pod_metric in POD_EQUIVALENTS.items() if means[metric] == means[pod_metric]]
    found += JOB_METRICS.keys() - {*SHOWN_JOB_METRICS, *POD_EQUIVALENTS, *HIDDEN_IF_ZERO}
    if not means["unserved_demand"] and not any(means["outages"]):
        found += SERVICE_METRICS
    if not means["nodes_launched"]:
        found.append("node_hours")
    return found


def _redundant_waits(means: Mapping[str, list[Any]]) -> list[str]:
    """Return the metrics of waiting to hide.

    A job's total wait is its wait for the first start, plus any waits after interruptions. If the two are equal, the total is hidden.
    Otherwise the first waits are: a queue that starts every job at once and then suspends it must not look like one without waits.
    """
    pairs = zip(means[TOTAL_WAIT], means["job_wait_mean_seconds"])
    if all(is_same(TOTAL_WAIT, total or 0.0, first or 0.0) for total, first in pairs):
        return [TOTAL_WAIT]
    found = ["job_wait_mean_seconds", "job_wait_p99_seconds"]
    if any(means["suspensions"]):
        found += [metric for metric in means if metric.startswith("wait_")]
    return found


def sentences(table: Table, settings: Mapping[str, Setting]) -> dict[str, str]:
    """Return a summary sentence for each variant that is no baseline."""
    shown = [{row["variant"]: row for row in rows} for rows in rows_to_show(table).values()]
    first = next(iter(settings))
    baselines = {row["variant"]: row["baseline"] for row in table} or dict.fromkeys(settings, first)
    lines = {}
    for name, baseline in baselines.items():
        if name == baseline:
            continue
        pairs = [(rows[name], rows[baseline]) for rows in shown]
        # If both have the same values of the varied options, say those once: "At load=2: Against fifo, fair is ...".
        if settings[name].labels and settings[name].labels == settings[baseline].labels:
            lines[name] = f"At {settings[name].text}: {_summary_sentence(settings[name].series, settings[baseline].series, pairs)}"
        else:
            lines[name] = _summary_sentence(name, baseline, pairs)
    return lines


def _summary_sentence(name: str, baseline: str, pairs: list[Pair]) -> str:
    """Describe how the variant ``name`` differs from the baseline. ``pairs`` has the rows of each metric."""
    clauses = list(_clauses(pairs))
    differences = ", and ".join(clauses)
    withheld = sorted(_with_verdict(pairs, NOT_COMPARABLE), key=_importance)  # the metrics that get no verdict
    if withheld:
        metrics = f"{_means(*withheld[0])}{_others(len(withheld) - 1)}"
        unlike = f"{name} and {baseline} did not do the same work, so there is no verdict on {metrics}."
        return f"{unlike} Against {baseline}, {name} is {differences}." if differences else unlike
    if not differences:
        return _sentence_without_difference(name, baseline, pairs)
    # A gain in anything else must not read as if the jobs finished sooner. So an unclear completion time comes first:
    # "... is the same in completion time (...), but better in cost (...)".
    unclear = [pair for pair in _with_verdict(pairs, *UNCLEAR) if pair[0]["metric"] == COMPLETION]
    completion = [f"{UNCLEAR[row['verdict']]} in {_means(row, base)}" for row, base in unclear]
    # The sentence has its "but" after the completion time if that is unclear, and otherwise between the verdicts.
    parts = [*completion, differences] if completion else clauses
    return f"Against {baseline}, {name} is {', but '.join(parts)}.{_detectable_sentence(unclear)}"


def _sentence_without_difference(name: str, baseline: str, pairs: list[Pair]) -> str:
    """Say why no difference was found: there is none, or the runs cannot show one."""
    verdicts = {row["verdict"] for row, _ in pairs if row["pairs"]}
    if verdicts == {"same"}:
        return f"{name} gives the same results as {baseline}."
    if TOO_FEW_FAILURES in verdicts:
        return f"There is no verdict on {name} against {baseline}.{_detectable_sentence(pairs)}"
    if WITHIN_NOISE in verdicts:
        return f"Every difference between {name} and {baseline} is within the noise.{_detectable_sentence(pairs)}"
    return f"There are too few runs to tell {name} from {baseline}."


def _with_verdict(pairs: list[Pair], *verdicts: str) -> list[Pair]:
    return [pair for pair in pairs if pair[0]["verdict"] in verdicts]


def _clauses(pairs: list[Pair]) -> Iterator[str]:
    """Yield a clause for each verdict that finds a difference, such as "better in makespan (2 h against 3 h) and 1 other metric"."""
    differing = sorted((pair for pair in pairs if _has_clear_difference(pair[0])), key=_importance)
    own_metrics = [pair for pair in _with_verdict(differing, "higher", "lower") if not is_built_in(pair[0]["metric"])]
    judged = _with_verdict(differing, *COLOURS)
    if judged or own_metrics:  # then leave out the built-in metrics that are only "higher" or "lower", to keep the sentence short
        differing = judged + own_metrics
    for verdict in dict.fromkeys(row["verdict"] for row, _ in differing):
        first, *rest = _with_verdict(differing, verdict)
        yield f"{verdict} in {_means(*first)}{_others(len(rest))}"


def _detectable_sentence(pairs: list[Pair]) -> str:
    """Return a sentence on how large a difference the seeds could have shown, for the most important undecided metric; or ""."""
    undecided = [pair for pair in _with_verdict(pairs, WITHIN_NOISE, TOO_FEW_FAILURES) if pair[0]["detectable"]]
    if not undecided:
        return ""
    row, _ = min(undecided, key=_importance)
    metric = describe(row["metric"])
    amount = metric.format(row["detectable"]).replace("%", "pp")
    return f" These {row['pairs']} seeds could have shown a difference of about {amount} in {metric.label}."


def _others(count: int) -> str:
    return f" and {format_count(count, 'other metric')}" if count else ""


def _means(row: Row, base: Row) -> str:
    metric = describe(row["metric"])
    return f"{metric.label} ({metric.format(row['mean'])} against {metric.format(base['mean'])})"


def _has_clear_difference(row: Row) -> bool:
    """Return whether the verdict is "better", "worse", "higher" or "lower". A plain count, such as that of the jobs, never qualifies."""
    # ``better`` is the direction in which a built-in metric improves, or 0 if it has none.
    is_plain_count = row["metric"] in METRICS and not METRICS[row["metric"]].better
    return row["verdict"] in CLEAR and not is_plain_count


def _importance(pair: Pair) -> tuple[int, float]:
    """Return a sort key: the position in ``SUMMARY_ORDER``, then the largest difference (relative, except for percentages)."""
    row, base = pair
    rank = SUMMARY_ORDER.index(row["metric"]) if row["metric"] in SUMMARY_ORDER else len(SUMMARY_ORDER)
    scale = 1 if describe(row["metric"]).is_share else max(abs(row["mean"]), abs(base["mean"]))
    return rank, -abs(row["difference"]) / (scale or 1)


def metrics_sections(table: Table, settings: Mapping[str, Setting], seed_count: int) -> list[Section]:
    """Return a table for each baseline, with a row per metric and a column per variant. For many variants, an overview comes first."""
    shown = rows_to_show(table)
    baselines = list(dict.fromkeys(table["baseline"])) if len(table) else [next(iter(settings))]
    is_split = len(baselines) > 1  # then each table's title names the varied options' values, and its columns leave them out
    found = []
    if shown and (is_split or len(settings) > VARIANT_COLUMNS_MAX):
        found.append(_overview(shown, seed_count))
    for baseline in baselines:
        rows = {metric: [row for row in each if row["baseline"] == baseline] for metric, each in shown.items()}
        variants = [row["variant"] for row in next(iter(rows.values()), ())]
        baseline_name, *names = (settings[name].series if is_split else name for name in (baseline, *variants))
        cells = {describe(metric).label: list(map(_cell, each)) for metric, each in rows.items()}  # a cell per variant, by metric
        text = f"Means of {format_count(seed_count, 'seed')}, with the difference from {baseline_name}, "
        text += "and the paired 95 % confidence interval of that difference, or of the ratio (×)."
        if any(FIXED in cell.note for each in cells.values() for cell in each):
            text += f" {FIXED_NOTE}"
        title = f"Metrics at {settings[baseline].text}" if is_split else "Metrics"
        found.append(Section(title, ("metric", *names), [(label, *each) for label, each in cells.items()], text))
    return found


def _overview(shown: Mapping[str, Sequence[Row]], seed_count: int) -> Section:
    """Return a row per variant with the most important metrics."""
    metrics = list(shown)[:OVERVIEW_METRICS_MAX]
    # ``shown`` has a row per variant for each metric. Transpose it, so that ``each`` has one variant's row for each metric.
    rows = [(each[0]["variant"], *map(_short_cell, each)) for each in zip(*map(shown.get, metrics))]
    text = f"Means of {format_count(seed_count, 'seed')}, with the change from the baseline; ~ marks one that may be noise."
    if all(row["varies"] is False for metric in metrics for row in shown[metric]):
        text += " No seed varies these metrics; see --slice and --shuffle-nodes."
    return Section("Overview", ("variant", *(describe(metric).label for metric in metrics)), rows, text)


def _short_cell(row: Row) -> Cell:
    """Format a mean, with its relative difference from the baseline."""
    text = describe(row["metric"]).format(row["mean"])
    if row["verdict"] in ("same", "baseline", NOT_COMPARABLE):
        return Cell(text, row["verdict"])
    if row["difference"] is None:
        return Cell(text, "")
    change = _change(row["difference"], base=row["mean"] - row["difference"])
    return Cell(text, change if row["verdict"] in CLEAR else f"~ {change}", COLOURS.get(row["verdict"], ""))


def _change(difference: float, base: float) -> str:
    """Format a difference as a percentage of ``base``, or otherwise if that would be hard to read."""
    share = difference / base if base > 0 else inf
    if abs(share) >= 100:
        return "higher" if difference > 0 else "lower"
    if -1 < share < -0.999:  # "-100.0 %" would read as if nothing were left
        return f"×{_ratio(1 + share)}"
    decimals = 1 if abs(share) < 0.1 or share < -0.99 else 0
    return f"{100 * share:+.{decimals}f} %"


def owner_sections(owners: Table, variants: Sequence[str]) -> list[Section]:
    """Return the table of the mean wait and slowdown of each owner (a user or team), or nothing if the jobs have no owners."""
    cells: dict[tuple[str, str], list[Cell]] = {}
    for row in owners:
        if row["metric"] in SHOWN_OWNER_METRICS:
            cells.setdefault((row["owner"] or "none", describe(row["metric"]).label), []).append(_cell(row))
    rows = [(*key, *each) for key, each in cells.items()]
    return [Section("Jobs by owner", ("owner", "metric", *variants), rows)] if rows else []


def _cell(row: Row) -> Cell:
    """Format a mean, with a note on its difference from the baseline. Differences of percentages are in percentage points (pp)."""
    format_value = describe(row["metric"]).format
    text = format_value(row["mean"])
    if row["difference"] is None:
        return Cell(text, "")
    if row["verdict"] in ("same", NOT_COMPARABLE):
        return Cell(text, row["verdict"])
    margin = ""
    if row["varies"] is False and row["verdict"] != TOO_FEW_FAILURES:
        margin = f", {FIXED}"
    elif row["ratio_low"] is not None:
        margin = f", ×{_ratio(row['ratio_low'])} to {_ratio(row['ratio_high'])}"
    elif row["high"] is not None:
        margin = f" ± {format_value(row['high'] - row['difference'])}"
    sign = "-" if row["difference"] < 0 else "+"
    note = f"{sign}{format_value(abs(row['difference']))}{margin}, {row['verdict']}".replace("%", "pp")
    return Cell(text, note, COLOURS.get(row["verdict"], ""))


def _ratio(ratio: float) -> str:
    """Format a ratio with two digits of its distance from 0 or from 1, whichever is nearer."""
    if not 0.001 <= ratio < 1e6:
        return f"{ratio:.1e}"
    distance = min(ratio, abs(ratio - 1)) or 1
    decimals = ceil(-log10(distance)) + 1
    return f"{ratio:,.{min(max(decimals, 0), 6)}f}"


def detail_sections(details: Mapping[str, Row], seed: int) -> list[Section]:
    """Return the charts and the causes of waiting. ``details`` maps each variant to the ``details_of`` its run with ``seed``."""
    if not details:
        return []
    heat_maps = [heat_map(name, **each["nodes"]) for name, each in list(details.items())[:CHARTS_MAX] if each["nodes"]["names"]]
    causes = [(name, *row) for name, each in details.items() for row in each["causes"]]
    return [
        *_ready_over_time(details, seed),
        _over_time(details, seed),
        sections.wait_section("Pods by time until scheduled", {name: each["waits"] for name, each in details.items()}),
        Section("Nodes by zone and pool", text="The allocated share of each node.", charts=heat_maps),
        Section("Why Pods wait", ("variant", *sections.CAUSE_COLUMNS), causes, "" if causes else "No Pod had to wait."),
    ]


def _ready_over_time(details: Mapping[str, Row], seed: int) -> list[Section]:
    """Return a chart of the ready Pods of each Service or workload, with a line per variant."""
    first = next(iter(details.values()))
    charts = []
    for name in first.get("ready", ()):
        lines = {variant: each["ready"][name] for variant, each in details.items() if name in each.get("ready", ())}
        charts.append(time_chart(f"{name}: ready Pods", lines, spans=first["faults"], y_title="Pods (count)"))
    return [Section("Services and workloads", text=f"The runs with seed {seed}.", charts=charts)] if charts else []


def _over_time(details: Mapping[str, Row], seed: int) -> Section:
    """Return four charts with a line per variant: the allocated share, the Pods in the queue, the stranded share, the nodes in use."""
    first = next(iter(details.values()))
    resource = first["resources"][0]  # the scarcest
    charts = []
    # Each pass adds two charts: the resource's percentage by ``measure``, and the count in ``column``, whose unit starts its ``title``.
    for measure, title, column in (("allocated", "Pods in the queue", "pending_pods"), ("stranded", "Nodes in use", "nodes_in_use")):
        zero_line = [[0], [0]]  # a line is [times, values]
        lines = {name: each[measure].get(resource, zero_line) for name, each in details.items()}
        charts.append(time_chart(f"{measure.capitalize()} {resource}", lines, suffix=" %", spans=first["faults"]))
        counts = {name: each[column] for name, each in details.items()}
        charts.append(time_chart(title, counts, spans=first["faults"], y_title=f"{title.split()[0]} (count)"))
    return Section("Allocation and queue over time", text=f"From here on, the report shows the runs with seed {seed}.", charts=charts)
