"""The thread that writes a member's log. An executor's futures and locks would cost more than encoding a batch."""

from collections.abc import Callable
from functools import partial
from queue import SimpleQueue
from threading import Thread

Finished = Callable[[Exception | None], object]


class WriterThread:
    """Runs one write at a time, and reports its error, or None, through ``call_soon``, which must be thread-safe."""

    def __init__(self, call_soon: Callable[[Callable[[], object]], object]) -> None:
        self._call_soon = call_soon
        self._writes: SimpleQueue[tuple[Callable[[], object], Finished] | None] = SimpleQueue()
        self._thread = Thread(target=self._run, name="etcd-disk", daemon=True)

    def submit(self, write: Callable[[], object], finished: Finished) -> None:
        """Queue a write."""
        if self._thread.ident is None:
            self._thread.start()
        self._writes.put((write, finished))

    def close(self) -> None:
        """Wait for the queued writes, and end the thread."""
        if self._thread.ident is not None:
            self._writes.put(None)
            self._thread.join()

    def _run(self) -> None:
        for write, finished in iter(self._writes.get, None):
            failure = None
            try:
                write()
            except Exception as error:
                failure = error
            self._call_soon(partial(finished, failure))
