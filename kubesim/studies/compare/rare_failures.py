"""Allow for the random faults that a few seeds have not drawn.

Suppose that a job fails once in ten runs, and that five seeds draw no failure. They then agree that checkpoints only cost time, and the
interval of that difference has no width. But these seeds say nothing about what a failure does.

So each run records how many failures it *expected* from each *source* of failures. If all seeds together expect fewer than ``FAILURES_MIN``
from some source, the confidence intervals are widened by a *slack*: the share by which the missing failures could change a mean. This goes
by the expected number, because going by the number that was drawn would bias the verdict. Each metric has its own slack (``exposure.py``).
There are two kinds of source:

- A fault that recurs at random times (``random-failures``), whether it fails, drains or interrupts nodes, or does anything else.
- A fault that chooses a few victims at random (``spot-interruption``, ``kill-pods``). The rare event is then that it hits one given job of
  a trace, such as the longest.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from math import ceil
from statistics import fmean
from typing import TYPE_CHECKING, NamedTuple

from kubesim.results import Results
from kubesim.results.metrics import SAME_FRACTION
from kubesim.studies.compare.custom_metrics import EXPECTED_FAILURES, EXPOSURE
from kubesim.studies.compare.exposure import Exposure
from kubesim.studies.compare.totals import Run

if TYPE_CHECKING:
    from kubesim.faults.injector import Injector

FAILURES_MIN = 10  # with this many failures in all seeds together, the confidence interval needs no slack
# The most failures that the seeds may plausibly have missed: if three are expected, the chance of seeing none is 5 %.
UNSEEN_FAILURES = 3


class Rarity(NamedTuple):
    """What too few random failures mean for the comparison of two variants."""

    slack: float = 0  # the share of its value by which a mean may be off
    expected: float = 0  # the number of the rarest failures in all seeds
    seeds_needed: int = 0

    def advice(self, name: str, baseline: str, has_other_verdicts: bool) -> str:
        """Return a sentence without its full stop. It speaks of "what is in use" because failures of idle nodes do not count."""
        problem = f"failures of what is in use are too rare to tell {name} from {baseline}"
        if has_other_verdicts:
            problem += " in some metrics"
        return f"{problem}: these seeds expect {self.expected:.2g} in all, and about {self.seeds_needed:,} seeds would do"


def expected_failures(results: Results, injector: "Injector | None") -> list[tuple[int, int, float]]:
    """Return (MTBF, MTTR, how many failures a run like this one expects) for each source. Failures of idle nodes do not count.

    A recurring source is identified by its mean time between failures (MTBF) and its mean time to repair (MTTR), in nanoseconds. All random
    choices of victims count as one source, for which both times are 0.
    """
    if injector is None:
        return []
    seconds_in_use = dict(zip(results.nodes["name"], results.nodes["in_use_seconds"]))
    counts: dict[tuple[int, int], float] = defaultdict(float)
    for each in injector.recurrences:  # one for each node or other target of a recurring fault
        end_ns = injector.target.kernel.now_ns if each.end_ns is None else each.end_ns
        # A target that is no node counts as in use for the whole run.
        used_ns = seconds_in_use.get(each.name, results.metrics["duration_seconds"]) * 1e9
        counts[each.mtbf_ns, each.mttr_ns] += min(used_ns, end_ns - each.start_ns) / each.mtbf_ns
    # The victims matter only among jobs, since the replicas of a service are alike. With many victims in each run, luck evens out.
    # ``victim_chances`` has an entry for each victim: the chance that it was one given candidate, such as 0.05 among twenty.
    if len(results.jobs) and len(injector.victim_chances) < FAILURES_MIN:
        counts[0, 0] = sum(injector.victim_chances)
    return [(*source, count) for source, count in counts.items()]


def rarity(sides: Iterable[Sequence[Run]], metric: str = "") -> Rarity:
    """Return the rarity of the failures in the runs of two variants, which have the same seeds.

    The result has the largest slack of any source, and the counts of the rarest source. A negligible slack is ignored.
    Without a ``metric``, the slack is that of the worst case.
    """
    found = [each for runs in sides for each in _rare_sources(runs, metric)]
    notable = [each for each in found if each.slack > SAME_FRACTION]
    if not notable:
        return Rarity()
    rarest = min(notable, key=lambda each: each.expected)
    return rarest._replace(slack=max(each.slack for each in notable))


def _rare_sources(runs: Sequence[Run], metric: str) -> Iterable[Rarity]:
    """Yield a ``Rarity`` for each source of which the runs of one variant expect too few failures.

    For example, five runs expect 0.5 failures in all, with no time to repair. Each run may then have missed 0.1 failures, so the slack is
    0.1, and it takes 100 seeds to expect ``FAILURES_MIN``.
    """
    expected: dict[tuple[int, int], float] = defaultdict(float)
    for run in runs:
        for mtbf_ns, mttr_ns, count in run.get(EXPECTED_FAILURES) or ():
            expected[mtbf_ns, mttr_ns] += count
    for (_, mttr_ns), count in expected.items():
        if 0 < count < FAILURES_MIN:
            harm = _harm(runs, metric, mttr_ns / 1e9)
            # The seeds may have missed all the failures that they expect, but hardly more than ``UNSEEN_FAILURES``.
            missed_per_run = min(count, UNSEEN_FAILURES) / len(runs)
            yield Rarity(slack=harm * missed_per_run, expected=count, seeds_needed=ceil(FAILURES_MIN * len(runs) / count))


def _harm(runs: Sequence[Run], metric: str, repair_seconds: float) -> float:
    """Return the share by which one failure could change a run's value of a metric."""
    run_seconds = max(fmean(run["duration_seconds"] for run in runs), 1)
    worst = 1 + repair_seconds / run_seconds  # a failure costs the whole run and the time of the repair
    measured = [run for run in runs if run.get(EXPOSURE) and run.get(metric) is not None]
    estimates = [Exposure(**run[EXPOSURE]).harm(metric, run[metric], run_seconds, repair_seconds) for run in measured]
    return min(fmean(estimates), worst) if estimates else worst
