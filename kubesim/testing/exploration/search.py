"""Chooses which runs ``explore`` makes, and collects their violations.

The systematic plans, which ``candidates.py`` derives from the run without faults and ``priorities.py`` orders, come first.
Each run that passes offers *extensions*: its plan with one more fault. The *combinations*, which are tried next, are drawn at random from
these extensions.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from functools import cache
from typing import TYPE_CHECKING

from kubesim.drive.deadline import Deadline
from kubesim.faults.api import READS, WRITES
from kubesim.kernel.rng import Stream
from kubesim.testing.exploration import frameworks, programs
from kubesim.testing.exploration.blind_spots import blind_spots
from kubesim.testing.exploration.candidates import candidates
from kubesim.testing.exploration.plan import Plan, encode
from kubesim.testing.exploration.priorities import likeliest_first, without_repeats
from kubesim.testing.exploration.report import Coverage, Violation
from kubesim.testing.exploration.run_checker import RunChecker
from kubesim.testing.exploration.selection import matches_finding
from kubesim.testing.exploration.trial import Outcome
from kubesim.testing.exploration.workers import Runner

if TYPE_CHECKING:
    from kubesim.studies.sweep.executors import ExecutorSpec

EXTENSIONS_MAX = 2_000  # beyond this number, random extensions are discarded
BATCH_SIZE = 25  # combinations that are drawn together, so that workers can try them at once
DETERMINISM_CHECKS = 3  # how often the fault-free run is repeated before a violation is blamed on its faults


class Search:
    """One exploration. A *finding* is a failed check, and a ``Violation`` is the exception that reports it.

    Args:
        checker: Has made the run without faults. Its ``trace`` lists that run's requests and watch events (``points``), and its
            ``reference`` is what the other runs are compared with.
        accepted: Patterns for the names of known findings, which are only counted.
        keep_going: Whether to collect the findings and raise them from ``result``, instead of raising the first one at once.
        progress: Called after each run with the numbers of finished and of planned runs.
        on_finding: With ``keep_going``, called with the first violation of each name.
        deadline: No further run is started once it has passed.
    """

    def __init__(
        self,
        checker: RunChecker,
        accepted: Sequence[str],
        keep_going: bool,
        progress: Callable[[int, int], object] | None,
        on_finding: Callable[[Violation], object] | None,
        deadline: Deadline,
    ) -> None:
        self._checker = checker
        self._accepted = accepted
        self._keep_going = keep_going
        self._progress = progress
        self._on_finding = on_finding
        self._deadline = deadline
        self._random = Stream(checker.setup.config.seed, "explore")
        self._extensions: list[Plan] = []  # those that have not been drawn yet
        self._retry_extensions: list[Plan] = []  # like ``_extensions``, but the added fault hits the retry of a failed request
        self._findings: dict[str, Violation] = {}
        self._planned_run_count = 1
        self._confirm_determinism = cache(self._repeat_fault_free)  # cached, so that only the first call repeats the run
        verbs = Counter(point.request.verb for point in checker.trace.points)
        writes, reads = (sum(verbs[verb] for verb in group) for group in (WRITES, READS))
        self._coverage = Coverage(writes=writes, events=verbs["event"], reads=reads, warnings=dict(checker.warnings))
        self._coverage.execs = len(checker.trace.commands)
        self._coverage.unchecked = dict(blind_spots(checker.reference.state))
        for violation in checker.violations:
            self._report(violation)
        checker.check_determinism()
        if not checker.reference.controllers:
            raise ValueError("the scenario has no controller to test; expected a call of cluster.add_controller or cluster.add_operator")

    def usable_workers(self, workers: "ExecutorSpec") -> "ExecutorSpec":
        """Return ``workers``, or 1 if the controller is an external program and two copies of it would listen on the same port."""
        if self._checker.fixed_ports and workers not in (1, "serial"):
            ports = ", ".join(map(str, sorted(self._checker.fixed_ports)))
            self._coverage.warnings["one-worker"] = f"the runs were made one at a time, because the program has fixed ports: {ports}"
            return 1
        return workers

    def try_one_plan(self, runner: Runner, plan: Plan) -> None:
        """Try one plan."""
        self._try_plans(runner, [plan])

    def try_all_plans(self, runner: Runner, max_runs: int, budget: int | None) -> None:
        """Try at most ``max_runs`` systematic plans, then ``budget`` combinations; by default, the lowest of the controllers' defaults."""
        plans, coverage = self._systematic_plans(max_runs), self._coverage
        if budget is None:
            budget = min(each.combinations for each in self._checker.reference.controllers.values())
        self._planned_run_count = len(plans) + budget
        self._skip(plans[self._try_plans(runner, plans) :])
        while not self._deadline.has_passed and (plans := self._draw_combinations(min(budget - coverage.combinations, BATCH_SIZE))):
            coverage.combinations += self._try_plans(runner, plans)
        if self._deadline.has_passed:
            coverage.left += Counter(combinations=budget - coverage.combinations)
            coverage.warnings["time-limit"] = f"the time was up after {coverage.runs} of {self._planned_run_count} runs"
        elif programs.has_virtual_clock(self._checker.reference.controllers.values()):
            coverage.warnings.update(programs.late_timer_warnings(self._checker.setup, self._checker.trace))
        if self._checker.trace.split_patches.spans:  # the operator framework kopf has patched an object and its status separately
            coverage.warnings[frameworks.SPLIT_STATUS] = frameworks.EXPLANATIONS[frameworks.SPLIT_STATUS]
        for pattern in self._accepted if not coverage.left and not coverage.excluded else ():
            if not any(matches_finding(pattern, name) for name in coverage.accepted):
                coverage.warnings[f"not-found/{pattern}"] = "no run has this accepted finding; if it is fixed, stop accepting it"

    def result(self) -> Coverage:
        """Return the coverage. Raises Violation if there are findings."""
        if self._findings:
            raise Violation.of_all(list(self._findings.values()), self._coverage)
        return self._coverage

    def _systematic_plans(self, max_runs: int) -> list[Plan]:
        possible = candidates(self._checker.trace, self._checker.reference.controllers)
        plans = [*filter(self._checker.setup.selection.allows, possible)]
        if possible and not plans:
            places = sorted({":".join(filter(None, (each.kind, each.verb, each.resource))) for plan in possible for each in plan})
            raise ValueError(f"faults and skip_faults leave nothing to try; this scenario has {', '.join(places)}")
        self._coverage.excluded = len(possible) - len(plans)
        distinct = likeliest_first(without_repeats(plans, self._checker.trace), self._checker.trace)
        self._coverage.repeats = len(plans) - len(distinct)
        self._skip(distinct[max_runs:])
        return distinct[:max_runs]

    def _skip(self, plans: Sequence[Plan]) -> None:
        self._coverage.skipped += len(plans)
        self._coverage.left.update("+".join(each.kind for each in plan) for plan in plans)

    def _draw_combinations(self, count: int) -> list[Plan]:
        """Draw combinations. Up to a third also fail the retry of a failed request, since retry code is rarely tested."""
        plans = [self._pop_random(self._retry_extensions) for _ in range(min(count // 3, len(self._retry_extensions)))]
        return plans + [self._pop_random(self._extensions) for _ in range(min(count - len(plans), len(self._extensions)))]

    def _pop_random(self, plans: list[Plan]) -> Plan:
        return plans.pop(self._random.below(len(plans)))

    def _try_plans(self, runner: Runner, plans: Sequence[Plan]) -> int:
        """Try plans in order until the time is up, and return how many were tried."""
        runs_before = self._coverage.runs
        for outcome in runner(plans):
            self._add_to_coverage(outcome)
            if outcome.violation is not None or outcome.no_verdict_reason == "unrepeated":
                self._confirm_determinism()
            if outcome.violation is not None:
                self._report(outcome.violation)
            self._extensions += outcome.extensions
            self._retry_extensions += outcome.retry_extensions
            while len(self._extensions) > EXTENSIONS_MAX:
                self._pop_random(self._extensions)
            if self._progress is not None:
                self._progress(self._coverage.runs, self._planned_run_count)
            if self._deadline.has_passed:
                break
        return self._coverage.runs - runs_before

    def _add_to_coverage(self, outcome: Outcome) -> None:
        """Count a run. If it neither passed nor failed, ``no_verdict_reason`` says why.

        - "unreached": the run never came to the request at which a fault was placed.
        - "uncompared": its state after a step differed from the reference in a way that could not be checked.
        - "inconclusive": a fault made the scenario itself take another course.
        - "unrepeated": a finding did not recur when the run was repeated.
        """
        coverage = self._coverage
        coverage.runs += 1
        coverage.faults.update(each.kind for each in outcome.plan)
        coverage.unreached += outcome.no_verdict_reason == "unreached"
        coverage.uncompared += outcome.no_verdict_reason == "uncompared"
        coverage.inconclusive += outcome.no_verdict_reason in ("inconclusive", "unrepeated")
        for warning in outcome.warning_findings:
            replay = encode(self._checker.setup.config.seed, outcome.plan)
            coverage.warnings.setdefault(f"{warning.oracle}/{warning.symptom}", f"{warning.summary} (replay: {replay})")

    def _repeat_fault_free(self) -> None:
        for _ in range(DETERMINISM_CHECKS):
            self._checker.check_determinism()

    def _report(self, violation: Violation) -> None:
        name, violation.run_number = violation.name, self._coverage.runs
        if name in frameworks.EXPLANATIONS:
            self._coverage.warnings.setdefault(name, f"{frameworks.EXPLANATIONS[name]} (replay: {violation.replay})")
        elif any(matches_finding(pattern, name) for pattern in self._accepted):
            self._coverage.accepted[name] += 1
        elif not self._keep_going:
            raise violation
        else:
            if name not in self._findings and self._on_finding is not None:
                self._on_finding(violation)
            self._coverage.failed[name] += 1
            self._findings[name] = min(self._findings.get(name, violation), violation, key=lambda each: len(each.faults))
