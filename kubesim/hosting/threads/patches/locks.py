"""Decides how a thread waits for a taken ``Lock`` or ``RLock`` while a program is hosted. ``lock_hooks`` tells who holds it.

These rules are frozen. ``tests/hosting/test_lock_rules.py`` runs each cell of the table, and has a row for every other condition here.

| Waiter | Holder | A program's `Lock` or `RLock` | The test's `RLock` | The test's `Lock` | That `Lock`, if any other thread exists |
| --- | --- | --- | --- | --- | --- |
| A function | Another thread of a program | virtual | virtual | virtual | virtual |
| A function | A thread on the real clock | real | real | real | real |
| A function | The test, or an ended thread on the real clock | virtual | virtual | virtual | real |
| A function | Itself, or an ended thread of a program | virtual | virtual | virtual | real |
| A handler | Another thread of a program | virtual | virtual | virtual | virtual |
| A handler | A thread on the real clock | real | real | real | real |
| A handler | The test, or an ended thread on the real clock | virtual | virtual | virtual | real |
| A handler | Itself, or an ended thread of a program | real | real | real | real |
| The test | A program that sleeps | error | error | error | error |

A cell names the time in which the waiter waits. In *real* time the clock is paused, so that it does not outrun a thread that may release
the lock; ``holds.py`` says for how long. The *error* is ``ProcessError``. Any thread may release a ``Lock``, so beside
another thread that error comes only after the holder's ``timeout``. A holder acquires its own ``RLock`` again at once.

``Condition``, ``Event``, ``Semaphore``, ``Queue`` and ``Future`` all wait on a ``Lock`` that ``Condition.wait`` makes and acquires twice.
"""

import _thread
import importlib._bootstrap
import math
import os
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from kubesim._core.kernel import lock_hooks
from kubesim.hosting.threads.clock import real_seconds
from kubesim.hosting.threads.current import ProcessError, current, open_runtimes, outside_process, untraced_thread
from kubesim.hosting.threads.patches import holds
from kubesim.hosting.threads.patches.redirect import Function, Replacement
from kubesim.hosting.threads.thread import FOR_HOLDER, FOR_SIGNAL, FOR_WORKER, ProcessThread
from kubesim.kernel.time import SECOND

WAIT_SLICE_SECONDS = 0.1
_are_locks_unknown = False


@contextmanager
def installed() -> Iterator[None]:
    """Hook the locks during a block. On a version of Python whose locks are unknown, they all wait in real time."""
    global _are_locks_unknown  # noqa: PLW0603
    _are_locks_unknown = not lock_hooks.install(current, _acquire_taken_lock, holds.release_callbacks)
    try:
        yield
    finally:
        lock_hooks.uninstall()
        holds.forget_all()


def unknown_locks_note() -> str:
    """Return the likely cause of a hang if the locks could not be hooked, and otherwise ""."""
    if not _are_locks_unknown:
        return ""
    cause = f"kubesim does not know the locks of Python {sys.version.split()[0]}, or a library such as gevent has replaced them"
    return f"{cause}. So a Lock, Event, Condition or Queue waits in real time, and no other thread of the program runs meanwhile\n"


def _acquire_taken_lock(lock: Any, blocking: bool = True, timeout: float = -1) -> Any:
    """As ``lock.acquire``. NotImplemented leaves the call, and the errors in its arguments, to the original method."""
    if not blocking or not (timeout == -1 or 0 < timeout <= threading.TIMEOUT_MAX):
        return NotImplemented
    # A trace function gets here only for a lock that a program holds. In real time, it would wait for ever without a timeout.
    thread = untraced_thread() if timeout > 0 else current.thread
    if thread is None:
        # The holder may be that of an earlier ``RLock`` at the same address, which was dropped while it was held.
        if lock_hooks.acquire_in_real_time(lock, 0):
            return True
        return _acquire_outside_process(lock, has_timeout=timeout > 0)
    # A finalizer may run in a thread that has just yielded, and a forked child has no scheduler to yield to.
    if not thread.is_running or thread.runtime.pid != os.getpid():
        return NotImplemented
    thread.has_waited_too_long = holds.is_overdue(lock)
    return _wait_and_acquire(lock, thread, None if timeout == -1 else timeout)


