"""Batches the writes that an apiserver makes at the same virtual time into one etcd request, and so into one Raft log entry.

Otherwise a thousand simultaneous writes would be a thousand entries for each member to handle. The writes of a batch are executed in order,
and each has its own result. They are committed or lost together, as separate writes in one Raft message nearly always are.

Identical lease grants that are in flight together are merged too. Otherwise a caller that shares one lease among many keys would get a new
lease for each concurrent write.
"""

from collections.abc import Callable
from typing import Any

from kubesim.etcd.client import Done, EtcdClient
from kubesim.etcd.requests import AnyRequest, Grant, PutEach, PutIf, Request, named
from kubesim.kernel.loop import Kernel
from kubesim.kernel.wake import Wakeup

BATCH_WRITES_MAX = 500  # the most writes in one batch; a single larger request is not split
Batch = list[tuple[PutIf | PutEach, Done]]


class WriteBatcher:
    """Batches the requests that go through one client."""

    def __init__(self, kernel: Kernel, client: EtcdClient) -> None:
        self._client = client
        self._unsent: Batch = []
        self._grants: dict[Request, list[Done]] = {}  # the grants in flight, and the callbacks of each
        self._wakeup = Wakeup(kernel, self._send_unsent)  # once set, it makes one call later at the same virtual time

    def submit(self, request: AnyRequest, done: Done) -> None:
        """Send a request, and call ``done(response, error)`` once. Conditional puts wait to be batched with simultaneous ones."""
        request = named(request)
        if isinstance(request, PutIf | PutEach):
            self._unsent.append((request, done))
            self._wakeup.set()
        elif isinstance(request, Grant):
            self._grant(request, done)
        else:
            self._client.submit(request, done)

    def clear(self) -> None:
        """Drop the unsent writes and the pending grants. Call this when the apiserver process ends."""
        self._unsent = []
        self._grants = {}

    def _grant(self, request: Request, done: Done) -> None:
        """Send a lease grant, or share the result of an identical grant that is in flight."""
        grants = self._grants
        if request in grants:
            grants[request].append(done)
            return
        waiting = grants[request] = [done]

        def granted(lease: Any, error: Exception | None) -> None:
            del grants[request]
            for callback in waiting:
                callback(lease, error)

        self._client.submit(request, granted)

    def _send_unsent(self) -> None:
        unsent, self._unsent = self._unsent, []
        batch: Batch = []
        count = 0
        for request, done in unsent:
            size = 1 if isinstance(request, PutIf) else len(request.writes)
            if batch and count + size > BATCH_WRITES_MAX:
                self._send_batch(batch)
                batch, count = [], 0
            batch.append((request, done))
            count += size
        if batch:  # it is empty if ``clear`` was called since the wakeup was scheduled
            self._send_batch(batch)

    def _send_batch(self, batch: Batch) -> None:
        if len(batch) == 1:
            self._client.submit(*batch[0])
            return
        writes: list[tuple[bytes, Any, int, int]] = []
        for request, _ in batch:
            if isinstance(request, PutEach):
                writes += request.writes
            else:
                writes.append((request.key, request.value, request.mod_revision, request.lease))
        self._client.submit(PutEach(tuple(writes)), _batch_callback(batch))


def _batch_callback(waiting: Batch) -> Callable[[Any, Exception | None], None]:
    """Return the callback for a batch, which splits the batch's results among the original requests."""

    def done(results: Any, error: Exception | None) -> None:
        start = 0
        for request, callback in waiting:
            if error is not None:
                callback(None, error)
            elif isinstance(request, PutEach):
                callback(results[start : start + len(request.writes)], None)
                start += len(request.writes)
            else:
                result = results[start]
                start += 1
                if isinstance(result, Exception):
                    callback(None, result)
                else:
                    callback(result, None)

    return done
