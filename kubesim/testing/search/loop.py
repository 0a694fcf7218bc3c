"""The search loop of ``explore`` and ``explore_quorum``: choose which runs with faults are made, and count their outcomes.

The *subject* is the user's test scenario on a cluster or on an etcd quorum, and a *plan* is the faults of one run. A *runner* makes the
runs, possibly in worker processes. The plans are tried in this order:

1. The *systematic* plans: one fault at each request and watch event of the run without faults. If such a run reaches code of recovery that
   no earlier one did, the *aimed* combinations follow it at once. They have a second fault in that code.
2. The random combinations. Each run without a violation offers *extensions*, which are its plan with one more fault, to draw from.

With a *replay*, the encoded plan of an earlier finding, only that plan is tried. ``Coverage`` has the counts and warnings of the search.
"""

import inspect
import warnings
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from itertools import islice
from typing import Any

from kubesim.drive.deadline import Deadline, TimeIsUp
from kubesim.kernel.rng import Stream
from kubesim.report.progress import Report, progress_display
from kubesim.testing.console import console
from kubesim.testing.search.contract import Subject
from kubesim.testing.search.exits import ExitCounts
from kubesim.testing.search.findings import Findings
from kubesim.testing.search.plan import (
    CHILD_KINDS,
    DELETION,
    EDIT_KINDS,
    HISTORY_TEXTS,
    Plan,
    Replay,
    encode,
    first_of_each_form,
    moved_plans,
)
from kubesim.testing.search.report import MISSING_WATCH, Coverage, InconclusiveWarning, NoVerdict, Violation, warning_text
from kubesim.testing.search.selection import Selection
from kubesim.testing.search.status import status
from kubesim.testing.search.trial import Outcome, outcome_of
from kubesim.testing.search.workers import ExecutorSpec, Runner, open_runner, serial_runner

EXTENSIONS_MAX = 2_000  # beyond this number, random extensions are discarded
BATCH_SIZE = 25  # combinations that are drawn together, so that workers can try them at once
DETERMINISM_CHECKS = 3  # how often the fault-free run is repeated before a violation is blamed on its faults


@dataclass(frozen=True)
class Options:
    """The arguments that ``explore`` documents and ``explore_quorum`` shares. Raises ValueError."""

    replay: Replay | None
    keep_going: bool
    accept: Sequence[str]
    selection: Selection
    workers: ExecutorSpec
    budget: int | None
    max_runs: int
    deadline: Deadline
    progress: Report | bool | None
    on_finding: Callable[[Violation], object] | None

    def __post_init__(self) -> None:
        check_numbers(budget=self.budget or 0, max_runs=self.max_runs)
        if isinstance(self.workers, int) and self.workers < 1:
            raise ValueError(f"workers is {self.workers}; expected 1 or more")


def check_numbers(**numbers: object) -> None:
    """Raise ValueError unless each is a count."""
    for name, value in numbers.items():
        if type(value) is not int or value < 0:
            raise ValueError(f"{name} is {value!r}; expected a whole number of 0 or more")


def checked_invariants(scenario: object, invariants: Iterable[Any]) -> tuple[Any, ...]:
    """Return one or several invariants as a tuple. Raises ValueError unless they and the scenario are plain functions."""
    checks = (invariants,) if callable(invariants) else tuple(invariants)
    for function in (scenario, *checks):
        if not callable(function) or inspect.iscoroutinefunction(function) or inspect.isgeneratorfunction(function):
            raise ValueError(f"a scenario or invariant is {function!r}; expected a plain function")
    return checks


def search(build: Callable[[], Subject], options: Options, local_runner: Callable[[Any], Runner] = serial_runner) -> Coverage:
    """Search the subject that ``build`` returns. ``local_runner(subject)`` makes the runs if there are no workers."""
    __tracebackhide__ = True  # for pytest
    console.start_over()
    try:
        with status.reporting(options.progress is not False), progress_display("runs", options.progress) as progress:
            coverage = _Search(build(), options, progress).run(local_runner)
    except Violation as violation:
        # The report has the log of the run that has failed. The output of all others would only bury it.
        if options.replay is None and (violation.faults or violation.log):
            console.start_over()
        raise violation.with_traceback(None) from violation.__cause__
    except TimeIsUp:
        raise NoVerdict("the time was up during a run without faults; raise time_limit", Coverage()) from None
    # A test that passes seldom prints its verdict.
    for name, text in coverage.warnings.items():
        is_set_aside = name.startswith(("inconclusive/", "unrepeated/"))
        heading = "a failed check was set aside" if is_set_aside else f"the search has the warning {name}"
        warnings.warn(f"{heading}: {text}", InconclusiveWarning, stacklevel=3)
    return coverage


