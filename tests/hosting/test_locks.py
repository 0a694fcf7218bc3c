"""A process waits for a lock in virtual or in real time, according to who holds it. Other threads see no difference."""

import _thread
import ctypes
import importlib
import logging
import os
import queue
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from multiprocessing.pool import ThreadPool
from time import monotonic, sleep
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from kubesim import Cluster
from kubesim._core.kernel import lock_hooks
from kubesim.hosting.threads import ProcessError, Processes, runtime
from kubesim.hosting.threads.clock import real_seconds
from kubesim.hosting.threads.current import outside_process
from kubesim.hosting.threads.patches import holds, locks, patched
from kubesim.hosting.threads.thread import FOR_HOLDER
from kubesim.kernel import SECOND, Kernel
from tests.hosting.hangs import TIMEOUT_SECONDS, time_out_when

each_lock_type = pytest.mark.parametrize("new_lock", [threading.Lock, threading.RLock], ids=["Lock", "RLock"])


@pytest.fixture
def processes():
    processes = Processes(Kernel(seed=1))
    yield processes
    processes.close()
    assert not holds.release_callbacks


def run_for(processes, seconds):
    processes.kernel.run_due(processes.kernel.now_ns + seconds * SECOND)


def hold(lock, seconds):
    with lock:
        start = monotonic()
        sleep(seconds)
    return start


def time_out_at_wait_for_holder(monkeypatch, process):
    [thread] = process.runtime.threads
    time_out_when(monkeypatch, lambda: thread.real_wait is FOR_HOLDER)


@contextmanager
def in_real_thread(function, *arguments):
    thread = threading.Thread(target=function, args=arguments)
    thread.start()
    try:
        yield
    finally:
        thread.join()


@contextmanager
def held_by_real_thread(lock):
    def hold_until_told():
        with lock:
            is_taken.set()
            is_told.wait()

    is_taken, is_told = threading.Event(), threading.Event()
    with in_real_thread(hold_until_told):
        is_taken.wait()
        try:
            yield
        finally:
            is_told.set()


@pytest.fixture
def real_waits(monkeypatch):
    """Let a process's real wait for a taken lock pass at once. ``seconds`` is the sum of those waits."""

    def acquire(lock, seconds):
        is_acquired = acquire_in_real_time(lock, 0)
        if not is_acquired:
            waits.seconds += seconds
        return is_acquired

    waits = SimpleNamespace(seconds=0)
    acquire_in_real_time = lock_hooks.acquire_in_real_time
    monkeypatch.setattr(lock_hooks, "acquire_in_real_time", acquire)
    monkeypatch.setattr(locks, "WAIT_SLICE_SECONDS", TIMEOUT_SECONDS)
    monkeypatch.setattr(locks, "real_seconds", lambda: waits.seconds)
    monkeypatch.setattr(runtime, "real_seconds", lambda: real_seconds() + waits.seconds)
    return waits


def made_by_process(processes, kind):
    processes.spawn(sleep, 10**6)  # keeps the hooks installed
    return processes.spawn(getattr(threading, kind)).join()


def try_and_sleep(lock):
    while not lock.acquire(timeout=50):
        sleep(10)
    lock.release()
    return monotonic()


@each_lock_type
def test_processes_take_turns_at_a_lock_of_the_test(processes, new_lock):
    lock = new_lock()
    holders = [processes.spawn(hold, lock, 10) for _ in range(3)]
    assert [each.join() for each in holders] == [0, 10, 20]


@each_lock_type
def test_methods_that_were_bound_and_calls_that_were_specialised_earlier_are_hooked(processes, new_lock):
    lock = new_lock()
    acquire, release = lock.acquire, lock.release

    def work(pause):
        acquire()
        pause()
        release()
        lock.acquire()
        pause()
        lock.release()

    for _ in range(1000):
        work(bool)
    holders = [processes.spawn(lambda: (work(lambda: sleep(1)), monotonic())[1]) for _ in range(2)]
    assert [each.join() for each in holders] == [2, 4]


@each_lock_type
def test_timeouts_are_virtual(processes, new_lock):
    def impatient():
        attempts = [lock.acquire(False), lock.acquire(timeout=0), lock.acquire(True, 4), monotonic(), lock.acquire(timeout=60), monotonic()]
        lock.release()
        return attempts

    lock = new_lock()
    processes.spawn(hold, lock, 10)
    assert processes.spawn(impatient).join() == [False, False, False, 4, True, 10]


