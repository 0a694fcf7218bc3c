"""The wall-clock driver, on an event loop and a clock that the test moves."""

from types import SimpleNamespace

import pytest

from kubesim.drive import virtual
from kubesim.drive.guest import FULL_SLICES_MAX, RealTimeDriver
from kubesim.kernel import SECOND, Kernel


class Loop:
    def __init__(self, lateness_ns=0):
        self.now_ns, self.calls, self.lateness_ns = 0, [], lateness_ns

    def call_soon(self, function):
        return self.call_later(0, function)

    def call_later(self, seconds, function):
        call = [self.now_ns + round(seconds * SECOND) + (1 + self.lateness_ns if seconds else 0), function]
        self.calls.append(call)
        return SimpleNamespace(cancel=lambda: self.calls.remove(call))

    def run(self):
        while self.calls:
            call = min(self.calls, key=lambda each: each[0])
            self.calls.remove(call)
            self.now_ns = max(self.now_ns, call[0])
            call[1]()

    def guest(self, kernel, factor=1.0, **options):
        return RealTimeDriver(kernel, self, factor, lambda: self.now_ns, **options)


def populated():
    kernel = Kernel(seed=5, start_ns=0)
    stream = kernel.rng("population")

    def live(generation):
        kernel.trace.record(kernel.now_ns, generation, stream.u64())
        for _ in range(stream.below(3) if generation else 0):
            kernel.after(stream.between(0, SECOND), live, generation - 1)

    for _ in range(5):
        kernel.after(stream.between(0, SECOND), live, 7)
    return kernel


@pytest.mark.parametrize(("factor", "lateness_ns"), [(0.1, 0), (1.0, 0), (1.0, 2 * SECOND), (1000.0, 0)])
def test_it_runs_the_events_of_virtual_time_at_its_pace(factor, lateness_ns):
    expected, kernel, loop = populated(), populated(), Loop(lateness_ns)
    virtual.run(expected)
    loop.guest(kernel, factor, slice_events=3).wake()
    loop.run()
    assert kernel.trace.count > 20 and kernel.trace.digest() == expected.trace.digest()
    assert -1000 < loop.now_ns - expected.now_ns / factor < lateness_ns + 1000


def test_an_iteration_ends_once_with_work_events_and_flush():
    kernel, loop, seen = Kernel(start_ns=0), Loop(), []
    guest = loop.guest(kernel)
    guest.work.append(lambda: (seen.append("work"), kernel.soon(seen.append, "event")))
    guest.flush.append(lambda: seen.append("flush"))
    guest.wake()
    guest.wake()
    loop.run()
    assert seen == ["work", "event", "flush"]


def test_nothing_runs_after_stop():
    kernel, loop = populated(), Loop()
    guest = loop.guest(kernel)
    guest.wake()
    guest.stop()
    loop.run()
    assert kernel.trace.count == 0


@pytest.mark.parametrize("factor", [0, -1, float("inf"), float("nan")])
def test_a_bad_factor_is_named(factor):
    with pytest.raises(ValueError, match="factor is"):
        Loop().guest(Kernel(), factor)


@pytest.fixture
def one_event_a_slice(monkeypatch):
    monkeypatch.setattr("kubesim.drive.stepped.SLICE_NS", 0)


def reported_lags(event_cost_ns, suspended_ns=0):
    """Run an event every virtual second for 100 s."""
    kernel, loop, lags = Kernel(start_ns=0), Loop(), []

    def work():
        loop.now_ns += event_cost_ns

    for second in range(100):
        kernel.at(second * SECOND, work)
    guest = loop.guest(kernel)
    guest.on_lag = lags.append
    loop.now_ns += suspended_ns
    guest.wake()
    loop.run()
    return lags


def test_a_growing_lag_is_reported_ever_more_rarely(one_event_a_slice):
    assert reported_lags(event_cost_ns=2 * SECOND) == [4, 16, 64]


def test_a_kernel_that_keeps_up_or_soon_catches_up_reports_no_lag(one_event_a_slice):
    assert not reported_lags(event_cost_ns=SECOND // 2)
    assert not reported_lags(event_cost_ns=1000, suspended_ns=50 * SECOND)


def test_many_inputs_of_one_iteration_wait_for_few_slices(one_event_a_slice):
    kernel = Kernel(start_ns=0)
    guest = Loop().guest(kernel)
    for _ in range(100):
        kernel.soon(int)
        guest.wake()
    assert kernel.dispatched_count == FULL_SLICES_MAX


def test_inputs_share_a_time_only_within_the_tolerance():
    kernel, loop, times = Kernel(start_ns=0), Loop(), []
    guest = loop.guest(kernel, tolerance_ns=10)
    for now_ns in (1, 5, 11):
        loop.now_ns = now_ns
        guest.wake()
        times.append(kernel.now_ns)
    assert times == [1, 1, 11]
