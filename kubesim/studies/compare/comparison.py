"""The result of ``compare``, which runs one workload on several variants of a cluster with the same seeds.

The first variant is the baseline, at each value of the varied options. Every other variant's runs are paired with its runs by seed. The
confidence interval of the paired differences determines a verdict such as "better", "worse" or "within noise".
"""

from math import isclose
from pathlib import Path
from typing import Any, Self

from kubesim.report import Report
from kubesim.results import Table
from kubesim.results.metrics import describe
from kubesim.studies.compare import figures
from kubesim.studies.compare import report as comparison_report
from kubesim.studies.compare.custom_metrics import DIRECTIONS, HIDDEN_COLUMNS, RESERVED_COLUMNS
from kubesim.studies.compare.intervals import mean_interval
from kubesim.studies.compare.variants import Setting
from kubesim.studies.sweep.run import load_sweep

SAME_FRACTION = 0.0005  # the relative tolerance of the verdict "same"
SAME_SECONDS = 0.0025  # the absolute tolerance for times; it covers the 2 ms by which a batch queue changes a Pod's start-up time
BySeed = dict[int, float]  # the value of one metric for each seed


class Comparison:
    """The metrics of several variants of a cluster, side by side. In a notebook it displays as its report.

    Attributes:
        variants: The names of the variants; the first is the baseline.
        runs: A row per variant and seed, with the run's metrics or its error.
        table: A row per metric and variant: the mean, the mean difference from the baseline with its 95 % interval, and a verdict.
            ``mean_low`` and ``mean_high`` are the interval of the mean itself, and ``varies`` is false if no seed changes the row's values.
        owners: Like ``table``, for the job metrics of each owner (a user or team in the trace); empty if no job has an owner.
        warnings: Messages about failed runs and about other limits of the comparison.
    """

    def __init__(self, runs: Table) -> None:
        self.variants: list[str] = list(dict.fromkeys(runs["variant"]))
        self._all_runs = runs
        settings = {variant: Setting(*each) for variant, each in zip(runs["variant"], runs.columns.get("setting", ())) if each}
        self._settings = {variant: settings.get(variant, Setting(variant, {})) for variant in self.variants}
        self._baselines = _baselines(self._settings)
        self.runs = Table({name: values for name, values in runs.columns.items() if name not in HIDDEN_COLUMNS})
        # For each custom metric: 1 if higher is better, -1 if lower is better, and 0 if neither is.
        self._directions = {name: direction for each in runs.columns.get(DIRECTIONS, ()) for name, direction in (each or {}).items()}
        metrics = [name for name in self.runs.columns if name not in RESERVED_COLUMNS]
        self.table = Table.from_rows(row for metric in metrics for row in self._rows(self.runs, metric))
        self.owners = Table.from_rows(
            {"owner": owner, **row}
            for owner, owner_runs in _by_owner(runs).items()
            for metric in owner_runs.names[2:]  # the columns after "variant" and "seed"
            for row in self._rows(owner_runs, metric)
        )
        self.warnings = _warnings(runs)
        self._details = {run["variant"]: run["details"] for run in runs if run.get("details")}

    @classmethod
    def load(cls, folder: str | Path) -> Self:
        """Read the output folder of ``compare``, written by this or an earlier release. Raises ValueError for any other folder."""
        runs = load_sweep(folder)
        if "variant" not in runs.columns:
            raise ValueError(f"{folder} holds no runs of a comparison; load_sweep reads those of a sweep")
        return cls(runs)

    @property
    def tables(self) -> dict[str, Table]:
        """The tables, keyed by the names of the files that they are saved as."""
        return {"runs": self.runs, "comparison": self.table, **({"owners": self.owners} if len(self.owners) else {})}

    def _rows(self, runs: Table, metric: str) -> list[dict[str, Any]]:
        """Return a row for each variant that compares ``metric`` with the baseline. Return no rows if no run has a value."""
        values: dict[str, BySeed] = {variant: {} for variant in self.variants}
        for variant, seed, value in zip(runs["variant"], runs["seed"], runs[metric]):
            if value is not None:
                values[variant][seed] = value
        direction = self._directions.get(metric, describe(metric).better)
        rows = [
            {"metric": metric, "variant": name, **_paired_summary(metric, values[name], values[baseline], direction), "baseline": baseline}
            for name, baseline in self._baselines.items()
        ]
        return rows if any(values.values()) else []

    def answer(self) -> str:
        """Return a sentence per variant on how it differs from the baseline."""
        return comparison_report.answer(self.table, self._settings)

    def report(self, title: str = "kubesim compare") -> Report:
        """Return the report; ``comparison.report().write("report.html")`` saves it."""
        tables = comparison_report.metrics_sections(self.table, self._settings, len(set(self.runs["seed"])))
        sweep = figures.sweep_sections(comparison_report.rows_to_show(self.table), self._settings)
        distributions = figures.distribution_sections(self._all_runs, self._settings)
        owners = comparison_report.owner_sections(self.owners, self.variants)
        last_baseline = self._baselines[self.variants[-1]]  # the charts of single runs would be unreadable with every varied value
        details = {name: each for name, each in self._details.items() if self._baselines[name] == last_baseline}
        charts = comparison_report.detail_sections(details, min(self.runs["seed"]))
        status = "bad" if any(self.runs["error"]) else ""  # sets the colour beside the answer
        sections = [*sweep, tables[0], *distributions, *tables[1:], *owners, *charts]
        return Report(title, self.answer(), status, sections=sections, warnings=self.warnings)

    def __repr__(self) -> str:
        return f"<Comparison: {self.answer()}>"

    def _repr_html_(self) -> str:
        return self.report()._repr_html_()


