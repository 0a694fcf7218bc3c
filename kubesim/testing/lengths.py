"""The base of kubesim's hypothesis state machines: examples of a drawn length, which end with healing and checks."""

import sys
from typing import Any

from hypothesis import strategies as st
from hypothesis.control import current_build_context
from hypothesis.internal.conjecture.data import Status
from hypothesis.stateful import RuleBasedStateMachine

LENGTHS = (2, 3, 5, 8, 12, 20, 32, None, None, None, None)  # in steps; None leaves it to stateful_step_count


class HealingMachine(RuleBasedStateMachine):
    """Each example that has not failed ends with ``heal`` and ``check_converged``."""

    def __init__(self) -> None:
        super().__init__()
        self._steps_left: int | None = None
        self._is_begun = False
        self._outer_error = sys.exception()

    def heal(self) -> None:
        """End all faults, and let the system recover."""
        raise NotImplementedError

    def check_converged(self) -> None:
        """Check what must hold after the faults."""
        raise NotImplementedError

    def check_invariants(self, *arguments: Any, **options: Any) -> None:
        """Run the invariants; hypothesis calls this before the first step and after each. It also ends the example at its drawn length.

        hypothesis makes every example as long as it may, and tries each choice of a failing one before it drops steps, which takes
        minutes on a simulation. The length is the first choice here, so a failure is cut to its first steps in a few runs.
        """
        super().check_invariants(*arguments, **options)
        data = current_build_context().data
        if not self._is_begun:
            self._is_begun, self._steps_left = True, data.draw(st.sampled_from(LENGTHS))
        elif self._steps_left is not None:
            self._steps_left -= 1
            if not self._steps_left:
                self._finish()
                data.conclude_test(Status.VALID)

    def _finish(self) -> None:
        self.heal()
        self.check_converged()

    def _finish_unless_ended(self) -> None:
        """Heal and check from ``teardown``, unless the example has already failed or ended with an exception."""
        if sys.exception() is self._outer_error:
            self._finish()
