"""Chooses the times at which the virtual clock stops for the timers of a Go program.

The clock stops at each timer, to the millisecond. Every stop costs a round trip, so two kinds of timer that repeat without an effect are
visited less often. Both limits grow with the quiet time: the time since the cluster last changed or the program made a new request.

- A polling loop. After ``EXACT_STOPS`` stops in one quiet time, a timer that is shorter than 1 % of the quiet time is stretched to that.
- The renewal of a leader election Lease that no other client wants. It is postponed until the quiet time has grown fourfold.

A postponed timer also fires at any earlier stop at which it is due.
"""

from collections.abc import Sequence

from kubesim.kernel.time import MILLISECOND

EXACT_STOPS = 100
POLL_DIVISOR = 100  # the shortest wait of a polling loop is the quiet time divided by this
RENEWAL_FACTOR = 4
NEVER_NS = 2**63 - 1


class PendingTimers:
    """The timers that a program has last reported. All times are in nanoseconds since 1970.

    Attributes:
        activity_ns: The start of the quiet time.
        next_ns: When the earliest timer is due.
    """

    def __init__(self, now_ns: int) -> None:
        self.activity_ns = self.next_ns = self._now_ns = now_ns
        self._stop_count = 0  # in this quiet time
        self._renewal_ns = NEVER_NS
        self._first_seen_ns = {now_ns: now_ns}  # when a timer is due, rounded up to a millisecond -> when it was first reported

    def note_activity(self, now_ns: int) -> None:
        """Start a new quiet time."""
        self.activity_ns = now_ns
        self._stop_count = 0

    def update(self, now_ns: int, renewal_ns: int, timers_ns: Sequence[int]) -> None:
        """Replace the timers with those that the program reports at ``now_ns``."""
        self._stop_count += now_ns > self._now_ns
        self._now_ns = now_ns
        self._renewal_ns = renewal_ns
        self._first_seen_ns = {due_ns: self._first_seen_ns.get(due_ns, now_ns) for due_ns in map(_round_up, timers_ns)}
        self.next_ns = min([renewal_ns, *timers_ns])

    def next_stop_ns(self, is_lease_contended: bool) -> int:
        """Return the time of the next stop, which is later than that of the last report."""
        quiet_ns = max(self._now_ns - self.activity_ns, 0)
        shortest_wait_ns = quiet_ns // POLL_DIVISOR if self._stop_count >= EXACT_STOPS else 0
        stops_ns = [max(due_ns, seen_ns + shortest_wait_ns) for due_ns, seen_ns in self._first_seen_ns.items()]
        renewal_ns = self._renewal_ns if is_lease_contended else max(self._renewal_ns, self.activity_ns + RENEWAL_FACTOR * quiet_ns)
        return _round_up(max(min([renewal_ns, *stops_ns]), self._now_ns + 1))


def _round_up(time_ns: int) -> int:
    return -(-time_ns // MILLISECOND) * MILLISECOND
