"""Make and check the runs of ``explore`` in which another actor interferes.

The fault is an act of another client, the *actor*: it deletes a ConfigMap (a *child*) that the controller has made for a Site (its
*parent*, a custom resource), for example.

Each sort of fault has a subclass of ``DisturbedRun``. The *control run* is a ``DisturbedRun`` without an actor. It shows what fails merely
because the scenario's code is cut off.

Every run with an actor has to meet these rules, in this order:

1. The step of the fault ends without a failure, such as a hot loop or work that keeps failing.
2. The controller's response is not wrong in itself, such as the deletion of a volume claim.
3. The objects after that step have no difference that a correct controller cannot leave. The run's ``wrong_state`` decides that.
4. The scenario's remaining steps still work.

A failure counts only if the control run lacks it. What a correct controller may also do is a warning. A run is closed before it is
checked, since a check may need further runs, and two copies of an external operator must not run at once.
"""

from collections.abc import Callable
from functools import cache

from kubesim.testing.exploration.actors import children
from kubesim.testing.exploration.actors.children import ChildRun
from kubesim.testing.exploration.actors.disturbed_run import DisturbedRun
from kubesim.testing.exploration.actors.endings import GracefulRestart, ParentDeletion, run_concurrent_delete
from kubesim.testing.exploration.actors.marks import MarkedRun
from kubesim.testing.exploration.reference import Reference
from kubesim.testing.exploration.run import Run
from kubesim.testing.exploration.state import State
from kubesim.testing.search.contract import Evidence
from kubesim.testing.search.errors import set_aside
from kubesim.testing.search.plan import CHILD_KINDS, CONCURRENT_DELETE, DELETE_PARENT, Injection
from kubesim.testing.search.report import Finding, ReportData, Violation

# The explanations of two doubts.
CUT_OFF_REASON = "So another actor's write could not be checked: the scenario fails without it too, if it is cut off at that step."
UNREPAIRED_REASON = "That may only follow from the child that was deleted or edited, and that the controller does not repair."
# A key and two texts for what the final report of the search lists as "not checked".
UNCHECKED = "other-actors"
ASSERTIONS_UNCHECKED = "the scenario's assertions and commands after another actor's write, and the invariants that it breaks itself"
STEPS_UNCHECKED = "the steps that follow another actor's write, since they depend on the time, a mock or a resourceVersion"


