"""Compare the objects after each step of a run with faults with those of the run without faults.

A *step* is one ``run_*`` call of the *scenario*, the user's test function. Comparing only the end of two runs is not enough, since a later
step or a timer may hide a difference.

Right after a step, however, a controller under a fault may only be late. So a difference is confirmed with two *truncated* runs, which end
the scenario after that step and then converge: one without faults, which is the ``Reference``, and one with the same faults. If that cannot
decide it, the difference becomes a *doubt*, and the run neither passes nor fails.

Steps are numbered from 0 in the code, and from 1 in messages. So a scenario that ends after ``step`` has ``step + 1`` steps.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import cache

from kubesim.kernel.time import HOUR
from kubesim.testing.exploration.reference import Reference
from kubesim.testing.exploration.run import Run
from kubesim.testing.exploration.state import State
from kubesim.testing.exploration.symptoms import symptom_of
from kubesim.testing.search.difference import Difference
from kubesim.testing.search.plan import Plan
from kubesim.testing.search.report import Finding, Violation

NEVER_CONVERGES_REASON = (
    "It cannot be checked, because the scenario fails or does not converge when it is cut off there, even without faults. If the "
    "controller works periodically, follow that step with one that suspends the work and keeps its objects."
)
TIMER_CHANGES_OBJECT_REASON = (
    "It cannot be checked, because a timer of the controller changes that object again before a late controller would be ruled out. "
    "Check it with an invariant, or let the state last for more than an hour after the step."
)
SCENARIO_DIVERGED_REASON = "It cannot be checked, because the fault made the scenario itself take another course."


class StepStates:
    """The states of ``fault_free`` after its steps. ``run_truncated`` runs and checks a plan against a truncated reference.

    Attributes:
        steady_states: By step, the states in which the cluster had converged or had been unchanged for a while.
    """

    def __init__(
        self, fault_free: Run, reference: Reference, run_truncated: Callable[[Reference, Plan], tuple[Run, Violation | None]]
    ) -> None:
        self.steady_states = {step: state for step, state in fault_free.step_states.items() if step in fault_free.steady_steps}
        self._step_states = {step: fault_free.step_states[step] for step in _steps_to_compare(fault_free)}
        self._trace = fault_free.trace
        self._reference = reference
        self._run_truncated = run_truncated
        self._truncated_reference = cache(self._make_truncated_reference)
        # ``trace.step`` is the number of steps, including a final one that ``Run.play`` adds to let the cluster converge. That one
        # has the number ``trace.step - 1``, and the scenario's own last step comes before it.
        last_scenario_step = self._trace.step - 2
        # Cutting the scenario off at ``_last_step`` or later omits none of its steps or writes.
        self._last_step = max([last_scenario_step, *(action.step for action in self._trace.scenario_writes)])

    def check(self, run: Run) -> Violation | None:
        """Return the first violation that a step of ``run`` shows, or None."""
        for step, expected in self._step_states.items():
            state = run.step_states.get(step)
            # A run has no states from before its first fault, and nothing is expected in the steps that its controller was down for.
            if state is None or step in run.injector.missed_steps or not expected.differences(state):
                continue
            if violation := self._check_step(run, step, expected, state):
                return violation
        return None

    def _check_step(self, run: Run, step: int, expected: State, state: State) -> Violation | None:
        """Return a violation if the difference after a step lasts. If that cannot be decided, add to ``run.doubts``.

        ``expected`` and ``state`` are the states right after ``step``, without faults and in ``run``. To see whether the difference lasts,
        both sides are cut off after that step and left to converge. This gives ``reference`` without faults, and ``converged_run`` with
        them. If cutting off would omit nothing, the full runs serve instead: ``self._reference`` and ``run``.
        """
        reference = self._reference if step >= self._last_step else self._truncated_reference(step + 1)
        if reference is None:
            self._note_uncompared(run, step, self._reference.differences_between(expected, state), NEVER_CONVERGES_REASON)
            return None

        # Repeat the faults in a truncated run, so that the controller can catch up. That is needless if nothing would be cut off, or if
        # ``state`` is already the one in which the truncated reference ends.
        converged_run = run
        if reference is not self._reference and not reference.matches_except_generated(state):
            converged_run, violation = self._run_truncated(reference, run.plan)
            if violation is not None:
                return violation

        # The difference did not last, but it is still a doubt in two cases. First, the fault may have made the scenario itself write
        # something else, so that the runs are not comparable. Second, a timer may have covered it up: a controller that fails to scale down
        # for the night looks right again in the morning. That is checked only if ``expected`` is steady, and not just a passing state.
        if not reference.is_comparable(converged_run):
            self._note_uncompared(run, step, reference.differences_between(expected, state), SCENARIO_DIVERGED_REASON)
        elif step in self.steady_states:
            self._note_uncompared(
                run, step, reference.hidden_by_timers(step, expected, state, converged_run.trace), TIMER_CHANGES_OBJECT_REASON
            )
        return None

    def _note_uncompared(self, run: Run, step: int, differences: list[Difference], reason: str) -> None:
        """Add a doubt to the run if there are differences. It shows one of them, and the ``reason`` why they could not be checked."""
        if not differences:
            return
        kinds = self._trace.written_kinds | run.trace.written_kinds
        symptom = symptom_of(differences, kinds)
        # A symptom names only the most significant differences, separated by commas. Show one of those.
        example = next(each for each in differences if symptom_of([each], kinds) in symptom.split(","))
        state = f"the state after step {step + 1}" if step < self._trace.step - 1 else "the end state"
        summary = f"{state} differs under a fault, which may be a bug or a delay ({' '.join(str(example).split())}). {reason}"
        run.doubts.append(Finding("not-compared", summary, symptom=symptom))

    def _make_truncated_reference(self, steps: int) -> Reference | None:
        """Return the reference for a scenario that is cut off after ``steps`` steps, or None if that run fails."""
        run = Run(replace(self._reference.setup, steps=steps))
        with run.cluster:
            run.play()
            if run.finding is not None:
                return None
            reference = Reference(run)
        reference.prepare()  # may make a further run, so it must follow the closing of this one
        return reference


def _steps_to_compare(run: Run) -> list[int]:
    """Return the steps of the run without faults whose states are compared, in order.

    A step is left out if nothing is written until a compared step ends, at most an hour later. A difference that is gone by then would
    count as a delay anyway. For example, if step 3 only waits for a minute and is compared, step 2 is left out.
    """
    steps_with_writes = {write.step for write in run.trace.writes}
    steps: list[int] = []
    # Go backwards, so that ``steps[-1]`` is the next compared step after ``step``. The last step is always compared. A write has the number
    # of the step during which, or just before which, it is made. It is enough to look for writes in ``step + 1``: if that step was left out
    # itself, nothing is written between its end and the end of ``steps[-1]``.
    for step in reversed(range(run.trace.step)):
        if not steps or step + 1 in steps_with_writes or run.step_ends_ns[steps[-1]] - run.step_ends_ns[step] > HOUR:
            steps.append(step)
    return steps[::-1]
