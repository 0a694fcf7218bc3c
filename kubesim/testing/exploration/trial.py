"""Tries one plan, which is the tuple of faults for one run of ``explore``. This is the unit of work of a worker process.

If the run fails, the plan is shrunk to the fewest faults that still fail. If it passes, plans with one more fault are proposed. An external
program is not deterministic, so its failure is reported only if it recurs.
"""

from typing import Literal, NamedTuple

from kubesim.api.memo import clear_memos
from kubesim.drive.virtual import POSTPONEMENT
from kubesim.faults.api import INTERNAL, LOST_ANSWER
from kubesim.kernel.rng import Stream
from kubesim.testing.exploration import oracles, programs
from kubesim.testing.exploration.candidates import candidates
from kubesim.testing.exploration.plan import Plan, encode
from kubesim.testing.exploration.report import Finding, Violation
from kubesim.testing.exploration.run import Run
from kubesim.testing.exploration.run_checker import RunChecker

FAULTS_MAX = 4  # a plan of this size is not extended
REPEATS = 3  # attempts to reproduce a finding in a program, or to hit the right request
EXTENSIONS = 8  # drawn from each run
CLEAR_RUNS = 50  # after this many runs, the objects of finished runs are dropped from the process-wide caches


class Outcome(NamedTuple):
    """The result of a plan. It depends on no other plan, so any worker gives the same."""

    plan: Plan
    violation: Violation | None = None
    gap: Literal["", "unreached", "inconclusive", "unrepeated", "uncompared"] = ""  # why the run neither passed nor failed
    extensions: tuple[Plan, ...] = ()  # each adds a fault from the run's own trace, so it also reaches the requests of recovery
    repeats: tuple[Plan, ...] = ()  # the extension whose fault hits the retry of the last one
    warning_findings: tuple[Finding, ...] = ()  # warnings about a run that passed


class Trials:
    """Tries plans of one scenario, and checks each run with ``checker``."""

    def __init__(self, checker: RunChecker) -> None:
        self._checker = checker
        self._count = 0

    def __call__(self, plan: Plan) -> Outcome:
        """Try a plan."""
        self._count += 1
        if self._count % CLEAR_RUNS == 0:
            clear_memos()
        with POSTPONEMENT.during_creation():  # a Run that outlives a collection keeps its cluster until a pass over the whole heap
            return self._try(plan)

    def _try(self, plan: Plan) -> Outcome:
        run, violation = self._checker.attempt(plan)
        for _ in range(REPEATS - 1):
            if violation is None and self._is_misplaced(run):
                run, violation = self._checker.attempt(plan)
        if violation is not None:
            if not self._checker.reference.is_deterministic and violation.faults and not self._recurs(violation):
                summary = f"one run of {REPEATS + 1} with the same faults failed, so a race may be the cause: {violation.summary}"
                return Outcome(plan, gap="unrepeated", warning_findings=(Finding("unrepeated", summary, symptom=violation.name),))
            return Outcome(plan, self._shrunk(violation))
        if run.trace.hit_count < len(plan) or self._is_misplaced(run):
            return Outcome(plan, gap="unreached")
        if not self._checker.reference.is_comparable(run):
            return Outcome(plan, gap="inconclusive")
        outcome = self._with_extensions(run) if 0 < len(plan) < FAULTS_MAX and not any(each.through for each in plan) else Outcome(plan)
        warnings = (*run.uncompared, *oracles.surplus(self._checker.trace, run.trace, run.setup.ignore))
        return outcome._replace(gap="uncompared" if run.uncompared else "", warning_findings=warnings)

    def _is_misplaced(self, run: Run) -> bool:
        return not self._checker.reference.is_deterministic and programs.is_misplaced(run, self._checker.trace)

    def _recurs(self, violation: Violation) -> bool:
        again = (self._checker.attempt(violation.faults)[1] for _ in range(REPEATS))
        return any(each is not None and each.oracle == violation.oracle for each in again)

    def _with_extensions(self, run: Run) -> Outcome:
        plan, seed = run.plan, run.setup.config.seed
        more = [*filter(run.setup.selection.allows, candidates(run.trace, self._checker.reference.controllers))]
        retry = (plan[-1]._replace(after=plan[-1].after + 1),)
        repeats = (plan + retry,) if retry in more and plan[-1].kind in (INTERNAL, LOST_ANSWER) else ()
        Stream(seed, encode(seed, plan)).shuffle(more)
        return Outcome(plan, extensions=tuple(plan + each for each in more[:EXTENSIONS] if each != retry), repeats=repeats)

    def _shrunk(self, violation: Violation) -> Violation:
        """Leave out faults for as long as the run still fails."""
        plan = violation.faults
        for index in range(len(plan) if len(plan) > 1 else 0):
            rest = plan[index + 1 :]
            earlier = tuple(each._replace(after=max(each.after - 1, 0)) if each[1:4] == plan[index][1:4] else each for each in rest)
            # [1:4] is a fault's user, verb and resource.
            for tail in dict.fromkeys((rest, earlier)):  # without the fault its retry is gone too, and later requests move up
                if (smaller := self._checker.attempt(plan[:index] + tail)[1]) is not None:
                    return self._shrunk(smaller)
            first = tuple(each._replace(after=0) if each.verb else each for each in rest)  # a restart repeats the requests of the start
            smaller = None if first in (rest, earlier) else self._checker.attempt(plan[:index] + first)[1]
            if smaller is not None and smaller.name.rpartition("/")[0] == violation.name.rpartition("/")[0]:  # not another bug
                return self._shrunk(smaller)
        return violation
