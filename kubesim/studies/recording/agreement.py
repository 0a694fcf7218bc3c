"""Compare what a cluster really did with its replays, measure by measure, such as the mean wait of a Job's Pod.

A *variant* is a configuration with which the recording is replayed, once for each seed. The first variant, the *baseline*, is the unchanged
cluster. The distance between its mean and the recorded value is the *error* of the replay. Another variant counts as different from the
baseline only if the difference is larger than that error.

A *row* is a dict with the figures of one measure for one variant; ``Agreement`` lists its keys.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from itertools import chain
from statistics import fmean, stdev
from typing import NamedTuple

from kubesim.report import Cell, Section
from kubesim.report.units import format_count, number
from kubesim.types import Object

UNCHANGED = "unchanged"
WITHIN, NEAR, MISSED = "in range", "near", "missed"  # the verdicts of the baseline: how it agrees with the recording
WITHIN_ERROR = "within error"  # the verdict of another variant that is neither "higher" nor "lower" than the baseline
UNKNOWN = "unknown"
NEAR_SHARE = 0.1  # an error of this share of the recorded value is still "near"
SEEDS_MIN = 3  # with fewer, a miss may be chance
GAP_SECONDS_MIN = 0.1  # a smaller gap between a recorded and a simulated wait is not explained


class Measure(NamedTuple):
    """A figure that is taken of both the recording and the replays.

    A difference below ``resolution`` means nothing, because a real control plane takes about a second for each step.
    """

    label: str
    unit: str = ""
    resolution: float = 1
    own_label: str = ""  # for a sentence, if ``label`` refers to the row above it


MEASURES = {
    "job_pod_wait_seconds": Measure("mean wait of a Job's Pod", " s"),
    "other_pod_wait_seconds": Measure("mean wait of other Pods", " s"),
    "time_to_ready_seconds": Measure("their mean time to Ready", " s", own_label="mean time to Ready"),
    "pods_created": Measure("Pods created"),
    "pods_finished": Measure("Pods finished"),
    "pods_waiting": Measure("Pods waiting at the end"),
    "evictions": Measure("evictions"),
    "cpu_hours": Measure("requested CPU-hours", resolution=0.001),
    "node_hours": Measure("node-hours", resolution=0.001),
    "nodes_added": Measure("nodes added", resolution=0),
}


class Agreement:
    """The measures of a recording, and those of each variant's runs. The first variant is the baseline.

    Attributes:
        rows: For each measure and variant: ``recorded``, the ``mean``, ``min``, ``max`` and ``stdev`` over the seeds, and a ``verdict``.
            The baseline's verdict says how it agrees with the recording. Another variant's is "higher" or "lower" only if its mean
            differs from the baseline's by more than the sum of the two standard deviations, and by more than the ``error``. Verdicts use
            the standard deviation because, unlike the range, it does not grow with the number of seeds.
    """

    def __init__(self, recorded: Object, runs: Mapping[str, Sequence[Object]]) -> None:
        self._recorded = recorded
        self._variants = list(runs)
        self._baseline_runs = runs[self._variants[0]]
        self._seed_count = max(map(len, runs.values()))
        self.rows: list[Object] = []
        for name in MEASURES:
            values = {}  # by variant, the value of each seed that has one
            for variant, its_runs in runs.items():
                values[variant] = [run[name] for run in its_runs if run[name] is not None]
            if _is_worth_showing(recorded[name], list(chain(*values.values()))):
                self._add_rows(name, values)

    def _add_rows(self, name: str, values: Mapping[str, list[float]]) -> None:
        """Add one measure's row for each variant."""
        recorded = self._recorded[name]
        rows = [{"measure": name, "variant": variant, "recorded": recorded, **_spread(each)} for variant, each in values.items()]
        base = rows[0]
        error = None if None in (recorded, base["mean"]) else round(abs(base["mean"] - recorded), 4)
        for row in rows:
            if error is None or row["mean"] is None:
                verdict = UNKNOWN
            elif row is base:
                verdict = _baseline_verdict(row, error, MEASURES[name])
            else:
                verdict = _variant_verdict(row, base, error, MEASURES[name])
            self.rows.append({**row, "error": error, "verdict": verdict})

    def limited(self, verdict: str, mean: float, baseline: float) -> str:
        """Weaken the ``verdict`` of ``compare`` on a metric that the recording lacks, if the replay is too inexact to support it.

        The verdict stands only if ``mean`` and ``baseline`` differ by a larger share than the worst relative error of any measure.
        If the replay misses some measure by 20 %, for example, a gain of 15 % becomes "within error". An error within its measure's
        resolution is ignored. If any measure could not be checked, no difference counts.
        """
        if verdict not in ("better", "worse", "higher", "lower"):
            return verdict
        rows = self._rows_of(self._variants[0])
        if any(row["verdict"] == UNKNOWN for row in rows):
            return WITHIN_ERROR
        inexact = [row for row in rows if row["error"] > MEASURES[row["measure"]].resolution]
        worst_share = max((row["error"] / max(row["mean"], row["recorded"]) for row in inexact), default=0)
        exceeds_error = abs(mean - baseline) > worst_share * max(abs(mean), abs(baseline))
        return verdict if exceeds_error else WITHIN_ERROR

    def _rows_of(self, variant: str) -> list[Object]:
        return [row for row in self.rows if row["variant"] == variant]

    def answer(self) -> str:
        """Return a sentence on how the baseline agrees with the recording, and one for each other variant."""
        base = {row["measure"]: row for row in self._rows_of(self._variants[0])}
        lines = [self._baseline_sentence(list(base.values()))]
        lines += [self._variant_sentence(variant, base) for variant in self._variants[1:]]
        for name, row in base.items():
            is_wait = self._recorded.get(f"{name}_shares")  # only a wait has the workloads' shares of it
            if is_wait and row["verdict"] in (NEAR, MISSED) and row["error"] >= GAP_SECONDS_MIN:
                lines.append(self._cause_of_gap(row))
        return "\n".join(lines)

    def _baseline_sentence(self, rows: list[Object]) -> str:
        missed = [row for row in rows if row["verdict"] == MISSED]
        unknown = [row for row in rows if row["verdict"] == UNKNOWN]
        shown = missed or rows[:1]
        figures = "; ".join(f"{_label(row)} {_value(row, 'recorded')} recorded, {_range(row)} simulated" for row in shown)
        if missed and self._seed_count < SEEDS_MIN:
            return f"The replay differs from the recording, but it takes {SEEDS_MIN} seeds to tell that from chance: {figures}."
        if missed:
            return f"The replay differs from the recording: {figures}."
        if unknown:
            return f"The replay cannot be checked against the recording in {', '.join(map(_label, unknown))}."
        return f"The replay agrees with the recording in {format_count(len(rows), 'measure')}: {figures}."

    def _variant_sentence(self, variant: str, base: Mapping[str, Object]) -> str:
        """Name up to three measures in which a variant differs from the baseline, whose rows ``base`` has by measure."""
        rows = self._rows_of(variant)
        differing = [row for row in rows if row["verdict"] in ("higher", "lower")]
        changes = "; ".join(f"{_label(row)} {_range(row)} against {_value(base[row['measure']], 'mean')}" for row in differing[:3])
        is_known = any(row["verdict"] != UNKNOWN for row in rows)
        neither = "no measured difference exceeds the error of the replay and the spread over seeds" if is_known else "nothing is known"
        return f"With {variant}: {changes or neither}."

    def _cause_of_gap(self, row: Object) -> str:
        """Name the workload that accounts for most of the gap between a recorded wait and the baseline's, and why its Pod waited."""
        is_above = row["recorded"] > row["mean"]
        # The two sides are the recording, as a single run, and the baseline's runs.
        recording = [self._recorded]
        longer = recording if is_above else self._baseline_runs
        shorter = self._baseline_runs if is_above else recording
        gaps = _gaps_by_workload(row["measure"], longer, shorter)
        workload = max(gaps, key=gaps.__getitem__)
        reasons: dict[str, str] = {}  # by workload; those of the side with the longer wait come last, and so win
        for run in (*shorter, *longer):
            reasons |= run.get(f"{row['measure']}_reasons") or {}
        side, place = ("above", "recording") if is_above else ("below", "replay")
        label = MEASURES[row["measure"]].own_label or _label(row)
        gap = f"The recorded {label} is {side} the range, {number(row['error'])} s from the mean."
        return f"{gap} {workload} accounts for {number(gaps[workload])} s: in the {place}, its Pod {reasons[workload]}."

    def section(self) -> Section:
        """Return the table of all measures."""
        rows = []
        for of_measure in zip(*map(self._rows_of, self._variants)):  # one measure's row of each variant
            cells = [Cell(_range(row), row["verdict"]) for row in of_measure]
            rows.append((_label(of_measure[0]), _value(of_measure[0], "recorded"), *cells))
        text = f"Simulated: the mean of {format_count(self._seed_count, 'seed')}, with the range."
        text += f' "{NEAR}": the recording is within two standard deviations, plus a second, one Pod or {NEAR_SHARE:.0%}.'
        return Section("Recorded and simulated", ("measure", "recorded", *self._variants), rows, text)


