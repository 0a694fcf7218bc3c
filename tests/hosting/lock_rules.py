"""The table of the rules for locks, and a program that runs each row in a new process and prints those with a wrong outcome.

The rules ask whether the interpreter has any other thread, so no row can run under pytest. The first rows are the cells of the table in
the docstring of ``locks.py``. The others each need a condition of ``locks.py`` or ``holds.py`` that no cell does.
"""

import gc
import os
import signal
import sys
import threading
import traceback
from _queue import SimpleQueue
from functools import partial
from importlib._bootstrap import _get_module_lock
from itertools import product
from time import sleep

from kubesim._core.kernel import lock_hooks
from kubesim.hosting.threads.current import current, outside_process
from kubesim.hosting.threads.patches import holds, locks
from kubesim.hosting.threads.thread import FOR_WORKER
from tests.hosting.hangs import TIMEOUT_SECONDS
from tests.hosting.lock_scene import HANG_SECONDS, RealThread, Scene, Simulation

LEFT_TO_PYTHON = "left to Python: False"
LATE_ERROR = f"{TIMEOUT_SECONDS} s real: ProcessError"
NO_SIGNAL = "2 s real for a signal (announced): False"
NO_SEMAPHORE = "real for a signal (announced): Endless"
ROWS = {}  # by name, a function of a ``Scene`` and the outcomes of its attempts


def row(*outcomes):
    return lambda function: ROWS.setdefault(function.__name__, (function, [*outcomes]))


def hold(lock, seconds=10):
    with lock:
        sleep(seconds)


def try_for(scene, lock, seconds=2, is_handler=False):
    return scene.spawn(partial(scene.attempt, lock.acquire, timeout=seconds), is_handler=is_handler)


def held_by_sleeper(scene, lock):
    holder = scene.spawn(hold, lock)
    scene.run()
    return holder


def held_by_real_thread(scene, lock):
    scene.install_hooks()
    holder = RealThread()
    holder.call(lock.acquire)
    return holder


# -- the cells of the docstring's table

HOLDERS = {
    "Another thread of a program": ["a sleeper"],
    "A program that sleeps": ["a sleeper"],
    "A thread on the real clock": ["a real thread"],
    "The test, or an ended thread on the real clock": ["the test", "the test, before any program", "an ended real thread"],
    "Itself, or an ended thread of a program": ["itself", "an ended function"],
}
CELL_OUTCOMES = {"virtual": "2 s virtual: False", "real": "2 s real: False"}


def table_in(text):
    """Return the cells of each line of the table of waiters and holders, with its heading."""
    lines = text[text.index("| Waiter |") :].partition("\n\n")[0].splitlines()
    return [line.strip("| ").split(" | ") for line in lines if not line.startswith("| ---")]


def run_cell(waiter, holder, maker, kind, has_idle_thread, scene):
    def wait():
        sleep(1)
        if holder == "itself":
            lock.acquire()
        scene.attempt(lock.acquire, timeout=2)

    if has_idle_thread:
        RealThread()
    lock = scene.made_by_program(kind) if maker == "a program" else getattr(threading, kind)()
    if holder == "the test, before any program":
        lock.acquire()
    if waiter != "The test":
        scene.spawn(wait, is_handler=waiter == "A handler")
    if holder == "a sleeper":
        held_by_sleeper(scene, lock)
    elif holder == "a real thread":
        held_by_real_thread(scene, lock)
    elif holder == "an ended real thread":
        held_by_real_thread(scene, lock).end()
    elif holder == "the test":
        lock.acquire()
    elif holder == "an ended function":
        scene.ended_threads = [*scene.spawn(lock.acquire).runtime.threads]  # as a traceback may keep them
    if waiter == "The test":
        scene.attempt(lock.acquire)
    scene.run(5)


def cell_outcome(word, holder, kind, has_idle_thread):
    if word == "error":
        return LATE_ERROR if kind == "Lock" and has_idle_thread else "ProcessError"
    if holder == "itself" and kind == "RLock":
        return "True"
    return NO_SIGNAL if holder == "itself" and word == "real" else CELL_OUTCOMES[word]


