"""Make and check the runs of ``explore``. The search (``testing/search``) chooses each plan, and ``RunChecker`` returns its ``Evidence``.

The run without faults is checked first (``fault_free.py``), and becomes the reference. Each run with faults has to reach the same objects
as the reference: at its end, which is checked here, and after each step (``step_states.py``).

A run's ``excused_failure`` is *set aside* as a doubt. ``script.py`` then makes the scenario's remaining writes, for the other checks.

``check`` is the core. It makes these checks in order, and stops at the first finding: the failures during the run itself, the end state,
the controllers' health, their commands and generated values, and the state after each step. A run that passes offers *extensions* to the
search, which are its plan with one more fault.
"""

from collections import Counter
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache, cached_property, partial
from typing import Any

from kubesim.drive.deadline import TimeIsUp
from kubesim.faults.api import INTERNAL, LOST_ANSWER, READS, WRITES
from kubesim.faults.kinds.workloads import STUCK_TERMINATION
from kubesim.kernel.rng import Stream
from kubesim.testing.exploration import causes, fault_free, frameworks, oracles, priorities, programs, script, symptoms
from kubesim.testing.exploration.actors import children, endings, marks
from kubesim.testing.exploration.actors.checker import ActorChecker
from kubesim.testing.exploration.blind_spots import blind_spots
from kubesim.testing.exploration.candidates import candidates
from kubesim.testing.exploration.early_changes import early_change_plans
from kubesim.testing.exploration.edits.comparison import EditComparison
from kubesim.testing.exploration.edits.results import EditResult
from kubesim.testing.exploration.edits.samples import Samples
from kubesim.testing.exploration.exemptions.generated import name_patterns
from kubesim.testing.exploration.exemptions.table import Mode, compare
from kubesim.testing.exploration.explored_cluster import NeedsWallClock
from kubesim.testing.exploration.recovery import Recovery
from kubesim.testing.exploration.reference import Reference, end_state, kill_exclusive_programs
from kubesim.testing.exploration.repeats import without_repeats
from kubesim.testing.exploration.run import Run, Setup, played
from kubesim.testing.exploration.side_runs import CERTAIN_FAILURES, side_unchecked, side_warnings
from kubesim.testing.exploration.step_states import StepStates
from kubesim.testing.exploration.undone_work import Undoing
from kubesim.testing.search.contract import Evidence, Subject
from kubesim.testing.search.difference import Difference, beyond, shared
from kubesim.testing.search.errors import ended_threads, set_aside
from kubesim.testing.search.plan import EXTENSIONS_PER_RUN, FAULTS_MAX, Plan, encode
from kubesim.testing.search.report import MISSING_WATCH, Coverage, Finding, Violation
from kubesim.testing.search.trial import outcome_of

LATE_SAMPLES_MAX = 3  # each costs four runs or more
SKIPPED_EDIT = "edit"  # the name of the warning
RAN_AHEAD_REASON = "The controller was still recovering from a fault, or had missed what the scenario relies on."


