"""The other members, over gRPC: each sends what it has to say to another on one stream, a plain value a message.

The headers of the stream say which cluster the sender belongs to and where it listens; a member of another cluster is refused. What cannot
be sent now is dropped: Raft sends again what matters. A stranger may ask who the members are, which is how a new member finds its way.
"""

import asyncio
import socket
import ssl
from collections.abc import Callable
from typing import Any
from urllib.parse import urlsplit

from kubesim.etcd.membership import MemberInfo
from kubesim.etcd.raft import Message
from kubesim.etcd.wire.codec import DecodeError
from kubesim.etcd.wire.plain import pack, unpack
from kubesim.server.http import hpack
from kubesim.server.http.grpc_messages import Messages, packed
from kubesim.server.http.http2 import PREFACE, Connection, Stream
from kubesim.server.http.http2_client import ClientConnection, ClientStream

SEND, MEMBERS = "/kubesim.etcd.Peer/Send", "/kubesim.etcd.Peer/Members"
HEADERS = hpack.encode([(":status", "200"), ("content-type", "application/grpc")])
DONE = hpack.encode([("grpc-status", "0")])
REFUSED = hpack.encode([("grpc-status", "9"), ("grpc-message", "the cluster is another one")])
UNKNOWN = hpack.encode([("grpc-status", "12"), ("grpc-message", "unknown method")])
QUEUE_BYTES_MAX = 256 << 20
REDIAL_SECONDS = 0.2
REDIAL_SECONDS_MAX = 1.0
DIAL_TIMEOUT_SECONDS = 2.0
ASK_TIMEOUT_SECONDS = 3.0

Receive = Callable[[str, Any], object]


def address_of(url: str) -> tuple[str, int]:
    """Return host and port of a peer's address."""
    parts = urlsplit(url)
    return parts.hostname or "", parts.port or 2380


def _request(path: str, **headers: str) -> bytes:
    fixed = [(":method", "POST"), (":scheme", "http"), (":path", path), (":authority", "peer"), ("te", "trailers")]
    return hpack.encode([*fixed, ("content-type", "application/grpc"), *headers.items()])


class Heard:
    """The messages of one stream; ``take`` gets each as a value. What is no value ends the connection by ``fail``."""

    def __init__(self, take: Callable[[Any], object], fail: Callable[[], object]) -> None:
        self._messages = Messages()
        self._take = take
        self._fail = fail

    def data(self, data: bytes) -> None:
        """Hand messages on."""
        try:
            for _, message in self._messages.take(data):
                self._take(unpack(message))
        except (DecodeError, KeyError, TypeError, IndexError, OverflowError):
            self._fail()

    def end_of_request(self) -> None:
        """Take note that the other side has no more to say."""
        self._fail()

    reset = end_of_request

    def writable(self) -> None:
        """Nothing waits: what cannot be sent is dropped."""


class Incoming(asyncio.Protocol):
    """A connection that another member has made."""

    def __init__(self, peers: "Peers") -> None:
        self._peers = peers
        self._begun = b""
        self._http: Connection | None = None
        self._transport: asyncio.Transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Remember the connection."""
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        self._peers.incoming[self] = None

    def connection_lost(self, error: Exception | None) -> None:
        """Forget the connection."""
        self._peers.incoming.pop(self, None)

    def close(self) -> None:
        """End the connection."""
        self._transport.close()

    def data_received(self, data: bytes) -> None:
        """Take bytes: first the preface of HTTP/2."""
        if self._http is None:
            self._begun += data
            if not PREFACE.startswith(self._begun[: len(PREFACE)]):
                self.close()
                return
            if len(self._begun) < len(PREFACE):
                return
            data = self._begun[len(PREFACE) :]
            self._http = Connection(self._open, self._transport.write)
            self._http.begin()
        self._http.receive(data)
        if self._http.is_over:
            self.close()

    def _open(self, stream: Stream) -> Heard | None:
        peers, headers = self._peers, stream.headers
        path, source = headers.get(":path"), headers.get("sender", "")
        if path == MEMBERS:
            stream.send_headers(HEADERS)
            stream.send(packed(pack((peers.cluster_id, peers.members()))))
            stream.end(DONE)
        elif path != SEND:
            stream.end(HEADERS + UNKNOWN)
        elif headers.get("cluster") != f"{peers.cluster_id:x}":
            stream.end(HEADERS + REFUSED)
        else:
            return Heard(lambda value: peers.receive(source, value), self.close)
        return None


class Outgoing(asyncio.Protocol):
    """The connection to another member, made again when it breaks."""

    def __init__(self, peers: "Peers", host: str) -> None:
        self._peers = peers
        self._host = host
        self._urls = host.split(",")
        self._attempt = 0
        self._transport: asyncio.Transport | None = None
        self._http: ClientConnection
        self._stream: ClientStream
        self._is_open = True
        self._task = peers.loop.create_task(self._dial())

    async def _dial(self) -> None:
        while self._is_open:
            url = self._urls[self._attempt % len(self._urls)]
            self._attempt += 1
            name, port = address_of(url)
            context = self._peers.client_tls if url.startswith("https") else None
            try:
                async with asyncio.timeout(DIAL_TIMEOUT_SECONDS):
                    await self._peers.loop.create_connection(lambda: self, name, port, ssl=context)
                return
            except (OSError, ssl.SSLError, TimeoutError) as error:
                if isinstance(error, ConnectionRefusedError):
                    self._peers.on_refused(self._host)
                await asyncio.sleep(min(REDIAL_SECONDS * self._attempt, REDIAL_SECONDS_MAX))

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Open the stream."""
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        self._attempt = 0
        _no_delay(transport)
        self._http = ClientConnection(transport.write)
        self._http.begin()
        peers = self._peers
        request = _request(SEND, cluster=f"{peers.cluster_id:x}", sender=peers.host)
        self._stream = self._http.open(request, Heard(lambda value: None, transport.close))

    def data_received(self, data: bytes) -> None:
        """Take what HTTP/2 has to say; the other member answers nothing."""
        self._http.receive(data)

    def connection_lost(self, error: Exception | None) -> None:
        """Dial again."""
        self._transport = None
        if self._is_open:
            self._task = self._peers.loop.create_task(self._again())

    async def _again(self) -> None:
        await asyncio.sleep(REDIAL_SECONDS)
        await self._dial()

    def send(self, data: bytes) -> None:
        """Send a message, or drop it."""
        transport = self._transport
        if transport is not None and transport.get_write_buffer_size() + self._stream.queued_bytes < QUEUE_BYTES_MAX:
            self._stream.send(data)

    @property
    def is_connected(self) -> bool:
        """Whether there is a connection."""
        return self._transport is not None

    def close(self) -> None:
        """End the connection for good."""
        self._is_open = False
        self._task.cancel()
        if self._transport is not None:
            self._transport.close()