def _wait_and_acquire(lock: Any, thread: ProcessThread, seconds: float | None) -> bool:
    clock = thread.runtime.clock
    deadline_ns = clock.deadline_ns(seconds)
    real_deadline = math.inf if seconds is None else real_seconds() + seconds
    while not lock_hooks.acquire_in_real_time(lock, 0):
        if _needs_virtual_time(lock, thread):
            if deadline_ns is not None and clock.now_ns() >= deadline_ns:
                return False
            _wait_in_virtual_time(lock, thread, deadline_ns)
            if deadline_ns is not None:
                real_deadline = real_seconds() + (deadline_ns - clock.now_ns()) / SECOND
        elif _acquire_in_real_time(lock, thread, real_deadline):
            return True
        elif real_seconds() >= real_deadline and not thread.has_waited_too_long:
            return False
    return True


def _wait_in_virtual_time(lock: Any, thread: ProcessThread, deadline_ns: int | None) -> None:
    with _woken_by_release(lock, thread):
        thread.block(lambda: not lock_hooks.is_taken(lock) or not _needs_virtual_time(lock, thread), deadline_ns)


@contextmanager
def _woken_by_release(lock: Any, thread: ProcessThread) -> Iterator[None]:
    def wake(holder: object) -> None:
        # A thread on the real clock can have held the lock only after a release that has woken the process. A second round would be random.
        if not isinstance(holder, int) or holder == thread.runtime.driver_ident or thread.has_waited_too_long:
            thread.runtime.wake()

    callbacks = holds.release_callbacks.setdefault(id(lock), [])
    callbacks.append(wake)
    thread.awaited_lock = lock
    try:
        yield
    finally:
        thread.awaited_lock = None
        callbacks.remove(wake)
        if not callbacks:
            holds.release_callbacks.pop(id(lock), None)


def _acquire_in_real_time(lock: Any, thread: ProcessThread, deadline: float) -> bool:
    """Wait in slices, so that the process can be killed meanwhile. Return False at the deadline, or once virtual time has to pass."""
    is_signal = _hosted_holder(lock) is thread
    if is_signal:
        thread.begin_real_wait()
    with thread.waiting(thread.real_wait or (FOR_SIGNAL if is_signal else FOR_HOLDER)):
        while (remaining := deadline - real_seconds()) > 0:
            if lock_hooks.acquire_in_real_time(lock, min(remaining, WAIT_SLICE_SECONDS)):
                break
            thread.check_alive()
            if thread.has_waited_too_long:
                holds.hold_of(lock).is_overdue = True
                return False
            if _needs_virtual_time(lock, thread):
                return False
        else:
            return False
    if is_signal:  # otherwise the end of the process could leave the lock acquired, outside the caller's ``with`` block
        thread.rejoin()
    return True


def _hosted_holder(lock: Any) -> ProcessThread | None:
    """Return the live thread of a process that holds a lock, if there is one."""
    holder = lock_hooks.holder_of(lock)
    thread = holder() if callable(holder) else None
    return None if thread is None or thread.is_finished else thread


def _needs_virtual_time(lock: Any, waiter: ProcessThread) -> bool:
    """Whether the release of a taken lock depends on code that runs only if ``waiter`` yields to the simulation."""
    if waiter.has_waited_too_long:
        return True
    runtime = waiter.runtime
    thread = _hosted_holder(lock)
    if thread is not None and thread is not waiter:
        # In real time, a deadlock of kopf's handlers is reported as a hang.
        return _takes_turns_with(thread, runtime) and (runtime.adopts_threads or not _is_deadlocked(waiter, thread))
    holder = lock_hooks.holder_of(lock)
    if holder is None:  # it was acquired before the first process started, or a thread on the real clock is just acquiring it
        return lock_hooks.is_taken(lock) and not _has_free_threads(runtime)
    if isinstance(holder, int):
        if holder != runtime.driver_ident and not _has_ended_with_lock(holder, lock, waiter):
            return False
        return _is_reentrant(lock) or lock_hooks.is_made_by_hosted_thread(lock) or not _has_free_threads(runtime)
    return _awaits_signal_in_virtual_time(lock, waiter)


