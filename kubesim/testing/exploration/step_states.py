"""Compare the objects after each step of a run with faults with those of the run without faults.

Comparing only the end of two runs is not enough, since a later step or a timer may hide a difference.

Right after a step, however, a controller under a fault may only be late. So a mismatch is checked with two *truncated* runs, which end
the scenario after that step and then converge: one without faults, which is the ``Reference``, and one with the same faults. If they still
differ, that is a violation. If the mismatch can be neither confirmed nor ruled out, it becomes a *doubt*, and the run neither passes nor
fails.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import cache, partial
from typing import NamedTuple

from kubesim.kernel.time import HOUR, MINUTE
from kubesim.testing.exploration.exemptions.table import Mode, compare
from kubesim.testing.exploration.reference import Reference
from kubesim.testing.exploration.run import Run, played
from kubesim.testing.exploration.side_runs import note_failure
from kubesim.testing.exploration.state import State
from kubesim.testing.exploration.symptoms import symptom_of
from kubesim.testing.search.difference import Difference, beyond
from kubesim.testing.search.plan import Plan
from kubesim.testing.search.report import Finding, Violation

RESYNC_WAIT_NS = 10 * MINUTE
NEVER_CONVERGES_REASON = (
    "It cannot be checked, because the scenario fails or does not converge when it is cut off there, even without faults. If the "
    "controller works periodically, follow that step with one that suspends the work and keeps its objects."
)
TIMER_CHANGES_OBJECT_REASON = (
    "It cannot be checked, because a timer of the controller changes that object again before a late controller would be ruled out. "
    "Check it with an invariant, or let the state last for more than an hour after the step."
)
SCENARIO_DIVERGED_REASON = "It cannot be checked, because the fault made the scenario itself take another course."


class _Mismatch(NamedTuple):
    """A step after which a run with faults has other objects than the run without faults."""

    run: Run
    step: int
    expected: State
    found: State


class StepStates:
    """The states of ``fault_free`` after its steps. ``reference`` is the end of that run.

    ``run_truncated`` plays the truncated scenario of a ``Reference`` with a plan of faults. It returns that run, and its violation or None.

    Attributes:
        steady_states: By step, the states in which the cluster had converged or had been unchanged for a while.
    """

    def __init__(
        self, fault_free: Run, reference: Reference, run_truncated: Callable[[Reference, Plan], tuple[Run, Violation | None]]
    ) -> None:
        self.steady_states = {step: state for step, state in fault_free.step_states.items() if step in fault_free.steady_steps}
        self._expected_states = {step: fault_free.step_states[step] for step in _steps_to_compare(fault_free)}
        self._trace = fault_free.trace
        self._full_reference = reference
        self._run_truncated = run_truncated
        self._truncated_reference = cache(self._make_truncated_reference)
        self._final_step = self._trace.step - 1  # the step that ``Run.play`` adds after the scenario, to let the cluster converge
        write_steps = (write.step for write in self._trace.scenario_writes)
        self._last_scenario_step = max([self._final_step - 1, *write_steps])  # after this one, the scenario neither waits nor writes

    def check(self, run: Run) -> Violation | None:
        """Return the first violation that a step of ``run`` shows, or None. Doubts are added to ``run.doubts``."""
        return next(filter(None, map(self._check_mismatch, self._mismatches(run))), None)

    def keeps_other_object_count(self, run: Run) -> bool:
        """Whether ``run`` has too few or too many objects after a step of ``steady_states``, even ``RESYNC_WAIT_NS`` later.

        This takes one short run, where ``check`` takes several long ones.
        """
        for _, step, expected, found in self._mismatches(run):
            if step in self.steady_states and _differs_in_count(expected, found):
                with played(replace(run.setup, step_limit=step + 1), run.plan) as truncated:
                    truncated.converge(partial(truncated.pass_time, RESYNC_WAIT_NS))
                    return _differs_in_count(expected, truncated.state())
        return False

    def earlier_damage(self, run: Run, shown: Sequence[Difference]) -> list[Finding]:
        """Return a warning if a step of a failed run has lasting differences beyond those that are ``shown`` for its end.

        Two bugs can end alike, and so count as one finding. The names of findings stay as they are, since users have accepted them.
        """
        for mismatch in self._mismatches(run):
            if not beyond(compare(mismatch.expected, mismatch.found, Mode.PLAIN, self._full_reference), shown):
                continue
            violation = self._check_mismatch(mismatch)
            if violation is not None and (further := beyond(violation.differences, shown)):
                symptom, example = self._describe(further, run)
                summary = f"a run with a wrong end state has further differences after step {mismatch.step + 1} ({example})"
                return [Finding("earlier-step", summary, symptom=f"{mismatch.step + 1}/{symptom}")]
        return []

    def _mismatches(self, run: Run) -> Iterator[_Mismatch]:
        for step, expected in self._expected_states.items():
            found = run.step_states.get(step)  # None before the run's first fault
            was_controller_down = step in run.injector.missed_steps
            if found is not None and not was_controller_down and compare(expected, found, Mode.PLAIN):
                yield _Mismatch(run, step, expected, found)

    def reference_at(self, step: int) -> Reference | None:
        """Return the reference for a scenario that ends after ``step``, or None if that fails."""
        return self._full_reference if step >= self._last_scenario_step else self._truncated_reference(step + 1)

    def _check_mismatch(self, mismatch: _Mismatch) -> Violation | None:
        """Return a violation if the mismatch lasts when the controller has time to catch up."""
        run, step, expected, found = mismatch
        if step >= self._last_scenario_step:  # there is nothing to truncate, and the end of the run has been checked already
            self._check_recovery(mismatch, self._full_reference, run)
        elif (reference := self._truncated_reference(step + 1)) is None:
            self._add_doubt(mismatch, compare(expected, found, Mode.PLAIN, self._full_reference), NEVER_CONVERGES_REASON)
        elif reference.matches(found):  # the run with faults was the first to reach the right state
            self._check_recovery(mismatch, reference, run)
        else:
            truncated_run, violation = self._run_truncated(reference, run.plan)
            if violation is not None:
                return violation
            self._check_recovery(mismatch, reference, truncated_run)
        return None

    def _check_recovery(self, mismatch: _Mismatch, reference: Reference, recovered_run: Run) -> None:
        """``recovered_run`` has shown no violation against ``reference``. Add a doubt if that does not prove the mismatch to be a delay.

        It proves nothing if the fault has made the scenario itself write something else. Nor does it if a timer has covered the mismatch
        up: a controller that fails to scale down for the night looks right again in the morning.
        """
        _, step, expected, found = mismatch
        if not reference.is_comparable(recovered_run):
            self._add_doubt(mismatch, compare(expected, found, Mode.PLAIN, reference), SCENARIO_DIVERGED_REASON)
        elif step in self.steady_states:  # any other state is a passing one, which a correct controller may skip
            hidden = reference.hidden_by_timers(step, expected, found, recovered_run.trace)
            self._add_doubt(mismatch, hidden, TIMER_CHANGES_OBJECT_REASON)

    def _add_doubt(self, mismatch: _Mismatch, differences: list[Difference], reason: str) -> None:
        """Add a doubt to the run if there are differences. It shows one of them, and the ``reason`` why they could not be checked."""
        if not differences:
            return
        run, step, _, _ = mismatch
        symptom, example = self._describe(differences, run)
        state = f"the state after step {step + 1}" if step < self._final_step else "the end state"
        summary = f"{state} differs under a fault, which may be a bug or a delay ({example}). {reason}"
        run.doubts.append(Finding("not-compared", summary, symptom=symptom))

    def _describe(self, differences: list[Difference], run: Run) -> tuple[str, str]:
        """Return the symptom of some differences, and one of them on a single line."""
        kinds = self._trace.written_kinds | run.trace.written_kinds
        symptom = symptom_of(differences, kinds)
        # A symptom names only the most significant differences, separated by commas. Show one of those.
        example = next(each for each in sorted(differences, key=lambda each: each.name) if symptom_of([each], kinds) in symptom.split(","))
        return symptom, example.one_line()

    def _make_truncated_reference(self, steps: int) -> Reference | None:
        """Return the reference for a scenario that is cut off after ``steps`` steps, or None if that run fails."""
        with played(replace(self._full_reference.setup, step_limit=steps)) as run:
            if run.finding is not None:
                note_failure(run)
                return None
            reference = Reference(run, whole=self._full_reference if steps - 1 in self.steady_states else None)
        reference.prepare()  # may make a further run, so it must follow the closing of this one
        return reference


def _differs_in_count(expected: State, found: State) -> bool:
    """Generated names change no count, so this needs no variations."""
    return sum(each.missing_count for each in compare(expected, found, Mode.PLAIN)) != 0


def _steps_to_compare(run: Run) -> list[int]:
    """Return the steps of the run without faults whose states are compared, in order.

    The final step is always compared. An earlier one is compared if a write follows it, or a wait of more than an hour. Otherwise the next
    compared step stands for it, since a difference that is gone by then would count as a delay anyway.
    """
    steps_with_writes = {write.step for write in run.trace.writes}  # a write just before a step counts as part of it
    *earlier_steps, final_step = range(run.trace.step)
    compared = [final_step]
    for step in reversed(earlier_steps):
        next_compared = compared[0]
        wait_ns = run.step_ends_ns[next_compared] - run.step_ends_ns[step]
        if step + 1 in steps_with_writes or wait_ns > HOUR:
            compared.insert(0, step)
    return compared
