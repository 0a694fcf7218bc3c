"""Compare the end state of a run with faults against that of the *reference*, the run of the same test scenario without faults.

A difference counts only if no run without faults shows it too. Such runs, with other seeds, other orders of reconciliation or an extra
hour, are made when they are first needed.

A *variation* repeats the reference with another seed, start time and revision numbers. Names and values that differ between variations are
*generated* (random, or read from the clock), and are ignored. A ``Difference`` has the objects of one name: ``expected`` from the
reference, and ``found`` from the run with faults. A *step* is one ``run_*`` call of the scenario, and ``missed_steps`` is the range of
steps in which the controller was down.

``Reference.differences`` is the main check. It tries one explanation after another, the cheapest first, and reports only what is left:

1. The values are generated.
2. The end state depends on the order in which objects are reconciled, even without faults.
3. The controller is only late, and catches up within an hour.
4. The run without faults changes in the same way within that hour.

The other methods look for what an end state does not show: a missing watch, a lost command, or a password that was generated twice. A
program is *exclusive* if only one copy of it can run at a time. It has to be killed before a further run is made.
"""

from dataclasses import replace
from functools import cached_property, partial

from kubesim.api import meta
from kubesim.hosting.contract import Capability
from kubesim.testing.exploration.commands import ExpectedCommands
from kubesim.testing.exploration.generated import GeneratedValues
from kubesim.testing.exploration.run import Run, Setup
from kubesim.testing.exploration.stable_values import StableValues
from kubesim.testing.exploration.state import State
from kubesim.testing.exploration.trace import Trace, display_name
from kubesim.testing.search.difference import Difference
from kubesim.testing.search.report import Finding
from kubesim.types import Object

SEED_VARIATION_COUNT = 4
RECONCILE_ORDER_COUNT = 24


