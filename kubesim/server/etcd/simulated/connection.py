"""A real client's TCP connection, extended over the simulated network to a member."""

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, cast

from kubesim.kernel.loop import PRIORITY_STANDING
from kubesim.kernel.network import Network
from kubesim.kernel.time import MILLISECOND
from kubesim.process.server_loop import ServerLoop
from kubesim.server.etcd.front import ClientConnection
from kubesim.server.etcd.simulated.api import MemberApi

RETRANSMIT_NS = 200 * MILLISECOND  # Linux's shortest retransmission timeout


class Pipe:
    """One direction of a connection. As in TCP, what is sent arrives once and in order, and waits while the link is cut.

    It takes the link's latency and no jitter, so that the way in which the operating system splits the bytes changes nothing.
    """

    def __init__(self, network: Network, source: str, destination: str) -> None:
        self._kernel = network.kernel
        self._link = network.link(source, destination)
        self._queue: deque[tuple[int, Callable[[], object]]] = deque()
        self._timer = 0

    def send(self, arrive: Callable[[], object]) -> None:
        """Call ``arrive`` at the other end."""
        self._queue.append((self._kernel.now_ns + self._link.profile.latency_ns, arrive))
        if not self._timer:
            self._deliver_at(self._queue[0][0])

    def _deliver_at(self, time_ns: int) -> None:
        self._timer = self._kernel.at(max(time_ns, self._kernel.now_ns), self._deliver, priority=PRIORITY_STANDING)

    def _deliver(self) -> None:
        queue, now_ns = self._queue, self._kernel.now_ns
        try:
            while queue and queue[0][0] <= now_ns and self._link.is_open:
                queue.popleft()[1]()
        finally:
            self._timer = 0
            if queue:
                self._deliver_at(queue[0][0] if self._link.is_open else now_ns + RETRANSMIT_NS)


class Connection(asyncio.Protocol):
    """The protocol of the real socket. ``place`` is the client's in the simulated network."""

    def __init__(self, loop: ServerLoop, network: Network, api: MemberApi, client: str, place: str) -> None:
        self._loop = loop
        self._api = api
        self._client = client
        self._upstream = Pipe(network, place, api.member.name)
        self._downstream = Pipe(network, api.member.name, place)
        self._socket: asyncio.Transport
        self._served: ClientConnection | None = None  # the member's end, while that is open

    # -- the client's end

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start the handshake."""
        self._socket = cast(asyncio.Transport, transport)
        self._upstream.send(self._accept)

    def data_received(self, data: bytes) -> None:
        """Send bytes to the member. A paused one reads them when it resumes."""
        self._upstream.send(partial(self._api.member.enter, self._read, data))

    def connection_lost(self, error: Exception | None) -> None:
        """Tell the member."""
        self._upstream.send(partial(self._api.member.enter, self.close))

    def _deliver(self, data: bytes | None) -> None:
        if not self._socket.is_closing():
            if data is None:
                self._socket.close()
            else:
                self._socket.write(data)
            self._loop.flush()

    # -- the member's end

    def _accept(self) -> None:
        if not self._api.member.is_running:
            self._downstream.send(partial(self._deliver, None))
            return
        self._api.on_stop[self.close] = None
        self._served = self._api.front.connection()
        self._served.connection_made(_Transport(self))

    def _read(self, data: bytes) -> None:
        if self._served is not None:
            self._api.context.client = self._client
            self._served.data_received(data)

    @property
    def is_closed(self) -> bool:
        """Whether the member's end is closed."""
        return self._served is None

    def write(self, data: bytes) -> None:
        """Send bytes to the client."""
        self._downstream.send(partial(self._deliver, data))

    def close(self) -> None:
        """Close the member's end and drop its calls. After a power cut, the client learns of that when the host is back."""
        served, self._served = self._served, None
        if served is not None:
            del self._api.on_stop[self.close]
            self._downstream.send(partial(self._deliver, None))
            served.connection_lost(None)


class _Transport(asyncio.Transport):
    """What the member writes to. Its buffers have no limit."""

    def __init__(self, connection: Connection) -> None:
        super().__init__()
        self._connection = connection

    def write(self, data: Any) -> None:
        """Send bytes."""
        self._connection.write(data)

    def is_closing(self) -> bool:
        """Whether it is closed."""
        return self._connection.is_closed

    def close(self) -> None:
        """Close it after what was written."""
        self._connection.close()

    abort = close

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Do nothing."""

    def pause_reading(self) -> None:
        """Do nothing."""

    resume_reading = pause_reading