def add_cells():
    for waiter, holders, of_program, rlock_of_test, lock_of_test, beside_thread in table_in(locks.__doc__)[1:]:
        for holder, maker, kind, has_idle_thread in product(HOLDERS[holders], ["a program", "the test"], ["Lock", "RLock"], [False, True]):
            if maker == "a program":
                word = of_program
            elif kind == "RLock":
                word = rlock_of_test
            else:
                word = beside_thread if has_idle_thread else lock_of_test
            name = f"{waiter} waits for {holder}: {kind} of {maker}, {'beside an idle thread' if has_idle_thread else 'alone'}"
            function = partial(run_cell, waiter, holder, maker, kind, has_idle_thread)
            ROWS[name] = (function, [cell_outcome(word, holder, kind, has_idle_thread)])


add_cells()

# -- calls that never wait in virtual time


@row("False", LEFT_TO_PYTHON, LEFT_TO_PYTHON, LEFT_TO_PYTHON)
def python_handles_calls_that_cannot_wait_and_wrong_timeouts(scene):
    def attempts():
        for arguments in ([False], [True, 0], [True, -2], [True, 1e99]):
            scene.attempt(lock.acquire, *arguments)

    lock = threading.Lock()
    held_by_sleeper(scene, lock)
    scene.spawn(attempts).join()


@row(LEFT_TO_PYTHON)
def a_finalizer_in_a_thread_that_has_yielded_cannot_yield_again(scene):
    def notify_after_finalizer(thread):
        del runtime.notify
        scene.attempt(lock.acquire)
        runtime.notify(thread)
        is_done.put(True)

    lock = threading.Lock()
    is_done = SimpleQueue()
    held_by_sleeper(scene, lock)
    runtime = scene.spawn(sleep, 1).runtime
    runtime.notify = notify_after_finalizer
    scene.run()
    is_done.get()


@row(LEFT_TO_PYTHON, "10 s virtual: True")
def a_trace_function_yields_for_a_program_only_without_a_timeout(scene):
    def trace(*_):
        scene.attempt(lock.acquire, timeout=2)
        scene.attempt(lock.acquire)
        sys.setprofile(None)

    lock = threading.Lock()
    held_by_sleeper(scene, lock)
    scene.spawn(lambda: sys.setprofile(trace)).join()


@row(LEFT_TO_PYTHON, LEFT_TO_PYTHON)
def a_forked_child_has_no_simulation(scene):
    lock = threading.Lock()
    held_by_sleeper(scene, lock)
    scene.spawn(scene.attempt_in_fork, lock.acquire).join()
    scene.attempt_in_fork(lock.acquire)


@row("True")
def a_new_rlock_is_free_at_the_address_of_one_that_was_dropped_while_held(scene):
    dropped = [threading.RLock()]
    scene.spawn(lambda: (dropped[0].acquire(), sleep(10)))
    scene.run()
    new_lock = type(dropped[0])
    dropped.clear()
    scene.attempt(new_lock().acquire)  # the allocator reuses the block that it has freed last


@row("False", "True")
def a_hang_has_a_note_only_if_the_locks_are_unknown(scene):
    for install in (lock_hooks.install, lambda *_: False):
        lock_hooks.install = install
        scene.spawn(scene.attempt, lambda: "does not know the locks" in locks.unknown_locks_note()).join()


# -- releases, and changes of the holder


@row("10 s virtual: True")
def the_release_by_a_program_ends_a_wait(scene):
    lock = threading.Lock()
    held_by_sleeper(scene, lock)
    try_for(scene, lock, seconds=-1).join()


@row("1", "3 s virtual: True")
def the_release_by_the_test_wakes_the_waiter_and_a_later_one_by_a_real_thread_does_not(scene):
    lock = threading.RLock()
    waiter = try_for(scene, lock, seconds=9)
    with lock:
        scene.run(3)
        wakes = []
        waiter.runtime.on_wake = lambda: (wakes.append(1), waiter.wake())
    RealThread().call(partial(hold, lock, 0))
    scene.outcomes.append(str(len(wakes)))
    waiter.join()