def _baselines(settings: dict[str, Setting]) -> dict[str, str]:
    """Return each variant's baseline: the first variant with the same varied values or, if nothing else differs, the first of all."""
    first = next(iter(settings))
    if len({setting.series for setting in settings.values() if setting.labels}) < 2:
        return dict.fromkeys(settings, first)
    firsts: dict[str, str] = {"": first}  # by the varied values, which are unknown for a variant whose runs have all failed
    return {name: firsts.setdefault(setting.text, name) for name, setting in settings.items()}


def _by_owner(runs: Table) -> dict[str, Table]:
    """Return a table for each owner. It has a row per run, with the variant, the seed and that owner's job metrics."""
    rows: dict[str, list[dict[str, Any]]] = {}
    for run in runs:
        for row in Table(run.get("owners") or {}):
            rows.setdefault(row.pop("owner"), []).append({"variant": run["variant"], "seed": run["seed"], **row})
    return {owner: Table.from_rows(owner_rows) for owner, owner_rows in rows.items()}


def _paired_summary(metric: str, values: BySeed, baseline: BySeed, direction: int) -> dict[str, Any]:
    """Compare one variant's values with the baseline's. ``direction`` is 1 if higher is better, -1 if lower is, and 0 if neither is."""
    pairs = [] if values is baseline else [(value, baseline[seed]) for seed, value in values.items() if seed in baseline]
    differences = [value - base for value, base in pairs]
    difference, low, high = mean_interval(differences)
    if values is baseline:
        verdict = "baseline"
    elif pairs and all(_is_same(metric, *pair) for pair in pairs):
        verdict = "same"
    else:
        verdict = _verdict(low, high, direction)
    mean, mean_low, mean_high = mean_interval(list(values.values()))
    summary = {"mean": mean, "difference": difference, "low": low, "high": high, "pairs": len(pairs), "verdict": verdict}
    varies = _varies(metric, values) or _varies(metric, baseline) if len(values) > 1 else None
    return {**summary, "mean_low": mean_low, "mean_high": mean_high, "varies": varies}


def _varies(metric: str, values: BySeed) -> bool:
    return bool(values) and not _is_same(metric, min(values.values()), max(values.values()))


def _is_same(metric: str, value: float, base: float) -> bool:
    """Return whether two values count as equal.

    Counts must match exactly. Other values get a tolerance, because they vary with the milliseconds that a run takes to start and end.
    """
    if isinstance(value, int):
        return value == base
    return isclose(value, base, rel_tol=SAME_FRACTION, abs_tol=SAME_SECONDS if metric.endswith("_seconds") else 0)


def _verdict(low: float | None, high: float | None, direction: int) -> str:
    """Return the verdict for a mean difference whose confidence interval is ``low`` to ``high``."""
    if low is None or high is None:
        return "too few seeds"
    if low <= 0 <= high:
        return "within noise"
    if not direction:
        return "higher" if low > 0 else "lower"
    return "better" if low * direction > 0 else "worse"


def _warnings(runs: Table) -> list[str]:
    failures: dict[tuple[str, str], list[str]] = {}
    for run in runs:
        if run["error"]:
            failures.setdefault((run["variant"], run["error"]), []).append(str(run["seed"]))
    found = [f"{variant} failed with seed {', '.join(seeds)}: {error}" for (variant, error), seeds in failures.items()]
    if any(run.get("pods_unscheduled") for run in runs):
        found.append("some Pods were never scheduled; waits and makespan leave them out, so compare the unscheduled Pods first")
    covered = max(run.get("slice_share") or 0 for run in runs) * len(set(runs["seed"]))
    if covered > 1:
        found.append(f"the slices add up to {covered:.2g} times the trace, so they overlap, and the intervals hold for this trace only")
    return [*found, *_run_warnings(runs)]


def _run_warnings(runs: Table) -> list[str]:
    """Return each warning of the runs once. One that concerns only some variants begins with their names."""
    variants_by_warning: dict[str, dict[str, None]] = {}
    for run in runs:
        for warning in run.get("warnings") or ():
            variants_by_warning.setdefault(warning, {})[run["variant"]] = None
    count = len({run["variant"] for run in runs if not run["error"]})
    return [text if len(variants) == count else f"{', '.join(variants)}: {text}" for text, variants in variants_by_warning.items()]
