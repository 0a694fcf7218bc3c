"""Bounds the real time that processes spend on a lock whose holder is on the real clock, and may itself be waiting for the simulation.

A *hold* lasts until the lock's next release. Once it has cost a process its ``timeout``, all waits for it are in virtual time.
"""

import _thread
import threading
import weakref
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from kubesim._core.kernel import lock_hooks
from kubesim.hosting.threads.patches.redirect import Function, Replacement
from kubesim.hosting.threads.thread import ProcessThread

release_callbacks: dict[int, list[Callable[[Any], object]]] = {}  # by a lock's id, what ``lock_hooks`` calls after each release
_holds: dict[int, "Hold"] = {}  # by a lock's id
_hosted_rlocks: set[weakref.ref[Any]] = set()  # each ``RLock`` that a process has made; ``lock_hooks`` knows that only of a ``Lock``


@dataclass
class Hold:
    """What the current hold of a lock has cost.

    Attributes:
        lock: Kept alive, so that no other lock gets its id.
        waited_seconds: The real time of all timed attempts that have failed.
        is_overdue: A process has waited for as long as its ``timeout``.
    """

    lock: Any
    waited_seconds: float = 0
    is_overdue: bool = False

    def on_release(self, holder: object) -> None:
        """Begin the next hold."""
        self.waited_seconds = 0
        self.is_overdue = False


def hold_of(lock: Any) -> Hold:
    """Return the record of a lock, which follows its releases until ``forget_all``."""
    if id(lock) not in _holds:
        hold = _holds[id(lock)] = Hold(lock)
        release_callbacks.setdefault(id(lock), []).append(hold.on_release)
    return _holds[id(lock)]


def is_overdue(lock: Any) -> bool:
    """Whether the current hold of a lock has cost a process its ``timeout``."""
    hold = _holds.get(id(lock))
    return hold is not None and hold.is_overdue


def forget_all() -> None:
    """Drop the records, since no release is seen without the hooks."""
    for lock_id in _holds:
        release_callbacks.pop(lock_id, None)
    _holds.clear()


def on_failed_attempt(lock: Any, thread: ProcessThread, seconds: float) -> None:
    """Handle a timed ``acquire`` that has waited for ``seconds`` of real time in vain.

    If a process has made the lock, a spawned function's timeout is virtual, so the attempt goes on. Any other timeout is real, and over.
    """
    runtime = thread.runtime
    if not runtime.adopts_threads or not _is_made_by_process(lock):
        return
    thread.has_waited_too_long = True
    runtime.extend_round(seconds)  # the thread yields next, so it cannot extend the round for ever
    hold = hold_of(lock)
    hold.waited_seconds += seconds
    if hold.waited_seconds >= runtime.timeout:
        hold.is_overdue = True
        runtime.stop_waiting_for_holder(thread)


def _is_made_by_process(lock: Any) -> bool:
    """It is not known who has made an instance of a subclass, which need not be hashable."""
    if type(lock) is _thread.RLock:
        return weakref.ref(lock) in _hosted_rlocks
    return type(lock) is _thread.LockType and lock_hooks.is_made_by_hosted_thread(lock)


def _new_rlock(thread: ProcessThread, original: Function, *arguments: Any, **options: Any) -> Any:
    lock = original(*arguments, **options)
    if type(lock) is _thread.RLock:  # a test's mock of ``threading.RLock`` may return anything
        _hosted_rlocks.add(weakref.ref(lock, _hosted_rlocks.discard))
    return lock


REPLACEMENTS: list[Replacement] = [(threading, "RLock", _new_rlock)]
