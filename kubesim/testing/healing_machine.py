"""The base class of the hypothesis state machines ``ClusterMachine`` and ``QuorumMachine``.

Their *built-in* rules inject faults into a simulation, and the user's subclass adds its own rules. This class does four things:

- It ends each example by *healing*: the faults end, the system recovers, and ``check_converged`` runs. That happens in the rule
  ``_checkpoint``, or else in ``teardown``.
- It gives the user's rules a fair share of the steps. Hypothesis has no weights for rules, so they are listed several times. It also
  turns random rules off in each example; ``Turns`` replaces those *switches*.
- It makes shrinking cheaper. ``KnownSteps`` *postpones* the steps that have passed in an earlier example, until a new step follows.
  ``shrinking.py`` adapts hypothesis's own shrinker.
- It fails if the user's rules or checks never run, or if a check returns its failure.

Much of this needs private attributes of hypothesis, such as ``_rules_strategy``, which draws the rule and the arguments of each step.
They are read with ``vars`` or ``getattr``, so that the machine still works with a version that lacks them.

The user's subclass may have any private name. So a machine's own begin with two underscores, or with ``_kubesim`` if several classes
use them. Most of its state is in ``machine._kubesim``, an ``ExampleDriver``.
"""

import gc
import inspect
import sys
from collections.abc import Callable
from functools import cache, cached_property, partial
from typing import Any, Self

from hypothesis import Phase, Verbosity, assume, currently_in_test_context, event, note
from hypothesis import strategies as st
from hypothesis.control import cleanup, current_build_context
from hypothesis.errors import InvalidDefinition
from hypothesis.stateful import RuleBasedStateMachine, rule

from kubesim._core.kernel.long_call import CREATION, LongCall
from kubesim.testing.console import console
from kubesim.testing.failing_results import failing_result
from kubesim.testing.known_steps import CatchingUpProxy, KnownSteps, PassedHistories
from kubesim.testing.machine_record import MachineRecord
from kubesim.testing.machine_verdicts import fail_unless_ignored
from kubesim.testing.search.errors import is_failure
from kubesim.testing.search.report import InconclusiveWarning
from kubesim.testing.shrinking import drop_steps_first, trace_only_user_code
from kubesim.testing.turns import CHECKPOINT, Rule, Step, Turns, rule_name
from kubesim.testing.unused_code import unused_code

__tracebackhide__ = True  # pytest would print the source of each of our frames before the user's
STEP_STRATEGY_ATTRIBUTES = ("rules", "is_valid", "enabled_rules_strategy")  # those of hypothesis's private strategy that are used here
YOUNG_OBJECTS_MAX = 100_000  # net allocations of an example before a young collection; most examples have fewer