class RunChecker(Subject):
    """Implements ``Subject``, which documents the public methods.

    Attributes:
        fault_free: The run without faults.
        trace: Its record of requests and writes.
        reference: Its end state, with the methods that compare another run with it.
        warnings: Its warnings, by name.
    """

    def __init__(self, setup: Setup) -> None:
        self.warnings: dict[str, str] = {}
        run = None
        while run is None:
            try:
                run = self._run_fault_free(setup)
            except NeedsWallClock as needed:  # a program uses the real clock, so repeat the run at today's date
                wall_clock_ns, without_webhook_server = needed.args
                setup = replace(setup, wall_clock_ns=wall_clock_ns, without_webhook_server=without_webhook_server)
        self.reference.prepare()
        self.fault_free = run
        self._can_script_replace_scenario = cache(self._test_script)  # each answer takes a run
        self.setup = run.setup
        self.trace = run.trace
        self.seed = setup.config.seed
        self.is_deterministic = self.reference.is_deterministic
        self.combinations = min((each.combinations for each in self.reference.controllers.values()), default=0)
        self._recovery = Recovery(self.reference)
        self._step_states = StepStates(run, self.reference, self._run_truncated)
        self._actors = ActorChecker(run, self.reference, self._step_states.reference_at)

    def _run_fault_free(self, setup: Setup) -> Run:
        """Make and check the run without faults, and set ``reference`` and the other attributes that come from it."""
        with played(setup) as run:
            self.violations = [*map(run.violation, fault_free.check(run, self.warnings))]
            self.warnings |= programs.caveats(run)
            self.fixed_ports = programs.ports(run)
            run.setup = replace(setup, without_webhook_server=run.without_webhook_server)  # for all further runs
            self.reference = Reference(run)
        self.violations += map(run.violation, fault_free.hidden_leaks(run))
        return run

    def coverage(self) -> Coverage:
        verbs = Counter(point.request.verb for point in self.trace.points)
        writes, reads = (sum(verbs[verb] for verb in group) for group in (WRITES, READS))
        coverage = Coverage(writes=writes, events=verbs["event"], reads=reads, execs=len(self.trace.commands), warnings=dict(self.warnings))
        coverage._cost = causes.timer_cost(self.trace.handler_calls)
        return coverage

    def candidates(self) -> list[Plan]:
        plans = candidates(self.trace, self.reference.controllers)
        plans += early_change_plans(self.trace)
        plans += children.child_plans(self.trace, self._step_states.steady_states)
        plans += marks.mark_plans(self.reference.state)
        plans += endings.ending_plans(self.fault_free, self.reference)
        return list(dict.fromkeys(plans))

    def prioritize(self, plans: Sequence[Plan]) -> list[Plan]:
        return priorities.likeliest_first(without_repeats(plans, self.reference.state), self.trace)

    def conclude(self, coverage: Coverage, checked: Collection[Any], has_time: bool) -> None:
        coverage.unchecked = dict(blind_spots(self.reference.state, children.repaired_uids(self.trace, {*checked}))) | coverage.unchecked
        if self.trace.kopf.split_spans:  # the operator framework kopf has patched an object and its status separately
            coverage.warnings[frameworks.SPLIT_STATUS] = frameworks.EXPLANATIONS[frameworks.SPLIT_STATUS]
        if has_time:
            self._warn_of_own_edits(coverage)
        if has_time and programs.has_virtual_clock(self.reference.controllers.values()):
            coverage.warnings.update(programs.late_timer_warnings(self.setup, self.trace))
        coverage.warnings.update(fault_free.repeated_deletes(self.fault_free))
        for each in side_warnings(self.setup):
            coverage.warnings.setdefault(each.warning_name, each.summary)
        coverage.unchecked |= side_unchecked(self.setup)

    @cached_property
    def samples(self) -> Samples:
        """The objects of the scenario that can be edited."""
        return Samples(self.fault_free)

    @cached_property
    def _own_edit_results(self) -> list[EditResult]:
        """For each edit that the scenario makes to one of its samples, how the result compares with creating the sample in that form."""
        return self._check_own_edits(self.samples)

    def _check_own_edits(self, samples: Samples) -> list[EditResult]:
        comparison = EditComparison(self.setup, samples)
        return [comparison.check(edit, is_thorough=False) for edit in samples.own_edits]

    def _warn_of_own_edits(self, coverage: Coverage) -> None:
        """Warn if an object that the scenario has edited ends in another state than the same object would if it were created new.

        That may be intended, so it is only a warning here. It is a failure in a search with the option ``edits``.
        """
        for result in self._own_edit_results:
            if (finding := result.finding) and finding.differences:
                coverage.warnings[f"edit/{finding.symptom}"] = f"{finding.summary}: {finding.differences[0].one_line()}"
            # These runs lack the scenario's later steps, on which the edited object may rely. Only a hot loop is a bug in spite of that.
            for failure in (*result.findings, *(each for each, _ in result.side_failures)):
                headline = failure.summary.splitlines()[0]
                if failure.oracle == "hot-loop":
                    coverage.warnings.setdefault(f"hot-loop/{result.edit.sample.name}", headline)
                elif not failure.differences:
                    coverage.unchecked.setdefault("own-edits", f"the scenario's edits without its other steps, since {headline}")

    def check_determinism(self) -> None:
        if not self.reference.controllers:
            raise ValueError("the scenario has no controller to test; expected a call of cluster.add_controller or cluster.add_operator")
        with played(self.setup) as run:
            fault_free.await_cleanup(run)
            self.fixed_ports &= programs.ports(run)  # a port is fixed only if every run without faults has used it
            differences = self._strict_differences(run) if self.is_deterministic else self.reference.differences(run)
            fault_free.check_repetition(self.reference, run, differences)

    def _strict_differences(self, run: Run) -> list[Difference]:
        """Return the differences from the reference, except in random names, on which the replay of a fault does not depend."""
        reference_state = self.reference.state
        state = run.state()
        patterns = name_patterns(reference_state, [state])
        return compare(reference_state.with_name_patterns(patterns), state.with_name_patterns(patterns), Mode.PLAIN)

    def run(self, plan: Plan) -> Evidence:
        evidence = self._try_plan(plan)
        # In a worker, the evidence is the only way to the verdict.
        warnings = [*evidence.warnings, *side_warnings(self.setup)]
        return evidence._replace(warnings=warnings, unchecked={**evidence.unchecked, **side_unchecked(self.setup)})

    def _try_plan(self, plan: Plan) -> Evidence:
        if plan and plan[0].is_by_other_actor:
            return self._actors.run(plan[0])
        return self.check(Run(self.setup, plan))

    def check(self, run: Run) -> Evidence:
        """Play a new run, and check it."""
        with run.cluster:
            run.play(self._finish_scenario)
            if self._shows_bug_of_kopf(run):  # the other checks would take up to ten runs, and give the same warning
                return _evidence_against_kopf(run)
            if run.finding is not None and self._has_awaited_record(run):
                return Evidence(doubts=[set_aside(run.finding, RAN_AHEAD_REASON)])
            finding = run.finding or self._check_end_state(self.reference, run) or self._check_health(run) or self._check_history(run)
            violation = _violation_with_hints(self.reference, run, finding)
            controllers = run.controllers  # a closed cluster has none
        if run.excused_failure is not None:
            if violation is None and (evidence := self._pass_after_downtime(run)):
                return evidence
            run.doubts.append(set_aside(run.excused_failure, RAN_AHEAD_REASON))
            violation = self._violation_after_excused_failure(run, violation)
        warnings = self._earlier_damage(run, violation)
        violation = violation or self._step_states.check(run)
        if violation is None:
            return self._evidence_of_pass(run)._replace(unchecked=ended_threads(controllers))
        if run.trace.kopf.known_failure:
            return _evidence_against_kopf(run)
        return Evidence(violation, warnings=[*warnings, *run.health.dropped_events.values()])

    def _pass_after_downtime(self, run: Run) -> Evidence | None:
        """Repeat a run whose fault has taken the controller down in a mere wait, or has held up a Pod, and prolong that wait.

        No controller can satisfy an assertion that follows a wait shorter than such a fault, so that failure leaves no doubt. Returns the
        evidence of a pass.
        """
        waits = self.trace.waiting_steps
        steps = frozenset(each.after for each in run.plan if each.kind in ("crash", "restart") and each.after in waits)
        steps |= {each.after for each in run.plan if each.kind == STUCK_TERMINATION}
        if not steps or run.setup.converging_steps:
            return None
        evidence = self.check(Run(replace(self.setup, converging_steps=steps), run.plan))
        # The longer wait may miss a brief state that the scenario asserts, so a failure of this run proves nothing.
        return evidence if outcome_of(run.plan, evidence).verdict == "passed" else None

    def _shows_bug_of_kopf(self, run: Run) -> bool:
        """Whether the run has triggered a known bug of kopf, and has then converged to other objects than the run without faults."""
        if not run.trace.kopf.known_failure or run.scenario_ran_ahead:
            return False
        if any(each.is_exclusive for each in run.controllers):  # no second copy can start while this run is open
            return False
        return self._step_states.keeps_other_object_count(run)

    def _earlier_damage(self, run: Run, violation: Violation | None) -> list[Finding]:
        """If the end state of a run is wrong, warn of what only its steps show."""
        if violation is not None and violation.oracle == "end-state":
            with suppress(TimeIsUp):  # the violation stands
                return self._step_states.earlier_damage(run, violation.differences)
        return []

    def _violation_after_excused_failure(self, run: Run, violation: Violation | None) -> Violation | None:
        """Return what counts against a run in which an assertion was set aside. ``violation`` is what the checks at its end found."""
        # If repeating the scenario's writes is no substitute for the scenario, nothing after that assertion can be judged.
        if not self._can_script_replace_scenario(run.excused_step):
            if run.finding is not None and run.finding.oracle in CERTAIN_FAILURES:
                run.doubts.append(set_aside(run.finding, RAN_AHEAD_REASON))
            violation = None
            run.step_states = {step: state for step, state in run.step_states.items() if step < run.excused_step}
        # Try the plan again with time to recover after each step. If the assertion still fails, the bug is real. That proves nothing if the
        # scenario has looked for the controller's work while a fault kept it down, or if the waits alone make it fail.
        # Nor can more time bring back the record of an edit, which the scenario may have asserted.
        lacks_record = any(each.oracle == SKIPPED_EDIT for each in run.warnings)
        if not run.has_checked_in_downtime and not lacks_record and self._passes_with_convergence:
            return self._run_with_convergence(run.plan) or violation
        return violation

    def _evidence_of_pass(self, run: Run) -> Evidence:
        """Return what a run without a violation has shown. It counts only if all its faults have hit where they were planned."""
        is_misplaced = not self.is_deterministic and programs.is_fault_misplaced(run, self.trace)
        is_reached = run.trace.fault_count >= len(run.plan) and not is_misplaced
        if not is_reached:
            return Evidence(doubts=run.doubts)
        is_compared = run.excused_failure is None and self.reference.is_comparable(run)
        warnings: list[Finding] = []
        if is_compared:
            warnings += run.warnings
            warnings += oracles.find_surplus(self.trace, run.trace, run.setup.ignore)
            warnings += self.reference.undoing_warnings(run)
        warnings += run.health.dropped_events.values()
        extensions, retries = self._extensions(run)
        aimed = self._recovery.aimed_plans(run)
        return Evidence(None, run.doubts, is_reached, is_compared, warnings, extensions=extensions, retry_extensions=retries, aimed=aimed)

    def _finish_scenario(self, run: Run) -> None:
        """If a failure of the scenario was set aside, make its remaining writes, so that the other checks can go on."""
        if run.excused_failure is not None:
            script.follow(self.fault_free, run)

    def _test_script(self, steps: int) -> bool:
        """Whether ``script.follow``, which repeats the scenario's recorded writes, can replace the scenario after so many steps.

        It cannot if the scenario does more than write there, such as change a mock or start a program. To find out, this makes a run
        without faults with that replacement, and compares its end with the reference.
        """
        with played(replace(self.setup, step_limit=steps), finish=partial(script.follow, self.fault_free)) as control:
            has_all_programs = control.cluster.supervisor.controllers.keys() == self.reference.controllers.keys()
        # A scenario cannot be cut off before its first step, since a ``step_limit`` of 0 means none. The control run then shows nothing.
        is_complete = bool(steps) and has_all_programs and control.finding is None
        return is_complete and self.reference.matches(control.state())

    def _check_health(self, run: Run) -> Finding | None:
        """Find work that fails only after the faults, and is still failing an hour later."""
        return run.lasting_failure(self.reference.known_failures) if self.reference.is_comparable(run) else None

    def _extensions(self, run: Run) -> tuple[list[Plan], list[Plan]]:
        """Return two lists of plans that add one fault to the plan of a run.

        The first is a random sample. The second has the plan in which the retry of the last failed request fails too, if there is such a
        retry. Both are empty if the plan has a fault that lasts until a later step.
        """
        plan = run.plan
        has_lasting_fault = any(each.through for each in plan)
        if not plan or len(plan) >= FAULTS_MAX or has_lasting_fault:
            return [], []
        next_plans = [*filter(self.setup.selection.allows, candidates(run.trace, self.reference.controllers))]
        retry = (plan[-1]._replace(after=plan[-1].after + 1),)  # the same fault at the next such request
        is_retried = plan[-1].kind in (INTERNAL, LOST_ANSWER) and retry in next_plans
        retry_extensions = [plan + retry] if is_retried else []
        Stream(self.seed, encode(self.seed, plan)).shuffle(next_plans)
        return [plan + each for each in next_plans[:EXTENSIONS_PER_RUN] if each != retry], retry_extensions

    def _check_end_state(self, reference: Reference, run: Run) -> Finding | None:
        """Compare the end of a run with ``reference``."""
        if not reference.is_comparable(run):
            return None
        differences = reference.differences(run)  # this may run an extra hour, in which the run can fail
        differences = self._without_records(differences, reference, run)
        if run.finding is not None or not differences:
            return run.finding or oracles.find_recreated(reference.state, run.state())
        # An object that is stuck terminating only under faults says more about the bug than the differences do.
        stuck = oracles.combined(oracles.find_stuck(run.state()))
        if stuck is not None and not any(oracles.find_stuck(reference.state)):
            return stuck._replace(differences=differences)
        return self._finding_of_differences(differences, reference, run)

    def _without_records(self, differences: list[Difference], reference: Reference, run: Run) -> list[Difference]:
        """Leave out the records of an edit that the controller may not have seen as one, and warn of them."""
        if not differences or not self._has_early_edit(run):
            return differences
        remaining = reference.lasting_differences(run.state(), Mode.FAULT, run, **self._record_facts)
        if lacking := beyond(differences, remaining):
            summary = f"the record of an edit depends on whether the controller has seen the spec before it ({lacking[0].one_line()})"
            run.warnings.append(Finding(SKIPPED_EDIT, summary, symptom=symptoms.symptom_of(lacking, self.trace.written_kinds)))
        return remaining

    def _has_awaited_record(self, run: Run) -> bool:
        """Whether a ``run_until`` has timed out in a state that lacks nothing but the record of an edit."""
        step = run.trace.step - 1
        expected = self.fault_free.step_states.get(step)
        has_timed_out = run.finding is not None and run.finding.oracle == "convergence" and step in run.trace.condition_steps
        if not has_timed_out or expected is None or not self._has_early_edit(run):
            return False
        kill_exclusive_programs(run)  # ``_record_facts`` makes further runs
        differences = partial(compare, expected, run.state(), Mode.FAULT, self.reference, run=run)
        return bool(differences()) and not differences(**self._record_facts)

    @cached_property
    def _record_facts(self) -> dict[str, Any]:
        """The facts of a ``Comparison`` for the exemption "skipped-edit"."""
        late_samples = (Samples(self.fault_free, uid) for uid in self.samples.late_uids[:LATE_SAMPLES_MAX])
        late_results = [result for samples in late_samples for result in self._check_own_edits(samples)]
        results = [each for each in (*self._own_edit_results, *late_results) if each.records]
        new_states = [each.states[0] for each in results]
        usual_jobs = {state.name_of(obj) for state in new_states for obj in (*state.objects["jobs.batch"], *state.objects["pods"])}
        return {"records": [record for each in results for record in each.records], "usual_jobs": usual_jobs}

    def _has_early_edit(self, run: Run) -> bool:
        """Whether the scenario has edited an object while the controller was down, or had not caught up with the step before."""
        if not run.scenario_ran_ahead:
            return False
        for step in {each.step - 1 for each in run.trace.scenario_writes if each.verb in ("patch", "update") and each.previous}:
            expected = self.fault_free.step_states.get(step)
            found = run.step_states.get(step)
            if step in run.injector.missed_steps or (expected and found and compare(expected, found, Mode.PLAIN, self.reference)):
                return True
        return False

    def _finding_of_differences(self, differences: list[Difference], reference: Reference, run: Run) -> Finding:
        """Decide which of the two runs is wrong, and return the finding.

        It is the run without faults if the controller lacks a watch or ignores an edit, and the fault has made it catch up. The finding
        then says so, and shows the other state as the expected one.
        """
        kinds = self.trace.written_kinds | run.trace.written_kinds
        symptom = symptoms.symptom_of(differences, kinds)
        state = f"the state after step {reference.setup.step_limit}" if reference.setup.step_limit else "the end state"
        missed = reference.missed_changes  # what a mere restart of the controller changes at the end of the run without faults
        wrong = [each for each in differences if not _undoes_one_of(each, missed)]
        # A watch is no remedy if the restart only undoes the work of a built-in controller. The run with the fault is then the wrong one.
        if not wrong and _are_explained(missed, reference.undoings(run)):
            wrong = differences
        if not wrong:  # the fault has changed only what a restart changes too
            summary = (
                f"without faults, {state} is outdated: a mere restart changes it, so the controller lacks a watch for what it depends on"
            )
            places = [(obj, "") for obj, _ in symptoms.places_of(missed, kinds)]
            return Finding(MISSING_WATCH, summary, missed, symptom=symptom, places=places)

        kill_exclusive_programs(run)  # ``_own_edit_results`` makes further runs
        effects = shared(wrong, compare(reference.state_an_hour_later, run.state(), Mode.EFFECT, reference))
        if ignored_edit := next((each for each in self._own_edit_results if each.explains(effects)), None):
            summary = f"without faults, {ignored_edit.summary}; the state of the new cluster is shown as the expected one"
            wrong = [each.reversed() for each in wrong]
        else:
            summary = f"{state} differs from that of the run without faults"
        places = symptoms.places_of(wrong, kinds)
        return Finding("end-state", summary, wrong, symptom=symptom, places=places)

    def _check_history(self, run: Run) -> Finding | None:
        """Check what no state shows: commands, and the earlier values of generated fields."""
        if not self.reference.is_comparable(run):
            return None
        return self.reference.find_lost_command(run) or self.reference.find_replaced_value(run)

    def _run_truncated(self, reference: Reference, plan: Plan) -> tuple[Run, Violation | None]:
        """Run the cut-off scenario of ``reference`` with the faults of ``plan``. Return the run, and its violation or None."""
        with played(reference.setup, plan, self._finish_scenario) as run:
            finding = run.finding or self._check_end_state(reference, run)
            return run, _violation_with_hints(reference, run, finding)

    def _run_with_convergence(self, plan: Plan) -> Violation | None:
        """Find out whether an assertion of the scenario fails even if the controller has time to recover."""
        with played(replace(self.setup, converges_after_each_step=True), plan) as run:
            return _violation_with_hints(self.reference, run, run.finding)

    @cached_property
    def _passes_with_convergence(self) -> bool:
        """Whether the scenario passes without faults if each step also waits until the cluster has converged."""
        return end_state(replace(self.setup, converges_after_each_step=True, side_failures={})) is not None


def _violation_with_hints(reference: Reference, run: Run, finding: Finding | None) -> Violation | None:
    """Return the report of a finding, with the remedy for the work of built-in controllers that the run has undone."""
    if finding is None:
        return None
    hints = "".join(f"\nhint: {each.advice}" for each in reference.undoings(run))
    return run.violation(finding._replace(summary=finding.summary + hints))


def _evidence_against_kopf(run: Run) -> Evidence:
    """A bug of the operator framework kopf is only a doubt, since the user cannot fix it."""
    name = run.trace.kopf.known_failure
    return Evidence(doubts=[Finding(name, frameworks.EXPLANATIONS[name])])


def _are_explained(differences: Sequence[Difference], undoings: Sequence[Undoing]) -> bool:
    """Whether each difference can come from one of the ``undoings``."""
    return all(any(undoing.explains(each) for undoing in undoings) for each in differences)


def _undoes_one_of(difference: Difference, others: Sequence[Difference]) -> bool:
    """Whether a difference is one of ``others`` with its sides swapped."""
    return _outline(difference.reversed()) in map(_outline, others)


def _outline(difference: Difference) -> object:
    """Return what two equal differences have in common, even if they come from different runs."""
    return difference.name, len(difference.expected), len(difference.found), difference.fields