class Reference:
    """The end state of a fault-free run. Construct it while the run's cluster is still open.

    Several methods ask for a run's ``scenario_ran_ahead``. It is true if the scenario went on while the controller was down or still
    recovering from a fault, so that the controller may never have seen some of the scenario's states.
    """

    def __init__(self, run: Run, variation_count: int = SEED_VARIATION_COUNT) -> None:
        self.setup = run.setup
        self.state = run.state()
        self.controllers = dict(run.cluster.supervisor.controllers)
        self.is_deterministic = all(each.is_deterministic for each in self.controllers.values())
        self._variation_count = variation_count if self.is_deterministic else 1
        # Whether a run can be forked (see ``branches.py``), which requires that all controllers are plain reconcile functions.
        self.can_be_copied = all(Capability.CALLED_DIRECTLY in each.capabilities for each in self.controllers.values())

    def prepare(self) -> None:
        """Call this after closing the run's cluster.

        For an external program it makes the additional reference runs now, so that two copies of the program never run at once.
        """
        if any(each.is_exclusive for each in self.controllers.values()):
            self._generated_values  # noqa: B018 (evaluates the cached property)

    def is_comparable(self, run: Run) -> bool:
        """Return whether a run can be compared with the reference.

        It cannot if the scenario went on while the controller was still recovering from a fault, and made other writes as a result.
        """
        reference_writes, run_writes = (
            [(each.verb, each.resource) for each in trace.scenario_writes] for trace in (self.state.trace, run.trace)
        )
        return not run.scenario_ran_ahead or reference_writes == run_writes

    def matches_except_generated(self, state: State) -> bool:
        """Return whether ``state`` equals the reference's state, apart from generated names and values."""
        return not self.state.differences(state) or not self._generated_values.differences(self.state, state)

    def differences_between(self, expected: State, state: State) -> list[Difference]:
        """Return how two states differ, apart from generated names and values."""
        return self._generated_values.differences(expected, state)

    def name_of(self, state: State, obj: Object) -> str:
        """Return the name of an object of ``state`` as in a ``Difference``."""
        return self._generated_values.with_name_patterns(state).normalize(display_name(obj))

    @cached_property
    def missed_changes(self) -> list[Difference]:
        """The changes that the controller has missed even without faults, as when it lacks a watch.

        They are found by restarting the controller at the end of a run, and comparing the states before and after. The list is empty if
        that proves nothing: a second restart changes the state again, or the controller made the last write and so cannot have missed one.
        In each difference, ``expected`` is from after the restart, and ``found`` is the outdated state before it.
        """
        writes = self.state.trace.controller_writes
        if writes and writes[-1].revision == self.state.trace.revisions[-1]:
            return []
        run = Run(self.setup)
        with run.cluster:
            run.play()
            run.run_extra_hour()
            states = [run.state()]
            for _ in range(2):
                run.converge(partial(run.injector.restart, *self.controllers))
                states.append(run.state())
        before, after_restart, after_second_restart = states
        if run.finding is not None or self.differences_between(after_restart, after_second_restart):
            return []
        return self.differences_between(after_restart, before)

    def hidden_by_timers(self, step: int, expected: State, state: State, trace: Trace) -> list[Difference]:
        """Return the differences after ``step`` that went away only because the controller changes those objects again later.

        Example: a controller scales down at night and up in the morning. A run that skips the night agrees with the reference in the
        morning, although it never had the ``expected`` state. ``trace`` shows how the run with ``state`` went on.
        """
        generated = self._generated_values
        history = generated.with_name_patterns(state.written_after(step, trace))  # all object versions written after the step
        # The differences with fields that never had their expected value later in the run.
        unreached = [(each, paths) for each in generated.differences(expected, state) if (paths := _unreached_paths(each, history))]
        if not unreached:
            return []
        # Keep those whose fields the controller changes again by itself, which the reference shows after an extra hour.
        later = self._state_an_hour_later
        rewritten = generated.with_name_patterns(later.written_after(step, later.trace))
        changed_paths = {each.name: _paths(each) for each in generated.differences(expected, later) if rewritten.fields_of(each.name)}
        return [difference for difference, paths in unreached if paths & changed_paths.get(difference.name, set())]

    def differences(self, run: Run) -> list[Difference]:
        """Return the differences that no fault-free run shows too, and that remain after another hour."""
        state = run.state()
        if not self.state.differences(state) or not self._unexplained_differences(run, self.state, state):
            return []

        # Another order of reconciliation may lead to this state without any fault.
        if any(not self._unexplained_differences(run, other, state) for other in self._reordered_states):
            return []

        # The controller may only be late. After an hour, the state may equal the reference's, either as it was or as it is by then.
        run.run_extra_hour()
        state = run.state()
        kill_exclusive_programs(run)
        if not self._unexplained_differences(run, self.state, state):
            return []
        return self._unexplained_differences(run, self._state_an_hour_later, state)

    def _unexplained_differences(self, run: Run, reference: State, state: State) -> list[Difference]:
        """Return how ``state`` differs from ``reference``, apart from generated values and objects that a skipped step would have made."""
        differences = self._generated_values.differences(reference, state)
        return [each for each in differences if not (run.scenario_ran_ahead and _is_missing_due_to_skipped_step(run, reference, each))]

    def find_replaced_value(self, run: Run) -> Finding | None:
        """Find a generated value that the run has replaced. Call it last, since it may make runs and so kills the run's programs."""
        kill_exclusive_programs(run)
        return self._stable_values.find_replaced(run.state())

    def find_lost_command(self, run: Run) -> Finding | None:
        """Find a command in a Pod that succeeds without faults, but not in this run, even within another hour.

        If the scenario ran ahead, the loss is certain only for a command that follows the scenario's last write, since a later write may
        have made any other needless. Those others become doubts of ``run``. A command that runs only under faults becomes a warning.
        """
        if not self.state.trace.commands and not run.trace.commands:
            return None
        if any(self._commands.lost(run.state(), run.injector.missed_steps)):
            run.run_extra_hour()
        state = run.state()
        run.warnings += self._commands.extra(state)
        for finding, is_after_last_change in self._commands.lost(state, run.injector.missed_steps):
            if is_after_last_change or not run.scenario_ran_ahead:
                return finding
            summary = f"{finding.summary}. It cannot be checked, because the scenario went on while the controller was recovering."
            run.doubts.append(Finding("not-compared", summary, symptom=f"exec-{finding.symptom}"))
        return run.finding  # the extra hour may have failed

    @cached_property
    def _variations(self) -> list[State]:
        numbers = range(1, 1 + self._variation_count)
        return [*filter(None, (end_state(replace(self.setup, variation=number)) for number in numbers))]

    @cached_property
    def _generated_values(self) -> GeneratedValues:
        return GeneratedValues(self.state, self._variations)

    @cached_property
    def _stable_values(self) -> StableValues:
        return StableValues(self.state, lambda: self._variations, lambda: self._state_an_hour_later)

    @cached_property
    def _commands(self) -> ExpectedCommands:
        return ExpectedCommands(self.state, self._variations, self._generated_values)

    @cached_property
    def _reordered_states(self) -> list[State]:
        """The end states when objects that are queued together are reconciled in other orders."""
        if not any(each.had_multiple_queued for each in self.controllers.values()):
            return []
        numbers = range(RECONCILE_ORDER_COUNT)
        return [*filter(None, (end_state(replace(self.setup, variation=number, shuffles_work=True)) for number in numbers))]

    @cached_property
    def _state_an_hour_later(self) -> State:
        return end_state(self.setup, runs_extra_hour=True) or self.state


