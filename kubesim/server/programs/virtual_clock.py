"""Runs a Go program from ``kubesim go build`` on the cluster's clock. Whenever the program is idle, both clocks jump to its next timer.

A turn is one exchange in which the program gets the time and its watch events, and its requests are served until it is idle.
``timers.py`` decides when the next turn is due.
"""

import math
import time

from kubesim.cluster.custom.contract import TIMER_NS_MAX
from kubesim.kernel.time import HOUR, MILLISECOND, SECOND
from kubesim.server.programs.clock_link import ClockLink
from kubesim.server.programs.contract import Clock, Program
from kubesim.server.programs.timers import PendingTimers

CALL_POLL_SECONDS = 0.005
HORIZON_NS = 100 * 365 * 24 * HOUR  # a later timer is never scheduled


class VirtualClock(Clock):
    """Sets the program's clock before each turn, and reads its next timer afterwards."""

    def __init__(self, operator: Program, link: ClockLink) -> None:
        self._operator = operator
        self._kernel = operator.kernel
        self._link = link
        self._now_ns = self._kernel.now_ns  # the program's time, which is ahead of the cluster's while a webhook waits for a timer
        self._timers = PendingTimers(self._now_ns)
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
        if self._timers.activity_ns != self._kernel.now_ns:
            self._timers.note_activity(self._kernel.now_ns)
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
            self._timers.note_activity(self._kernel.now_ns)
        self._plan()

    def catch_up(self) -> None:
        if self._now_ns < self._kernel.now_ns:
            self._set(self._kernel.now_ns)

    def wait(self, until_seconds: float) -> None:
        until_ns = self._start_ns + int(until_seconds * SECOND) + MILLISECOND
        self._settle()
        if self._operator.is_in_webhook:
            self._set(min(self._timers.next_ns + MILLISECOND, until_ns))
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
        self._timers.update(self._now_ns, self._now_ns, [self._now_ns])  # it polls without a pause

    def _set(self, now_ns: int) -> None:
        self._now_ns = max(self._now_ns, now_ns)
        if not self._is_current:
            return
        reading = self._link.set(self._now_ns)
        if reading is None:
            self._operator.on_clock_lost()
        else:
            self._call_seconds = reading.call_seconds
            self._timers.update(self._now_ns, reading.renewal_ns, reading.timers_ns)

    def _plan(self) -> None:
        operator = self._operator
        if not self._is_current or operator.requests.is_held:
            return
        due_ns = max(self._timers.next_ns, self._now_ns + 1)
        if operator.requests.is_any_open:  # the clock must not jump past the deadline of a request
            wake_ns = due_ns + MILLISECOND
        else:
            wake_ns = self._timers.next_stop_ns(operator.leases.is_contended)
        if due_ns <= self._until_ns:  # at the end of a run, every timer that is due has fired
            wake_ns = min(wake_ns, self._until_ns)
        is_reachable = wake_ns - self._kernel.now_ns < HORIZON_NS
        operator.set_timer(wake_ns if is_reachable else None, operator.wakeup.set)

    def busy_until_ns(self) -> int:
        supervisor = self._operator.supervisor
        return max(supervisor.progress.time_ns, supervisor.faults.held_until_ns) + TIMER_NS_MAX

    def caveats(self) -> dict[str, str]:
        name, patience = self._operator.name, self._operator.real_patience
        text = f"{name} waited more than {patience:g} s (--patience) for another server or a subprocess, and its clock moved on meanwhile"
        return {"slow-call": text} if self._given_up_seconds else {}
