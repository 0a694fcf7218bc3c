"""Decides which rules of a state machine may make the next step of an example.

Hypothesis switches a random part of the rules off in each example, which finds bugs that other rules would hide. But it often switches off
all of the user's rules, and then a cluster and an operator start for nothing. ``Turns`` replaces those switches with its own, so that each
example has a step of the user.

The machine's rules are the user's, the *built-in* ones that it inherits from kubesim, and the *checkpoint*, which ends the example or
does nothing (an *empty* step). The first of these cases that applies decides the next step:

1. The example has reached its drawn length, and a rule of the user has run: only the checkpoint, which then ends it.
2. No rule of the user has run in the first steps, and one could: only the user's rules.
3. The last steps were empty: the rules that are on, or all rules if none of those can run.
4. Otherwise: the rules that are on, and the checkpoint.

All of the user's rules count as on until one of them has run.
"""

import math
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Any

from hypothesis import strategies as st

from kubesim.kernel.rng import Stream

CHECKPOINT = "_checkpoint"  # the rule that ends an example, or does nothing
# The lengths of examples, in steps; a repeated value is drawn more often.
# An example without a limit has the ``stateful_step_count`` of its settings.
LENGTHS = st.sampled_from((3, 3, 6, 6, 12, 24, *[math.inf] * 4))
EMPTY_STEPS_MAX = 2  # in a row
# After this many steps, a rule of the user is overdue.
STEPS_BEFORE_USER_MAX = 2
ENDING_NUMBER = 100  # a checkpoint draws a number up to this one, which alone ends the example
SWITCH_SEEDS = st.binary(min_size=2, max_size=2)  # zeros leave all rules on
# The chance that a rule is switched off for an example.
BUILT_IN_OFF_PERCENT = 50
USER_OFF_PERCENT = 20

Rule = Any  # hypothesis's record of a rule
Step = tuple[Rule, dict[str, Any]]  # a rule and its arguments


class Turns:
    """The switches of one example. ``can_run`` returns whether the preconditions of a rule hold.

    Attributes:
        is_last_step: Whether the settings allow no step after the next one. The machine sets it.
        last_step: The step that was drawn last.
    """

    def __init__(self, rules: Sequence[Rule], built_in_names: Collection[str], can_run: Callable[[Rule], bool]) -> None:
        self.is_last_step = False
        self.last_step: Step | None = None
        self._rules = {rule_name(each): each for each in rules if rule_name(each) != CHECKPOINT}
        self._user_names = [name for name in self._rules if name not in built_in_names]
        self._can_run = can_run
        self._draw: st.DrawFn | None = None  # None if the rules are called by hand
        self._length = math.inf  # the number of steps after which the example ends
        self._step_count = 0
        self._empty_streak = 0  # how many of the last steps have done nothing
        self._awaits_user_rule = bool(self._user_names)  # true until a rule of the user has run
        self._switched_off: set[str] = set()
        self._allowed: Collection[str] | None = None  # the rules for the next step, once hypothesis has asked

    def begin(self, draw: st.DrawFn) -> None:
        """Draw the example's length and its switches.

        Hypothesis shrinks the values of a failing example before it drops steps, which takes minutes on a simulation. But it begins by
        lowering each small number, and so tries the short lengths in its first runs.
        """
        self._draw = draw
        self._length = draw(LENGTHS)
        # Each drawn value costs the shrinker about 20 runs, so one seed decides all switches.
        seed = int.from_bytes(draw(SWITCH_SEEDS))
        stream = Stream(seed, "switches")
        for name in self._rules:
            off_percent = USER_OFF_PERCENT if name in self._user_names else BUILT_IN_OFF_PERCENT
            if seed and stream.below(100) < off_percent:
                self._switched_off.add(name)

    def is_enabled(self, name: str) -> bool:
        """Whether a rule may make the next step. Hypothesis calls this."""
        if self._allowed is None:
            self._allowed = self._next_rules()
        return name in self._allowed

    def _next_rules(self) -> list[str]:
        """Return the names of the rules that may make the next step, by the cases in the module's docstring."""
        if self._must_end:
            return [CHECKPOINT]
        names = [name for name in self._rules if name not in self._switched_off]
        if self._awaits_user_rule:
            is_overdue = self.is_last_step or self._step_count >= STEPS_BEFORE_USER_MAX
            if is_overdue and self.owes_user_a_step:
                return self._user_names
            names += self._user_names
        if self._empty_streak < EMPTY_STEPS_MAX:
            return [*names, CHECKPOINT]
        return names if self._can_any_run(names) else [*self._rules, CHECKPOINT]

    def _can_any_run(self, names: Iterable[str]) -> bool:
        return any(self._can_run(self._rules[name]) for name in names)

    def runnable_rules(self) -> frozenset[str]:
        """Return the names of the rules whose preconditions hold."""
        names = [name for name, each in self._rules.items() if self._can_run(each)]
        return frozenset([*names, CHECKPOINT])

    def note_step(self, step: Step) -> None:
        """Count the step that hypothesis has drawn."""
        name = rule_name(step[0])
        self.last_step = step
        self._allowed = None
        self._step_count += 1
        self._empty_streak = self._empty_streak + 1 if name == CHECKPOINT else 0
        if name in self._user_names:
            self._awaits_user_rule = False
            self._switched_off.discard(name)  # so at least one rule of the user stays on

    @property
    def owes_user_a_step(self) -> bool:
        """Whether none of the user's rules has run, although one could."""
        return self._awaits_user_rule and self._can_any_run(self._user_names)

    @property
    def lacks_user_step(self) -> bool:
        """Whether the user has rules, and none has run."""
        return self._awaits_user_rule

    @property
    def _must_end(self) -> bool:
        return self._step_count >= self._length and not self._awaits_user_rule

    def draw_end(self) -> bool:
        """Draw whether the example ends at this checkpoint.

        A forced end draws too, from a range of one number. Hypothesis records that number, so the example still ends here when the
        shrinker has dropped earlier steps.
        """
        if self._draw is None or self.last_step is None or rule_name(self.last_step[0]) != CHECKPOINT:
            return False
        lowest = ENDING_NUMBER if self._must_end else 0
        return self._draw(st.integers(lowest, ENDING_NUMBER)) == ENDING_NUMBER and not self._awaits_user_rule


def rule_name(rule: Rule) -> str:
    return str(rule.function.__name__)
