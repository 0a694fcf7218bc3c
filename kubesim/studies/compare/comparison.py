"""The result of ``compare``: each metric of each variant against the baseline, paired by seed."""

from math import isclose
from pathlib import Path
from typing import Any, Self

from kubesim.report import Report
from kubesim.results import Table
from kubesim.results.metrics import describe
from kubesim.studies.compare import report as comparison_report
from kubesim.studies.compare.intervals import mean_interval
from kubesim.studies.compare.own_metrics import DIRECTIONS
from kubesim.studies.sweep.run import load_sweep

SAME_FRACTION = 0.0005
SAME_SECONDS = 0.0025  # a Pod takes 2 ms longer to start without a batch queue
BySeed = dict[int, float]


class Comparison:
    """Variants side by side. In a notebook it displays as its report.

    Attributes:
        variants: Their names; the first is the baseline.
        runs: A row per variant and seed, with its metrics or its error.
        table: A row per metric and variant: the mean, the mean difference from the baseline with its 95 % interval, and a verdict.
        owners: The same for the job metrics of each owner; empty if no job has one.
        warnings: Failed runs, and what else limits the comparison.
    """

    def __init__(self, runs: Table) -> None:
        self.variants: list[str] = list(dict.fromkeys(runs["variant"]))
        hidden = ("details", "warnings", "owners", DIRECTIONS)
        self.runs = Table({name: values for name, values in runs.columns.items() if name not in hidden})
        self._directions = {name: better for each in runs.columns.get(DIRECTIONS, ()) for name, better in (each or {}).items()}
        metrics = [name for name in self.runs.columns if name not in ("variant", "seed", "error", "mode", "mode_reason")]
        self.table = Table.from_rows(row for metric in metrics for row in self._rows(self.runs, metric))
        self.owners = Table.from_rows(
            {"owner": owner, **row} for owner, own in _by_owner(runs).items() for metric in own.names[2:] for row in self._rows(own, metric)
        )
        self.warnings = _warnings(runs)
        self._details = {run["variant"]: run["details"] for run in runs if run.get("details")}

    @classmethod
    def load(cls, folder: str | Path) -> Self:
        """Read the output folder of ``compare``, written by this or an earlier release. Raises ValueError for any other."""
        runs = load_sweep(folder)
        if "variant" not in runs.columns:
            raise ValueError(f"{folder} holds no runs of a comparison; load_sweep reads those of a sweep")
        return cls(runs)

    @property
    def tables(self) -> dict[str, Table]:
        """The tables by the names of their files."""
        return {"runs": self.runs, "comparison": self.table, **({"owners": self.owners} if len(self.owners) else {})}

    def _rows(self, runs: Table, metric: str) -> list[dict[str, Any]]:
        values: dict[str, BySeed] = {variant: {} for variant in self.variants}
        for variant, seed, value in zip(runs["variant"], runs["seed"], runs[metric]):
            if value is not None:
                values[variant][seed] = value
        baseline = values[self.variants[0]]
        better = self._directions.get(metric, describe(metric).better)
        rows = [{"metric": metric, "variant": variant, **_against(metric, own, baseline, better)} for variant, own in values.items()]
        return rows if any(values.values()) else []

    def answer(self) -> str:
        """Return a sentence per variant on how it differs from the baseline."""
        return comparison_report.answer(self.table, self.variants)

    def report(self, title: str = "kubesim compare") -> Report:
        """Return the report; ``comparison.report().write("report.html")`` saves it."""
        table = comparison_report.metrics_section(self.table, self.variants, len(set(self.runs["seed"])))
        owners = comparison_report.owner_sections(self.owners, self.variants)
        charts = comparison_report.detail_sections(self._details, min(self.runs["seed"]))
        verdict = "bad" if any(self.runs["error"]) else ""
        return Report(title, self.answer(), verdict, (), [table, *owners, *charts], self.warnings)

    def __repr__(self) -> str:
        return f"<Comparison: {self.answer()}>"

    def _repr_html_(self) -> str:
        return self.report()._repr_html_()


def _by_owner(runs: Table) -> dict[str, Table]:
    """For each owner, a row per run with its variant, its seed and the owner's metrics."""
    rows: dict[str, list[dict[str, Any]]] = {}
    for run in runs:
        for row in Table(run.get("owners") or {}):
            rows.setdefault(row.pop("owner"), []).append({"variant": run["variant"], "seed": run["seed"], **row})
    return {owner: Table.from_rows(own) for owner, own in rows.items()}


def _against(metric: str, own: BySeed, baseline: BySeed, better: int) -> dict[str, Any]:
    pairs = [] if own is baseline else [(value, baseline[seed]) for seed, value in own.items() if seed in baseline]
    differences = [value - base for value, base in pairs]
    difference, low, high = mean_interval(differences)
    is_same = bool(pairs) and all(_is_same(metric, *pair) for pair in pairs)
    verdict = "baseline" if own is baseline else "same" if is_same else _verdict(low, high, better)
    mean = mean_interval(list(own.values()))[0]
    return {"mean": mean, "difference": difference, "low": low, "high": high, "pairs": len(pairs), "verdict": verdict}


def _is_same(metric: str, value: float, base: float) -> bool:
    """Counts must be equal. Means over time also move with the milliseconds that a run takes to start and to settle."""
    if isinstance(value, int):
        return value == base
    return isclose(value, base, rel_tol=SAME_FRACTION, abs_tol=SAME_SECONDS if metric.endswith("_seconds") else 0)


def _verdict(low: float | None, high: float | None, better: int) -> str:
    if low is None or high is None:
        return "too few seeds"
    if low <= 0 <= high:
        return "within noise"
    if not better:
        return "higher" if low > 0 else "lower"
    return "better" if low * better > 0 else "worse"


def _warnings(runs: Table) -> list[str]:
    failures: dict[tuple[str, str], list[str]] = {}
    for run in runs:
        if run["error"]:
            failures.setdefault((run["variant"], run["error"]), []).append(str(run["seed"]))
    found = [f"{variant} failed with seed {', '.join(seeds)}: {error}" for (variant, error), seeds in failures.items()]
    if any(run.get("pods_unscheduled") for run in runs):
        found.append("some Pods were never scheduled; waits and makespan leave them out, so compare the unscheduled Pods first")
    return [*found, *dict.fromkeys(warning for run in runs for warning in run.get("warnings") or ())]
