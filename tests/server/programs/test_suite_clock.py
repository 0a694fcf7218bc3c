"""The servers of kubesim go test follow the clock of their event loop."""

import pytest

from kubesim.drive.guest import RealTimeDriver
from kubesim.hosting.threads.loop import SteppedLoop
from kubesim.kernel.loop import Kernel


def test_a_server_event_less_than_a_microsecond_away_runs():
    pytest.importorskip("uvicorn")
    from kubesim.server.programs.suite import _clocks_following

    server, loop, fired = Kernel(0), SteppedLoop(lambda: 0.0), []
    with _clocks_following(Kernel(0), loop):
        driver = RealTimeDriver(server, loop)
        server.after(200, fired.append, True)
        driver.wake()
        for _ in range(10):
            loop.stop()  # one iteration at a time, so that a timer that is set for ever fails the test
            loop.run_forever()
    loop.close()
    assert fired == [True]