def drawn_once(name: str, values: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    """Return a strategy that has one value throughout an example."""
    return st.shared(values, key=f"kubesim/{name}")


@cache
def seeds(maximum: int) -> st.SearchStrategy[int]:
    """Return the strategy for the seed of the running machine. Its first draw also draws the example's length and switches."""

    @st.composite
    def begin(draw: st.DrawFn) -> int:
        draw(st.runner())._kubesim.turns.begin(draw)
        return draw(st.integers(0, maximum))

    return drawn_once("seed", begin())


def report_step(description: str) -> None:
    """Note that a built-in rule runs, for ``--hypothesis-show-statistics``."""
    if currently_in_test_context():
        event(description)


def call_hook(method: Callable[[], object], is_check: bool = False) -> None:
    """Call the user's ``setup`` or ``check_converged``. If it returns its failure, raise that as if it had asserted."""
    if problem := failing_result(method(), is_check):
        raise AssertionError(f"{'check_converged' if is_check else 'setup'} {problem}")


def _checkpoint(self: "HealingMachine") -> None:
    """End the example, or do nothing. A machine cannot stop early, so this rule also fills the steps after the end.

    Hypothesis drops only steps with few values. It first shrinks an idle step to its first rule, which is this one as long as it
    has no arguments.
    """
    self._kubesim.reach_checkpoint()


_CHECKPOINT_RULE = rule()(_checkpoint)


class HealingMachine(RuleBasedStateMachine):
    """Each example that has not failed ends with ``heal`` and ``check_converged``."""

    __checkpoint_rule = _CHECKPOINT_RULE
    _kubesim_rule_names: frozenset[str] = frozenset()  # the built-in rules
    _kubesim_record: MachineRecord | None = None  # of the last test of this class
    # Hypothesis finds rules by attribute, so a second name for a rule makes it likelier to be drawn.
    # With these, one or two rules of the user weigh as much as the built-in ones that are switched on.
    __first_rule_again: Callable[..., Any] | None = None
    __last_rule_again: Callable[..., Any] | None = None

    def __init_subclass__(cls, is_built_in: bool = False, **options: Any) -> None:
        """Tell the built-in rules from the user's, and repeat the user's if they are few. kubesim's own machines pass ``is_built_in``."""
        super().__init_subclass__(**options)
        names = [name for name in dir(cls) if name not in vars(HealingMachine) and _is_rule(inspect.getattr_static(cls, name))]
        if is_built_in:
            cls._kubesim_rule_names = frozenset(names)
        user_rules = [getattr(cls, name) for name in names if name not in cls._kubesim_rule_names]
        are_few = len(user_rules) in (1, 2)
        cls.__first_rule_again = user_rules[0] if are_few else None
        cls.__last_rule_again = user_rules[-1] if are_few else None

    def __new__(cls, *arguments: Any, **options: Any) -> Self:
        if currently_in_test_context():
            _keep_example_young()
            console.start_over()
        return super().__new__(cls)

    def __init__(self) -> None:
        super().__init__()
        self._kubesim = ExampleDriver(self)
        for message in unused_code(type(self)):
            fail_unless_ignored(message, InconclusiveWarning)

    def heal(self) -> None:
        """End all faults, and let the system recover."""
        raise NotImplementedError

    def check_converged(self) -> None:
        """Check what must hold after the faults."""
        raise NotImplementedError

    def check_invariants(self, settings: Any, *arguments: Any, **options: Any) -> None:
        """Run the invariants, unless the example has ended. Hypothesis calls this before the first step and after each."""
        self._kubesim.after_step(settings, partial(super().check_invariants, settings, *arguments, **options))

    def _checkpoint(self) -> None:
        """Do nothing. The printed steps of a failure call the rule by this name, which a subclass is free to take."""

    def _kubesim_finish(self) -> None:
        self.heal()
        self._kubesim.check_converged()


class ExampleDriver:
    """Chooses the rules of one machine, postpones its known steps, and ends its example."""

    def __init__(self, machine: HealingMachine) -> None:
        self._machine = machine
        self._is_example_over = False
        self.drawn_options: dict[str, Any] = {}  # the seed, and any other drawn arguments of the simulation
        self.drawn_arguments: list[object] = []  # those of the steps so far, which hypothesis prints if the example fails
        self._finished_step_count = -1  # with the ``initialize`` rules; hypothesis also checks the invariants before the first step
        self.test_settings: Any = None  # None if the rules are called by hand
        self.outer_error = sys.exception()  # an exception already being handled, which is not a failure of this example
        self.known_steps = KnownSteps()
        self._empty_step: Step | None = None  # a call of ``_checkpoint``; None if hypothesis's own switches stay
        self.turns = self._install_turns()

    @cached_property
    def record(self) -> MachineRecord:
        """The record of the running test, which the machine's class keeps. A machine that is run by hand has its own."""
        if self.test_settings is None:
            return MachineRecord()
        machine_type = type(self._machine)
        # Older versions of hypothesis do not name the running test.
        test = getattr(current_build_context(), "wrapped_test", (machine_type, self.test_settings))
        record = machine_type._kubesim_record
        if record is None or record.test != test:
            record = MachineRecord(test, self.test_settings.max_examples)
            machine_type._kubesim_record = record
        return record

    @property
    def may_be_in_user_rule(self) -> bool:
        """Whether the current step is one of the user's, or that cannot be told."""
        if self._empty_step is None:
            return True
        step = self.turns.last_step
        return step is not None and not self._is_example_over and rule_name(step[0]) not in (CHECKPOINT, *self._machine._kubesim_rule_names)

    def _install_turns(self) -> Turns:
        """Replace hypothesis's switches, for which it has no public interface.

        If it renames one of these attributes, its own switches stay. Examples then have their full length, some lack a step of the
        user, and shrinking is slower.
        """
        steps: Any = vars(self._machine).get("_rules_strategy")
        if not all(hasattr(steps, name) for name in STEP_STRATEGY_ATTRIBUTES):
            return Turns((), (), can_run=bool)
        self._empty_step = next((each, {}) for each in steps.rules if rule_name(each) == CHECKPOINT)
        steps.is_valid = partial(self._can_rule_run, steps.is_valid)
        turns = Turns(steps.rules, self._machine._kubesim_rule_names, steps.is_valid)
        steps.enabled_rules_strategy = st.just(turns)
        vars(self._machine)["_rules_strategy"] = steps.map(self._on_drawn_step)
        return turns

    def _can_rule_run(self, check_preconditions: Callable[[Rule], bool], candidate: Rule) -> bool:
        """Whether the preconditions of a rule hold. While steps are postponed, the answer is that of the earlier example."""
        if self.known_steps.is_behind:
            return rule_name(candidate) in self.known_steps.runnable_rules
        return check_preconditions(candidate)

    def _on_drawn_step(self, step: Step) -> Step:
        """Return the step that hypothesis is to make: the drawn one, or an empty one if that is postponed."""
        assert self._empty_step is not None
        self.turns.note_step(step)
        drawn_rule, arguments = step
        self.drawn_arguments += arguments.values()
        name = rule_name(drawn_rule)
        call = partial(drawn_rule.function, self._machine, **arguments)
        if drawn_rule.targets:  # hypothesis needs the result for a bundle
            self.known_steps.stop_following()
        elif name != CHECKPOINT and self.known_steps.try_postpone(name, arguments, call):
            return self._empty_step
        return step

    def follow_known_steps(self, passed: PassedHistories) -> None:
        """Postpone the known steps of this example, if all its steps can be seen. Call this from the built-in ``initialize`` rule."""
        context = current_build_context()
        is_only_initializer = self._finished_step_count == 0 and vars(self._machine).get("_initialize_rules_to_run") == []
        has_internals = self._empty_step is not None and getattr(context.data, "hypothesis_runner", None) is self._machine
        # The run that hypothesis prints has to show the real steps, and not the empty ones that stand for them.
        is_printed = getattr(context, "is_final", True) or self.test_settings.verbosity == Verbosity.debug
        if is_only_initializer and has_internals and not is_printed:
            self.known_steps = KnownSteps(passed)
            # ``st.runner()`` now gives a proxy, which runs the postponed steps before a strategy can read the machine.
            context.data.hypothesis_runner = CatchingUpProxy(self._machine, self.known_steps)

    def draw_options(self, **options: st.SearchStrategy[Any]) -> dict[str, Any]:
        """Return the arguments that the subclass's ``initialize`` rule, ``choose_seed``, has drawn for the simulation, or will draw.

        Hypothesis runs the ``initialize`` rules in a random order, so a rule of the user may need the simulation first.
        """
        if not self.drawn_options and self.test_settings is not None and currently_in_test_context():
            record = current_build_context().data
            self.drawn_options = {name: record.draw(values) for name, values in options.items()}
            note(f"state._drawn_options = {self.drawn_options}")  # the printed steps then repeat the example
        pasted = vars(self._machine).get("_drawn_options")  # set by that printed line
        if not self.drawn_options and isinstance(pasted, dict) and pasted.keys() == options.keys():
            return pasted
        return self.drawn_options

    def after_step(self, settings: Any, check_invariants: Callable[[], object]) -> None:
        """Count a finished step, and check the invariants unless the example has ended."""
        self.test_settings = settings
        self._finished_step_count += 1
        self.turns.is_last_step = self._finished_step_count + 1 >= settings.stateful_step_count
        if self._finished_step_count == 0 and currently_in_test_context() and self.record.has_failed:
            trace_only_user_code()
        if self._finished_step_count == 1 and currently_in_test_context():
            _skip_explaining_arguments()
        if not self._is_example_over:
            self.known_steps.run_in_order(check_invariants)
            self.known_steps.note_pass(self.turns.runnable_rules)

    def reach_checkpoint(self) -> None:
        """Draw whether the example ends here. If so, heal and check."""
        if not self._is_example_over and self.turns.draw_end():
            # All remaining steps repeat this checkpoint, which then does nothing.
            vars(self._machine)["_rules_strategy"] = st.just(self.turns.last_step)
            self._finish_once()

    def _finish_once(self) -> None:
        """Heal and check, unless that has been done. Like a step, it is left out if it has passed after the same steps before."""
        if not self._is_example_over:
            self._is_example_over = True
            if not self.known_steps.try_postpone("teardown", {}, self._machine._kubesim_finish):
                self._machine._kubesim_finish()
                self.known_steps.note_pass()

    def check_converged(self) -> None:
        """Make the final check. Fail if the user's rules have run in no example."""
        record = self.record
        call_hook(self._machine.check_converged, is_check=True)
        if record.never_happens("rule", not self.turns.lacks_user_step):
            fail_unless_ignored("none of your rules has run in any example; check their preconditions", InconclusiveWarning)

    def note_failure(self) -> BaseException | None:
        """Return the error with which this example fails, or None. At the first of a test, tell a waiting user of it."""
        error = sys.exception()
        if error is None or error is self.outer_error or not is_failure(error):
            return None
        will_shrink = self.test_settings is not None and Phase.shrink in self.test_settings.phases
        if will_shrink and not self.record.has_failed:
            drop_steps_first()
            headline = f"{type(error).__name__}: {error}".splitlines()[0]
            console.say(f"{type(self._machine).__name__} has found a failure, and is shrinking it: {headline:.200}")
        self.record.has_failed = True
        return error

    def finish_unless_ended(self) -> None:
        """Heal and check from ``teardown``, unless the example has already ended, at a checkpoint or with an exception."""
        if sys.exception() is self.outer_error:
            self._give_up_if_cut_short()
            self._finish_once()

    def _give_up_if_cut_short(self) -> None:
        """Now and then, hypothesis stops an example in its first steps. That is no pass if it has had no step of the user."""
        if self.test_settings is not None and self._finished_step_count < self.test_settings.stateful_step_count:
            is_initialized = not vars(self._machine).get("_initialize_rules_to_run")
            assume(is_initialized and not self.turns.owes_user_a_step)


def _keep_example_young() -> None:
    """Keep the next machine out of the garbage collector's oldest generation, where only a scan of the whole heap would free it.

    A ``LongCall`` postpones garbage collection, so one spans the whole example. Hypothesis's record of the example does reach the
    oldest generation, and must therefore drop its references to the machine. Young collections wait too, since nearly all that an
    example allocates lives until its end.
    """
    call = LongCall(kind=CREATION)
    record = current_build_context().data

    own_thresholds = gc.get_threshold()
    call.__enter__()
    raised = gc.get_threshold()
    is_postponed = raised != own_thresholds  # not if the application has tuned the collector
    if is_postponed:
        gc.set_threshold(YOUNG_OBJECTS_MAX, *raised[1:])

    @cleanup  # unlike ``teardown``, a subclass cannot override this
    def end() -> None:
        if is_postponed and gc.get_threshold()[0] == YOUNG_OBJECTS_MAX:
            gc.set_threshold(*raised)
        call.__exit__(None, None, None)
        # If hypothesis renames one of these, only speed is lost.
        vars(record).update(hypothesis_runner=None, _last_rejected_filter=None, _shared_strategy_draws={})


def _skip_explaining_arguments() -> None:
    """Keep the *explain* phase from varying the arguments drawn so far. It would try 50 seeds, and print nothing about them."""
    getattr(current_build_context().data, "arg_spans", set()).clear()


def _is_rule(member: object) -> bool:
    """Whether a member of a class is a rule. Hypothesis tells so only by refusing a machine that has none."""
    # ``@rule`` stores its data in an attribute, so a function without attributes needs no probe.
    if not inspect.isfunction(member) or not vars(member):
        return False
    try:
        type("Probe", (RuleBasedStateMachine,), {"member": member})()
    except InvalidDefinition:
        return False
    return True
