"""The result of ``compare``, which runs one workload on several variants of a cluster with the same seeds.

Each variant is compared with a *baseline*, which is normally the first variant. If an option is varied too, such as the load, each of its
values has its own baseline: the first variant at that value. A variant's runs are paired with its baseline's runs by seed. The confidence
interval of the paired ratios or differences determines a verdict such as "better", "worse" or "within noise" (``paired.py``).

Three things can weaken that verdict: the runs did not do the same work (``Likeness``), random failures were too rare to show their effect
(``Rarity``), or the replay of a recording is too inexact (``Agreement``).

``runs`` is the table of all runs, with one row for each variant and seed. A variant's ``Setting`` has its values of the varied options,
such as ``load=2``, and its *series*, which is its name without them.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator
from functools import cached_property
from pathlib import Path
from typing import Any, Self

from kubesim.report import Report, Section
from kubesim.results import Table
from kubesim.results import sections as result_sections
from kubesim.results.metrics import METRICS, describe
from kubesim.studies.compare import figures, selection
from kubesim.studies.compare.custom_metrics import DIRECTIONS, HIDDEN_COLUMNS, RESERVED_COLUMNS
from kubesim.studies.compare.details import detail_sections
from kubesim.studies.compare.inputs import SAME_JOBS, Inputs
from kubesim.studies.compare.likeness import Likeness
from kubesim.studies.compare.paired import CLEAR, TOO_FEW_FAILURES, BySeed, summarise
from kubesim.studies.compare.rare_failures import Rarity, rarity
from kubesim.studies.compare.report import SHOWN_OWNER_METRICS, metrics_sections, owner_sections, sides
from kubesim.studies.compare.sentences import summary_sentences
from kubesim.studies.compare.totals import Run
from kubesim.studies.compare.variants import Setting
from kubesim.studies.recording.agreement import Agreement
from kubesim.studies.sweep.run import load_sweep

EMPTY_START = "each slice starts on an empty cluster, so waits and completion times can be far below those of the whole trace"


class Comparison:
    """The metrics of several variants of a cluster, side by side. In a notebook it displays as its report.

    Times and costs are "not comparable" if the variants stop at different times, or if a job's outcome differs between them with some seed.
    A warning names those jobs. Waits are "not comparable" if a job started in only one variant.

    The *winner* of a metric is the variant with the better number, and can be the baseline. The verdict is "lower" or "higher", in place of
    "better" or "worse", in these cases:

    - The winner left more core-seconds or GPU-seconds of work undone, for example by keeping a long-running job pending.
    - The variants have different fault scenarios, and the winner has more or longer faults. Faults may lower a metric, as when fewer nodes
      are in use because some are down.
    - The winner's mean is taken over a longer run, or over more attempts to run the jobs. For fragmentation, either mean is.

    If fewer than ten random failures of a kind are expected over all seeds, each interval is widened. If only the wider interval includes
    "no change", the verdict is "too few failures". Suppose that you expect two failures in five runs, but by luck none occurs. A variant
    with checkpoints is then slower in every run, although checkpoints might pay off after a failure.

    Attributes:
        variants: The names of the variants; the first is the baseline.
        runs: A row per variant and seed, with the run's metrics or its error.
        table: A row per metric and variant: the mean, the mean difference from the baseline with its 95 % interval, and a verdict.
            ``ratio``, ``ratio_low`` and ``ratio_high`` are the geometric mean ratio and its interval, where the verdict rests on them.
            For ``availability``, they are ratios of the share of the time that is down.
            ``mean_low`` and ``mean_high`` are the interval of the mean itself, and ``varies`` is false if no seed changes the row's values.
            ``detectable`` is how large a difference these seeds would probably have shown.
        recorded: With ``changes``, a row per measure and variant: what was ``recorded``, the ``mean``, ``min`` and ``max`` over the seeds,
            the baseline's ``error``, and a verdict. A difference in ``table`` then counts only above the replay's largest relative error.
        reading: How the first variant's trace was read, as in ``Results``; None without a table.
        accounting: One row with the rows, core-hours and GPU-hours that were read from that trace; empty without one.
        warnings: Messages about failed runs and about other limits of the comparison.
    """

    def __init__(self, runs: Table) -> None:
        self.variants: list[str] = list(dict.fromkeys(runs["variant"]))
        # Besides the metrics, this has the hidden columns that ``_run`` in run.py saves, such as "setting", "details" and "replayed".
        self._all_runs = runs
        self._settings = _settings(runs)
        self._baselines = _baselines(self._settings)
        self.runs = Table({name: values for name, values in runs.columns.items() if name not in HIDDEN_COLUMNS})
        self._directions: dict[str, int] = {}  # for each custom metric: 1 if higher is better, -1 if lower is, and 0 if neither is
        for run in runs:
            self._directions |= run.get(DIRECTIONS) or {}

        # What limits the verdicts: unequal work, rare failures, and for a recording, how well its replay agrees with it.
        self._likeness = {name: Likeness(pairs) for name, pairs in _pairs(runs, self._baselines).items()}
        self._is_sliced = any(runs.columns.get("slice_share", ()))
        self._agreement = _agreement(runs)
        self._inputs = Inputs(runs)
        self.reading = self._inputs.reading
        self.accounting = self._inputs.accounting

        self.recorded = Table.from_rows(self._agreement.rows if self._agreement else ())
        metrics = [name for name in self.runs.columns if name not in RESERVED_COLUMNS]
        self.table = Table.from_rows(row for metric in metrics for row in self._rows(self.runs, metric))

        self.warnings = _study_warnings(runs)
        for likeness in self._likeness.values():
            self.warnings += likeness.warnings()
        self.warnings += self._rare_failure_advice()
        if self._is_sliced:
            self.warnings.append(EMPTY_START)
        self.warnings += _run_warnings(runs)
        self._details = {run["variant"]: run["details"] for run in runs if run.get("details")}

    @classmethod
    def load(cls, folder: str | Path) -> Self:
        """Read the output folder of ``compare``, written by this or an earlier release. Raises ValueError for any other folder."""
        runs = load_sweep(folder)
        if "variant" not in runs.columns:
            raise ValueError(f"{folder} holds no runs of a comparison; load_sweep reads those of a sweep")
        return cls(runs)

    @cached_property
    def owners(self) -> Table:
        """Like ``table``, for the job metrics of each owner (a user or team in the trace); empty if no job has an owner."""
        return Table.from_rows(self._owner_rows())

    @property
    def tables(self) -> dict[str, Table]:
        """The tables, keyed by the names of the files that they are saved as."""
        optional = {"owners": self.owners, "recorded": self.recorded}
        return {"runs": self.runs, "comparison": self.table, **{name: table for name, table in optional.items() if len(table)}}

    def _rows(self, runs: Table, metric: str) -> list[dict[str, Any]]:
        """Return a row for each variant that compares ``metric`` with the baseline. Return no rows if no run has a value."""
        values: dict[str, BySeed] = {variant: {} for variant in self.variants}
        for variant, seed, value in zip(runs["variant"], runs["seed"], runs[metric]):
            if value is not None:
                values[variant][seed] = value
        if not any(values.values()):
            return []
        return [
            self._row(metric, name, values[name], values[baseline], is_of_all_jobs=runs is self.runs)
            for name, baseline in self._baselines.items()
        ]

    def _row(self, metric: str, name: str, values: BySeed, baseline: BySeed, is_of_all_jobs: bool) -> dict[str, Any]:
        """Return the row of ``table`` for one metric of the variant ``name``, given its values and its baseline's by seed."""
        direction = self._directions.get(metric, describe(metric).better)
        is_plain_count = metric in METRICS and not direction  # such as the number of jobs, which no failure changes
        # A failure may hit all jobs of one owner, so their metrics get the slack of the worst case.
        slack = 0 if is_plain_count else self._rarity(name, metric if is_of_all_jobs else "").slack
        summary = summarise(metric, values, baseline, direction, slack)
        row = {"metric": metric, "variant": name, **summary._asdict(), "baseline": self._baselines[name]}
        # Weaken the verdict where needed. A baseline's own row has no pairs, and no ``Likeness``.
        if summary.pairs:
            row["verdict"] = self._likeness[name].fair_verdict(metric, summary.verdict, direction)
            if self._agreement is not None:
                row["verdict"] = self._agreement.limited(row["verdict"], row["mean"], baseline=row["mean"] - row["difference"])
        return row

    def _rarity(self, name: str, metric: str = "") -> Rarity:
        likeness = self._likeness.get(name)
        return rarity((likeness.variant.runs, likeness.baseline.runs), metric) if likeness else Rarity()

    def _owner_rows(self, metrics: Collection[str] | None = None) -> Iterator[dict[str, Any]]:
        """Yield the rows of ``owners``: these job metrics of each owner, by default all, compared between the variants."""
        for owner, owner_runs in _by_owner(self._all_runs).items():
            for metric in owner_runs.names[2:]:  # the columns after "variant" and "seed"
                if metrics is None or metric in metrics:
                    yield from ({"owner": owner, **row} for row in self._rows(owner_runs, metric))

    def _rare_failure_advice(self) -> list[str]:
        """Return how many seeds would do, for each variant with the verdict "too few failures"."""
        advice = []
        for name in dict.fromkeys(row["variant"] for row in self.table if row["verdict"] == TOO_FEW_FAILURES):
            has_verdict = any(row["variant"] == name and row["verdict"] in CLEAR for row in self.table)
            advice.append(self._rarity(name).advice(name, self._baselines[name], has_verdict))
        return advice

    def answer(self) -> str:
        """Return a sentence per variant on how it differs from the baseline, followed by any caveats."""
        notes = [f"{note}." for note in self._inputs.nodes_notes]
        notes += self._inputs.rows_notes
        notes += self._inputs.sampling_notes
        notes += self._inputs.assumptions
        if self._agreement is not None:
            return "\n".join([self._agreement.answer(), *notes])
        sentences = summary_sentences(self.table, self._settings)
        for name, likeness in self._likeness.items():
            for shortfall in likeness.shortfalls():
                sentences[name] += f" {shortfall}."
        lines = list(sentences.values())
        for likeness in self._likeness.values():
            lines += likeness.rejections()
        lines += [f"Random {advice}." for advice in self._rare_failure_advice()]
        if self._is_sliced:
            lines.append(f"{EMPTY_START.capitalize()}.")
        if self._inputs.has_same_jobs and any(row["verdict"] not in ("same", "baseline") for row in self.table):
            lines.append(SAME_JOBS)
        return "\n".join(dict.fromkeys([*lines, *notes]))

    def input_sections(self) -> list[Section]:
        """Return the report's tables of how the trace was read, and of its totals."""
        return [*result_sections.reading(self.reading), *result_sections.accounting(self.accounting)]

    def report(self, title: str | None = None) -> Report:
        """Return the report; ``comparison.report().write("report.html")`` saves it. The default title names the variants."""
        seed_count = len(set(self.runs["seed"]))
        main_table, *other_tables = metrics_sections(self.table, self._settings, seed_count)
        note = "; slices that start empty" if self._is_sliced else ""
        sweep = figures.sweep_sections(selection.rows_to_show(self.table), self._settings, note)
        distributions = figures.distribution_sections(self._all_runs, self._settings, note)
        owners = owner_sections(Table.from_rows(self._owner_rows(SHOWN_OWNER_METRICS)), self.variants)
        # The charts over time show only the variants at the last varied value, since they would be unreadable with all.
        last_baseline = self._baselines[self.variants[-1]]
        details = {name: each for name, each in self._details.items() if self._baselines[name] == last_baseline}
        charts = detail_sections(details, min(self.runs["seed"]))
        status = "bad" if any(self.runs["error"]) else ""  # sets the colour beside the answer
        recorded = [self._agreement.section()] if self._agreement else []
        sections = [*recorded, *sweep, main_table, *distributions, *other_tables, *owners, *charts, *self.input_sections()]
        versions = sorted(set(filter(None, self.runs.columns.get("kubernetes_version", ()))))
        headline = [("Kubernetes", ", ".join(versions))] if versions else []
        headline += [("variants", f"{len(self.variants):,}"), ("seeds", f"{seed_count:,}")]
        title = f"kubesim compare: {sides(self.variants)}" if title is None else title
        return Report(title, self.answer(), status, headline, sections=sections, warnings=self.warnings)

    def __repr__(self) -> str:
        return f"<Comparison: {self.answer()}>"

    def _repr_html_(self) -> str:
        return self.report()._repr_html_()


