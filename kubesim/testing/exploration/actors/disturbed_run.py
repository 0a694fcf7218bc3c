"""A run of ``explore`` in which another actor writes. It collects what ``checker.py`` checks once the cluster is closed."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from textwrap import shorten
from typing import NamedTuple, Self

from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import Request
from kubesim.hosting.failures import failed_assertion
from kubesim.hosting.threads import in_process
from kubesim.testing.convergence import converge
from kubesim.testing.exploration import oracles, script, symptoms
from kubesim.testing.exploration.exemptions.table import Mode, compare
from kubesim.testing.exploration.reference import Reference
from kubesim.testing.exploration.run import Run, StopScenario
from kubesim.testing.exploration.state import State
from kubesim.testing.search.difference import Difference
from kubesim.testing.search.plan import Plan
from kubesim.testing.search.report import Finding, ReportData

ACTOR = "fault"  # the API user of the other actor


class Snapshot(NamedTuple):
    """A state that may differ from that of the run without faults, with the report of the run up to then."""

    state: State
    report: ReportData


class LaterSteps(NamedTuple):
    """The result of the steps that follow the step of the fault."""

    state: State
    failure: Finding | None


class DisturbedRun(Run):
    """A run that follows the scenario until ``fault_step`` begins. This base class disturbs nothing, and serves as the control run.

    Attributes:
        is_reached: Whether the actor has written.
        is_undone: Whether the controller has undone that write, or need not. The objects must then be as without it.
        response: What is wrong with the controller's response to that write itself. This is a violation, and no HTTP response.
        snapshots: The states in that step which have differed from the run without faults for an hour.
        failure: The general check, such as convergence, that has failed in that step.
        later: The result of the remaining steps, if they were run to their end.
        has_unchecked_steps: Whether the scenario's recorded writes cannot stand for those steps.
        report: The report of the run up to the end of that step, and ``final_report`` up to its end.
    """

    def __init__(self, fault_free: Run, reference: Reference, fault_step: int, plan: Plan = ()) -> None:
        super().__init__(fault_free.setup)
        self.expects_faults = True
        self.injector.plan = plan  # for the report
        self.fault_step = fault_step
        self.is_reached = False
        self.is_undone = True
        self.response: Finding | None = None
        self.snapshots: list[Snapshot] = []
        self.failure: Finding | None = None
        self.later: LaterSteps | None = None
        self.has_unchecked_steps = False
        self._has_taken_over = False
        self._fault_free = fault_free
        self._reference = reference

    def play_all(self) -> Self:
        """Make the run, and close its cluster."""
        with self.cluster:
            with self._recording_failure():
                self.setup.scenario(self.cluster)
            if not self._has_taken_over:
                self._take_over()
        return self

    @contextmanager
    def step(self) -> Iterator[None]:
        """Take over inside the scenario's own wait, so that the mocks of its ``with`` blocks stay in place."""
        if self.trace.step < self.fault_step or in_process(self.cluster.kernel):
            with super().step():
                yield
            return
        if not self._has_taken_over:
            self._take_over()
        raise StopScenario

    def _take_over(self) -> None:
        self._has_taken_over = True
        if self.finding is None:
            with self._recording_failure(), super().step():
                self._disturb()
        self.failure = self._failure()
        self.report = self.report_data()
        if self.failure is None and self.response is None and self.has_later_changes and self._goes_on:
            self._play_remaining_steps()
        self.final_report = self.report_data()

    @property
    def has_later_changes(self) -> bool:
        """Whether the scenario writes anything after the step of the fault."""
        return any(each.step > self.fault_step for each in self._fault_free.trace.scenario_writes)

    @property
    def _goes_on(self) -> bool:
        """Whether the remaining steps can show something that no other run does."""
        return True

    def _disturb(self) -> None:
        """Play the step of the fault."""
        self._wait()
        self.run_extra_hour()

    def excuses(self, failure: Finding) -> bool:
        """Whether a correct controller may fail in this way, in the step of the fault."""
        return False

    def wrong_state(self, reference: Reference, state: State) -> Finding | None:
        """Return a finding if no correct controller leaves ``state`` after this fault. It differs from that of ``reference``."""
        return None

    def state_finding(self, summary: str, differences: list[Difference]) -> Finding | None:
        """Return the finding for some wrong objects, or None if there are none."""
        if not differences:
            return None
        kinds = self.trace.written_kinds | self._fault_free.trace.written_kinds
        return Finding(
            "end-state", summary, differences, None, symptoms.symptom_of(differences, kinds), symptoms.places_of(differences, kinds)
        )

    def warn_of_difference(self, difference: Difference) -> None:
        """Report a difference that may be intended."""
        self.warn(Finding("differs", difference.one_line(), symptom=symptoms.symptom_of([difference], ())))

    def _has_checked_too_early(self) -> bool:
        return False  # the scenario checks nothing after the fault

    def _excuses_invariants(self, request: Request) -> bool:
        return self.is_reached and request.user not in self._supervisor.controllers

    def _fail(self, finding: Finding) -> None:
        """Only warn of an invariant that fails after the actor's write, and go on, so that the other checks are still made.

        The user wrote it for a cluster without that actor. "Ready stays Ready" rightly ends when the actor deletes the Deployment.
        """
        if self.is_reached and finding.oracle == "invariant":
            self.warn(finding)
        else:
            super()._fail(finding)

    def is_failed_assertion_of_test(self, failure: Finding) -> bool:
        """Whether an assertion has failed in a callback or a spawned function. Like an invariant, it need not hold after the actor."""
        return failed_assertion(failure.cause) is not None and failure.cause is not self._supervisor.last_failure

    def warn(self, finding: Finding) -> None:
        """Report as a warning what a correct controller may also do after the actor's write."""
        summary = f"{shorten(finding.summary.splitlines()[0], 300)}; check that this is intended"
        self.warnings.append(Finding(f"after-{self.plan[0].kind}", summary, symptom=f"{finding.oracle}/{finding.symptom}"))

    @property
    def _usual_wait_ns(self) -> int:
        """How long the current step lasts without faults."""
        step = self.trace.step
        return self._fault_free.step_ends_ns[step] - self._fault_free.trace.step_starts_ns[step]

    def _wait(self) -> None:
        """Wait as the scenario does in the current step. Convergence stands for a condition, which may no longer come true."""
        usual = self._fault_free.trace
        if self.trace.step in usual.timed_steps | usual.condition_steps:
            self.pass_time(self._usual_wait_ns)
        if self.trace.step not in usual.timed_steps:
            converge(self.cluster)

    def _send(self, request: Request, description: str) -> bool:
        """Make a write of the actor between two events. Return False if the apiserver or a webhook refuses it."""
        self.trace.on_fault(description)
        was_reached = self.is_reached
        self.is_reached = True  # the invariants are called during the write
        try:
            self.cluster.apiserver.call(request)
        except ApiError:
            self.is_reached = was_reached
            return False
        return True

    def _comes_true(self, condition: Callable[[], object]) -> bool:
        """Return whether a condition holds now, or else an hour later."""
        if not condition() and self.finding is None:
            self.run_extra_hour()
        return bool(condition())

    def _matches(self, expected: State) -> bool:
        return not compare(expected, self.state(), Mode.PLAIN, self._reference)

    def _compare(self) -> None:
        """Keep a snapshot unless the objects are as after this step without faults."""
        expected = self._fault_free.step_states[self.fault_step]
        if not self._comes_true(lambda: self._matches(expected)):
            self.snapshots.append(Snapshot(self.state(), self.report_data()))

    def _failure(self) -> Finding | None:
        """Return the run's failure. If the cluster does not converge, work that keeps failing is the more useful thing to report."""
        if self.finding is not None and self.finding.oracle != "convergence":
            return self.finding
        failure = self.lasting_failure(self._reference.known_failures) or self.finding
        self._note_endless_retry(failure)
        return failure

    def _play_remaining_steps(self) -> None:
        self.setup = replace(self.setup, invariants=())  # they may read variables that only the scenario keeps up to date
        with self._recording_failure():
            while self.trace.step < self._fault_free.trace.step:
                writes = [each for each in self._fault_free.trace.scenario_writes if each.step == self.trace.step]
                try:
                    for write in writes:
                        script.repeat(write.request, self)
                except ApiError:  # the write has a name or a resourceVersion that is another one now
                    self.has_unchecked_steps = True
                    return
                with super().step():
                    self._wait()
        self._comes_true(lambda: self._matches(self._reference.state) if self.is_undone else not self._stuck())
        failure = self._stuck() or self._failure() or self._new_leak()
        self.later = LaterSteps(self.state(), failure)

    def _new_leak(self) -> Finding | None:
        """Return a finding for the leaked objects, apart from those that leak without the actor too."""
        usual_places = [each.places for each in oracles.find_leaked(self._reference.state)]
        return oracles.combined(each for each in oracles.find_leaked(self.state()) if each.places not in usual_places)

    def _stuck(self) -> Finding | None:
        """Return a finding if an object that the scenario has deleted is stuck terminating."""
        state = self.state()
        deleted_uids = {each.uid for each in self.trace.scenario_writes if each.verb == "delete"}
        return None if deleted_uids.isdisjoint(state.objects_by_uid) else oracles.combined(oracles.find_stuck(state))
