"""What a user's score and a user's rank have in common: a *rule* is called for a while, and then recorded (formulas/)."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from kubesim.scheduler.framework.formulas.recording import Recording

FOR_EVER = 2**62
PLAIN_RANK_COUNT = 128  # the calls of a rank before it is recorded


class Rule:
    """One function during one run, or in one engine. Compiled code calls these methods.

    Attributes:
        pacing: Counts its uses, and says when to record it.
        no_formula_reason: Why some or all uses have got no formula, or "".
    """

    def __init__(self, function: Callable[..., Any], plain_count: int) -> None:
        from kubesim._core.formula.pacing import Pacing

        self.function = function
        self.pacing = Pacing(plain_count)
        self.no_formula_reason = self._too_early = f"it is recorded only after {plain_count} calls"
        self._has_warned = False  # whether it has had many calls in which numpy may have warned

    def note_change(self) -> None:
        """Hear that a guard has failed."""
        self.no_formula_reason = "something that it reads has changed"

    def note_many_doubts(self) -> None:
        """Hear that the formulas have left many uses to the function, and were dropped. They are recorded once more."""
        if self._has_warned:
            self.give_up("values for which numpy may warn, integers above 2**53, or a first key that is no whole number")
        self._has_warned = True

    def give_up(self, reason: str) -> None:
        """Use no formula from now on."""
        self.no_formula_reason = reason
        self.pacing.paused_until = FOR_EVER

    def _note(self, recording: "Recording") -> "Recording":
        if recording.refusal or self.no_formula_reason == self._too_early:
            self.no_formula_reason = recording.refusal
        return recording


class RankFunction(Rule):
    """The ``rank`` of a batch queue."""

    def __init__(self, function: Callable[..., Any]) -> None:
        super().__init__(function, PLAIN_RANK_COUNT)

    def record(self, jobs: Any, now: float, has_fixed_amounts: Callable[[str], bool]) -> "Recording":
        """Record one call. ``has_fixed_amounts`` says whether ``state.allocatable`` of a resource is the same for the whole run."""
        from kubesim.scheduler.framework.formulas.recorder import record_rank

        return self._note(record_rank(self.function, jobs, now, has_fixed_amounts, self._has_warned))