@row("1 s virtual, 2 s real: False")
def the_rest_of_a_timeout_is_real_once_the_holder_has_ended(scene):
    RealThread()
    lock = threading.Lock()
    scene.spawn(lambda: (lock.acquire(), sleep(1)))
    try_for(scene, lock, seconds=3).join()


@row("1 s real, 3 s virtual: False")
def a_real_wait_turns_virtual_once_the_holder_has_ended(scene):
    lock = threading.RLock()
    scene.in_real_wait.append(held_by_real_thread(scene, lock).end)
    try_for(scene, lock, seconds=3).join()


@row("2 s virtual: False", "2 s virtual: False")
def a_holder_has_ended_although_a_program_has_its_ident(scene):
    for is_waiter_heir in (True, False):
        lock = scene.made_by_program("Lock")
        held_by_real_thread(scene, lock).end()
        sleep(0.01)  # the system gives the ident to the next thread, once this one has exited
        if not is_waiter_heir:
            scene.spawn(sleep, 10)
        try_for(scene, lock).join()


@row("2 s real: False")
def a_running_program_that_holds_a_lock_on_the_real_clock_has_not_ended(scene):
    def hold_in_real_time():
        with outside_process(), lock:
            is_taken.put(True)
            is_done.get()

    lock = threading.RLock()
    is_taken = SimpleQueue()
    is_done = SimpleQueue()
    other = Simulation()
    other.spawn(hold_in_real_time)
    RealThread().begin(other.run)
    is_taken.get()
    try_for(scene, lock).join()


@row("0 s real: True")
def an_unknown_holder_may_release_the_lock_and_end_just_after_a_miss(scene):
    lock = threading.Lock()
    holder = RealThread()
    holder.call(lock.acquire)
    scene.after_miss.append(lambda: (holder.call(lock.release), holder.end()))
    try_for(scene, lock).join()


@row("0 s real: True")
def a_holder_may_release_the_lock_and_end_while_the_waiter_looks_for_it(scene):
    def frames_after_end():
        sys._current_frames = current_frames
        with scene.unwatched():
            holder.call(lock.release)
            holder.end()
        return current_frames()

    lock = threading.RLock()
    holder = held_by_real_thread(scene, lock)
    current_frames = sys._current_frames
    sys._current_frames = frames_after_end
    try_for(scene, lock).join()


@row("0 s real for a signal (announced), 0 s virtual: True", "0 s real: True")
def a_waiter_that_was_left_behind_waits_for_its_turn_only_after_a_signal(scene):
    def leave_behind_and_release():
        waiter.runtime.threads[0].is_left_behind = True
        real_thread.call(lock.release)

    def wait(is_signal):
        if is_signal:
            lock.acquire()
        else:
            real_thread.call(lock.acquire)
        scene.attempt(lock.acquire)

    real_thread = RealThread()
    for is_signal in (True, False):
        lock = threading.Lock()
        scene.in_real_wait.append(leave_behind_and_release)
        waiter = scene.spawn(wait, is_signal)
        waiter.join()


# -- long holds on the real clock


@row("1 s real, 2 s virtual: False", "5 s virtual: True", "2 s real: False")
def a_hold_is_overdue_for_all_waiters_until_its_release(scene):
    lock = threading.RLock()
    holder = held_by_real_thread(scene, lock)
    first = try_for(scene, lock)
    scene.in_real_wait.append(partial(first.runtime.stop_waiting_for_holder, *first.runtime.threads))  # as after the round's timeout
    first.join()
    second = scene.spawn(lambda: (scene.attempt(lock.acquire, timeout=9), lock.release()))
    scene.run(5)
    holder.call(lock.release)
    second.join()
    holder.call(lock.acquire)
    try_for(scene, lock).join()


# -- deadlocks, and several simulations


