"""A ``QuorumMachine`` makes its final check only after the faults with a later ``at``, and after the time to settle."""

import time
from contextlib import suppress

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kubesim import Error
from kubesim.kernel.time import SECOND
from kubesim.testing import QuorumMachine
from kubesim.testing.quorum_machine import LATE_FAULT_NS_MAX

pytestmark = pytest.mark.slow

SETTLE_NS = 15 * SECOND
TARGETS = [{"kind": "lose-quorum"}, {"kind": "isolate-host", "host": "writer"}, {"kind": "fail-host", "host": "etcd-1"}]
TIMINGS = st.fixed_dictionaries(
    {"at": st.sampled_from(["1ms", "1s", "5s", "14s", "15s", "16s", "30s", "1h"])},
    optional={"duration": st.sampled_from(["100ms", "8s", "20s", "70s"])},
)
LATE_FAULTS = st.builds(dict.__or__, st.sampled_from(TARGETS), TIMINGS)


class Heartbeat(QuorumMachine):
    gives_up = False

    def setup(self):
        self.written_seconds = 0
        self.quorum.spawn(self.beat, name="writer")

    def beat(self):
        client = self.quorum.client(timeout="2s")
        while True:
            with suppress(Error):
                client.put("beat", "1")
                self.written_seconds = self.quorum.virtual_seconds
            if self.gives_up and self.written_seconds < self.quorum.virtual_seconds - 5:
                return
            time.sleep(1)

    def check_converged(self):
        self.checked_ns = self.quorum.faults.target.kernel.now_ns
        self.quorum.run_for("5s")
        assert self.written_seconds > self.quorum.virtual_seconds - 2, "the writer has stopped"


@settings(max_examples=40, deadline=None)
@given(faults=st.lists(LATE_FAULTS, min_size=1, max_size=3), begins_without_leader=st.booleans())
def test_a_correct_program_passes(faults, begins_without_leader):
    machine = Heartbeat()
    if begins_without_leader:  # a late fault may then begin while the quorum recovers
        machine.quorum.inject("lose-quorum")
    for fault in faults:
        machine.quorum.inject(**fault)
    machine.teardown()
    assert all(entry.time_ns <= machine.checked_ns - SETTLE_NS for entry in machine.quorum.faults.log)


def test_a_program_that_a_late_fault_stops_fails():
    machine = Heartbeat()
    machine.gives_up = True
    machine.quorum.inject("lose-quorum", at="5s", duration="20s")
    with pytest.raises(AssertionError, match="the writer has stopped"):
        machine.teardown()


@pytest.mark.parametrize(("duration", "lasted_ns"), [("70s", 70 * SECOND), ("24h", LATE_FAULT_NS_MAX), (None, 0)])
def test_a_late_fault_lasts_its_duration_up_to_a_limit(duration, lasted_ns):
    machine = QuorumMachine()
    machine.quorum.inject("lose-quorum", at="5s", duration=duration)
    machine.teardown()
    begin, end = machine.quorum.faults.log
    assert end.time_ns - begin.time_ns == lasted_ns
