"""A deadline interrupts only the work inside its block."""

import ctypes
import threading
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from kubesim.drive import deadline


@pytest.fixture(autouse=True)
def no_grace(monkeypatch):
    monkeypatch.setattr(deadline, "GRACE_SECONDS", 0)


def test_the_interrupt_waits_for_a_thread_that_is_starting(monkeypatch):
    def interrupt(thread_id, error):
        unseen_counts.append(len(idents))
        is_interrupted.set()

    idents, unseen_counts, is_interrupted = [1, None, None], [], threading.Event()
    monkeypatch.setattr(threading, "enumerate", lambda: [SimpleNamespace(ident=idents.pop())] if idents else [])
    monkeypatch.setattr(ctypes.pythonapi, "PyThreadState_SetAsyncExc", interrupt)
    with deadline.Deadline(0).interrupting():
        is_interrupted.wait()
    assert unseen_counts[0] == 0


def test_an_interrupt_at_the_start_of_the_block_is_the_last(monkeypatch):
    def start_and_be_interrupted(thread, start=threading.Thread.start):
        watchers.append(thread)
        start(thread)
        raise deadline.TimeIsUp

    watchers = []
    monkeypatch.setattr(threading.Thread, "start", start_and_be_interrupted)
    monkeypatch.setattr(ctypes.pythonapi, "PyThreadState_SetAsyncExc", lambda thread_id, error: None)
    with pytest.raises(deadline.TimeIsUp), deadline.Deadline(0).interrupting():
        pass
    assert not watchers[0].is_alive()


def test_ctrl_c_during_the_start_of_the_watcher_is_not_hidden(monkeypatch):
    monkeypatch.setattr(threading.Thread, "start", Mock(side_effect=KeyboardInterrupt))
    with pytest.raises(KeyboardInterrupt), deadline.Deadline(0).interrupting():
        pass
