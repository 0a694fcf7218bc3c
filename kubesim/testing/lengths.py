"""The base class of the Hypothesis state machines that test a simulated Kubernetes cluster (``ClusterMachine``) or etcd cluster
(``QuorumMachine``).

It draws the number of steps at the start of each example, so that Hypothesis can shrink a failing example quickly. After the last step it
ends all injected faults and checks that the system recovers.
"""

import sys
from typing import Any

from hypothesis import strategies as st
from hypothesis.control import current_build_context
from hypothesis.internal.conjecture.data import Status
from hypothesis.stateful import RuleBasedStateMachine

LENGTHS = (2, 3, 5, 8, 12, 20, 32, None, None, None, None)  # in steps; None means Hypothesis's ``stateful_step_count``


class HealingMachine(RuleBasedStateMachine):
    """Each example that has not failed ends with ``heal`` and ``check_converged``."""

    def __init__(self) -> None:
        super().__init__()
        self._steps_left: int | None = None
        self._has_drawn_length = False
        self._outer_error = sys.exception()  # an exception already being handled, which is not a failure of this example

    def heal(self) -> None:
        """End all faults, and let the system recover."""
        raise NotImplementedError

    def check_converged(self) -> None:
        """Check what must hold after the faults."""
        raise NotImplementedError

    def check_invariants(self, *arguments: Any, **options: Any) -> None:
        """Run the invariants; hypothesis calls this before the first step and after each. It also ends the example at its drawn length.

        By default, hypothesis makes examples as long as allowed, and shrinks each value of a failing example before it drops steps.
        That takes minutes on a simulation. Here the length is the first value drawn, so it is shrunk first, within a few runs.
        """
        super().check_invariants(*arguments, **options)
        data = current_build_context().data
        if not self._has_drawn_length:
            self._steps_left = data.draw(st.sampled_from(LENGTHS))
            self._has_drawn_length = True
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
