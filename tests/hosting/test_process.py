"""A function on a bare kernel: its clocks, its threads, and how it ends."""

import asyncio
import ctypes
import datetime
import gc
import os
import queue
import random
import select
import subprocess
import sys
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from time import monotonic, sleep

import pytest

from kubesim.hosting.threads import Killed, ProcessError, Processes, running, wait, wait_async, wait_until
from kubesim.hosting.threads.current import outside_process
from kubesim.hosting.threads.runtime import EXIT_SECONDS
from kubesim.kernel import EPOCH_NS, HOUR, SECOND, Kernel
from tests.hosting.hangs import TIMEOUT_SECONDS, time_out_when


@pytest.fixture
def processes():
    """Also checks that nothing is left behind."""
    threads, lock = threading.enumerate(), threading.Lock
    processes = Processes(Kernel(seed=1))
    yield processes
    processes.close()
    assert [each for each in threading.enumerate() if each not in threads] == []
    assert (threading.Lock, running(processes.kernel), processes.kernel.pending_count) == (lock, [], 0)


def run_for(processes, seconds):
    processes.kernel.run_due(processes.kernel.now_ns + seconds * SECOND)


def answer_after(kernel, seconds, value="answer"):
    return lambda done: kernel.after(seconds * SECOND, done, value)


def test_all_clocks_are_virtual_however_they_were_imported(processes):
    def read():
        sleep(3600)
        return monotonic(), time.perf_counter(), time.monotonic_ns(), time.time_ns(), datetime.datetime.now(datetime.UTC).isoformat()

    before = time.time(), monotonic()
    process = processes.spawn(read)
    assert before <= (time.time(), monotonic()) and time.time() - before[0] < 600
    assert process.join() == (3600, 3600, HOUR, EPOCH_NS + HOUR, "2026-01-01T01:00:00+00:00")


def test_tasks_executors_and_nested_loops_follow_the_clock(processes):
    async def work():
        await asyncio.gather(asyncio.sleep(10), asyncio.to_thread(sleep, 30), asyncio.to_thread(asyncio.run, asyncio.sleep(20)))
        with suppress(TimeoutError):
            await asyncio.wait_for(asyncio.Event().wait(), 5)
        return monotonic()

    assert processes.spawn(work).join() == 35
    assert processes.spawn(lambda: asyncio.run(work())).join() == 70


def test_threads_queues_and_locks_wait_in_virtual_time(processes):
    def main():
        lock, jobs, log = threading.Lock(), queue.Queue(), []

        def worker(name):
            with suppress(queue.Empty):
                while job := jobs.get(timeout=100):
                    with lock:
                        sleep(job)
                        log.append((name, monotonic()))

        workers = [threading.Thread(target=worker, args=[name]) for name in "ab"]
        for each in workers:
            each.start()
        jobs.put(1), jobs.put(2)
        for each in workers:
            each.join()
        with ThreadPoolExecutor(2) as pool:
            list(pool.map(sleep, [10, 10, 10]))
        return log, monotonic()

    assert processes.spawn(main).join() == ([("a", 1), ("b", 3)], 123)


def test_an_event_wakes_a_process_from_the_test_and_from_another_process(processes):
    first, second = threading.Event(), threading.Event()
    waiter = processes.spawn(lambda: (second.wait(), monotonic()))
    processes.spawn(lambda: (first.wait(), sleep(1), second.set()))
    run_for(processes, 50)
    first.set()
    assert waiter.join() == (True, 51)


def test_a_simple_queue_waits_for_a_timer_thread(processes):
    def main():
        results = queue.SimpleQueue()
        threading.Timer(5, results.put, ["late"]).start()
        return results.get(), monotonic(), isinstance(results, queue.SimpleQueue)

    assert processes.spawn(main).join() == ("late", 5, True)


def test_the_same_seed_gives_the_same_interleaving_and_numbers():
    def history(seed):
        processes, log = Processes(Kernel(seed)), []

        def work(name):
            for _ in range(5):
                sleep(random.random())
                log.append((name, monotonic(), uuid.uuid4()))

        for name in "abc":
            processes.spawn(work, name)
        processes.kernel.drain()
        return log

    state = random.getstate()
    assert history(1) == history(1) != history(2)
    assert random.getstate() == state


def test_a_blocking_call_works_inside_and_outside(processes):
    kernel = processes.kernel

    async def two_at_once():
        return await asyncio.gather(*(wait_async(kernel, answer_after(kernel, 3, each)) for each in "ab")), monotonic()

    assert (wait(kernel, answer_after(kernel, 2)), kernel.now_ns) == ("answer", EPOCH_NS + 2 * SECOND)
    assert processes.spawn(lambda: (wait(kernel, answer_after(kernel, 2)), monotonic())).join() == ("answer", 4)
    assert processes.spawn(two_at_once).join() == (["a", "b"], 7)
    assert processes.spawn(wait_until, kernel, lambda: monotonic() > 8, HOUR).join() is True


