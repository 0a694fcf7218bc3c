"""A minimal future and task, which run the coroutines of etcd's API without an event loop.

A coroutine awaits a ``Future``, and is resumed synchronously by the call that resolves it.

>>> future = Future()
>>> async def call():
...     return await future + 1
>>> _ = start(call(), print)
>>> future.resolve(41)
42 None
"""

from collections.abc import Callable, Coroutine, Generator
from typing import Any

from kubesim.etcd.requests import Done


class Future:
    """A result that is resolved once and awaited by one coroutine."""

    __slots__ = ("_error", "_is_resolved", "_value", "_waiter")

    def __init__(self) -> None:
        self._is_resolved = False
        self._value: Any = None
        self._error: Exception | None = None
        self._waiter: Callable[[], object] | None = None

    def resolve(self, value: Any = None, error: Exception | None = None) -> None:
        """Set the value or the error, and resume the waiting coroutine at once. Later calls are ignored."""
        if self._is_resolved:
            return
        self._is_resolved = True
        self._value, self._error = value, error
        if self._waiter is not None:
            self._waiter()

    def then(self, waiter: Callable[[], object]) -> None:
        """Call ``waiter`` when this future is resolved."""
        self._waiter = waiter

    def __await__(self) -> Generator["Future", None, Any]:
        if not self._is_resolved:
            yield self
        if self._error is not None:
            raise self._error
        return self._value


def _ignore(value: Any, error: Exception | None) -> None:
    """Do nothing. This replaces the callback of a finished task, so that no reference cycle is left."""


class Task:
    """A running coroutine, and the callback that receives its result."""

    __slots__ = ("_coroutine", "_done")

    def __init__(self, coroutine: Coroutine[Future, None, Any], done: Done) -> None:
        self._coroutine: Coroutine[Future, None, Any] | None = coroutine
        self._done = done

    def step(self) -> None:
        """Run the coroutine until it ends or awaits an unresolved future."""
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
        done, self._done = self._done, _ignore
        self._coroutine = None
        done(value, error)

    def cancel(self) -> None:
        """Close the coroutine without calling the callback. A write that it has already proposed may still be applied."""
        coroutine, self._coroutine = self._coroutine, None
        self._done = _ignore
        if coroutine is not None:
            coroutine.close()

    @property
    def is_over(self) -> bool:
        """Whether it has ended or was cancelled."""
        return self._coroutine is None


def start(coroutine: Coroutine[Future, None, Any], done: Done) -> Task:
    """Start a coroutine. ``done(value, None)`` or ``done(None, error)`` is called once, possibly before this returns."""
    task = Task(coroutine, done)
    task.step()
    return task
