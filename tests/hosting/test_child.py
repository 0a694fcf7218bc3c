"""Killing an external program also ends its subprocesses, so that the next start finds their ports and file locks free."""

import fcntl
import os
import signal
import sys
import threading
import time
from unittest.mock import Mock, patch

import pytest

from kubesim.hosting.external import procfs
from kubesim.hosting.external.child import ChildProcess
from kubesim.hosting.real_clusters import Guard

pytestmark = [pytest.mark.slow, pytest.mark.skipif(not procfs.IS_AVAILABLE, reason="needs /proc")]

# Linux frees the memory of a killed process before it closes its files, so this one keeps its lock for a while.
HOLDER = """
import fcntl, sys, threading, time
file = open(sys.argv[1], "w")
fcntl.flock(file, fcntl.LOCK_EX)
memory = b"x" * 200_000_000
threading.Thread(target=time.sleep, args=[100]).start()
print("ready", flush=True)
"""


@pytest.mark.parametrize("wrapper", ['"$@" & wait', '"$@" & exit'])
def test_kill_returns_after_the_program_behind_a_wrapper_has_ended(tmp_path, wrapper):
    path = tmp_path / "lock"
    child = ChildProcess(
        ["sh", "-c", wrapper, "sh", sys.executable, "-c", HOLDER, str(path)], {}, captures_output=True, guard=Guard("child")
    )
    while not (output := child.new_output()):
        time.sleep(0.01)
    assert output.startswith("ready")
    with path.open() as file:
        with pytest.raises(BlockingIOError):
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        child.kill()
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)


def test_kill_does_not_call_a_mocked_sleep(monkeypatch):
    child = ChildProcess(["sleep", "100"], {}, captures_output=False, guard=Guard("child"))
    monkeypatch.setattr("kubesim.hosting.external.child.has_live_member", Mock(side_effect=[True, False]))
    sleepers = []  # a thread of an earlier test may sleep too
    with patch("time.sleep", lambda _: sleepers.append(threading.current_thread())):
        child.kill()
    assert threading.current_thread() not in sleepers


def test_a_refused_signal_is_an_error_only_while_the_process_runs():
    child = ChildProcess(["sleep", "100"], {}, captures_output=False, guard=Guard("child"))
    refusing = patch("os.killpg", side_effect=PermissionError)
    with refusing, pytest.raises(PermissionError):
        child.send_signal(signal.SIGTERM)

    child.send_signal(signal.SIGTERM)
    os.waitid(os.P_PID, child.tree.pids[0], os.WEXITED | os.WNOWAIT)  # leaves a zombie, which macOS refuses to signal
    with refusing:
        child.send_signal(signal.SIGCONT)
    assert child.exit_status() == -signal.SIGTERM
    child.kill()