def test_a_blocking_call_times_out_inside_and_outside(processes):
    kernel = processes.kernel
    for call in (wait, lambda *given: processes.spawn(wait, *given).join(), lambda *given: processes.spawn(wait_async, *given).join()):
        start_ns = kernel.now_ns
        with pytest.raises(TimeoutError, match="no response within 5s"):
            call(kernel, bool, 5 * SECOND)
        assert kernel.now_ns == start_ns + 5 * SECOND
    kernel.drain()


def test_a_kernel_event_cannot_block(processes):
    processes.kernel.soon(wait, processes.kernel, bool)
    with pytest.raises(RuntimeError, match="from a spawned function"):
        processes.kernel.drain()


@pytest.mark.parametrize("where", ["function", "coroutine", "thread"])
def test_an_exception_reaches_the_caller_and_the_others_go_on(processes, where):
    def fail():
        sleep(5)
        raise KeyError("gone")

    async def coroutine():
        fail()

    functions = {"function": fail, "coroutine": coroutine, "thread": lambda: (threading.Thread(target=fail).start(), sleep(60))}
    process, other = processes.spawn(functions[where], name="writer"), processes.spawn(sleep, 10)
    with pytest.raises(KeyError) as caught:
        run_for(processes, 60)
    assert caught.value is process.error and "writer, after 5s" in caught.value.__notes__[0]
    assert processes.alive == [other] and other.join() is None


def test_an_exit_ends_only_the_function(processes):
    assert processes.spawn(sys.exit).join() is None
    with pytest.raises(ProcessError, match="has exited with 3"):
        processes.spawn(lambda: os._exit(3)).join()


@pytest.mark.parametrize("is_async", [False, True])
def test_a_killed_function_unwinds_but_sends_nothing(processes, is_async):
    log = []

    def plain():
        try:
            threading.Thread(target=sleep, args=[100]).start()
            sleep(100)
        finally:
            log.append("finally")
            wait(processes.kernel, lambda done: log.append("sent"))

    async def coroutine():
        try:
            await asyncio.to_thread(sleep, 100)
        finally:
            log.append("finally")
            await wait_async(processes.kernel, lambda done: log.append("sent"))

    process = processes.spawn(coroutine if is_async else plain)
    run_for(processes, 1)
    process.kill()
    assert (log, process.is_alive, process.join()) == (["finally"], False, None)


def test_no_garbage_collection_uses_up_the_real_time_in_which_a_killed_function_must_unwind(processes):
    log = []

    def collections():
        return sum(each["collections"] for each in gc.get_stats())

    def function():
        try:
            sleep(100)
        finally:
            before = collections()
            containers = [[] for _ in range(1000)]
            log.append((len(containers), collections() - before))

    process = processes.spawn(function)
    run_for(processes, 1)
    thresholds = gc.get_threshold()
    gc.set_threshold(10)
    try:
        process.kill()
    finally:
        gc.set_threshold(*thresholds)
    assert log == [(1000, 0)]
    assert gc.isenabled()


@pytest.mark.slow
def test_a_function_whose_assertion_fails_in_a_slow_turn_is_not_interrupted_as_it_unwinds(processes, monkeypatch):
    async def check():
        raise AssertionError("planted")

    async def main():
        try:
            await asyncio.gather(check(), return_exceptions=True)
            await asyncio.sleep(5)
        finally:
            with outside_process():
                sleep(0.2)  # a stall
            log.append("unwound")

    log = []
    monkeypatch.setattr("kubesim.hosting.threads.runtime.ASSUME_BLOCKED_SECONDS", 0)
    monkeypatch.setattr("kubesim.hosting.threads.runtime.EXIT_SECONDS", TIMEOUT_SECONDS)
    with pytest.raises(AssertionError, match="planted"):
        processes.spawn(main).join()
    assert log == ["unwound"]


@pytest.mark.slow
def test_a_stall_of_the_interpreter_does_not_use_up_the_real_time_in_which_a_killed_function_must_unwind(processes):
    def function():
        try:
            sleep(100)
        finally:
            libc.usleep(int(1.1e6 * EXIT_SECONDS))
            with outside_process():
                sleep(0.01)  # an interrupt would land here
            log.append("unwound")

    log = []
    libc = ctypes.PyDLL(None)  # its calls keep the GIL
    process = processes.spawn(function)
    run_for(processes, 1)
    process.kill()
    assert log == ["unwound"]


