"""Paces a simulated cluster for an operator that runs as an external program on the real clock. "Operator" and "program" both mean it.

After each change of the cluster, the cluster's time passes in step with real time, so that the program's retries and short timers can fire.
This lasts for the *patience*, a number of real seconds that the user sets. Then the cluster's clock may jump ahead again.

In a *turn*, the program's requests are served until it is idle. Times in seconds are real, and times in ns are the cluster's.
"""

import time

from kubesim.kernel.time import MILLISECOND, SECOND
from kubesim.server.programs.contract import Clock, Program

TICK_NS = 20 * MILLISECOND
SERVING_GAP_SECONDS_MAX = 0.1  # a longer gap in serving means that the user's test was running, and not the cluster
MARGIN_SECONDS = 0.1  # so that a timer as long as the patience still fires
# A cluster that never stops changing would run in real time for hours. So the clock fast-forwards once the last external change (by the
# user's test or a fault) is older than both of the next two limits. The patience is then shortened, and each tick skips ahead.
FAST_FORWARD_AFTER_PATIENCES = 12
FAST_FORWARD_AFTER_SECONDS = 60.0
FAST_FORWARD_PATIENCE_SECONDS = 0.25
FAST_FORWARD_SKIP_NS = 5 * SECOND


class RealClock(Clock):
    """Paces the cluster with a background timer, whose ticks serve the program and wait for real time.

    Args:
        operator: The program. Its ``requests.distinct_count`` grows with each request whose method and path are new since the last change.
        fallback_reason: Why the program's virtual clock is off; empty if the program was built without one.
        start_seconds: The ``time.monotonic()`` that corresponds to the cluster's current time.
    """

    def __init__(self, operator: Program, fallback_reason: str, start_seconds: float) -> None:
        self._operator = operator
        self._kernel = operator.kernel
        self._fallback_reason = fallback_reason
        self._anchor = self._kernel.now_ns, start_seconds  # a moment in the cluster's time and in real time
        self._last_change_seconds = self._last_external_change_seconds = self._last_served_seconds = time.monotonic()
        self._next_tick_ns = 0  # 0 while the cluster's clock may jump
        self._last_distinct_count = -1  # ``operator.requests.distinct_count`` at the last turn
        self._has_fast_forwarded = False
        self._inspected_change_seconds = 0.0  # the time of the change after which the program's threads were last inspected
        if operator.is_up:
            self._schedule_tick()

    def seconds(self) -> float:
        return time.monotonic()

    def on_change(self, is_external: bool) -> None:
        """Start the patience anew. ``is_external`` is true if the user's test or a fault has made the change."""
        self._last_change_seconds = time.monotonic()
        if is_external:
            self._last_external_change_seconds = self._last_change_seconds
        if not self._next_tick_ns:
            self._anchor = self._kernel.now_ns, self._last_change_seconds
            self._schedule_tick()

    def before_run(self, until_ns: int) -> None:
        """Prepare for a run of the cluster. The real time that the user's test has spent since the last run does not count."""
        if time.monotonic() - self._last_served_seconds > SERVING_GAP_SECONDS_MAX:
            self._anchor = self._kernel.now_ns, time.monotonic()
            self._operator.wakeup.set()

    def turn(self) -> None:
        """Serve the program until it is idle. A new request counts as a change, and so do watch events that a fault may be delaying."""
        self._operator.serve_until_idle()
        self._last_served_seconds = time.monotonic()
        may_have_delayed_events = self._kernel.now_ns <= self._operator.supervisor.faults.watch_delay_until_ns
        if may_have_delayed_events or self._last_distinct_count != self._operator.requests.distinct_count:
            self._last_distinct_count = self._operator.requests.distinct_count
            self.on_change(is_external=False)

    def catch_up(self) -> None:
        """Do nothing, since the real clock cannot be set."""

    def wait(self, until_seconds: float) -> None:
        self._operator.serve_for(min(until_seconds - time.monotonic(), TICK_NS / SECOND))

    def _tick(self) -> None:
        """Serve the program for one tick of real time, and schedule the next tick unless the cluster's clock may jump again."""
        operator = self._operator
        anchor_ns, anchor_seconds = self._anchor
        due_seconds = anchor_seconds + (self._kernel.now_ns + TICK_NS - anchor_ns) / SECOND
        operator.serve_for(TICK_NS / SECOND if self._is_fast_forwarding else due_seconds - time.monotonic())
        self._last_served_seconds = time.monotonic()
        if operator.is_up and (self._is_patience_over or self._last_distinct_count != operator.requests.distinct_count):
            self.turn()
        if not operator.is_up or ((self._is_patience_over or self._has_no_timer()) and not operator.is_in_webhook):
            self._next_tick_ns = 0
        else:
            self._schedule_tick()

    def _has_no_timer(self) -> bool:
        """Return whether the program has no timer, so that further waiting is useless. This is checked once after each change."""
        operator = self._operator
        if self._inspected_change_seconds == self._last_change_seconds or time.monotonic() - self._last_change_seconds < MARGIN_SECONDS:
            return False
        self._inspected_change_seconds = self._last_change_seconds
        self.turn()
        return self._inspected_change_seconds == self._last_change_seconds and operator.waits_only_for_the_cluster()

    def _schedule_tick(self) -> None:
        self._next_tick_ns = self._kernel.now_ns + TICK_NS
        if self._is_fast_forwarding:
            self._has_fast_forwarded = True
            self._next_tick_ns += FAST_FORWARD_SKIP_NS
            self._anchor = self._next_tick_ns, time.monotonic()
        self._operator.set_timer(self._next_tick_ns, self._tick)

    @property
    def _is_fast_forwarding(self) -> bool:
        return self._last_change_seconds - self._last_external_change_seconds > max(
            FAST_FORWARD_AFTER_PATIENCES * self._operator.patience_seconds, FAST_FORWARD_AFTER_SECONDS
        )

    @property
    def _is_patience_over(self) -> bool:
        """Whether the patience has passed since the last change. A program that a fault has paused is not waited for."""
        patience = (
            min(self._operator.patience_seconds, FAST_FORWARD_PATIENCE_SECONDS)
            if self._is_fast_forwarding
            else self._operator.patience_seconds
        )
        return self._operator.requests.is_paused or time.monotonic() - self._last_change_seconds > patience + MARGIN_SECONDS

    def busy_until_ns(self) -> int:
        """Return a future time while the cluster is paced by real time, and otherwise 0."""
        return max(self._next_tick_ns, self._kernel.now_ns + 1) if self._next_tick_ns else 0

    def caveats(self) -> dict[str, str]:
        """Return warnings, by name, about what could not be checked on the real clock."""
        name, patience = self._operator.name, self._operator.patience_seconds
        remedy = (
            f"Its virtual clock is off, because {self._fallback_reason}."
            if self._fallback_reason
            else "For Go, `kubesim go build` lifts this limit."
        )
        warnings = {
            "real-clock": f"{name} runs on the real clock, so what it does more than {patience:g} s (--patience) after a change is not "
            f"checked. The cluster's clock then jumps ahead of the program's. {remedy}"
        }
        if self._has_fast_forwarded:
            warnings["hurried"] = (
                f"the cluster kept changing for over a minute, after which {name} got only {FAST_FORWARD_PATIENCE_SECONDS:g} s per change"
            )
        return warnings
