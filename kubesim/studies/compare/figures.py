"""The figures of a comparison that use all seeds: the distributions of the jobs' times, and each metric against a varied option.

With ``vary={"load": [1, 2]}`` and the variants fifo and sjf, ``load`` is the *varied option*, and fifo and sjf are the two *series*.
A variant's ``Setting`` has its ``series``, its ``labels`` (``{"load": "2"}``) and their ``text`` ("load=2").

A run does not save every job's time, but at most ``QUANTILES_MAX`` quantiles. A chart pools those of all seeds, and weights each by the
number of jobs that it stands for.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from math import isfinite
from typing import Any

import numpy as np

from kubesim.report import Chart, Section
from kubesim.report.charts import Estimate, Sample, distribution_chart, interval_chart
from kubesim.report.units import duration, time_unit
from kubesim.results import Results, Table
from kubesim.results.metrics import Metric, describe
from kubesim.studies.compare.likeness import NOT_COMPARABLE
from kubesim.studies.compare.variants import Setting

Row = Mapping[str, Any]
QUANTILES_MAX = 200  # kept of each distribution of each run
OPEN_CHARTS_MAX = 4  # the other metrics' charts open on a click
# The column of the table of jobs -> its name and its unit.
DISTRIBUTIONS = {"completion": ("job completion time", "s"), "total_wait": ("job wait", "s"), "slowdown": ("bounded slowdown", "ratio")}
OPTION_TITLES = {"load": "load (multiple of the trace's arrival rate)", "saturate": "demand (% of capacity)", "nodes": "nodes (count)"}


def distributions_of(results: Results) -> dict[str, Any]:
    """Return each distribution of one run as the number of jobs and evenly spaced quantiles. This is part of the output format."""
    found = {}
    for column in DISTRIBUTIONS:
        if column not in results.jobs.names:
            continue
        values = np.asarray(results.jobs.array(column), float)
        values = np.sort(values[np.isfinite(values)])
        count = len(values)
        if count:
            kept = min(count, QUANTILES_MAX)
            middles = (2 * np.arange(kept) + 1) * count // (2 * kept)  # the middle index of each of ``kept`` equal ranges
            found[column] = {"count": count, "quantiles": [float(f"{value:.4g}") for value in values[middles]]}
    return found


def distribution_sections(runs: Table, settings: Mapping[str, Setting], note: str) -> list[Section]:
    """Return the distributions of all variants. With several series and a varied option, each of its values gets its own charts.

    ``note`` ends the title of each x axis, where it stays with a figure that is saved on its own.
    """
    charts = []
    for column, (name, unit) in DISTRIBUTIONS.items():
        samples = _samples(runs, settings, column)
        pooled = {}  # by the varied values of a chart, such as "load=2", and then by the name of a line
        for varied, runs_by_line in samples.items():
            pooled[varied] = {line: _pooled(each) for line, each in runs_by_line.items()}
        # All charts of a column get the same range.
        times = [time for lines in pooled.values() for values, _ in lines.values() for time in values]
        for varied, lines in pooled.items():
            title = f"Distribution of {name}" + (f" at {varied}" if varied else "")
            charts.append(distribution_chart(title, lines, f"{name} ({unit}){note}", (min(times), max(times))))
    text = "The jobs of all seeds, except those that never started or ended. "
    text += "A wait includes the time between a job's runs. Times below 1 s count as 1 s."
    return [Section("Distributions", text=text, charts=charts)] if charts else []


def _samples(runs: Table, settings: Mapping[str, Setting], column: str) -> dict[str, dict[str, list[Row]]]:
    """Return the saved distributions of a column, one for each run, by the chart and then by the line that they belong to.

    With several series, there is a chart for each varied value and a line for each series. Otherwise there is one chart, whose key is "",
    with a line for each variant.
    """
    is_split = len({setting.series for setting in settings.values()}) > 1
    samples: dict[str, dict[str, list[Row]]] = defaultdict(lambda: defaultdict(list))
    for variant, found in zip(runs["variant"], runs.columns.get("distributions", ())):
        if found and column in found:
            chart, line = (settings[variant].text, settings[variant].series) if is_split else ("", variant)
            samples[chart][line].append(found[column])
    return samples


def _pooled(samples: Sequence[Row]) -> Sample:
    """Return the quantiles of several runs, and how many jobs each stands for."""
    values = [value for each in samples for value in each["quantiles"]]
    weights = [each["count"] / len(each["quantiles"]) for each in samples for _ in each["quantiles"]]
    return values, weights


def sweep_sections(rows_by_metric: Mapping[str, Sequence[Row]], settings: Mapping[str, Setting], note: str) -> list[Section]:
    """Return a chart of each metric against the first varied option, with a line for each series and value of the other options."""
    option = next((name for setting in settings.values() for name in setting.labels), None)
    if option is None:
        return []
    charts = [_sweep_chart(metric, rows, option, settings, note) for metric, rows in rows_by_metric.items()]
    text = "Means of the seeds, with their 95 % confidence intervals. A point without an interval is the same with every seed."
    sections = [Section(f"Metrics by {option}", text=text, charts=charts[:OPEN_CHARTS_MAX])]
    if len(charts) > OPEN_CHARTS_MAX:
        sections.append(Section(f"Other metrics by {option}", charts=charts[OPEN_CHARTS_MAX:], collapsed=True))
    return sections


def _sweep_chart(metric: str, rows: Sequence[Row], option: str, settings: Mapping[str, Setting], note: str) -> Chart:
    """Return the chart of one metric against ``option``. ``rows`` are the metric's rows in the comparison's table."""
    label = describe(metric).label
    rows = [row for row in rows if row["mean"] is not None and option in settings[row["variant"]].labels]
    unit, size = _unit(describe(metric), max((abs(row["mean"]) for row in rows), default=0))
    is_numeric = all(_is_number(settings[row["variant"]].labels[option]) for row in rows)
    lines: dict[str, list[Estimate]] = defaultdict(list)
    for row in rows:
        series, labels = settings[row["variant"]]
        other_options = Setting("", {name: value for name, value in labels.items() if name != option}).text
        has_interval = row["varies"] and row["mean_high"] is not None
        margin = (row["mean_high"] - row["mean"]) / size if has_interval else None
        position = float(labels[option]) if is_numeric else labels[option]
        line_name = ", ".join(filter(None, (series, other_options))) or label
        lines[line_name].append(Estimate(position, row["mean"] / size, margin))
    if not unit and "slowdown" in metric:
        unit = "ratio"
    title = f"{label[0].upper()}{label[1:]} by {option}"
    if any(row["verdict"] == NOT_COMPARABLE for row in rows):
        note += "; not the same work in all variants"
    return interval_chart(title, lines, OPTION_TITLES.get(option, option) + note, f"{label} ({unit})" if unit else label)


def _unit(metric: Metric, largest: float) -> tuple[str, float]:
    """Return the name and the size of the unit for a metric's axis."""
    if metric.format is duration:
        return time_unit(largest)
    return ("%", 0.01) if metric.is_share else ("", 1)


def _is_number(text: str) -> bool:
    try:
        return isfinite(float(text))
    except ValueError:
        return False
