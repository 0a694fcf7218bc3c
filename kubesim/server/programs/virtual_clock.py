"""A Go program on the cluster's clock. Whenever it is idle, both clocks jump to its next timer.

A manager always has timers of half a second (metrics of its queues) and two seconds (leader election). Visiting each would take seconds
for every hour. So the longer nothing has happened, the coarser the grid of times at which timers fire. The grid starts at the last
activity and has round steps, so a usual ``RequeueAfter`` falls on it.
"""

import math
import time

from kubesim.cluster.custom.contract import TIMER_NS_MAX
from kubesim.kernel.time import HOUR, MILLISECOND, MINUTE, SECOND
from kubesim.server.programs.clock_link import ClockLink
from kubesim.server.programs.contract import Clock, Program

# Up to so long after the last activity, timers fire at multiples of this step. Later ones fire at full hours.
GRID = (
    (SECOND, MILLISECOND),
    (5 * SECOND, SECOND),
    (30 * SECOND, 5 * SECOND),
    (2 * MINUTE, 30 * SECOND),
    (10 * MINUTE, MINUTE),
    (HOUR, 5 * MINUTE),
    (3 * HOUR, 30 * MINUTE),
)
REACTION_NS = 20 * MILLISECOND  # a timer is set a little after the activity that causes it
CALL_POLL_SECONDS = 0.005
STRETCH = 1000  # each time of the grid is late by this fraction, so that a timer that was set at one of them meets a later one


def on_grid(delay_ns: int) -> int:
    """When a timer fires that is due ``delay_ns`` after the last activity."""
    if delay_ns <= GRID[0][0]:
        return -(-delay_ns // MILLISECOND) * MILLISECOND
    nominal_ns = (delay_ns - REACTION_NS) * STRETCH // (STRETCH + 1)
    step_ns = next((step_ns for end_ns, step_ns in GRID[1:] if nominal_ns <= end_ns), HOUR)
    rounded_ns = -(-nominal_ns // step_ns) * step_ns
    return max(rounded_ns + rounded_ns // STRETCH + REACTION_NS, delay_ns)


class VirtualClock(Clock):
    """Sets the program's clock before each turn, and reads its next timer afterwards."""

    def __init__(self, operator: Program, link: ClockLink) -> None:
        self._operator = operator
        self._kernel = operator.kernel
        self._link = link
        self._now_ns = self._activity_ns = self._timer_ns = self._kernel.now_ns  # ``_now_ns`` is ahead while a webhook waits for a timer
        self._start_ns = self._now_ns
        self._until_ns = 0
        self._news = -1
        self._call_seconds = math.inf
        self._known_processes = operator.process_ids  # a script and its other commands, as opposed to subprocesses that do some work
        self._given_up_seconds = 0.0  # the calls that are older have had their patience
        operator.wakeup.set()

    def seconds(self) -> float:
        return (max(self._now_ns, self._kernel.now_ns) - self._start_ns) / SECOND

    def on_change(self, is_outside: bool) -> None:
        if self._activity_ns != self._kernel.now_ns:
            self._activity_ns = self._kernel.now_ns
            self._plan()

    def before_run(self, until_ns: int) -> None:
        self._until_ns = until_ns
        self._plan()

    def turn(self) -> None:
        if self._operator.requests.is_held:
            self._operator.serve_for(0)
            return
        self.catch_up()
        self._settle()
        if self._news != self._operator.requests.news_count or self._kernel.now_ns <= self._operator.supervisor.faults.held_until_ns:
            self._news = self._operator.requests.news_count
            self._activity_ns = self._kernel.now_ns
        self._plan()

    def catch_up(self) -> None:
        if self._now_ns < self._kernel.now_ns:
            self._set(self._kernel.now_ns)

    def wait(self, until_seconds: float) -> None:
        until_ns = self._start_ns + int(until_seconds * SECOND) + MILLISECOND
        self._settle()
        if self._operator.is_in_webhook:
            self._set(min(self._timer_ns + MILLISECOND, until_ns))
        self._operator.serve_until_idle()

    @property
    def _is_current(self) -> bool:
        return self._operator.is_up and self._operator.clock is self

    def _settle(self) -> None:
        """Serve until the program is idle. It gets its patience, in real time, for a call to another server or a subprocess."""
        operator, start = self._operator, time.monotonic()
        while operator.serve_until_idle():
            self._set(self._now_ns)
            is_calling = self._call_seconds < time.monotonic() - self._given_up_seconds
            is_calling |= not operator.process_ids <= self._known_processes
            if not is_calling or not self._is_current:
                return
            if time.monotonic() - start > operator.real_patience:
                self._given_up_seconds, self._known_processes = time.monotonic(), operator.process_ids
                return
            operator.serve_for(CALL_POLL_SECONDS)
        self._timer_ns = self._now_ns  # it polls without a pause

    def _set(self, now_ns: int) -> None:
        self._now_ns = max(self._now_ns, now_ns)
        if not self._is_current:
            return
        reading = self._link.set(self._now_ns)
        if reading is None:
            self._operator.on_clock_lost()
        else:
            self._timer_ns, self._call_seconds = reading

    def _plan(self) -> None:
        operator = self._operator
        if not self._is_current or operator.requests.is_held:
            return
        due_ns = max(self._timer_ns, self._now_ns + 1)
        wake_ns = due_ns + MILLISECOND  # while a request is open, its deadline must not be overtaken
        if not operator.requests.is_any_open:
            wake_ns = self._activity_ns + on_grid(max(due_ns - self._activity_ns, 1))
        if due_ns <= self._until_ns:  # at the end of a run, every timer that is due has fired
            wake_ns = min(wake_ns, self._until_ns)
        is_reachable = wake_ns - self._kernel.now_ns < 100 * 365 * 24 * HOUR
        operator.set_timer(wake_ns if is_reachable else None, operator.wakeup.set)

    def busy_until_ns(self) -> int:
        supervisor = self._operator.supervisor
        return max(supervisor.progress.time_ns, supervisor.faults.held_until_ns) + TIMER_NS_MAX

    def caveats(self) -> dict[str, str]:
        name, patience = self._operator.name, self._operator.real_patience
        text = f"{name} waited more than {patience:g} s (--patience) for another server or a subprocess, and its clock moved on meanwhile"
        return {"slow-call": text} if self._given_up_seconds else {}