@each_lock_type
def test_wrong_calls_raise_the_usual_errors(processes, new_lock):
    def errors():
        calls = [lambda: lock.acquire(False, 1), lambda: lock.acquire(timeout=-2), lambda: lock.acquire(timeout=1e99)]
        calls += [lambda: lock.acquire(timeout="1"), lambda: lock.acquire(when=1), new_lock().release]
        return [error_of(call) for call in calls]

    def error_of(call):
        with pytest.raises((ValueError, OverflowError, TypeError, RuntimeError)) as caught:
            call()
        return caught.type

    lock = new_lock()
    expected = errors()
    processes.spawn(hold, lock, 10)
    assert processes.spawn(errors).join() == expected


@each_lock_type
def test_the_end_of_a_conditions_wait_needs_the_lock_again(processes, new_lock):
    condition = threading.Condition(new_lock())

    def wait():
        with condition:
            condition.wait()
            return hold(threading.Lock(), 5)

    def notify():
        with condition:
            condition.notify()
            sleep(10)

    waiter = processes.spawn(wait)
    processes.spawn(notify)
    late = processes.spawn(lambda: (sleep(12), hold(condition, 0))[1])
    assert (waiter.join(), late.join()) == (10, 15)


def test_a_reentrant_lock_is_held_until_its_last_release(processes):
    def twice():
        with lock:
            hold(lock, 1)
            sleep(1)

    lock = threading.RLock()
    processes.spawn(twice)
    assert processes.spawn(hold, lock, 0).join() == 2


def test_processes_share_a_log_handler_and_a_queue(processes):
    class Slow(logging.Handler):
        def emit(self, record):
            sleep(10)
            records.put(record.msg)

    records, logger = queue.Queue(1), logging.Logger("shared")
    logger.addHandler(Slow())
    for text in "ab":
        processes.spawn(logger.error, text)
    assert processes.spawn(lambda: [(records.get(), monotonic()) for _ in "ab"]).join() == [("a", 10), ("b", 20)]


@pytest.mark.parametrize("is_circular", [False, True])
def test_a_process_waits_for_the_import_of_another(processes, tmp_path, monkeypatch, is_circular):
    (tmp_path / "slow_a.py").write_text("import time\ntime.sleep(5)\nimport slow_b\ntime.sleep(5)")
    (tmp_path / "slow_b.py").write_text("import time\ntime.sleep(10)\n" + "import slow_a" * is_circular)
    monkeypatch.syspath_prepend(tmp_path)
    try:
        importers = [processes.spawn(lambda name=name: (importlib.import_module(f"slow_{name}"), monotonic())[1]) for name in "aba"]
        assert [each.join() for each in importers] == [15, 10, 15]
    finally:
        for name in ("slow_a", "slow_b"):
            sys.modules.pop(name, None)


@each_lock_type
@pytest.mark.parametrize("is_taken_first", [False, True])
def test_the_clock_waits_for_a_holder_on_the_real_clock(processes, new_lock, is_taken_first):
    def hold_in_real_time():
        with lock:
            is_taken.set()
            sleep(0.02)

    lock, is_taken = new_lock(), threading.Event()
    if not is_taken_first:
        processes.spawn(sleep, 60)  # installs the hooks
    with in_real_thread(hold_in_real_time):
        is_taken.wait()
        assert processes.spawn(hold, lock, 0).join() == 0


@pytest.mark.parametrize("holder", ["the test", "the waiter", "an ended process"])
def test_a_thread_on_the_real_clock_may_release_a_lock_from_outside(processes, holder):
    def wait():
        if holder == "the waiter":
            lock.acquire()
        is_waiting.set()
        return lock.acquire(), monotonic()

    lock, is_waiting = threading.Lock(), threading.Event()
    processes.spawn(sleep, 60)
    if holder == "the test":
        lock.acquire()
    elif holder == "an ended process":
        processes.spawn(lock.acquire).join()
    with in_real_thread(lambda: (is_waiting.wait(), sleep(0.02), lock.release())):
        assert processes.spawn(wait).join() == (True, 0)