def _agreement(runs: Table) -> Agreement | None:
    """If the runs replay a real cluster's recording, return how well they agree with what was recorded. Otherwise return None."""
    replays = [run for run in runs if run.get("replayed")]
    if not replays:
        return None
    measures: dict[str, list[Any]] = {name: [] for name in runs["variant"]}
    for run in replays:
        measures[run["variant"]].append(run["replayed"]["simulated"])
    return Agreement(replays[0]["replayed"]["recorded"], measures)


def _settings(runs: Table) -> dict[str, Setting]:
    """Return each variant's setting. A variant whose runs have all failed has saved none, and gets one with only its name."""
    saved = {run["variant"]: Setting(*run["setting"]) for run in runs if run.get("setting")}
    return {variant: saved.get(variant, Setting(variant, {})) for variant in runs["variant"]}


def _pairs(runs: Table, baselines: dict[str, str]) -> dict[str, list[tuple[Run, Run]]]:
    """Return the runs of each variant, each with the baseline's run of that seed. Runs that have failed are left out."""
    succeeded = {(run["variant"], run["seed"]): run for run in runs if not run["error"]}
    pairs: dict[str, list[tuple[Run, Run]]] = defaultdict(list)
    for (name, seed), run in succeeded.items():
        base = succeeded.get((baselines[name], seed))
        if base is not None and base is not run:
            pairs[name].append((run, base))
    return pairs


