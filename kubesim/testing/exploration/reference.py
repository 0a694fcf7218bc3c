"""Compare the end state of a run with faults against that of the *reference*, the run of the same test scenario without faults.

A difference counts only if ``exemptions/table.py`` does not exempt it, and if no run without faults shows it too. Such runs, with other
seeds, other orders of reconciliation or an extra hour, are made when they are first needed.

``Reference.differences`` is the main check. The other methods look for what an end state does not show: a missing watch, a lost command, or
a password that was generated twice. A program is *exclusive* if only one copy of it can run at a time, so a further run has to kill it.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import cached_property, partial
from typing import Any

from kubesim.api import meta
from kubesim.testing.exploration.commands import ExpectedCommands
from kubesim.testing.exploration.exemptions.generated import GeneratedValues, name_patterns
from kubesim.testing.exploration.exemptions.table import Mode, compare
from kubesim.testing.exploration.handler_orders import HandlerOrders
from kubesim.testing.exploration.run import Run, Setup, played
from kubesim.testing.exploration.side_runs import note_failure, play_side_run
from kubesim.testing.exploration.stable_values import StableValues
from kubesim.testing.exploration.state import State
from kubesim.testing.exploration.trace import Trace, Write
from kubesim.testing.exploration.undone_work import Undoing
from kubesim.testing.search.difference import OBJECT_COUNT, Difference
from kubesim.testing.search.report import Finding
from kubesim.types import Object

SEED_VARIATION_COUNT = 4
RECONCILE_ORDER_COUNT = 24


class Reference:
    """The end state of a fault-free run. Construct it while the run's cluster is still open."""

    def __init__(self, run: Run, variation_count: int = SEED_VARIATION_COUNT, whole: "Reference | None" = None) -> None:
        self._whole = whole  # the reference of the whole scenario, if this one is cut off
        # The side runs of a run that has failed would only report that again.
        self.setup = run.setup if run.finding is None else replace(run.setup, side_failures={})
        self.state = run.state()
        self.known_failures = {finding.symptom for finding, _ in run.health.findings()}
        self.controllers = dict(run.cluster.supervisor.controllers)
        self.is_deterministic = all(each.is_deterministic for each in self.controllers.values())
        self._variation_count = variation_count if self.is_deterministic else 1

    def prepare(self) -> None:
        """Call this after closing the run's cluster.

        For an external program it makes the additional reference runs now, so that two copies of the program never run at once.
        """
        if any(each.is_exclusive for each in self.controllers.values()):
            self.make_variations()

    def make_variations(self) -> None:
        """Make the variations even if no comparison needs them. The verdict shows their failures (``side_runs.py``)."""
        self._generated_values  # noqa: B018 (evaluates the cached property)

    def is_comparable(self, run: Run) -> bool:
        """Return whether a run can be compared with the reference.

        It cannot if the scenario went on while the controller was still recovering from a fault, and made other writes as a result.
        """
        reference_writes, run_writes = (
            [(each.verb, each.resource) for each in trace.scenario_writes] for trace in (self.state.trace, run.trace)
        )
        return not run.scenario_ran_ahead or reference_writes == run_writes

    def matches(self, state: State) -> bool:
        """Return whether ``state`` equals the reference's state, apart from generated names and values."""
        return not compare(self.state, state, Mode.PLAIN, self)

    def without_generated(self, expected: State, found: State) -> list[Difference]:
        """Apply the exemption "generated" for ``compare``."""
        return self._generated_values.differences(expected, found)

    def with_name_patterns(self, state: State) -> State:
        """Return ``state`` such that the names which the controllers make up count as generated."""
        return self._generated_values.with_name_patterns(state)

    def name_of(self, state: State, obj: Object) -> str:
        """Return the name of an object of ``state`` as in a ``Difference``."""
        return self.with_name_patterns(state).name_of(obj)

    def is_any_written(self, differences: Sequence[Difference], writes: Iterable[Write], state: State) -> bool:
        """Whether one of ``writes``, which are from the run of ``state``, is to an object of the differences."""
        written = {self.name_of(state, each.obj) for each in writes}
        return any(each.name in written for each in differences)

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
        with played(self.setup) as run:
            run.run_extra_hour()
            note_failure(run)
            states = [run.state()]
            for _ in range(2):
                run.converge(partial(run.injector.restart, *self.controllers))
                states.append(run.state())
        before, after_restart, after_second_restart = states
        if run.finding is not None or compare(after_restart, after_second_restart, Mode.PLAIN, self):
            return []
        return compare(after_restart, before, Mode.PLAIN, self)

    def undoings(self, run: Run) -> list[Undoing]:
        """Return the ways in which a controller undoes the work of a built-in one more often in ``run`` than without faults."""
        return list(run.trace.undone_work.counts - self.state.trace.undone_work.counts)

    def undoing_warnings(self, run: Run) -> list[Finding]:
        """Return a warning for each of the ``undoings`` of a closed run, unless a resync or a timer does the same without faults."""
        unusual = (each for each in self.undoings(run) if each not in self.state_an_hour_later.trace.undone_work.counts)
        return [Finding(each.problem, f"under a fault, {each.advice}", symptom=each.kind) for each in unusual]

    def hidden_by_timers(self, step: int, expected: State, state: State, trace: Trace) -> list[Difference]:
        """Return the differences after ``step`` that went away only because the controller changes those objects again later.

        Example: a controller scales down at night and up in the morning. A run that skips the night agrees with the reference in the
        morning, although it never had the ``expected`` state. ``trace`` shows how the run with ``state`` went on.
        """
        history = self._versions_after(step, state, trace)
        unreached = []  # each difference, with those of its paths that never got their expected value
        for difference in compare(expected, state, Mode.PLAIN, self):
            if paths := _unreached_paths(difference, history):
                unreached.append((difference, paths))
        timed_paths = self._paths_changed_by_timers(step, expected) if unreached else {}  # this may take a further run
        return [difference for difference, paths in unreached if paths & timed_paths.get(difference.name, set())]

    def _paths_changed_by_timers(self, step: int, expected: State) -> dict[str, set[str]]:
        """Return, by object, the paths at which the controller itself leaves ``expected`` after ``step``, within an extra hour."""
        later = self.state_an_hour_later
        rewritten = self._versions_after(step, later, later.trace)
        return {each.name: each.paths for each in compare(expected, later, Mode.PLAIN, self) if rewritten.fields_of(each.name)}

    def _versions_after(self, step: int, state: State, trace: Trace) -> State:
        """Return every version of an object that the controllers wrote after ``step``, named as in a ``Difference``."""
        return self.with_name_patterns(state.written_after(step, trace))

    def differences(self, run: Run) -> list[Difference]:
        """Return the differences that no fault-free run shows too, and that remain after another hour."""
        state = run.state()
        # Another order of reconciliation may lead to this state without any fault. Finding out takes further runs, which an exclusive
        # program allows only once this run is over.
        is_exclusive = any(each.is_exclusive for each in run.controllers)
        usual_states = [self.state] if is_exclusive else self._usual_states(state)
        if any(not compare(each, state, Mode.FAULT, self, run=run) for each in usual_states):
            return []
        run.run_extra_hour()  # the controller may only be late
        state = run.state()
        kill_exclusive_programs(run)
        return self.lasting_differences(state, Mode.FAULT, run)

    def lasting_differences(self, state: State, mode: Mode = Mode.PLAIN, run: Run | None = None, **facts: Any) -> list[Difference]:
        """Return ``differences`` for a state that has had its extra hour. It may be the usual one as that was, or as it is by then."""
        if any(not compare(each, state, mode, self, run=run, **facts) for each in self._usual_states(state)):
            return []
        return compare(self.state_an_hour_later, state, mode, self, run=run, **facts)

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
    def _variations_by_step(self) -> list[list[State]]:
        """For each variation that passes, its state after each step."""
        if self._has_nothing_generated():
            return []
        runs = (play_side_run(replace(self.setup, variation=number)) for number in range(1, 1 + self._variation_count))
        return [[*run.step_states.values()] for run in runs if run.finding is None]

    @cached_property
    def _variations(self) -> list[State]:
        return [states[-1] for states in self._variations_by_step]

    def _has_nothing_generated(self) -> bool:
        """Whether every variation of the whole scenario has this very state at the step after which this one is cut off."""
        whole = self._whole
        if whole is None or not self.is_deterministic or name_patterns(whole.state, whole._variations):
            return False
        step = self.setup.step_limit - 1
        states = [each[step] for each in whole._variations_by_step if step < len(each)]
        return len(states) == self._variation_count and not any(compare(self.state, each, Mode.PLAIN) for each in states)

    @cached_property
    def _generated_values(self) -> GeneratedValues:
        return GeneratedValues(self.state, self._variations)

    @cached_property
    def _stable_values(self) -> StableValues:
        return StableValues(self.state, lambda: self._variations, lambda: self.state_an_hour_later)

    @cached_property
    def _commands(self) -> ExpectedCommands:
        return ExpectedCommands(self.state, self._variations, self._generated_values)

    def _usual_states(self, state: State) -> Iterator[State]:
        """Yield the reference's end state, and then those of other orders of work that may explain ``state``."""
        yield self.state
        yield from self._shuffled_states
        yield from self._handler_orders.states_like(state)

    @cached_property
    def _handler_orders(self) -> HandlerOrders:
        return HandlerOrders(self.state, lambda order: end_state(replace(self.setup, handler_order=order)), self.matches)

    @cached_property
    def _shuffled_states(self) -> list[State]:
        """The end states when objects that are queued together are reconciled in other orders."""
        if not any(each.had_multiple_queued for each in self.controllers.values()):
            return []
        numbers = range(RECONCILE_ORDER_COUNT)
        return [*filter(None, (end_state(replace(self.setup, variation=number, shuffles_work=True)) for number in numbers))]

    @cached_property
    def state_an_hour_later(self) -> State:
        """The end state of a run without faults that has had an extra hour."""
        return end_state(self.setup, runs_extra_hour=True) or self.state


def end_state(setup: Setup, runs_extra_hour: bool = False) -> State | None:
    """The end state of a run without faults; None if it fails."""
    run = play_side_run(setup, runs_extra_hour)
    return run.state() if run.finding is None else None


def kill_exclusive_programs(run: Run) -> None:
    """Kill the programs of which only one copy can run at a time, so that a further run can start them."""
    # The endpoint that is released last is reused first, so in this order each program gets its own again.
    for program in reversed(run.controllers):
        if program.is_exclusive:
            program.kill()


def _unreached_paths(difference: Difference, history: State) -> set[str]:
    """Return the paths of a difference that have their expected value in none of the object versions in ``history``."""
    versions = history.fields_of(difference.name)
    if difference.fields:
        return {path for path, expected, _ in difference.fields if all(each.get(path, ()) != expected for each in versions)}
    # Otherwise the number of objects differs. A missing object may have been written later, and an extra one may have been deleted.
    if difference.missing_count > 0:
        is_reached = bool(versions)
    else:
        is_reached = any(meta.uid_of(obj) in history.trace.deletions for obj in difference.found)
    return set() if is_reached else {OBJECT_COUNT}