def test_a_retry_loop_that_catches_everything_is_killed_too(processes):
    def stubborn():
        while True:
            try:  # noqa: SIM105
                sleep(1)
            except BaseException:
                pass

    process = processes.spawn(stubborn)
    run_for(processes, 3)
    process.kill()
    assert not process.is_alive


def test_processes_kill_and_restart_each_other_and_themselves(processes):
    log = []

    def victim():
        log.append(monotonic())
        sleep(100)

    def killer():
        sleep(1)
        first.restart()
        sleep(1)
        first.kill()
        with pytest.raises(Killed):
            second.kill()
        log.append("unwound")

    first, second = processes.spawn(victim), processes.spawn(killer)
    run_for(processes, 5)
    assert (log, processes.alive) == ([0, 1, "unwound"], [])


def test_a_paused_function_misses_its_timers_and_sees_the_time_jump(processes):
    ticks = []

    def tick():
        while True:
            ticks.append(monotonic())
            sleep(2)

    process = processes.spawn(tick)
    run_for(processes, 3)
    process.pause(), process.pause(), process.resume()
    run_for(processes, 7)
    process.resume()
    run_for(processes, 2)
    assert ticks == [0, 2, 10, 12]


def test_a_function_can_pause_itself(processes):
    process = processes.spawn(lambda: (process.pause(), monotonic())[1])
    with pytest.raises(TimeoutError, match="has not ended within 1m"):
        process.join("1m")
    process.resume()
    assert process.join() == 60


@pytest.mark.parametrize("body", [bool, lambda: sleep(0)])
def test_a_function_that_never_waits_is_ended_with_its_stack(processes, monkeypatch, body):
    def spin():
        has_begun.append(True)
        while True:
            body()

    has_begun = []
    time_out_when(monkeypatch, lambda: has_begun)
    with pytest.raises(ProcessError, match=r"(?s)spin hangs.*in spin"):
        processes.spawn(spin, timeout=TIMEOUT_SECONDS).join()


@pytest.mark.slow
@pytest.mark.parametrize("clock", [time.time, time.monotonic])
def test_sleeping_for_the_rest_of_a_period_ends_despite_rounding(processes, clock):
    def periods():
        for step in range(40):
            sleep(3.007 * step)
            start = clock()
            while clock() - start < 15.1:
                if (rest := start + 15.1 - clock()) > 0:
                    sleep(rest)
        return "done"

    assert processes.spawn(periods).join() == "done"


@pytest.mark.slow
def test_a_subprocess_runs_in_real_time_and_ends_with_the_function(processes):
    def main():
        output = subprocess.run(["sh", "-c", "sleep 0.05; echo hello"], check=True, capture_output=True, timeout=60).stdout
        return output, monotonic(), subprocess.Popen(["sleep", "600"])

    output, elapsed, child = processes.spawn(main).join()
    assert (output, elapsed, child.returncode) == (b"hello\n", 0, -9)


def test_a_function_may_run_a_simulation_of_its_own(processes):
    def outer():
        inner = Processes(Kernel())
        return inner.spawn(lambda: (sleep(9), monotonic())[1]).join(), monotonic()

    assert processes.spawn(outer).join() == (9, 0)


def test_wrong_arguments_are_named(processes):
    processes.spawn(sleep, 1, name="one")
    with pytest.raises(ValueError, match="no live process"):
        processes.spawn(sleep, 1, name="one")
    with pytest.raises(TypeError, match=r"spawn\(sleep, \*arguments\)"):
        processes.spawn(asyncio.sleep(1))
    with pytest.raises(TypeError, match="generator"):
        processes.spawn(lambda: (yield)).join()
    with pytest.raises(ValueError, match="non-negative"):
        processes.spawn(sleep, -1).join()


@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
def test_a_forked_child_is_told_that_the_threads_are_missing(processes):
    processes.spawn(sleep, 1, name="napper")
    assert running(processes.kernel) == ["napper"]
    if not (pid := os.fork()):
        try:
            processes.kernel.drain()
        except ProcessError:
            os._exit(7)
        finally:
            os._exit(1)
    assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 7


def test_select_without_files_sleeps_and_ctime_follows(processes):
    seen = []

    def run():
        seen.extend([select.select([], [], [], 3600), time.ctime(), time.asctime(), time.ctime(0)])

    processes.spawn(run)
    run_for(processes, 3601)
    expected = time.ctime((EPOCH_NS + HOUR) // SECOND)
    assert seen == [([], [], []), expected, expected, time.ctime(0)]
