"""``Pacer``, which keeps one connection's burst of requests from shutting out the other connections."""

from asyncio import AbstractEventLoop
from collections import deque
from collections.abc import Callable

CALLS_PER_ITERATION = 8


class Pacer:
    """Calls functions in order, and only a few in each iteration of the event loop, which reads all sockets in between."""

    def __init__(self, loop: AbstractEventLoop) -> None:
        self._loop = loop
        self._waiting: deque[Callable[[], object]] = deque()
        self._call_count = 0  # in this iteration

    def submit(self, function: Callable[[], object]) -> None:
        """Call ``function`` now, or in a later iteration."""
        self._waiting.append(function)
        self._call_waiting()

    def _call_waiting(self) -> None:
        while self._waiting and self._call_count < CALLS_PER_ITERATION:
            if not self._call_count:
                self._loop.call_soon(self._on_next_iteration)
            self._call_count += 1
            self._waiting.popleft()()

    def _on_next_iteration(self) -> None:
        self._call_count = 0
        self._call_waiting()