class _Search:
    """The state of one search: the findings and the coverage so far, and the extensions that can still be drawn.

    A *shortfall* is the reason why a search has tested nothing, or "" if it has. It becomes the message of ``NoVerdict``.
    """

    def __init__(self, subject: Subject, options: Options, progress: Report | None) -> None:
        self._subject = subject
        self._progress = progress
        self._options = options
        self._random = Stream(subject.seed, "explore")
        self._extensions: list[Plan] = []  # those that have not been drawn yet
        self._retry_extensions: list[Plan] = []  # kept apart: their further fault hits the first attempt to recover
        self._aimed_keys: set[Hashable] = set()  # the code of recovery that has had its second fault
        self._aimed: set[Plan] = set()  # the plans with those second faults
        self._tried_plans: list[Plan] = []
        self._budget = subject.combinations if options.budget is None else options.budget  # the number of combinations to try
        self._findings = Findings(options.accept)
        # A missing watch of a child waits for the other faults. If one of them loses that child, it is one finding, under that name.
        self._postponed: list[Violation] | None = None
        self._checked: set[Any] = set()  # what the runs have shown to work, in the subject's own terms, for ``Subject.conclude``
        self._planned_run_count = 1  # the total for the progress display; a replay starts with one run
        self._confirm_determinism = cache(self._repeat_fault_free)  # cached, so that only the first call repeats the run
        self._exits = ExitCounts()
        self._side_violations: dict[str, Violation] = {}  # by name, those that are not accepted
        self._coverage = subject.coverage()
        self._coverage.accepted = self._findings.accepted  # one shared Counter

    def run(self, local_runner: Callable[[Any], Runner]) -> Coverage:
        """Make the runs, and return the coverage. Raises Violation if there are findings, and NoVerdict if nothing was tested."""
        try:
            return self._run(local_runner)
        except KeyboardInterrupt:
            self._print_findings_so_far()
            raise

    def _print_findings_so_far(self) -> None:
        for violation in self._postponed or ():
            self._findings.add(violation)
        if combined := self._all_findings():
            console.say(f"the search was interrupted, so there may be more findings than these\n{combined}")

    def _run(self, local_runner: Callable[[Any], Runner]) -> Coverage:
        subject = self._subject
        options = self._options
        coverage = self._coverage
        for violation in subject.violations:
            self._report(violation)
        subject.check_determinism()
        with open_runner(subject, self._usable_workers(), local_runner) as runner:
            shortfall = self._try_all_plans(runner) if options.replay is None else self._replay(runner, options.replay)
        status.activity = "making the last checks"
        for violation in self._side_violations.values():
            if not self._findings.covers(violation):
                self._warn_unless_accepted(violation)
        with suppress(TimeIsUp):
            subject.conclude(coverage, self._checked, has_time=options.replay is None and not options.deadline.has_passed)
        if combined := self._all_findings():
            raise combined
        if "time-limit/run" in coverage.warnings and not coverage.has_verdict:  # that warning is ``trial.CUT_OFF``: a run was interrupted
            shortfall = "the time was up before any run had passed or failed; raise time_limit, unless the program spins"
        if shortfall:
            raise NoVerdict(shortfall, coverage)
        if not coverage.has_verdict:
            raise NoVerdict(_why_no_verdict(coverage), coverage)
        return coverage

    def _all_findings(self) -> Violation | None:
        """Count the findings in the coverage, and return one violation that reports them all."""
        findings = self._findings.distinct()
        for violation, plans in findings.items():
            self._coverage.failed[violation.name] = len(plans)
            edits = {fault for plan in plans for fault in plan if fault.kind in EDIT_KINDS}
            violation.edits = sorted(set(map(str, edits)))
            violation._edited_fields = {each.resource or DELETION for each in edits}
            if any(self._findings.omissions[plan] != violation._omission for plan in plans):
                violation._omission = ""  # it does not hold for all of these edits
        return Violation.of_all([*findings], self._coverage) if findings else None

    def _usable_workers(self) -> ExecutorSpec:
        """Return the workers to use: only one for a replay, or if the program listens on fixed ports."""
        workers = self._options.workers if self._options.replay is None else 1
        if self._subject.fixed_ports and workers not in (1, "serial"):
            ports = ", ".join(map(str, sorted(self._subject.fixed_ports)))
            self._coverage.warnings["one-worker"] = f"the runs were made one at a time, because the program has fixed ports: {ports}"
            return 1
        return workers

    def _replay(self, runner: Runner, replay: Replay) -> str:
        """Try the plan of a replay string, and return the shortfall."""
        [outcome] = runner([replay.plan])
        if violation := outcome.evidence.replay_violation:
            outcome = outcome_of(outcome.plan, outcome.evidence._replace(violation=violation, warnings=(), checked=()))
        lacks_finding = replay.finding_part and not _shows(outcome, replay.finding_part)
        is_found_nearby = lacks_finding and self._try_moved_plans(runner, replay)
        self._record(outcome)  # last, since this may raise another violation than the one that the replay is for
        if outcome.verdict == "unreached" and not is_found_nearby:
            if edit_outcome := outcome.evidence.edit_outcome:
                return f"the edit of the replay could not be compared ({edit_outcome})"
            return "the replay no longer reaches its fault; search again for a new one"
        return ""

    def _try_moved_plans(self, runner: Runner, replay: Replay) -> bool:
        """Try the faults of a replay at the neighbouring requests, until a run shows its finding. Return whether one does.

        The program may have gained or lost a request since the replay string was made.
        """
        plans = moved_plans(replay.plan, self._subject.candidates())
        self._planned_run_count += len(plans)
        tried_count = 0
        for outcome in self._until_deadline(runner(plans)):
            if _shows(outcome, replay.finding_part):
                self._record(outcome)
                return True
            tried_count += 1
            self._count(outcome)
            if outcome.evidence.violation is not None:  # another bug, which does not fail this replay
                self._coverage.accepted[outcome.evidence.violation.name] += 1
        self._skip(plans[tried_count:])
        return False

    def _try_all_plans(self, runner: Runner) -> str:
        """Try the systematic plans, and then combinations. Return the shortfall."""
        options = self._options
        coverage = self._coverage
        plans = self._systematic_plans()
        self._planned_run_count = len(plans) + self._budget
        tried_count = 0
        last_other = next((plan for plan in reversed(plans) if plan[0].kind not in CHILD_KINDS), None)
        self._postponed = None if last_other is None else []
        for outcome in self._try_plans(runner, plans):
            tried_count += 1
            self._try_combinations(runner, self._aimed_plans(outcome, len(plans)))
            if outcome.plan == last_other:
                self._report_postponed()
        self._report_postponed()
        self._skip(plans[tried_count:])
        while not options.deadline.has_passed and (batch := self._draw_combinations()):
            self._try_combinations(runner, self._without_aimed(batch))
        if options.deadline.has_passed:
            coverage.left += Counter(combinations=self._budget - coverage.combinations)
            coverage.warnings["time-limit"] = f"the time was up after {coverage.runs} of {coverage.runs + coverage.left.total()} runs"
        if not coverage.left and not coverage.excluded:
            self._warn_of_unused_accepts()
        return _shortfall(coverage, self._subject.seed) or self._unmatched_resources()

    def _unmatched_resources(self) -> str:
        """Return the shortfall if ``faults`` names a resource that no program has used, without faults or while it recovers."""
        unknown = self._options.selection.unknown_resources([*self._subject.candidates(), *self._tried_plans, *self._extensions])
        return f"faults has {unknown[0]!r}, which matches no request or event" if unknown else ""

    def _warn_of_unused_accepts(self) -> None:
        """Warn of each accepted finding that no longer occurs. Only a search that has tried every plan can tell."""
        for pattern in self._options.accept:
            if pattern not in self._findings.used_patterns:
                self._coverage.warnings[f"not-found/{pattern}"] = "no run has this accepted finding; if it is fixed, stop accepting it"

    def _systematic_plans(self) -> list[Plan]:
        """Return the systematic plans to try, the likeliest first. Count those that are excluded, repeats, or beyond ``max_runs``."""
        possible = self._subject.candidates()
        max_runs = self._options.max_runs
        plans = [*filter(self._options.selection.allows, possible)]
        if possible and not plans:
            places = sorted({":".join(filter(None, (each.kind, each.verb, each.resource))) for plan in possible for each in plan})
            raise ValueError(f"faults and skip_faults leave nothing to try; this scenario has {', '.join(places)}")
        self._coverage.excluded = len(possible) - len(plans)
        distinct = self._subject.prioritize(plans)
        self._coverage.repeats = len(plans) - len(distinct)
        chosen = _within_limit(distinct, max_runs)
        self._skip([plan for plan in distinct if plan not in chosen])
        return [plan for plan in distinct if plan in chosen]

    def _skip(self, plans: Sequence[Plan]) -> None:
        """Count plans that will not be tried."""
        self._coverage.skipped += len(plans)
        self._coverage.left.update("+".join(each.kind for each in plan) for plan in plans)

    def _aimed_plans(self, outcome: Outcome, systematic_count: int) -> list[Plan]:
        """Return the aimed plans of a run whose keys are new.

        They count against a budget that the user has given. The default budget grows by them, up to one for each systematic plan.
        """
        has_default_budget = self._options.budget is None
        limit = systematic_count if has_default_budget else self._budget
        plans = []
        for key, plan in outcome.evidence.aimed:
            if key not in self._aimed_keys and len(self._aimed_keys) < limit:
                self._aimed_keys.add(key)
                plans.append(plan)
        self._aimed.update(plans)
        if has_default_budget:
            self._budget += len(plans)
            self._planned_run_count += len(plans)
        return plans

    def _draw_combinations(self) -> list[Plan]:
        """Draw combinations. Up to a third of them make a request fail and then its retry too, since retry code is rarely tested."""
        count = min(self._budget - self._coverage.combinations, BATCH_SIZE)
        plans = [self._pop_random(self._retry_extensions) for _ in range(min(count // 3, len(self._retry_extensions)))]
        return plans + [self._pop_random(self._extensions) for _ in range(min(count - len(plans), len(self._extensions)))]

    def _without_aimed(self, plans: list[Plan]) -> list[Plan]:
        """Leave out the drawn plans that were tried as aimed ones. Others take their places only in a budget that the user has given."""
        untried = [plan for plan in plans if plan not in self._aimed]
        if self._options.budget is None:
            repeat_count = len(plans) - len(untried)
            self._budget -= repeat_count
            self._planned_run_count -= repeat_count
            self._coverage.repeats += repeat_count
        return untried

    def _pop_random(self, plans: list[Plan]) -> Plan:
        return plans.pop(self._random.below(len(plans)))

    def _until_deadline(self, outcomes: Iterable[Outcome]) -> Iterator[Outcome]:
        for outcome in outcomes:
            yield outcome
            if self._options.deadline.has_passed:
                return

    def _try_combinations(self, runner: Runner, plans: Sequence[Plan]) -> None:
        if not self._options.deadline.has_passed:
            for _ in self._try_plans(runner, plans):
                self._coverage.combinations += 1

    def _try_plans(self, runner: Runner, plans: Sequence[Plan]) -> Iterator[Outcome]:
        """Try plans in order until the time is up. Yield each outcome when it has been recorded."""
        for outcome in self._until_deadline(self._with_status(plans, runner(plans))):
            self._record(outcome)
            self._tried_plans.append(outcome.plan)
            self._extensions += outcome.evidence.extensions
            self._retry_extensions += outcome.evidence.retry_extensions
            while len(self._extensions) > EXTENSIONS_MAX:
                self._pop_random(self._extensions)
            yield outcome

    def _with_status(self, plans: Sequence[Plan], outcomes: Iterator[Outcome]) -> Iterator[Outcome]:
        """Yield the outcome of each plan, and name the plan in the status while its run is awaited."""
        for plan in plans:
            what = plan[0] if len(plan) == 1 else f"a combination of {len(plan)} faults"
            status.activity = f"run {self._coverage.runs + 1} of {self._planned_run_count}: {what}"
            status.tick()
            yield next(outcomes)

    def _record(self, outcome: Outcome) -> None:
        """Count an outcome, and report its violation unless the scenario turns out not to be deterministic."""
        evidence = outcome.evidence
        self._count(outcome)
        self._keep_side_violations(evidence.side_violations)
        if evidence.violation is not None or any(each.oracle == "unrepeated" for each in evidence.doubts):
            self._confirm_determinism()
        violation = evidence.violation
        if violation is None:
            return
        violation.run_number = self._coverage.runs
        # An accepted finding must not hide others. They may only follow from it, so they do not fail the search.
        if evidence.further_violations and violation.identity.accepted_by(self._options.accept):
            for further in evidence.further_violations:
                self._warn_unless_accepted(further)
        if self._postponed is not None and violation.oracle == MISSING_WATCH and outcome.plan[0].kind in CHILD_KINDS:
            self._postponed.append(violation)
        else:
            self._report(violation)

    def _keep_side_violations(self, violations: Sequence[Violation]) -> None:
        """Keep them for the end of the search, since a later run may report the same as a finding."""
        for violation in violations:
            if patterns := violation.identity.accepted_by(self._options.accept):
                self._findings.used_patterns |= patterns
            else:
                self._side_violations.setdefault(violation.name, violation)

    def _warn_unless_accepted(self, violation: Violation) -> None:
        patterns = violation.identity.accepted_by(self._options.accept)
        self._findings.used_patterns |= patterns
        if not patterns:
            replay = encode(self._subject.seed, violation.faults)
            self._coverage.warnings.setdefault(violation.name, warning_text(violation, replay))

    def _report_postponed(self) -> None:
        violations, self._postponed = self._postponed, None
        for violation in violations or ():
            self._report(violation)

    def _count(self, outcome: Outcome) -> None:
        """Add a run's verdict, faults and warnings to the coverage, and report the progress."""
        coverage = self._coverage
        evidence = outcome.evidence
        replay = encode(self._subject.seed, outcome.plan)
        coverage.runs += 1
        for fault in outcome.plan:
            if fault.kind in HISTORY_TEXTS:
                coverage.histories[evidence.edit_outcome or outcome.verdict] += 1
            elif fault.kind in EDIT_KINDS:
                coverage.edits[evidence.edit_outcome or outcome.verdict] += 1
            else:
                coverage.faults[fault.kind] += 1
        coverage.passed += outcome.verdict == "passed"
        coverage.violations += outcome.verdict == "violation"
        coverage.unreached += outcome.verdict == "unreached"
        if outcome.verdict == "inconclusive":
            coverage.inconclusive += 1
            coverage.uncompared += any(each.oracle == "not-compared" for each in evidence.doubts)
            coverage.reasons[replay] = evidence.doubts[0].summary
        self._add_warnings(outcome)
        for ended in evidence.exits:
            coverage.warnings[f"exited/{ended.program}"] = self._exits.add(ended, replay)
        self._checked.update(evidence.checked)
        coverage.unchecked.update(evidence.unchecked)
        self._show_progress()

    def _add_warnings(self, outcome: Outcome) -> None:
        for each in (*outcome.evidence.doubts, *outcome.evidence.warnings):
            replay = encode(self._subject.seed, outcome.plan)
            self._coverage.warnings.setdefault(each.warning_name, f"{each.summary} (replay: {replay})")

    def _show_progress(self) -> None:
        if self._progress is not None:
            self._progress(self._coverage.runs, self._planned_run_count)
            status.postpone()

    def _repeat_fault_free(self) -> None:
        """Repeat the run without faults a few times. Raises Violation if it is not deterministic."""
        with suppress(TimeIsUp):
            for _ in range(DETERMINISM_CHECKS):
                self._subject.check_determinism()

    def _report(self, violation: Violation) -> None:
        """Add a violation to the findings. If it is new, raise it, or with ``keep_going`` pass it to ``on_finding``."""
        if self._findings.add(violation):
            if not self._options.keep_going:
                raise violation
            if self._options.on_finding is not None:
                self._options.on_finding(violation)


def _within_limit(plans: Sequence[Plan], count: int) -> set[Plan]:
    """Choose the first ``count`` plans. If there is room for every kind of fault, the last ones give way to the missing kinds and forms."""
    firsts = first_of_each_form(plans)
    by_kind = {plan[0].kind: plan for plan in reversed(firsts)}
    ordered = dict.fromkeys([*by_kind.values(), *firsts, *plans] if len(by_kind) <= count else plans)
    return {*islice(ordered, count)}


def _shortfall(coverage: Coverage, seed: int) -> str:
    """Return why a finished search has tested nothing, or ""."""
    if coverage.edits and not coverage.has_verdict:
        return "no edit could be compared"
    if coverage.runs:
        return ""
    cause = "max_runs is 0" if coverage.skipped else "the scenario gives the program nothing to do"
    return f"no run with faults was made, since {cause}; the replay {encode(seed, ())} makes only the run without faults"


def _why_no_verdict(coverage: Coverage) -> str:
    """Return why none of the runs that were made has passed or failed."""
    if reason := next(iter(coverage.reasons.values()), ""):
        return f"no run has passed or failed; the first inconclusive one: {reason}"
    if coverage.histories:
        return "no history could be compared"
    return "no run has reached its fault, so nothing was tested"


def _shows(outcome: Outcome, finding_part: str) -> bool:
    """Whether a run has the violation that a replay is for. ``finding_part`` names one of its wrong fields."""
    violation = outcome.evidence.violation
    # The name in a replay string of 0.9.0 may lack the failed request at its end.
    return violation is not None and any(f"{part}/".startswith(f"{finding_part}/") for part in violation.identity.parts)
