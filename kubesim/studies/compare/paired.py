"""Compare one metric of a variant with that of its baseline, seed by seed.

The two values of a seed form a *pair*. The verdict comes from a 95 % confidence interval over the pairs: that of their ratio where it can
be used, and otherwise that of their difference. If the interval excludes "no change", the variant is better or worse.
"""

from collections.abc import Sequence
from typing import NamedTuple

from kubesim.results.metrics import AVAILABILITY, describe, is_same
from kubesim.studies.compare.intervals import Interval, mean_interval, ratio_interval

BySeed = dict[int, float]  # the value of one metric for each seed
Pairs = Sequence[tuple[float, float]]  # the variant's and the baseline's value for each seed
WITHIN_NOISE = "within noise"
TOO_FEW_FAILURES = "too few failures"
CLEAR = ("better", "worse", "higher", "lower")  # the verdicts that find a difference
POWER_FACTOR = 1.4  # a true difference of this many margins of error gets a verdict about four times in five


class Summary(NamedTuple):
    """The columns of ``Comparison.table`` that come from the values alone."""

    mean: float | None  # of the variant's values
    difference: float | None  # the mean of the variant's value minus the baseline's; the next two are its interval
    low: float | None
    high: float | None
    pairs: int  # how many seeds have both values
    verdict: str
    mean_low: float | None  # the interval of ``mean``
    mean_high: float | None
    varies: bool | None  # whether the seed changes the variant's or the baseline's value
    ratio: float | None  # the geometric mean of the ratios, if the verdict rests on it; the next two are its interval
    ratio_low: float | None
    ratio_high: float | None
    detectable: float | None  # how large a difference these seeds would probably have shown


class Change(NamedTuple):
    """How a variant differs from its baseline. ``ratio`` is empty if the verdict should rest on ``difference``."""

    difference: Interval
    ratio: Interval = Interval()
    detectable: float | None = None


def summarise(metric: str, values: BySeed, baseline: BySeed, direction: int, slack: float = 0) -> Summary:
    """Compare a variant's values with the baseline's. For the baseline's own row, pass the same object as both.

    ``direction`` is 1 if higher is better, -1 if lower is, and 0 if neither is. ``slack`` is the share by which a mean may be off because
    the seeds drew too few random failures (see ``rare_failures.py``). Both intervals are widened by it.
    """
    is_baseline = values is baseline
    pairs = [] if is_baseline else [(value, baseline[seed]) for seed, value in values.items() if seed in baseline]
    change = _change(metric, pairs, slack)
    verdict = "baseline" if is_baseline else _verdict(metric, pairs, change, direction, slack)
    if verdict == TOO_FEW_FAILURES and not change.detectable:  # its intervals have no width, and would claim certainty
        change = Change(Interval(change.difference.value))
    mean = mean_interval(list(values.values()))
    varies = None
    if len(values) > 1:
        varies = _varies(metric, values) or _varies(metric, baseline)
    # Each ``Interval`` fills three columns: its value, and its two bounds.
    return Summary(mean.value, *change.difference, len(pairs), verdict, mean.low, mean.high, varies, *change.ratio, change.detectable)


def _change(metric: str, pairs: Pairs, slack: float) -> Change:
    """Return the intervals of the pairs' difference and ratio, both widened by ``slack``."""
    difference = mean_interval([value - base for value, base in pairs])
    if metric == AVAILABILITY:  # the ratio and the slack apply to the share of the time that is down
        pairs = [(1 - value, 1 - base) for value, base in pairs]
    ratio = _usable_ratio(metric, pairs, difference)
    if len(pairs) < 2:  # there are no bounds
        return Change(difference, ratio)
    own_mean, base_mean = (abs(sum(side)) / len(pairs) for side in zip(*pairs))
    wide_difference = difference.widened(slack * min(own_mean, base_mean))
    wide_ratio = ratio.scaled_outward(1 + slack)
    return Change(wide_difference, wide_ratio, _detectable(wide_difference, wide_ratio, base_mean))


def _usable_ratio(metric: str, pairs: Pairs, difference: Interval) -> Interval:
    """Return the interval of the ratio, or an empty one if the verdict should rest on the difference."""
    if describe(metric).is_share and metric != AVAILABILITY:  # it is read in percentage points
        return Interval()
    ratio = ratio_interval(pairs)
    # An effect that adds the same amount to small and large values has a steady difference, but ratios that vary too much to show it.
    is_steady = difference.margin is not None and difference.margin < abs(difference.value or 0) / 2
    return Interval() if is_steady and not ratio.excludes(1) else ratio


def _verdict(metric: str, pairs: Pairs, change: Change, direction: int, slack: float) -> str:
    """Return the verdict from the interval of the ratio, or from that of the difference if the ratio is empty."""
    difference, ratio, _ = change
    if pairs and all(is_same(metric, *pair) for pair in pairs):
        return TOO_FEW_FAILURES if slack else "same"
    if difference.value is None or difference.low is None:
        return "too few seeds"
    is_higher = difference.value > 0
    if ratio.value is None:
        is_clear = difference.excludes(0)
    else:
        is_higher_by_ratio = ratio.value < 1 if metric == AVAILABILITY else ratio.value > 1
        is_clear = ratio.excludes(1) and is_higher_by_ratio == is_higher  # the ratio and the difference must point the same way
    if not is_clear:
        return TOO_FEW_FAILURES if slack else WITHIN_NOISE
    if not direction:
        return "higher" if is_higher else "lower"
    return "better" if is_higher == (direction > 0) else "worse"


def _detectable(difference: Interval, ratio: Interval, base_mean: float) -> float:
    """Return how large a rise these seeds would probably have shown, in the metric's unit.

    That is ``POWER_FACTOR`` margins of error. The margin of a ratio is a factor, so it is raised to that power instead.
    """
    if ratio.value is None or ratio.high is None:
        return POWER_FACTOR * (difference.margin or 0)
    return base_mean * float((ratio.high / ratio.value) ** POWER_FACTOR - 1)


def _varies(metric: str, values: BySeed) -> bool:
    return bool(values) and not is_same(metric, min(values.values()), max(values.values()))