def deadlock(scene, is_handler):
    """Let two programs take two locks in opposite orders. Only the second waits with a timeout."""
    first = threading.Lock()
    second = threading.Lock()
    scene.spawn(lambda: (first.acquire(), sleep(1), second.acquire()), is_handler=is_handler)
    scene.spawn(lambda: (second.acquire(), sleep(2), scene.attempt(first.acquire, timeout=2), second.release()), is_handler=is_handler)
    scene.run(5)


@row("2 s virtual: False")
def functions_wait_out_their_deadlock_in_virtual_time(scene):
    deadlock(scene, is_handler=False)


@row("2 s real: False")
def a_deadlock_of_handlers_is_a_hang(scene):
    deadlock(scene, is_handler=True)


@row("2 s virtual: False")
def a_handler_is_no_part_of_the_deadlock_that_it_waits_for(scene):
    first = threading.Lock()
    second = threading.Lock()
    scene.spawn(lambda: (first.acquire(), sleep(1), second.acquire()))
    scene.spawn(lambda: (second.acquire(), sleep(1), first.acquire()))
    scene.run(2)
    try_for(scene, first, is_handler=True).join()


@row("2 s virtual: False", "2 s real: False")
def another_simulation_is_on_the_real_clock_if_another_thread_runs_it(scene):
    for run in (lambda function: function(), RealThread().call):
        lock = threading.Lock()
        run(partial(held_by_sleeper, Simulation(), lock))
        try_for(scene, lock).join()


@row("2 s virtual: False")
def any_thread_may_have_run_the_holder_in_the_same_simulation(scene):
    lock = threading.Lock()
    RealThread().call(partial(held_by_sleeper, scene, lock))
    try_for(scene, lock).join()


@row("2 s virtual: False")
def the_holder_may_run_the_simulation_of_the_waiter(scene):
    lock = threading.Lock()
    Simulation().spawn(lambda: (lock.acquire(), try_for(scene, lock).join())).join()


# -- signals: a second acquire of one's own lock, as in a Condition


def wait_for_signal(scene):
    lock = threading.Lock()
    lock.acquire()
    scene.attempt(lock.acquire, timeout=2)


def beside_delayed_request(process):
    process.runtime.has_delayed_thread = lambda besides: True
    return process


@row("2 s real for a worker (announced): False")
def a_function_waits_for_a_worker_in_real_time(scene):
    def wait():
        with current.thread.waiting(FOR_WORKER):
            wait_for_signal(scene)

    scene.spawn(wait).join()


@row("2 s virtual: False", NO_SIGNAL, "2 s real: False")
def a_handler_yields_for_a_delayed_request_unless_it_has_workers_or_is_not_the_holder(scene):
    beside_delayed_request(scene.spawn(wait_for_signal, scene, is_handler=True)).join()
    handler = beside_delayed_request(scene.spawn(wait_for_signal, scene, is_handler=True))
    handler.runtime.add_unmanaged_thread(RealThread().thread)
    handler.join()
    lock = threading.Lock()
    scene.spawn(lock.acquire)
    beside_delayed_request(try_for(scene, lock, is_handler=True)).join()


def enter(scene, semaphore):
    return scene.spawn(lambda: scene.attempt(semaphore.__enter__), is_handler=True)


@row("10 s virtual: True")
def a_handler_yields_for_the_holder_of_a_semaphore(scene):
    semaphore = threading.Semaphore()
    held_by_sleeper(scene, semaphore)
    enter(scene, semaphore).join()


@row("19 s virtual: True")
def a_handler_yields_for_the_next_holder_of_a_semaphore(scene):
    semaphore = threading.Semaphore()
    runtime = scene.spawn(lambda: (hold(semaphore), sleep(60)), is_handler=True).runtime
    runtime.start_thread(lambda: (sleep(1), scene.attempt(semaphore.__enter__)))
    runtime.start_thread(partial(hold, semaphore))
    scene.run(30)