def _baselines(settings: dict[str, Setting]) -> dict[str, str]:
    """Return each variant's baseline.

    With two queues at two loads, that is the first queue at the same load. If only the load differs, it is the first variant of all.
    """
    first = next(iter(settings))
    if len({setting.series for setting in settings.values() if setting.labels}) < 2:
        return dict.fromkeys(settings, first)
    # The first variant at each combination of varied values, such as "load=2". A variant whose runs have all failed has the text "".
    firsts: dict[str, str] = {"": first}
    return {name: firsts.setdefault(setting.text, name) for name, setting in settings.items()}


def _by_owner(runs: Table) -> dict[str, Table]:
    """Return a table for each owner. It has a row per run, with the variant, the seed and that owner's job metrics."""
    rows: dict[str, list[dict[str, Any]]] = {}
    for run in runs:
        for row in Table(run.get("owners") or {}):
            rows.setdefault(row.pop("owner"), []).append({"variant": run["variant"], "seed": run["seed"], **row})
    return {owner: Table.from_rows(owner_rows) for owner, owner_rows in rows.items()}


def _study_warnings(runs: Table) -> list[str]:
    """Return warnings about failed runs, Pods that were never scheduled, and slices that overlap."""
    failures: dict[tuple[str, str], list[str]] = {}  # (variant, error) -> seeds
    for run in runs:
        if run["error"]:
            failures.setdefault((run["variant"], run["error"]), []).append(str(run["seed"]))
    found = [f"{variant} failed with seed {', '.join(seeds)}: {error}" for (variant, error), seeds in failures.items()]
    if any(run.get("pods_unscheduled") for run in runs):
        found.append("some Pods were never scheduled; the makespan and the waits for a start leave them out")
    covered = max(run.get("slice_share") or 0 for run in runs) * len(set(runs["seed"]))
    if covered > 1:
        found.append(f"the slices add up to {covered:.2g} times the trace, so they overlap, and the intervals hold for this trace only")
    return found


def _run_warnings(runs: Table) -> list[str]:
    """Return each warning of the runs once. One that concerns only some variants begins with their names."""
    variants_by_warning: dict[str, dict[str, None]] = {}  # each inner dict is an ordered set of names
    for run in runs:
        for warning in run.get("warnings") or ():
            variants_by_warning.setdefault(warning, {})[run["variant"]] = None
    count = len({run["variant"] for run in runs if not run["error"]})
    found = []
    for text, variants in variants_by_warning.items():
        found.append(text if len(variants) == count else f"{', '.join(variants)}: {text}")
    return found
