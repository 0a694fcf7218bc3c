"""Build the tables of metrics in the report of a ``Comparison``, which runs one workload on several variants of a cluster.

Each variant is compared with a *baseline*, normally the first variant. If an option is varied too, there is a baseline for each of its
values. For example, "fifo" and "fair" at the loads 1 and 2 are four variants, and "fair" at load 2 is compared with "fifo" at load 2. The
``Setting`` of that variant has the ``series`` "fair" and the ``text`` "load=2".

A ``Row`` has the figures of one metric for one variant. These are its main keys:

- ``mean``, and ``difference`` from the baseline's mean. ``high`` is the upper bound of the difference, and ``ratio_low`` and ``ratio_high``
  bound the ratio of the two.
- ``verdict``, such as "better" or "same". The ``CLEAR`` verdicts are those that find a difference.
- ``varies``, which is False if no seed changes the values.
"""

from collections.abc import Mapping, Sequence
from math import ceil, inf, log10

from kubesim._base.spelling import spell_option
from kubesim.report import Cell, Section
from kubesim.report.units import format_count
from kubesim.results import Table
from kubesim.results.metrics import AVAILABILITY, describe
from kubesim.studies.compare.likeness import NOT_COMPARABLE
from kubesim.studies.compare.paired import CLEAR, TOO_FEW_FAILURES
from kubesim.studies.compare.selection import Row, rows_to_show
from kubesim.studies.compare.variants import Setting

TITLE_VARIANTS_MAX = 4
SHOWN_OWNER_METRICS = ("job_wait_mean_seconds", "job_slowdown_mean")
COLOURS = {"better": "good", "worse": "bad"}  # the style of a cell, by verdict
VARIANT_COLUMNS_MAX = 4
OVERVIEW_METRICS_MAX = 4
NO_SPREAD = "no spread"  # stands in a cell in place of the confidence interval
VARYING_OPTIONS = f"{spell_option('--shuffle-nodes')} and, for a trace, {spell_option('--slice')}"
NO_SPREAD_NOTE = f'"{NO_SPREAD}": no seed varies this metric, so it has no interval; {VARYING_OPTIONS} vary the input.'
NEUTRAL_NOTE = (
    '"higher" and "lower" mark a clear difference that is neither a gain nor a loss: the metric has no good direction, '
    "or the variants ran for different times, or did different work."
)


def metrics_sections(table: Table, settings: Mapping[str, Setting], seed_count: int) -> list[Section]:
    """Return a table for each baseline, with a row per metric and a column per variant. For many variants, an overview comes first."""
    shown = rows_to_show(table)
    baselines = list(dict.fromkeys(table["baseline"])) if len(table) else [next(iter(settings))]
    is_split = len(baselines) > 1  # then each table's title names the varied options' values, and its columns leave them out
    found = []
    if shown and (is_split or len(settings) > VARIANT_COLUMNS_MAX):
        found.append(_overview(shown, seed_count))
    for baseline in baselines:
        rows_by_metric = {metric: [row for row in rows if row["baseline"] == baseline] for metric, rows in shown.items()}
        variants = [row["variant"] for row in next(iter(rows_by_metric.values()), ())]  # each metric has the same ones
        baseline_name, *names = (settings[name].series if is_split else name for name in (baseline, *variants))
        title = f"Metrics at {settings[baseline].text}" if is_split else "Metrics"
        found.append(_metrics_table(title, rows_by_metric, names, baseline_name, seed_count))
    return found


def _metrics_table(title: str, rows_by_metric: Mapping[str, list[Row]], names: list[str], baseline_name: str, seed_count: int) -> Section:
    """Return a table with a row per metric, and a column for each of the variants ``names``."""
    cells = {describe(metric).label: list(map(_cell, rows)) for metric, rows in rows_by_metric.items()}
    text = f"Means of {format_count(seed_count, 'seed')}, with the difference from {baseline_name}, "
    text += "and the paired 95 % confidence interval of that difference, or of the ratio (×)."
    if any(_has_no_spread(row) for rows in rows_by_metric.values() for row in rows):
        text += f" {NO_SPREAD_NOTE}"
    if any(row["verdict"] in ("higher", "lower") for rows in rows_by_metric.values() for row in rows):
        text += f" {NEUTRAL_NOTE}"
    return Section(title, ("metric", *names), [(label, *each) for label, each in cells.items()], text)


def _overview(shown: Mapping[str, Sequence[Row]], seed_count: int) -> Section:
    """Return a row per variant with the most important metrics."""
    metrics = list(shown)[:OVERVIEW_METRICS_MAX]
    by_variant = zip(*map(shown.get, metrics))  # for each variant, its row of each metric
    rows = [(own_rows[0]["variant"], *map(_short_cell, own_rows)) for own_rows in by_variant]
    text = f"Means of {format_count(seed_count, 'seed')}, with the change from the baseline; ~ marks one that may be noise."
    if all(row["varies"] is False for metric in metrics for row in shown[metric]):
        text += f" No seed varies these metrics; see {VARYING_OPTIONS}."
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
    if _has_no_spread(row):
        margin = f", {NO_SPREAD}"
    elif row["ratio_low"] is not None:
        subject = "downtime " if row["metric"] == AVAILABILITY else ""
        margin = f", {subject}×{_interval(row['ratio_low'], row['ratio_high'])}"
    elif row["high"] is not None:
        margin = f" ± {format_value(row['high'] - row['difference'])}"
    sign = "-" if row["difference"] < 0 else "+"
    note = f"{sign}{format_value(abs(row['difference']))}{margin}, {row['verdict']}".replace("%", "pp")
    return Cell(text, note, COLOURS.get(row["verdict"], ""))


def _has_no_spread(row: Row) -> bool:
    """Return whether the cell of a row shows a difference that is the same for all seeds."""
    return row["difference"] is not None and row["varies"] is False and row["verdict"] not in ("same", NOT_COMPARABLE, TOO_FEW_FAILURES)


def _interval(low: float, high: float) -> str:
    """Format two ratios with the same decimals: those of the one that needs more."""
    decimals = max(_decimals(low), _decimals(high))
    return f"{_ratio(low, decimals)} to {_ratio(high, decimals)}"


def _ratio(ratio: float, decimals_min: int = 0) -> str:
    if _needs_exponent(ratio):
        return f"{ratio:.1e}"
    decimals = max(_decimals(ratio), decimals_min)
    return f"{ratio:,.{decimals}f}"


def _decimals(ratio: float) -> int:
    """Return the decimals that show two digits of a ratio's distance from 0 or from 1, whichever is nearer."""
    if _needs_exponent(ratio):
        return 0
    distance = min(ratio, abs(ratio - 1)) or 1
    decimals = ceil(-log10(distance)) + 1
    return min(max(decimals, 0), 6)


def _needs_exponent(ratio: float) -> bool:
    return not 0.001 <= ratio < 1e6


def sides(variants: Sequence[str]) -> str:
    """Name the variants for a title, as in "fifo versus sjf"."""
    named = " versus ".join(variants[:TITLE_VARIANTS_MAX])
    return named if len(variants) <= TITLE_VARIANTS_MAX else f"{named}, and {len(variants) - TITLE_VARIANTS_MAX:,} more"
