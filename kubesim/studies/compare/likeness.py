"""Keep ``compare`` from calling a variant better only because it did less of the work, which also gives shorter times and lower costs.

A *variant* is one of the compared configurations, and the *baseline* is the one that it is compared with. Each run has ``Totals``: which
jobs it was given, started and ended, and its *shortfall*, the work that it left undone. Each metric has a ``Basis``, which names the totals
that must be ``equal`` for two of its values to be comparable. A verdict on a metric must pass two tests:

1. With every seed, those totals are equal in both variants. Otherwise the verdict is "not comparable". For example, a mean completion time
   needs the same jobs to have ended.
2. The winner has no unfair advantage: it has not left more work undone, was not given more faults, and its mean is not *diluted*, that is,
   taken over more attempts or more time. Otherwise "better" or "worse" becomes the neutral "lower" or "higher". A longer run can
   raise or lower fragmentation, so there a gain and a loss both stay neutral, whichever run is longer.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import product
from operator import attrgetter
from statistics import fmean
from typing import NamedTuple

from kubesim.report.units import format_count
from kubesim.results.metrics import describe, is_built_in, is_same
from kubesim.studies.compare.totals import EARLY_ENDS, Run, Totals

NOT_COMPARABLE = "not comparable"
JOBS_SHOWN = 3
DIFFERENCES = {  # by the field of ``Totals``
    "given": "were not given the same jobs",
    "ended": "did not end the same jobs in the same way",
    "until": "did not run for the same time",
    "started": "did not start the same Pods",
}


class Side(NamedTuple):
    """The runs of one variant, with the seeds at which both variants have a result."""

    runs: Sequence[Run]
    totals: Sequence[Totals]

    def has_more(self, other: "Side", metric: str) -> bool:
        """Return whether the mean of a metric is greater than on the other side."""
        values, others = ([run.get(metric) or 0 for run in side.runs] for side in (self, other))
        return _exceeds(values, others, metric)

    def falls_short(self, other: "Side") -> bool:
        """Return whether this side has left more undone than the other, by any measure."""
        return any(_exceeds(self._shortfalls(name), other._shortfalls(name)) for name in self.totals[0].shortfall)

    def _shortfalls(self, name: str) -> list[float]:
        """Return one measure of the work left undone, for each seed."""
        return [totals.shortfall.get(name, 0) for totals in self.totals]

    def was_given_more_faults(self, other: "Side") -> bool:
        """Return whether this side has another scenario, with more or longer faults.

        Under the same scenario, a difference in the faults comes from chance or from the variant itself, and does not count.
        """
        scenario = self.totals[0].faults
        if scenario is not None and scenario == other.totals[0].faults:
            return False
        amounts = (attrgetter("fault_count"), attrgetter("fault_seconds"))
        return any(_exceeds(map(amount, self.totals), map(amount, other.totals)) for amount in amounts)


def _exceeds(values: Iterable[float], others: Iterable[float], metric: str = "") -> bool:
    """Return whether the mean of ``values`` is above that of ``others`` by more than the metric's tolerance."""
    mean = fmean(values)
    other_mean = fmean(others)
    return mean > other_mean and not is_same(metric, mean, other_mean)