def _has_ended_with_lock(ident: int, lock: Any, waiter: ProcessThread) -> bool:
    """Whether the thread on the real clock with this ident has ended without releasing the lock. A process's thread may reuse the ident."""
    heirs = {each.thread.ident for each in _hosted_threads() if each is waiter or not each.is_running}
    has_ended = ident in heirs or ident not in sys._current_frames()
    return has_ended and lock_hooks.holder_of(lock) == ident  # read last, since the thread may have just released the lock and ended


def _awaits_signal_in_virtual_time(lock: Any, waiter: ProcessThread) -> bool:
    """Decide for a lock that its holder cannot release, as in a ``Condition``. Nothing tells which thread will.

    A spawned function's threads are all on the virtual clock, but a lock from outside may be meant for a thread on the real clock.
    A kopf operator's own threads are on the real clock, so its handlers yield only for a semaphore's holder or a delayed request.
    """
    runtime = waiter.runtime
    if waiter.real_wait is FOR_WORKER:
        return False
    if runtime.adopts_threads:
        return lock_hooks.is_made_by_hosted_thread(lock) or _is_reentrant(lock) or not _has_free_threads(runtime)
    if _hosted_holder(lock) is not waiter:
        return False
    return _has_hosted_semaphore_holder(waiter) or (runtime.has_delayed_thread(besides=waiter) and not runtime.has_worker_threads)


def _has_hosted_semaphore_holder(waiter: ProcessThread) -> bool:
    """Whether ``waiter`` waits for a semaphore that another thread of the simulation has, or has been woken to take."""
    semaphore = waiter.awaited_semaphore
    if semaphore is None:
        return False
    for each in _hosted_threads():
        is_next = each.awaited_semaphore is semaphore and each.awaited_lock is not None and not lock_hooks.is_taken(each.awaited_lock)
        if each is not waiter and (is_next or semaphore in each.semaphores) and _takes_turns_with(each, waiter.runtime):
            return True
    return False


def _enter_semaphore(thread: ProcessThread, original: Function, semaphore: threading.Semaphore, *arguments: Any, **options: Any) -> Any:
    """Note the holder of a semaphore. Only a ``with`` block makes one, since ``acquire`` may also wait for another thread's signal."""
    thread.awaited_semaphore = semaphore
    try:
        is_acquired = original(semaphore, *arguments, **options)
    finally:
        thread.awaited_semaphore = None
    thread.semaphores.append(semaphore)
    return is_acquired


def _exit_semaphore(thread: ProcessThread, original: Function, semaphore: threading.Semaphore, *error: object) -> None:
    if semaphore in thread.semaphores:
        thread.semaphores.remove(semaphore)
    original(semaphore, *error)


def _hosted_threads() -> list[ProcessThread]:
    return [each for runtime in open_runtimes for each in runtime.threads]


def _is_reentrant(lock: Any) -> bool:
    """Whether it is an ``RLock``, which only its holder can release."""
    return type(lock) is not _thread.LockType


def _takes_turns_with(thread: ProcessThread, runtime: Any) -> bool:
    """Whether ``thread`` cannot go on while ``runtime`` has its turn. A simulation that another thread runs is on the real clock."""
    return thread.runtime.kernel is runtime.kernel or runtime.driver_ident in (thread.runtime.driver_ident, thread.thread.ident)


def _is_deadlocked(waiter: ProcessThread, holder: ProcessThread | None) -> bool:
    seen = set()
    while holder is not None and holder is not waiter and holder not in seen:
        seen.add(holder)
        holder = _hosted_holder(holder.awaited_lock)
    return holder is waiter


