"""Chooses the times at which kubesim pauses the simulation to let the timers of a Go program fire. The program runs on the cluster's
virtual clock, and each such pause is called a stop.

The clock stops at each timer, to the millisecond. Every stop costs a round trip to the program, so two kinds of timer that repeat without
an effect are postponed. The delay grows with the idle time, which is the time since the cluster last changed or the program made a new
request.

- A polling loop. After ``EXACT_STOPS`` stops without activity, a timer waits for at least 1 % of the idle time.
- The renewal of a leader election Lease that no other client wants. It is postponed until the idle time has grown fourfold.

A postponed timer also fires at any earlier stop at which it is due.
"""

from collections.abc import Sequence

from kubesim.kernel.time import MILLISECOND

EXACT_STOPS = 100
POLL_DIVISOR = 100  # the shortest wait of a polling loop is the idle time divided by this
RENEWAL_FACTOR = 4
NEVER_NS = 2**63 - 1


class PendingTimers:
    """The timers that a program has last reported. All times are in nanoseconds since 1970.

    Attributes:
        last_activity_ns: When the idle time began.
        next_ns: When the earliest timer is due.
    """

    def __init__(self, now_ns: int) -> None:
        self.last_activity_ns = self.next_ns = self._now_ns = now_ns
        self._stop_count = 0  # since the last activity
        self._renewal_ns = NEVER_NS
        # Maps each timer's due time, rounded up to a millisecond, to the time at which the timer was first reported.
        # Until the first report, assume that a timer is due now.
        self._first_seen_ns = {now_ns: now_ns}

    def note_activity(self, now_ns: int) -> None:
        """Reset the idle time to zero."""
        self.last_activity_ns = now_ns
        self._stop_count = 0

    def update(self, now_ns: int, renewal_ns: int, timers_ns: Sequence[int]) -> None:
        """Replace the timers with those that the program reports at ``now_ns``.

        ``renewal_ns`` is when the program next renews a leader election Lease, and ``timers_ns`` is when its other timers are due.
        """
        if now_ns > self._now_ns:  # several reports at one instant are one stop
            self._stop_count += 1
        self._now_ns = now_ns
        self._renewal_ns = renewal_ns
        self._first_seen_ns = {due_ns: self._first_seen_ns.get(due_ns, now_ns) for due_ns in map(_round_up, timers_ns)}
        self.next_ns = min([renewal_ns, *timers_ns])

    def next_stop_ns(self, is_lease_contended: bool) -> int:
        """Return the time of the next stop, which is later than that of the last report."""
        idle_ns = max(self._now_ns - self.last_activity_ns, 0)
        shortest_wait_ns = idle_ns // POLL_DIVISOR if self._stop_count >= EXACT_STOPS else 0
        stops_ns = [max(due_ns, seen_ns + shortest_wait_ns) for due_ns, seen_ns in self._first_seen_ns.items()]
        renewal_ns = self._renewal_ns if is_lease_contended else max(self._renewal_ns, self.last_activity_ns + RENEWAL_FACTOR * idle_ns)
        return _round_up(max(min([renewal_ns, *stops_ns]), self._now_ns + 1))


def _round_up(time_ns: int) -> int:
    return -(-time_ns // MILLISECOND) * MILLISECOND