class Likeness:
    """How the runs of a variant differ from the baseline's in the work that they did.

    ``pairs`` has the variant's and the baseline's run for each seed. A *position* is an index into it.
    """

    def __init__(self, pairs: Sequence[tuple[Run, Run]]) -> None:
        self.variant, self.baseline = (Side(runs, list(map(Totals.read, runs))) for runs in zip(*pairs))
        self._both_ways = (self.variant, self.baseline), (self.baseline, self.variant)
        self._name, self._baseline_name = (run["variant"] for run in pairs[0])

    def _positions_that_differ(self, field: str) -> list[int]:
        """Return the positions of the seeds at which a field of ``Totals`` differs between the variant and the baseline."""
        pairs = zip(self.variant.totals, self.baseline.totals)
        return [position for position, (own, base) in enumerate(pairs) if getattr(own, field) != getattr(base, field)]

    def fair_verdict(self, metric: str, verdict: str, direction: int) -> str:
        """Correct a verdict that rests on the metric's values alone. ``direction`` is 1 if higher is better, -1 if lower is, or else 0."""
        basis = describe(metric).basis
        is_comparable = not any(map(self._positions_that_differ, basis.equal))
        if direction and not is_comparable and is_built_in(metric):  # a user's metric may allow for the difference
            return NOT_COMPARABLE
        if verdict not in ("better", "worse"):
            return verdict
        winner, loser = (self.variant, self.baseline) if verdict == "better" else (self.baseline, self.variant)
        is_diluted = any(winner.has_more(loser, each) or (basis.is_two_sided and loser.has_more(winner, each)) for each in basis.diluted_by)
        may_be_due_to_harm = winner.falls_short(loser) or winner.was_given_more_faults(loser)
        if is_comparable and not is_diluted and not may_be_due_to_harm:
            return verdict
        is_higher = (verdict == "better") == (direction > 0)
        return "higher" if is_higher else "lower"

    def warnings(self) -> Iterator[str]:
        """Yield a warning if the variants did not do the same work, or did not finish it before their time limit."""
        for field, difference in DIFFERENCES.items():
            if positions := self._positions_that_differ(field):
                seeds = f"with {len(positions)} of {format_count(len(self.variant.runs), 'seed')}"
                examples = self._examples(positions[0])
                yield f"{self._name} and {self._baseline_name} {difference} {seeds}, so some metrics have no verdict{examples}"
                return
        yield from self.shortfalls()
        for position, run in enumerate(self.variant.runs):
            if self.variant.totals[position].until is not None and run.get("jobs_unfinished"):
                yield f"the verdicts on {self._name} leave out the jobs that until has cut off{self._examples(position)}"
                return

    def shortfalls(self) -> Iterator[str]:
        """Yield a clause for each of the two variants that has left more undone than the other, as by starving a service."""
        for side, other in self._both_ways:
            if side.falls_short(other):
                name = side.runs[0]["variant"]
                other_name = other.runs[0]["variant"]
                examples = self._examples(self._positions_that_differ("shortfall")[0])
                yield f"{name} left more work undone than {other_name}, so none of its gains counts{examples}"

    def rejections(self) -> Iterator[str]:
        """Yield a sentence for each of the two variants whose policy has rejected jobs, and for each in which some were cancelled."""
        for side, (metric, verb, own_cause) in product((self.variant, self.baseline), EARLY_ENDS):
            for run, totals in zip(side.runs, side.totals):
                if count := run.get(metric):
                    names = [name for name, cause in totals.unfinished.items() if cause == own_cause][:JOBS_SHOWN]
                    examples = f", such as {', '.join(names)}" if names else ""
                    yield f"With seed {run['seed']}, {run['variant']} {verb} {format_count(count, 'job')}{examples}."
                    break

    def _examples(self, position: int) -> str:
        """Return the end of a warning, which names some jobs that one pair of runs left unfinished and says why.

        Each side names the jobs whose fate differs on the other side. If both left the same jobs for the same reasons, those are named
        once.
        """
        text = ""
        for side, other in self._both_ways:
            run = side.runs[position]
            causes = side.totals[position].unfinished
            other_causes = other.totals[position].unfinished
            names_all = causes == other_causes and side is self.variant  # the baseline then names none
            jobs = [job for job, cause in causes.items() if names_all or cause != other_causes.get(job)]
            if jobs:
                count = max(run["jobs_unfinished"] + (run.get("jobs_rejected") or 0) + (run.get("jobs_cancelled") or 0), len(causes))
                shown = ", ".join(f"{job} {causes[job]}" for job in jobs[:JOBS_SHOWN])
                text += f"; with seed {run['seed']}, {run['variant']} left {format_count(count, 'job')} unfinished: {shown}"
        return text