class ActorChecker:
    """Tries the faults of other actors. ``reference_at(step)`` is the reference for a scenario that ends after that step, if it passes."""

    def __init__(self, fault_free: Run, reference: Reference, reference_at: Callable[[int], Reference | None]) -> None:
        self._fault_free = fault_free
        self._reference = reference
        self._reference_at = reference_at
        # Returns the finished control run for a fault in a step.
        self._control = cache(lambda step: DisturbedRun(fault_free, reference, step).play_all())
        self._repairs: dict[Injection, bool] = {}  # whether the controller has undone each fault at a child

    def run(self, fault: Injection) -> Evidence:
        """Make the run of a fault, and check it."""
        if fault.kind in CHILD_KINDS:
            return self._try_child(fault)
        if fault.is_at_step and fault.after < self._fault_free.trace.step:
            run_type = ParentDeletion if fault.kind == DELETE_PARENT else GracefulRestart
            return self._check(run_type(self._fault_free, self._reference, fault.after, (fault,)).play_all())
        point = self._fault_free.trace.point_of(fault)
        if point is None:  # the user replays a fault whose request this scenario does not send
            return Evidence()
        if fault.kind == CONCURRENT_DELETE:
            return self._check(run_concurrent_delete(self._fault_free, self._reference, point))
        run = MarkedRun(self._fault_free, self._reference, fault, point).play_all()
        violation = _violation(run, run.lost_update(), run.final_report)
        return Evidence(violation) if violation else self._check(run)

    def _try_child(self, fault: Injection) -> Evidence:
        """Check a fault that deletes or edits a child.

        A controller need not repair a child. But if it does so while it is idle, it must also do so after a downtime, and while it is
        at work.
        """
        run = self._run_child(fault)
        if run.is_left_unrepaired:
            # The same fault without a downtime (``seconds``), and not right after the child's creation (``variant``).
            while_idle = fault._replace(seconds=0, variant=0)
            if while_idle not in self._repairs:
                self._run_child(while_idle)  # adds its result to ``_repairs``
            if fault != while_idle and self._repairs[while_idle]:
                run.note_missed_repair()  # sets ``run.response``, so that rule 2 fails
        evidence = self._check(run)
        # The search collects ``checked`` from all runs, so that its report can name the children that were never repaired.
        repaired = [children.child_key(fault)] if run.repair_count else []
        return evidence._replace(checked=repaired)

    def _run_child(self, fault: Injection) -> ChildRun:
        """Make the run of a fault at a child, and note whether the controller has repaired it."""
        run = ChildRun(self._fault_free, self._reference, fault).play_all()
        self._repairs[fault] = run.repair_count > 0
        return run

    def _check(self, run: DisturbedRun) -> Evidence:
        """Apply the four rules. They add their doubts and warnings to the run."""
        if not run.is_reached:  # the actor never came to write
            return Evidence(doubts=[set_aside(run.failure, CUT_OFF_REASON)] if run.failure else [])
        run.warnings += run.health.dropped_events.values()
        # The user has written the test's assertions for a cluster without the actor, so one that fails is only a warning.
        if run.failure and run.is_failed_assertion_of_test(run.failure):  # it has ended the run, perhaps before a repair
            run.warn(run.failure)
        else:
            for rule in (self._check_failure, self._check_response, self._check_snapshots, self._check_later_steps):
                if violation := rule(run):
                    return Evidence(violation, warnings=run.warnings)
        unchecked = {UNCHECKED: ASSERTIONS_UNCHECKED}
        if run.has_unchecked_steps:
            unchecked["later-steps"] = STEPS_UNCHECKED
        return Evidence(None, run.doubts, is_reached=True, is_compared=True, warnings=run.warnings, unchecked=unchecked)

    def _check_failure(self, run: DisturbedRun) -> Violation | None:
        """Rule 1: the step of the fault fails in no way that the control run does not."""
        failure = run.failure
        if failure is None:
            return None
        usual = self._control(run.fault_step).failure
        if usual is not None and usual.oracle == failure.oracle:
            run.doubts.append(set_aside(failure, CUT_OFF_REASON))
        elif run.excuses(failure):  # a correct controller may fail in this way after this sort of fault
            run.warn(failure)
        elif failure.oracle == "convergence" and not run.is_undone:  # the actor's change is still in place
            run.doubts.append(set_aside(failure, UNREPAIRED_REASON))
        else:
            return _violation(run, failure, run.report)
        return None

    def _check_response(self, run: DisturbedRun) -> Violation | None:
        """Rule 2: the controller's reaction is not wrong in itself. The run has already stored any such finding in ``response``."""
        return _violation(run, run.response, run.report)

    def _check_snapshots(self, run: DisturbedRun) -> Violation | None:
        """Rule 3: the objects are as in a run without faults that ends after the step of the fault."""
        for state, report in run.snapshots:
            reference = self._reference_at(run.fault_step)
            if reference is None:  # the shortened scenario fails even without faults
                run.doubts.append(Finding("not-compared", f"the state differs after {run.plan[0]}. {CUT_OFF_REASON}"))
            elif finding := _compare(run, reference, state):
                return _violation(run, finding, report)
        return None

    def _check_later_steps(self, run: DisturbedRun) -> Violation | None:
        """Rule 4: after a repair, the scenario ends as without faults. Without a repair, the parent can still be deleted."""
        if run.later is None:
            return None
        state, failure = run.later
        is_different = run.is_undone and self._reference.lasting_differences(state)
        if failure is None and not is_different:
            return None
        if not self._can_go_on_without_scenario(run.fault_step):
            run.has_unchecked_steps = True
            return None
        if failure is None:
            return _violation(run, _compare(run, self._reference, state), run.final_report)
        # Without a repair, later steps may rightly fail. Only an object that is stuck terminating is a bug even then.
        is_blamed = run.is_undone or failure.oracle == "terminating"
        if is_blamed and not run.is_failed_assertion_of_test(failure):
            return _violation(run, failure, run.final_report)
        run.warn(failure)
        return None

    def _can_go_on_without_scenario(self, step: int) -> bool:
        """Whether the steps after ``step`` can be checked at all.

        After the fault, a run repeats the scenario's recorded writes and no longer runs its code. That is valid only if the control run
        reaches the usual end state in this way. It does not if the scenario also changes a mock, for example.
        """
        later = self._control(step).later
        return later is not None and later.failure is None and not self._reference.lasting_differences(later.state)


def _compare(run: DisturbedRun, reference: Reference, state: State) -> Finding | None:
    """Return a finding if a state is wrong. If it is only different, warn."""
    differences = reference.lasting_differences(state)
    if not differences:
        return None
    finding = run.wrong_state(reference, state)
    if finding is None:
        run.warn_of_difference(differences[0])
    return finding


def _violation(run: DisturbedRun, finding: Finding | None, report: ReportData) -> Violation | None:
    """Return the violation for a finding, or None without a finding."""
    return finding and Violation(finding, run.setup.config.seed, run.plan, report)
