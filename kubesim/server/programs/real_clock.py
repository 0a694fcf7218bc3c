"""Paces a simulated cluster for an external operator (the program) that uses the real clock.

After each change, the cluster's time passes in step with real time, so that the program's retries and short timers can fire. This lasts for
the patience, a number of real seconds that the user sets. Then the cluster's clock may jump ahead again.
"""

import time

from kubesim.kernel.time import MILLISECOND, SECOND
from kubesim.server.programs.contract import Clock, Program

TICK_NS = 20 * MILLISECOND
ABSENCE_SECONDS = 0.1  # a longer gap in serving means that the user's test was running, and not the cluster
MARGIN_SECONDS = 0.1  # so that a timer as long as the patience still fires
# A cluster that never stops changing would run in step for hours. A streak is the real time since the last write of the user or fault.
# Once it exceeds both limits below, the clock is hurried: the patience drops to HURRIED_SECONDS, and each tick skips HURRIED_TICK_NS.
STREAK_PATIENCES = 12
STREAK_SECONDS_MIN = 60.0
HURRIED_SECONDS = 0.25
HURRIED_TICK_NS = 5 * SECOND


class RealClock(Clock):
    """Paces the cluster with a background timer, whose ticks serve the program and wait for real time."""

    def __init__(self, operator: Program, fallback_reason: str, start_seconds: float) -> None:
        self._operator = operator
        self._kernel = operator.kernel
        self._fallback_reason = fallback_reason
        self._anchor = self._kernel.now_ns, start_seconds  # a moment in the cluster's time and in real time
        self._change_seconds = self._streak_seconds = self._served_seconds = time.monotonic()
        self._tick_ns = 0  # the time of the next tick; 0 while the cluster's clock may jump
        self._novel_count = -1  # ``Requests.novel_count`` at the last turn
        self._has_hurried = False
        self._inspected_seconds = 0.0  # the time of the change after which the program's threads were last inspected
        if operator.is_up:
            self._set_tick()

    def seconds(self) -> float:
        return time.monotonic()

    def on_change(self, is_external: bool) -> None:
        self._change_seconds = time.monotonic()
        if is_external:
            self._streak_seconds = self._change_seconds
        if not self._tick_ns:
            self._anchor = self._kernel.now_ns, self._change_seconds
            self._set_tick()

    def before_run(self, until_ns: int) -> None:
        if time.monotonic() - self._served_seconds > ABSENCE_SECONDS:  # real time between two calls of the user does not count
            self._anchor = self._kernel.now_ns, time.monotonic()
            self._operator.wakeup.set()

    def turn(self) -> None:
        self._operator.serve_until_idle()
        self._served_seconds = time.monotonic()
        is_released = self._kernel.now_ns <= self._operator.supervisor.faults.held_until_ns  # delayed events may have arrived
        if is_released or self._novel_count != self._operator.requests.novel_count:
            self._novel_count = self._operator.requests.novel_count
            self.on_change(is_external=False)

    def catch_up(self) -> None:
        """Do nothing, since the real clock cannot be set."""

    def wait(self, until_seconds: float) -> None:
        self._operator.serve_for(min(until_seconds - time.monotonic(), TICK_NS / SECOND))

    def _tick(self) -> None:
        operator = self._operator
        anchor_ns, anchor_seconds = self._anchor
        due_seconds = anchor_seconds + (self._kernel.now_ns + TICK_NS - anchor_ns) / SECOND
        operator.serve_for(TICK_NS / SECOND if self._is_hurried else due_seconds - time.monotonic())
        self._served_seconds = time.monotonic()
        if operator.is_up and (self._is_patience_over or self._novel_count != operator.requests.novel_count):
            self.turn()
        if not operator.is_up or ((self._is_patience_over or self._has_no_timer()) and not operator.is_in_webhook):
            self._tick_ns = 0
        else:
            self._set_tick()

    def _has_no_timer(self) -> bool:
        """Return whether the program has no timer, so that further waiting is useless. This is checked once after each change."""
        operator = self._operator
        if self._inspected_seconds == self._change_seconds or time.monotonic() - self._change_seconds < MARGIN_SECONDS:
            return False
        self._inspected_seconds = self._change_seconds
        self.turn()
        return self._inspected_seconds == self._change_seconds and operator.waits_only_for_the_cluster()

    def _set_tick(self) -> None:
        self._tick_ns = self._kernel.now_ns + TICK_NS
        if self._is_hurried:
            self._has_hurried = True
            self._tick_ns += HURRIED_TICK_NS
            self._anchor = self._tick_ns, time.monotonic()
        self._operator.set_timer(self._tick_ns, self._tick)

    @property
    def _is_hurried(self) -> bool:
        return self._change_seconds - self._streak_seconds > max(STREAK_PATIENCES * self._operator.real_patience, STREAK_SECONDS_MIN)

    @property
    def _is_patience_over(self) -> bool:
        patience = min(self._operator.real_patience, HURRIED_SECONDS) if self._is_hurried else self._operator.real_patience
        return self._operator.requests.is_paused or time.monotonic() - self._change_seconds > patience + MARGIN_SECONDS

    def busy_until_ns(self) -> int:
        return self._tick_ns and max(self._tick_ns, self._kernel.now_ns + 1)

    def caveats(self) -> dict[str, str]:
        name, patience = self._operator.name, self._operator.real_patience
        remedy = (
            f"Its virtual clock is off, because {self._fallback_reason}."
            if self._fallback_reason
            else "For Go, `kubesim go build` lifts this limit."
        )
        found = {
            "real-clock": f"{name} runs on the real clock, so what it does more than {patience:g} s (--patience) after a change is not "
            f"checked. The cluster's clock then jumps ahead of the program's. {remedy}"
        }
        if self._has_hurried:
            found["hurried"] = f"the cluster kept changing for over a minute, after which {name} got only {HURRIED_SECONDS:g} s per change"
        return found