@row(NO_SEMAPHORE)
def a_handler_does_not_yield_for_a_former_holder_or_another_waiter_of_a_semaphore(scene):
    semaphore = threading.Semaphore()
    scene.spawn(lambda: (hold(semaphore, 0), sleep(10**5)))
    scene.run()
    semaphore.acquire()
    scene.spawn(hold, semaphore)
    real_waiter = scene.spawn(hold, semaphore, 0, is_handler=True)
    real_waiter.runtime.should_detach = lambda thread: thread.real_wait is not None
    scene.run()
    enter(scene, semaphore).join()
    semaphore.release(2)


@row(NO_SEMAPHORE, NO_SEMAPHORE)
def a_handler_does_not_yield_for_itself_or_for_a_simulation_of_another_thread(scene):
    own = threading.Semaphore()
    scene.spawn(lambda: (own.__enter__(), scene.attempt(own.__enter__)), is_handler=True).join()
    foreign = threading.Semaphore()
    RealThread().call(partial(held_by_sleeper, Simulation(), foreign))
    enter(scene, foreign).join()


@row(NO_SIGNAL, NO_SEMAPHORE)
def a_handler_does_not_yield_for_a_thread_whose_plain_lock_is_free(scene):
    def release_and_wait(lock, wait):
        hold(lock, 1)
        wait()

    for wait in (partial(wait_for_signal, scene), lambda: scene.attempt(threading.Semaphore(0).__enter__)):
        lock = threading.Lock()
        handler = scene.spawn(release_and_wait, lock, wait, is_handler=True)
        scene.spawn(hold, lock, 0)
        handler.join()


@row("None")
def a_thread_may_leave_a_semaphore_that_it_has_not_entered(scene):
    scene.spawn(lambda: scene.attempt(threading.Semaphore(0).__exit__, None, None, None)).join()


# -- the test waits


@row(LATE_ERROR, "ProcessError", LATE_ERROR)
def the_test_waits_once_for_each_hold(scene):
    RealThread()
    lock = threading.Lock()
    held_by_sleeper(scene, lock)
    scene.attempt(lock.acquire)
    scene.attempt(lock.acquire)
    scene.run(10)
    held_by_sleeper(scene, lock)
    scene.attempt(lock.acquire)


@row("0 s real: True", f"{TIMEOUT_SECONDS} s real, {LEFT_TO_PYTHON}")
def another_thread_may_release_the_lock_for_the_test_or_take_it_first(scene):
    real_thread = RealThread()
    for act in (lambda lock: lock.release(), lambda lock: (lock.release(), lock.acquire())):
        lock = threading.Lock()
        scene.spawn(lambda lock: (lock.acquire(), sleep(10)), lock)
        scene.run()
        scene.in_real_wait.append(partial(real_thread.call, partial(act, lock)))
        scene.attempt(lock.acquire)


@row(LEFT_TO_PYTHON, LEFT_TO_PYTHON, LEFT_TO_PYTHON)
def there_is_no_deadlock_with_a_timeout_in_another_thread_or_after_the_holders_end(scene):
    scene.install_hooks()
    lock = threading.RLock()
    scene.spawn(lambda: (lock.acquire(), sleep(10)))
    scene.run()
    scene.attempt(lock.acquire, timeout=2)
    RealThread().call(partial(scene.attempt, lock.acquire))
    scene.run(10)
    scene.attempt(lock.acquire)


def held_by_request(scene, lock, then=lambda: None):
    """Start a program that holds the lock until its request is served and it has called ``then``."""

    def request():
        with lock:
            current.thread.block(lambda: is_served)
            then()
        sleep(10**5)

    def serve(is_done):
        scene.note("served")
        is_served.append(True)
        with scene.unwatched():
            holder.turn()

    is_served = []
    holder = scene.spawn(request)
    holder.runtime.serve_held_requests = serve
    scene.run()
    return holder


@row("ProcessError", f"served, {LEFT_TO_PYTHON}")
def the_request_of_the_holder_is_served_unless_its_round_is_running(scene):
    lock = threading.Lock()
    held_by_request(scene, lock).runtime.serve_between_rounds(partial(scene.attempt, lock.acquire))
    scene.attempt(lock.acquire)


