"""Batches an apiserver's writes of one instant into one request, and so into one log entry.

Otherwise a thousand simultaneous writes would be a thousand entries for each member to handle. The writes of a batch are executed in order,
and each has its own result. They are committed or lost together, as separate writes in one message nearly always are.

Concurrent grants of equal leases are merged too. Otherwise a caller that shares one lease among many keys would get one per write in
flight.
"""

from collections.abc import Callable
from typing import Any

from kubesim.etcd.client import Done, EtcdClient
from kubesim.etcd.requests import Request
from kubesim.kernel.loop import Kernel
from kubesim.kernel.wake import Wakeup

WRITES = frozenset(("put_if", "put_each"))
GATHERED_MAX = 500  # writes in one entry, unless one request has more


class Gathering:
    """Batches the requests that go through one client."""

    def __init__(self, kernel: Kernel, client: EtcdClient) -> None:
        self._client = client
        self._unsent: list[tuple[Request, Done]] = []
        self._grants: dict[Request, list[Done]] = {}  # the grants in flight, and the callbacks of each
        self._wakeup = Wakeup(kernel, self._send)

    def submit(self, request: Request, done: Done) -> None:
        """Send a request. Compare-and-puts are batched with the others of this instant. ``done(answer, error)`` is called once."""
        if request[0] in WRITES:
            self._unsent.append((request, done))
            self._wakeup.set()
        elif request[0] == "grant":
            self._grant(request, done)
        else:
            self._client.submit(request, done)

    def clear(self) -> None:
        """Drop the unsent writes and the pending grants, when the process ends."""
        self._unsent = []
        self._grants = {}

    def _grant(self, request: Request, done: Done) -> None:
        grants = self._grants
        if request in grants:
            grants[request].append(done)
            return
        waiting = grants[request] = [done]

        def granted(lease: Any, error: Exception | None) -> None:
            del grants[request]
            for each in waiting:
                each(lease, error)

        self._client.submit(request, granted)

    def _send(self) -> None:
        unsent, self._unsent = self._unsent, []
        batch: list[tuple[Request, Done]] = []
        count = 0
        for request, done in unsent:
            size = 1 if request[0] == "put_if" else len(request[1])
            if batch and count + size > GATHERED_MAX:
                self._send_batch(batch)
                batch, count = [], 0
            batch.append((request, done))
            count += size
        if batch:  # else the process has ended meanwhile
            self._send_batch(batch)

    def _send_batch(self, batch: list[tuple[Request, Done]]) -> None:
        if len(batch) == 1:
            self._client.submit(*batch[0])
            return
        writes: list[tuple[Any, ...]] = []
        for request, _ in batch:
            if request[0] == "put_each":
                writes += request[1]
            else:
                _, key, value, mod_revision, *lease = request
                writes.append((key, value, mod_revision, *(lease or (0,))))
        self._client.submit(("put_each", tuple(writes)), _distributor(batch))


def _distributor(waiting: list[tuple[Request, Done]]) -> Callable[[Any, Exception | None], None]:
    """Return the callback for a batch, which hands each request its own results."""

    def done(answers: Any, error: Exception | None) -> None:
        start = 0
        for request, each in waiting:
            if error is not None:
                each(None, error)
            elif request[0] == "put_each":
                each(answers[start : start + len(request[1])], None)
                start += len(request[1])
            else:
                answer = answers[start]
                start += 1
                if isinstance(answer, Exception):
                    each(None, answer)
                else:
                    each(answer, None)

    return done