@pytest.mark.parametrize("maker", ["the process", "an earlier process"])
@pytest.mark.parametrize("holder", ["the process", "an ended thread on the real clock"])
def test_a_thread_of_the_process_may_release_its_lock_beside_a_thread_on_the_real_clock(processes, maker, holder):
    def wait():
        lock = earlier_lock or threading.Lock()
        if holder == "the process":
            lock.acquire()
        else:
            with outside_process(), in_real_thread(lock.acquire):
                pass
        threading.Timer(5, lock.release).start()
        return lock.acquire(), monotonic()

    earlier_lock = processes.spawn(threading.Lock).join() if maker == "an earlier process" else None
    is_done = threading.Event()
    with in_real_thread(is_done.wait):
        try:
            assert processes.spawn(wait).join() == (True, 5)
        finally:
            is_done.set()


def test_a_new_lock_is_free_at_the_address_of_one_that_was_dropped_while_held(processes):
    def drop_held_locks():
        made = [threading.RLock() for _ in range(200)]
        addresses.update(id(each) for each in made[::2] if each.acquire())
        del made[::2]  # the others keep that memory for objects of their size
        sleep(10)

    addresses = set()
    processes.spawn(drop_held_locks)
    run_for(processes, 1)
    new_locks = [threading.RLock() for _ in range(1000)]
    if "libasan" not in os.environ.get("LD_PRELOAD", ""):  # AddressSanitizer holds freed memory back
        if addresses.isdisjoint(map(id, new_locks)):  # a garbage collection has freed other places since, which are used first
            new_locks += [threading.RLock() for _ in range(10**6)]
        assert not addresses.isdisjoint(map(id, new_locks))
    assert all(each.acquire() for each in new_locks)


def test_a_thread_on_the_real_clock_may_release_a_lock_whose_holder_ends_during_the_wait(processes):
    def send():
        is_acquired = lock.acquire(timeout=20)
        sleep(1)
        return is_acquired, monotonic()

    def release_for_waiter():
        while waiter.real_wait is not FOR_HOLDER and not waiter.is_finished:
            sleep(0.001)
        lock.release()

    lock = threading.Lock()
    first, second = processes.spawn(send), processes.spawn(send)
    [waiter] = second.runtime.threads
    with in_real_thread(release_for_waiter):
        assert [first.join(), second.join()] == [(True, 1), (True, 2)]


@pytest.mark.slow
@each_lock_type
def test_the_clock_goes_on_after_the_timeout_if_a_holder_on_the_real_clock_waits_for_it(new_lock, monkeypatch):
    lock = new_lock()
    with Cluster(nodes=1) as cluster:
        start = cluster.spawn(monotonic).join()
        waiter = cluster.spawn(hold, lock, 0, timeout=TIMEOUT_SECONDS)
        time_out_at_wait_for_holder(monkeypatch, waiter)
        with held_by_real_thread(lock):
            cluster.run_for("9s")
        assert waiter.join() - start == 9
        assert "for a lock that a thread on the real clock held" in waiter.caveats()["slow-call"]


@pytest.mark.slow
@each_lock_type
def test_a_holder_on_the_real_clock_costs_one_timeout_for_all_attempts_and_waiters(processes, new_lock, monkeypatch):
    def hold_until_told():
        with lock:
            is_taken.set()
            is_told.wait()

    def poll():
        while not lock.acquire(timeout=40):
            pass
        lock.release()
        return monotonic()

    lock, is_taken, is_told = new_lock(), threading.Event(), threading.Event()
    real_wait = Mock(wraps=locks._acquire_in_real_time)
    monkeypatch.setattr(locks, "_acquire_in_real_time", real_wait)
    processes.spawn(sleep, 600)  # keeps the hooks installed
    waiters = [processes.spawn(poll, timeout=TIMEOUT_SECONDS), processes.spawn(hold, lock, 0, timeout=TIMEOUT_SECONDS)]
    time_out_at_wait_for_holder(monkeypatch, waiters[0])
    with ThreadPoolExecutor(1) as real_thread:
        first_hold = real_thread.submit(hold_until_told)
        is_taken.wait()
        try:
            run_for(processes, 90)
        finally:
            is_told.set()
        first_hold.result()
        assert [each.join() for each in waiters] == [90, 90]
        assert real_wait.call_count == 1

        # The clock waits again for the same thread's next hold.
        real_thread.submit(lock.acquire).result()
        real_thread.submit(lambda: (sleep(0.05), lock.release()))
        assert processes.spawn(hold, lock, 0).join() == 90