def _has_free_threads(runtime: Any) -> bool:
    """Whether the interpreter has a thread that runs whether or not ``runtime`` yields."""
    hosted = {each.thread.ident for each in _hosted_threads()}
    return bool(sys._current_frames().keys() - hosted - {runtime.driver_ident})


def _acquire_outside_process(lock: Any, has_timeout: bool) -> Any:
    """Prevent a deadlock if the caller, such as a test or a reconcile function, runs the simulation in which the lock's holder waits."""
    holder = _hosted_holder(lock)
    if holder is None or holder.is_running or holder.runtime.driver_ident != _thread.get_ident() or holder.runtime.pid != os.getpid():
        return NotImplemented
    if _serve_holder(lock, holder) or holder.is_running or has_timeout:
        return NotImplemented
    runtime = holder.runtime
    hold = holds.hold_of(lock)
    if not _is_reentrant(lock) and _has_free_threads(runtime) and not hold.has_blocked_test:  # one of those threads may release it
        if lock_hooks.acquire_in_real_time(lock, min(runtime.timeout, threading.TIMEOUT_MAX)):
            return True
        if _hosted_holder(lock) is not holder:  # it was released, and another waiter was faster
            return NotImplemented
        hold.has_blocked_test = True
    cause = f"{runtime.name} holds this lock while it waits for the simulation, which cannot run until this call returns"
    raise ProcessError(f"deadlock: {cause}; take the lock in a spawned function instead\n{holder.stack()}")


def serve_lock_holders(runtime: Any) -> bool:
    """Serve the held requests of other programs whose locks ``runtime`` waits for, and return whether a lock has become free."""
    for lock in [each.awaited_lock for each in runtime.threads]:
        holder = _hosted_holder(lock)
        if holder is not None and holder.runtime is not runtime and _serve_holder(lock, holder):
            return True
    return False


def _serve_holder(lock: Any, holder: ProcessThread) -> bool:
    """Let a blocked holder go on if that needs no virtual time, and return whether it has released the lock."""
    runtime = holder.runtime
    if runtime.is_dead:
        runtime.unwind(holder)
    elif not runtime.is_in_round:
        runtime.serve_held_requests(lambda: _hosted_holder(lock) is None)
    return _hosted_holder(lock) is not holder


def _acquire_module_lock(thread: ProcessThread, original: Function, module_lock: Any) -> Any:
    """Wait for another thread's import of a module. That lock is written in Python, and knows its owner."""

    def hosted_owner() -> ProcessThread | None:
        owners = (each for each in _hosted_threads() if each.thread.ident == module_lock.owner)
        return next((each for each in owners if each is not thread and _takes_turns_with(each, thread.runtime)), None)

    while (owner := hosted_owner()) is not None:
        if thread in _importers_awaited_by(owner):  # Python too lets one thread of a circular import see the unfinished module
            raise vars(importlib._bootstrap)["_DeadlockError"](f"deadlock detected by {module_lock!r}")
        _wait_for_import(thread, module_lock, owner)
    with outside_process():
        return original(module_lock)


def _importers_awaited_by(thread: ProcessThread) -> Iterator[ProcessThread]:
    while thread.awaited_importer is not None:
        thread = thread.awaited_importer
        yield thread


def _wait_for_import(thread: ProcessThread, module_lock: Any, owner: ProcessThread) -> None:
    thread.awaited_importer = owner
    try:
        with _woken_by_release(module_lock.lock, thread):  # the owner releases this inner lock after each change of the module's lock
            thread.block(lambda: module_lock.owner != owner.thread.ident)
    finally:
        thread.awaited_importer = None


REPLACEMENTS: list[Replacement] = [
    (vars(importlib._bootstrap)["_ModuleLock"], "acquire", _acquire_module_lock),
    (threading.Semaphore, "__enter__", _enter_semaphore),
    (threading.Semaphore, "__exit__", _exit_semaphore),
]
