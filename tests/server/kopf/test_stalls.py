"""When ``advance`` goes on without a blocked handler of ``kubesim.kopf``."""

import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from kubesim.hosting.external import procfs
from kubesim.hosting.threads.clock import real_seconds
from kubesim.hosting.threads.current import current
from kubesim.kernel import SECOND
from kubesim.testing import builders

pytestmark = pytest.mark.slow
pytest.importorskip("kopf")
served = pytest.importorskip("kubesim.server.kopf.served")
SLOW_ROUNDS_MAX = 500
OPERATOR = """
import kopf, shared_with_test

@kopf.on.create("secrets")
def handle(**_):
    shared_with_test.wait()
    shared_with_test.is_done.set()
"""


@pytest.fixture
def is_awaited(kubesim, tmp_path, monkeypatch):
    """Return a function that tells whether ``advance`` waits for a handler that calls ``wait``. It then calls ``end_wait``."""

    def run(wait, end_wait=lambda: None):
        shared = SimpleNamespace(wait=wait, is_done=threading.Event())
        monkeypatch.setitem(sys.modules, "shared_with_test", shared)
        path = tmp_path / "handlers.py"
        path.write_text(OPERATOR)
        with kubesim.kopf(path):
            try:
                kubesim.cluster.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "key"}})
                kubesim.cluster.advance("10s")
                return shared.is_done.is_set()
            finally:
                end_wait()

    return run


@pytest.fixture
def computing(monkeypatch):
    """Let the other threads seem to compute. Real work may get too little of a busy machine."""
    monkeypatch.setattr(served, "other_threads_cpu_seconds", real_seconds)


def test_a_handler_is_awaited_while_its_pool_computes(is_awaited, computing):
    def wait_for_pool():
        with ThreadPoolExecutor(1) as pool:
            pool.submit(time.sleep, 2 * served.STALL_SECONDS).result()

    assert is_awaited(wait_for_pool)


def test_a_handler_that_waits_for_the_test_is_left_behind(is_awaited):
    signal = threading.Event()
    assert not is_awaited(signal.wait, signal.set)


def test_so_it_is_beside_a_thread_that_computes_for_ever(is_awaited, computing, monkeypatch):
    monkeypatch.setattr(served, "COMPUTING_SECONDS_MAX", 0.1)
    signal = threading.Event()
    assert not is_awaited(signal.wait, signal.set)


def test_the_wait_for_such_a_thread_extends_the_round(is_awaited, computing):
    def wait():
        deadline = current.thread.runtime._deadline
        while current.thread.runtime._deadline == deadline and not signal.is_set():
            signal.wait(served.STALL_SECONDS)

    signal = threading.Event()
    assert is_awaited(wait, signal.set)


@pytest.mark.skipif(not procfs.IS_AVAILABLE, reason="there is no /proc")
def test_the_work_of_a_handler_is_not_that_of_another_thread():
    def compute():
        while time.thread_time() < 2 * served.STALL_CPU_SECONDS:
            pass
        return threading.current_thread()

    with ThreadPoolExecutor(1) as pool:
        handler = SimpleNamespace(thread=pool.submit(compute).result())
        with_handler, without = (SimpleNamespace(runtime=SimpleNamespace(threads=threads)) for threads in ([handler], []))
        measure = served.ServedKopf._outside_cpu_seconds
        outside_seconds = measure(with_handler)
        assert measure(without) - outside_seconds > served.STALL_CPU_SECONDS


def test_the_work_of_another_thread_is_measured():
    def compute():
        end = time.thread_time() + 2 * served.STALL_CPU_SECONDS
        while time.thread_time() < end:
            pass

    before = served.other_threads_cpu_seconds()
    with ThreadPoolExecutor(1) as pool:
        pool.submit(compute)
    assert served.other_threads_cpu_seconds() - before > served.STALL_CPU_SECONDS


def test_slow_turns_do_not_keep_wait_for_from_moving_the_clock(kubesim, tmp_path, monkeypatch):
    def run_slowly(operator, runtime):
        if len(slow_rounds) < SLOW_ROUNDS_MAX:
            slow_rounds.append(True)
            time.sleep(2 * served.POLL_NS / SECOND)
        return run_round(operator, runtime)

    slow_rounds = []
    run_round = served.ServedKopf.run_round
    monkeypatch.setitem(sys.modules, "shared_with_test", SimpleNamespace())
    path = tmp_path / "handlers.py"
    path.write_text(OPERATOR)
    with kubesim.kopf(path), monkeypatch.context() as patches:
        patches.setattr(served.ServedKopf, "run_round", run_slowly)
        kubesim.cluster.apply(builders.pod("web"))
        kubesim.wait_for("Pod web Running")
    assert len(slow_rounds) < SLOW_ROUNDS_MAX
