"""Where the virtual clock stops, for a model of a program's timers."""

from hypothesis import given, settings
from hypothesis import strategies as st

from kubesim.hosting.external.timers import NEVER_NS, PendingTimers
from kubesim.kernel.time import HOUR, MILLISECOND, MINUTE, SECOND


def stops(end_ns, timer_ns=NEVER_NS, poll_ns=NEVER_NS, renewal_ns=NEVER_NS, is_contended=False):
    """The stops up to the first at ``end_ns`` or later, for one timer, a polling loop and a Lease that is renewed."""
    timers, times = PendingTimers(0), [0]
    next_poll_ns, next_renewal_ns = poll_ns, renewal_ns
    while (now_ns := times[-1]) < end_ns:
        if next_poll_ns <= now_ns:
            next_poll_ns = now_ns + poll_ns
        if next_renewal_ns <= now_ns:
            next_renewal_ns = now_ns + renewal_ns
        timers.update(now_ns, next_renewal_ns, sorted(each for each in (timer_ns, next_poll_ns) if now_ns < each < NEVER_NS))
        times.append(timers.next_stop_ns(is_contended))
    return times[1:]


@settings(max_examples=25)
@given(st.integers(1, 100 * HOUR), st.integers(MILLISECOND, MINUTE))
def test_a_timer_is_exact_beside_a_polling_loop_and_leader_election(timer_ns, poll_ns):
    assert timer_ns <= stops(timer_ns, timer_ns, poll_ns, 2 * SECOND)[-1] < timer_ns + MILLISECOND


@settings(max_examples=25)
@given(st.integers(1, 25 * HOUR), st.integers(1, 60))
def test_a_polling_loop_sees_a_deadline_within_one_percent_and_with_few_stops(deadline_ns, poll_seconds):
    times = stops(deadline_ns, poll_ns=poll_seconds * SECOND)
    assert times[-1] <= deadline_ns + max(poll_seconds * SECOND, deadline_ns // 100) + MILLISECOND and len(times) < 800
    assert times[:100] == [count * poll_seconds * SECOND for count in range(1, 101)][: len(times)]


def test_renewals_become_rare_unless_another_candidate_wants_the_lease():
    assert stops(2 * MINUTE, renewal_ns=2 * SECOND) == [2 * SECOND, 8 * SECOND, 32 * SECOND, 128 * SECOND]
    assert stops(HOUR, renewal_ns=2 * SECOND, is_contended=True) == [*range(2 * SECOND, HOUR + 1, 2 * SECOND)]