def _gaps_by_workload(measure: str, longer: Sequence[Object], shorter: Sequence[Object]) -> dict[str, float]:
    """Return how many more seconds each workload adds to a mean wait in the runs ``longer`` than in ``shorter``, on average."""
    gaps: defaultdict[str, float] = defaultdict(float)
    for sign, runs in ((-1, shorter), (1, longer)):
        for run in runs:
            for workload, share in (run.get(f"{measure}_shares") or {}).items():
                gaps[workload] += sign * share / len(runs)
    return gaps


def _is_worth_showing(recorded: float | None, simulated: list[float]) -> bool:
    """Whether a measure has a value other than 0 somewhere, or is known of only one side: the recording or the replays."""
    if recorded is None:
        return bool(simulated)
    return not simulated or recorded != 0 or any(simulated)


def _spread(values: list[float]) -> Object:
    if not values:
        return dict.fromkeys(("mean", "min", "max", "stdev"))
    deviation = stdev(values) if len(values) > 1 else 0
    return {"mean": round(fmean(values), 4), "min": min(values), "max": max(values), "stdev": round(deviation, 4)}


def _baseline_verdict(row: Object, error: float, measure: Measure) -> str:
    """Return whether the recorded value is within the range of the baseline's runs, near it, or missed."""
    if row["min"] <= row["recorded"] <= row["max"]:
        return WITHIN
    tolerance = 2 * row["stdev"] + max(measure.resolution, NEAR_SHARE * row["recorded"])
    return NEAR if error <= tolerance else MISSED


def _variant_verdict(row: Object, base: Object, error: float, measure: Measure) -> str:
    """Return whether another variant is higher or lower than the baseline, or differs by too little to tell."""
    difference = row["mean"] - base["mean"]
    resolution = measure.resolution if measure.unit else 0  # between two replays, only times are inexact; counts are not
    if abs(difference) <= max(row["stdev"] + base["stdev"], error, resolution):
        return WITHIN_ERROR
    return "higher" if difference > 0 else "lower"


def _label(row: Object) -> str:
    return MEASURES[row["measure"]].label


def _value(row: Object, column: str) -> str:
    return number(row[column]) + ("" if row[column] is None else MEASURES[row["measure"]].unit)


def _range(row: Object) -> str:
    """Format the mean over the seeds, and their range if they differ, as in "3 s [2 to 5]"."""
    low = number(row["min"])
    high = number(row["max"])
    return _value(row, "mean") + ("" if low == high else f" [{low} to {high}]")