@pytest.mark.parametrize("kind", ["Lock", "RLock"])
@pytest.mark.parametrize("is_made_by_process", [False, True])
def test_timed_attempts_beside_a_holder_on_the_real_clock_take_only_real_time(processes, real_waits, kind, is_made_by_process):
    lock = made_by_process(processes, kind) if is_made_by_process else getattr(threading, kind)()
    poller = processes.spawn(try_and_sleep, lock, timeout=TIMEOUT_SECONDS)
    with held_by_real_thread(lock):
        run_for(processes, 95)
    assert poller.join() == 100
    assert real_waits.seconds == 10 * 50
    assert not poller.caveats()


@each_lock_type
def test_a_killed_holder_releases_the_lock_and_a_killed_waiter_never_takes_it(processes, new_lock):
    lock = new_lock()
    holder, waiter, last = (processes.spawn(hold, lock, 100) for _ in range(3))
    run_for(processes, 5)
    waiter.kill()
    run_for(processes, 5)
    holder.kill()
    assert last.join() == 10


def test_a_test_that_would_wait_for_ever_is_told_the_holder(processes):
    lock = threading.RLock()
    processes.spawn(hold, lock, 10, name="napper")
    run_for(processes, 1)
    assert not lock.acquire(timeout=0.001)
    with pytest.raises(ProcessError, match=r"(?s)deadlock: napper holds this lock.*in hold"):
        lock.acquire()


def test_a_thread_on_the_real_clock_waits_for_a_process(processes):
    lock, seen = threading.Lock(), []
    holder = processes.spawn(hold, lock, 10)
    run_for(processes, 1)
    with in_real_thread(lambda: seen.append((lock.acquire(), processes.kernel.now_ns - processes.kernel.start_ns >= 10 * SECOND))):
        holder.join()
    assert seen == [(True, True)]


def test_ctrl_c_ends_the_wait_of_the_test():
    def interrupt():
        is_started.acquire()  # ``Thread.start`` does not survive a KeyboardInterrupt at every line
        sleep(0.02)
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

    lock, is_started = threading.Lock(), threading.Lock()
    is_started.acquire()
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with in_real_thread(interrupt), patched(), lock, pytest.raises(KeyboardInterrupt):
            is_started.release()
            lock.acquire(timeout=60)
    finally:
        signal.signal(signal.SIGINT, previous)


@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
def test_a_forked_child_of_a_process_waits_in_real_time(processes):
    def fork():
        if not (pid := os.fork()):
            os._exit(7 + lock.acquire(timeout=0.001))
        return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])

    lock = threading.Lock()
    processes.spawn(hold, lock, 10)
    assert processes.spawn(fork).join() == 7


@each_lock_type
def test_other_threads_exclude_each_other_while_the_hooks_come_and_go(new_lock):
    def count():
        for _ in range(300):
            with lock:
                before = counts[0]
                sleep(0)
                counts[0] = before + 1

    lock, counts = new_lock(), [0]
    with in_real_thread(count), in_real_thread(count):
        for _ in range(50):
            with locks.installed():
                sleep(0.0002)
    assert counts == [600]


def test_the_hooks_are_removed_with_the_last_process(processes):
    def function_pointers():
        ctypes.pythonapi.PyCFunction_GetFunction.restype = ctypes.c_void_p
        methods = [getattr(each, name) for each in (lock, _thread.RLock()) for name in ("acquire", "release", "__enter__", "__exit__")]
        return [ctypes.pythonapi.PyCFunction_GetFunction(ctypes.py_object(each)) for each in methods]

    lock = threading.Lock()
    before = function_pointers()
    assert {*processes.spawn(function_pointers).join()}.isdisjoint(before)
    assert function_pointers() == before
    with lock:
        assert lock_hooks.holder_of(lock) is None


def test_a_process_runs_on_a_python_with_unknown_locks(processes, monkeypatch):
    monkeypatch.setattr(lock_hooks, "install", lambda *_: False)
    assert processes.spawn(lambda: (hold(threading.Lock(), 5), monotonic())).join() == (0, 5)


def test_a_thread_pool_of_multiprocessing_follows_the_clock(processes):
    def main():
        with ThreadPool(2) as pool:
            pool.map(sleep, [10, 10, 10], chunksize=1)
        pool = ThreadPool(1)
        result = pool.apply_async(sleep, [5])
        result.wait(1)
        is_ready = result.ready()
        pool.close()
        pool.join()
        return is_ready, monotonic()

    assert processes.spawn(main).join() == (False, 25)
