"""Runs coroutines without an event loop: a coroutine awaits an ``Answer``, and is resumed by the call that gives it.

>>> answer = Answer()
>>> async def call():
...     return await answer + 1
>>> _ = start(call(), print)
>>> answer.give(41)
42 None
"""

from collections.abc import Callable, Coroutine, Generator
from typing import Any

Done = Callable[[Any, Exception | None], object]


class Answer:
    """A minimal future: it is given once, and awaited by one coroutine."""

    __slots__ = ("_error", "_is_given", "_value", "_waiter")

    def __init__(self) -> None:
        self._is_given = False
        self._value: Any = None
        self._error: Exception | None = None
        self._waiter: Callable[[], object] | None = None

    def give(self, value: Any = None, error: Exception | None = None) -> None:
        """Set the value or the error, and resume the waiting coroutine at once. Later calls are ignored."""
        if self._is_given:
            return
        self._is_given, self._value, self._error = True, value, error
        if self._waiter is not None:
            self._waiter()

    def then(self, waiter: Callable[[], object]) -> None:
        """Call ``waiter`` when it is given."""
        self._waiter = waiter

    def __await__(self) -> Generator["Answer", None, Any]:
        if not self._is_given:
            yield self
        if self._error is not None:
            raise self._error
        return self._value


def _ignore(value: Any, error: Exception | None) -> None:
    """Replaces the callback of a finished call, so that no reference cycle is left."""


class Running:
    """A running coroutine."""

    __slots__ = ("_coroutine", "_done")

    def __init__(self, coroutine: Coroutine[Answer, None, Any], done: Done) -> None:
        self._coroutine: Coroutine[Answer, None, Any] | None = coroutine
        self._done = done

    def step(self) -> None:
        """Run until the coroutine ends or awaits an Answer that is not given yet."""
        coroutine = self._coroutine
        if coroutine is None:
            return
        try:
            coroutine.send(None).then(self.step)
        except StopIteration as stop:
            self._end(stop.value, None)
        except Exception as error:
            self._end(None, error)

    def _end(self, value: Any, error: Exception | None) -> None:
        done, self._done, self._coroutine = self._done, _ignore, None
        done(value, error)

    def cancel(self) -> None:
        """Close the coroutine without calling back. What it has proposed may still be applied."""
        coroutine, self._coroutine, self._done = self._coroutine, None, _ignore
        if coroutine is not None:
            coroutine.close()

    @property
    def is_over(self) -> bool:
        """Whether it has ended or was cancelled."""
        return self._coroutine is None


def start(coroutine: Coroutine[Answer, None, Any], done: Done) -> Running:
    """Start a call; ``done(value, None)`` or ``done(None, error)`` is called once, maybe before this returns."""
    running = Running(coroutine, done)
    running.step()
    return running
