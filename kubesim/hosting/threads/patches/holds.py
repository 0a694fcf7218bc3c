"""Limits the real time for which simulated processes wait for a lock that a thread on the real clock holds.

That thread may itself be waiting for the simulation, which stands still during such a wait. A *hold* lasts until the lock's next release.
It is *overdue* once a wait for it has used up the waiter's ``spawn(timeout=)``. All further waits for it are in virtual time.

The test's wait for a process that sleeps with the lock is limited in the same way, once for each hold.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

release_callbacks: dict[int, list[Callable[[Any], object]]] = {}  # by a lock's id, what ``lock_hooks`` calls after each release
_holds: dict[int, "Hold"] = {}  # by a lock's id


@dataclass
class Hold:
    """Which waits for the current hold of a lock have timed out.

    Attributes:
        lock: Kept alive, so that no other lock gets its id.
        is_overdue: Whether all further waits for this hold are in virtual time.
        has_blocked_test: Whether the thread that runs the simulation has waited for this hold and timed out.
    """

    lock: Any
    is_overdue: bool = False
    has_blocked_test: bool = False

    def on_release(self, holder: object) -> None:
        """Reset the record for the next hold."""
        self.is_overdue = False
        self.has_blocked_test = False


def hold_of(lock: Any) -> Hold:
    """Return the record of a lock, and create it if there is none. Each release of the lock resets it."""
    if id(lock) not in _holds:
        hold = _holds[id(lock)] = Hold(lock)
        release_callbacks.setdefault(id(lock), []).append(hold.on_release)
    return _holds[id(lock)]


def is_overdue(lock: Any) -> bool:
    """Whether a process should wait for the current hold of a lock in virtual time at once."""
    hold = _holds.get(id(lock))
    return hold is not None and hold.is_overdue


def forget_all() -> None:
    """Drop the records when the lock hooks are removed, since no release would reset them any more."""
    for lock_id in _holds:
        release_callbacks.pop(lock_id, None)
    _holds.clear()
