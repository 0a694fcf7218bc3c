"""The server's side of a LeaseKeepAlive stream, on which a client sends lease renewals and receives one response for each.

Upstream: etcd ``server/etcdserver/api/v3rpc/lease.go``.
"""

from collections import deque
from collections.abc import Callable
from typing import Any

from kubesim.etcd.api import lease
from kubesim.etcd.api.calls import Task, start
from kubesim.etcd.api.context import Call, Context
from kubesim.etcd.api.transport import Exchange
from kubesim.etcd.wire.codec import Fields


class LeaseStream(Exchange):
    """Handles renewals one at a time, and passes each response to ``send``.

    It calls ``end(error)`` if a renewal fails, and ``end(None)`` after the client's last renewal. ``context`` is the etcd member that
    serves the stream, ``call`` has the gRPC metadata, and a ``Fields`` is a decoded protobuf message.
    """

    def __init__(self, context: Context, call: Call, send: Callable[[Fields], object], end: Callable[[Exception | None], object]) -> None:
        self._context = context
        self._call = call
        self._send = send
        self._end = end
        self._requests: deque[Fields] = deque()
        self._task: Task | None = None
        self._is_half_closed = False

    def receive(self, message: Fields) -> None:
        """Queue a renewal request."""
        self._requests.append(message)
        self._process_requests()

    def half_close(self) -> None:
        """Record that the client has sent its last request. The stream ends once the queued requests are handled."""
        self._is_half_closed = True
        self._process_requests()

    def close(self) -> None:
        """Drop the queued requests, and cancel the renewal in progress."""
        self._requests.clear()
        if self._task is not None:
            self._task.cancel()

    def _process_requests(self) -> None:
        while self._task is None or self._task.is_over:
            if not self._requests:
                if self._is_half_closed:
                    self._is_half_closed = False  # so that ``end`` is called only once
                    self._end(None)
                return
            self._task = start(lease.keep_alive(self._context, self._call, self._requests.popleft()), self._on_renewed)

    def _on_renewed(self, response: Any, error: Exception | None) -> None:
        if error is not None:
            self._requests.clear()
            self._end(error)
            return
        self._send(response)
        if self._task is not None:  # None if the first renewal completed synchronously, inside ``_process_requests``
            self._process_requests()