class Peers:
    """All connections to other members. ``receive(source, message)`` is called for what comes."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        cluster_id: int,
        host: str,
        receive: Receive,
        members: Callable[[], list[MemberInfo]],
        client_tls: ssl.SSLContext | None = None,
    ) -> None:
        self.loop = loop
        self.cluster_id = cluster_id
        self.host = host
        self.receive = receive
        self.members = members
        self.client_tls = client_tls
        self.on_refused: Callable[[str], object] = lambda host: None  # the machine is there, the process is not
        self.incoming: dict[Incoming, None] = {}
        self._outgoing: dict[str, Outgoing] = {}
        self._local: list[Any] = []

    def send(self, host: str, message: Any) -> None:
        """Send a message to a member by its addresses; one to oneself goes round the loop."""
        if host == self.host:
            self.loop.call_soon(self.receive, host, message)
            return
        if type(message) is Message and message.snapshot is not None:
            self.loop.run_in_executor(None, _data_of, message).add_done_callback(lambda done: self._send_late(host, done))
        else:
            self.connection(host).send(_data_of(message))

    def _send_late(self, host: str, done: "asyncio.Future[bytes]") -> None:
        """Send a snapshot. A second for each 200,000 keys: a leader that made it in the loop would be deposed meanwhile."""
        if host in self._outgoing:
            self._outgoing[host].send(done.result())

    def connection(self, host: str) -> Outgoing:
        """Return the connection to a member, making one if there is none."""
        found = self._outgoing.get(host)
        if found is None:
            found = self._outgoing[host] = Outgoing(self, host)
        return found

    def keep(self, hosts: set[str]) -> None:
        """Connect to these members and end the connections to all others."""
        for host in sorted(hosts - {self.host}):
            self.connection(host)
        for host in [host for host in self._outgoing if host not in hosts]:
            self._outgoing.pop(host).close()

    def close(self) -> None:
        """End all connections."""
        for outgoing in self._outgoing.values():
            outgoing.close()
        for incoming in list(self.incoming):
            incoming.close()


def _data_of(message: Any) -> bytes:
    return packed(pack(message))


def _no_delay(transport: asyncio.Transport) -> None:
    found = transport.get_extra_info("socket")
    if found is not None:
        found.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)


def ask_members(url: str, tls: ssl.SSLContext | None = None) -> tuple[int, list[MemberInfo]] | None:
    """Ask one member who the members are; (cluster, members), None when it does not answer. Blocks for 3 s at most."""
    host, port = address_of(url)
    found: list[tuple[int, list[MemberInfo]]] = []
    ended: list[None] = []
    try:
        with socket.create_connection((host, port), ASK_TIMEOUT_SECONDS) as plain:
            plain.settimeout(ASK_TIMEOUT_SECONDS)
            connection = tls.wrap_socket(plain, server_hostname=host) if tls is not None and url.startswith("https") else plain
            http = ClientConnection(connection.sendall)
            http.begin()
            http.open(_request(MEMBERS), Heard(found.append, lambda: ended.append(None))).finish()
            while not found and not ended and (data := connection.recv(1 << 16)):
                http.receive(data)
    except (OSError, ValueError):
        return None
    return found[0] if found else None
