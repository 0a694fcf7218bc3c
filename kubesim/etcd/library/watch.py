"""The ``Watch`` that ``Store.watch`` and the clients of a ``Quorum`` return. Users poll it, wait on it, or iterate over it."""

from collections import deque
from collections.abc import Iterator
from typing import Protocol, Self

from kubesim._core.store.records import KeyValue
from kubesim.kernel.durations import Duration, duration_ns


class Feed(Protocol):
    """The source of a watch's events."""

    def take(self, timeout_ns: int | None) -> list[KeyValue]:
        """Return the new events, waiting up to ``timeout_ns`` for the first. None selects the feed's default. Raises Compacted."""

    def cancel(self) -> None:
        """Stop delivering events."""


class Watch:
    """The changes of a key or range, each once and in revision order.

    An event is a ``KeyValue``. ``is_delete`` marks a deletion, and ``previous`` is the key-value that it replaced.

    Iteration yields the events one by one. On a ``Store`` it ends when none is left. On a quorum it waits for the next event:
    indefinitely in a function started by ``Quorum.spawn``, and otherwise up to the client's timeout. Leaving a ``with`` block cancels the
    watch.

    Reading raises ``Compacted`` if the revision at which the watch must resume was compacted. That can happen to a quiet watch that
    reconnects, although it has missed no event. List the keys again and start a new watch. On a ``Store``, 8 MiB of unread events outlast
    a compaction.
    """

    def __init__(self, feed: Feed) -> None:
        self._feed = feed
        self._unread: deque[KeyValue] = deque()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.cancel()

    def __iter__(self) -> Iterator[KeyValue]:
        return self

    def __next__(self) -> KeyValue:
        if not self._unread:
            self._unread.extend(self._feed.take(None))
        if not self._unread:
            raise StopIteration
        return self._unread.popleft()

    def poll(self) -> list[KeyValue]:
        """Return the events that have arrived, without waiting."""
        return self._take(0)

    def wait(self, timeout: Duration = "10s") -> list[KeyValue]:
        """Let virtual time pass until there are events, and return them. The list is empty after ``timeout``."""
        return self._take(duration_ns("timeout", timeout))

    def _take(self, timeout_ns: int) -> list[KeyValue]:
        if not self._unread:
            return self._feed.take(timeout_ns)
        events = list(self._unread)
        self._unread.clear()
        return events

    def cancel(self) -> None:
        """End the watch and drop its unread events."""
        self._unread.clear()
        self._feed.cancel()