def end_state(setup: Setup, runs_extra_hour: bool = False) -> State | None:
    """The end state of a run without faults; None if it fails."""
    run = Run(setup)
    with run.cluster:
        run.play()
        if runs_extra_hour and run.finding is None:
            run.run_extra_hour()
        return run.state() if run.finding is None else None


def kill_exclusive_programs(run: Run) -> None:
    """Kill the programs of which only one copy can run at a time, so that a further run can start them."""
    for program in run.controllers:
        if program.is_exclusive:
            program.kill()


def _paths(difference: Difference) -> set[str]:
    """Return the paths of the fields that differ. The empty path stands for the number of objects."""
    return {path for path, _, _ in difference.fields} or {""}


def _unreached_paths(difference: Difference, history: State) -> set[str]:
    """Return those of ``_paths`` that have their expected value in none of the object versions in ``history``."""
    versions = history.fields_of(difference.name)
    if difference.fields:
        return {path for path, expected, _ in difference.fields if all(each.get(path) != expected for each in versions)}
    # Otherwise the number of objects differs. A missing object may have been written later, and an extra one may have been deleted.
    if len(difference.found) < len(difference.expected):
        return set() if versions else {""}
    is_deleted = any(meta.uid_of(obj) in history.trace.deletions for obj in difference.found)
    return set() if is_deleted else {""}


def _is_missing_due_to_skipped_step(run: Run, reference: State, difference: Difference) -> bool:
    """Return whether objects are missing only because the scenario moved on before any controller could have created them.

    For example, the scenario creates an object and deletes it again while the controller is down. The controller never sees the object, so
    it rightly creates nothing for it.
    """
    missing_count = len(difference.expected) - len(difference.found)
    creations = filter(None, (reference.trace.creations.get(meta.uid_of(obj)) for obj in difference.expected))
    write_pairs = zip(reference.trace.scenario_writes, run.trace.scenario_writes)
    # The steps in which the scenario deleted an object that a finalizer kept in the reference, but not in this run.
    steps_without_finalizer = [
        reference_write.step
        for reference_write, run_write in write_pairs
        if meta.is_terminating(reference_write.obj) and not meta.is_terminating(run_write.obj)
    ]
    # Such a step shows that the controller had not yet got to that object. So what the reference creates up to the last such step may be
    # lacking in this run, and so may what it creates in the steps that the controller has missed.
    down_steps = run.injector.missed_steps
    missed = [step for step in down_steps if not _is_created_once_per_parent(reference.trace, step, down_steps.stop, difference)]
    last_step_without_finalizer = max(steps_without_finalizer, default=-1)
    excused_count = sum(creation.step in missed or creation.step <= last_step_without_finalizer for creation in creations)
    return 0 < missing_count <= excused_count


def _is_created_once_per_parent(trace: Trace, step: int, later_step: int, difference: Difference) -> bool:
    """Whether the controller creates the objects in ``difference`` once for a parent, and not once for each version of that parent.

    The parent is an object that the scenario creates in ``step`` and edits in ``later_step``. If the edit creates no further object of
    their kind, they are made once, and a controller that missed ``step`` must still create them. Otherwise it need not: a Deployment has no
    ReplicaSet for a version that its controller never saw.
    """
    created = {each.uid for each in trace.scenario_writes if (each.step, each.verb) == (step, "create")}
    is_edited = any(each.uid in created and each.step == later_step and each.verb != "delete" for each in trace.scenario_writes)
    kinds = {each.obj["kind"] for each in trace.creations.values() if each.step == later_step}
    return is_edited and not any(obj["kind"] in kinds for obj in difference.expected)