@row(f"served, {LEFT_TO_PYTHON}", LEFT_TO_PYTHON)
def a_holder_that_runs_in_real_time_needs_no_help(scene):
    def wait_in_real_time():
        current.thread.begin_real_wait()
        is_done.get()

    lock = threading.Lock()
    is_done = SimpleQueue()
    holder = held_by_request(scene, lock, then=wait_in_real_time)
    holder.runtime.should_detach = lambda thread: thread.is_in_real_wait
    scene.attempt(lock.acquire)
    scene.attempt(lock.acquire)
    is_done.put(True)


@row(LEFT_TO_PYTHON)
def a_killed_holder_is_unwound(scene):
    lock = threading.Lock()
    held_by_request(scene, lock).runtime.is_dead = True  # as of a kopf operator, whose threads end only at its next start
    scene.attempt(lock.acquire)


@row("False", "False", "served: True")
def a_webhook_has_only_other_programs_served(scene):
    lock = threading.Lock()
    own = held_by_request(scene, lock)
    own.runtime.start_thread(lock.acquire)
    own.wake()
    sleepers_lock = threading.Lock()
    held_by_sleeper(scene, sleepers_lock)
    waiters = [own, scene.spawn(sleepers_lock.acquire), scene.spawn(lock.acquire)]
    scene.run()
    for waiter in waiters:
        scene.attempt(locks.serve_lock_holders, waiter.runtime)


# -- imports


def import_slowly(*module_locks):
    for each in module_locks:
        each.acquire()
        sleep(10)
    for each in module_locks:
        each.release()


@row("10 s virtual: True", "True")
def a_program_yields_for_the_import_of_another_and_not_for_its_own(scene):
    module = _get_module_lock("a")
    scene.install_hooks()
    scene.spawn(import_slowly, module)
    scene.spawn(lambda: [scene.attempt(module.acquire) for _ in range(2)]).join()


@row("_DeadlockError")
def a_circular_import_is_detected(scene):
    first = _get_module_lock("a")
    second = _get_module_lock("b")
    scene.spawn(import_slowly, first, second)
    scene.spawn(lambda: (second.acquire(), sleep(11), scene.attempt(first.acquire))).join()


@row("True")
def a_program_waits_in_real_time_for_an_import_that_another_thread_runs(scene):
    def finish_import():
        while not module.waiters:
            sleep(0.001)
        other.run(10)

    module = _get_module_lock("a")
    other = Simulation()
    other.spawn(import_slowly, module)
    real_thread = RealThread()
    real_thread.call(other.run)
    real_thread.begin(finish_import)
    scene.spawn(scene.attempt, module.acquire).join()


# -- the program


def outcomes_of(function):
    scene = Scene()
    function(scene)
    outcomes = [*scene.outcomes]
    if not all(holds.release_callbacks.values()):
        outcomes.append("an empty list of callbacks was left")
    return outcomes


def passes(name):
    """Run a row in a new process, which prints what is wrong."""
    function, expected = ROWS[name]
    if pid := os.fork():
        _, status = os.waitpid(pid, 0)
        if os.WIFSIGNALED(status):
            print(f"{name}: ended by {signal.Signals(os.WTERMSIG(status)).name}", flush=True)
        return status == 0
    signal.alarm(HANG_SECONDS)
    try:
        outcomes = outcomes_of(function)
    except BaseException:
        outcomes = traceback.format_exc()
    if outcomes != expected:
        print(f"{name}: expected {expected}, got {outcomes}", flush=True)
    os._exit(outcomes != expected)  # the row's threads may wait for ever


def warm_up():
    """Do once what the first ``spawn`` of each row would import and check."""
    Simulation().spawn(sleep, 1).join()
    gc.freeze()


if __name__ == "__main__":
    warm_up()
    passed_count = sum(map(passes, ROWS))
    print(f"{passed_count} of {len(ROWS)} rows pass")
