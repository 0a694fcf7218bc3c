"""Serves an ASGI application on an HTTP/2 connection.

Over HTTP/1.1, client-go opens a TLS connection for each concurrent request. A scheduler that binds a thousand Pods at once then waits
for a thousand handshakes, some of which time out.

The requests of a connection start a few at a time. One that stays open, such as a watch, does not hold up the later ones.
"""

import asyncio
import traceback
from collections import deque
from collections.abc import Callable, MutableMapping
from functools import partial
from typing import TYPE_CHECKING, Any
from urllib.parse import unquote

from kubesim.server.apiserver.responses import TEXT, Receive, Send
from kubesim.server.http import hpack, http2

if TYPE_CHECKING:
    from kubesim.server.apiserver.protocol import Protocol

ALPN_PROTOCOLS = ("h2", "http/1.1")
HEAD_BYTES_MAX = 1 << 20  # request line and headers, as in Go's net/http
HEAD_TOO_LARGE_TEXT = b"431 Request Header Fields Too Large: limit is %d bytes" % HEAD_BYTES_MAX
CONNECTION_HEADERS = frozenset((b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade"))  # HTTP/2 forbids them
Message = MutableMapping[str, Any]
CALLS_PER_ITERATION = 8


class Pacer:
    """Calls functions in order, and only a few in each iteration of the event loop, which reads all sockets in between.

    So one connection's burst of requests does not shut out the other connections.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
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


class Http2Protocol(asyncio.Protocol):
    """Takes over the connection of ``http1``, on which TLS has negotiated HTTP/2. ``scope`` has what all its requests share."""

    def __init__(self, http1: "Protocol", scope: Message) -> None:
        self.transport = http1.transport
        self._app, self._loop, self._state, self._scope = http1.app, http1.loop, http1.server_state, scope
        self._output = http1.coalescing_transport
        self._preface: bytes | None = b""  # the first bytes, until the client's preface is complete
        self._is_full = self._is_stopping = False
        self._pacer = Pacer(self._loop)
        # Headers that are somewhat too large are still decoded, so that they get a 431 and the connection's other requests go on.
        self._connection = http2.Connection(self._open_stream, self._output.write, lambda: self._is_full, 2 * HEAD_BYTES_MAX)
        self._state.connections.discard(http1)
        self._state.connections.add(self)  # type: ignore[arg-type]
        self.transport.set_protocol(self)
        self._connection.begin()

    def data_received(self, data: bytes) -> None:
        """Parse input, and close the connection after a protocol error."""
        if self._preface is not None:
            first, size = self._preface + data, len(http2.PREFACE)
            if not http2.PREFACE.startswith(first[:size]):
                self._connection.go_away(http2.PROTOCOL_ERROR, "expected the connection preface")
            self._preface, data = (first if len(first) < size else None), first[size:]
        self._connection.receive(data)
        if self._connection.is_over:
            self._output.close()

    def connection_lost(self, exc: Exception | None) -> None:
        """Tell each open request that its client is gone."""
        self._state.connections.discard(self)
        self._connection.lost()

    def pause_writing(self) -> None:
        """The send buffer is full."""
        self._is_full = True

    def resume_writing(self) -> None:
        """The send buffer has room again."""
        self._is_full = False
        self._connection.writable()

    def shutdown(self) -> None:
        """Refuse new requests, and close once the open ones have ended. uvicorn calls this when it stops."""
        self._is_stopping = True
        self._close_if_stopped()

    def _close_if_stopped(self) -> None:
        if self._is_stopping and not self._connection.streams:
            self._connection.go_away()
            self._output.close()

    def _open_stream(self, stream: http2.Stream) -> "_Exchange | None":
        if self._is_stopping:
            return None
        exchange = _Exchange(stream, self._state.default_headers, self._pacer)
        if {":method", ":path"} <= stream.headers.keys():
            app = self._app if stream.headers.size_bytes <= HEAD_BYTES_MAX else _refuse_head
            self._pacer.submit(partial(self._start, exchange, app))
        else:
            stream.reset(http2.PROTOCOL_ERROR)
        return exchange

    def _start(self, exchange: "_Exchange", app: Any) -> None:
        task = self._loop.create_task(self._serve(exchange, app))
        self._state.tasks.add(task)
        task.add_done_callback(self._state.tasks.discard)

    async def _serve(self, exchange: "_Exchange", app: Any) -> None:
        try:
            await app({**self._scope, **exchange.scope()}, exchange.receive, exchange.send)
        except Exception as error:
            traceback.print_exception(error)
        finally:
            if not exchange.is_answered:
                exchange.abort()
            self._close_if_stopped()


async def _refuse_head(scope: Message, receive: Receive, send: Send) -> None:
    await send({"type": "http.response.start", "status": 431, "headers": [(b"content-type", TEXT.encode())]})
    await send({"type": "http.response.body", "body": HEAD_TOO_LARGE_TEXT})


class _Exchange:
    """One request and its response: an ``http2.StreamHandler`` for the connection, and ``receive`` and ``send`` for the application."""

    def __init__(self, stream: http2.Stream, default_headers: list[tuple[bytes, bytes]], pacer: Pacer) -> None:
        self._stream, self._default_headers, self._pacer = stream, default_headers, pacer
        self._awaits_body = False  # whether the application waits in ``receive``, and is not yet due to resume
        self._parts: list[bytes] = []
        self._is_read = False  # whether the application has had the end of the request
        self._received, self._is_writable = asyncio.Event(), asyncio.Event()
        self.is_answered = False

    def scope(self) -> dict[str, Any]:
        """Return the keys of the ASGI scope that belong to this request."""
        headers = self._stream.headers
        pairs = [("host", headers.get(":authority", "")), *(pair for pair in headers.items() if pair[0][:1] != ":"), *headers.repeated]
        if "content-length" not in headers and (self._parts or not self._stream.is_remote_closed):
            pairs.append(("transfer-encoding", "chunked"))  # how HTTP/1.1 announces a body of unknown length
        path, _, query = headers[":path"].partition("?")
        return {
            "method": headers[":method"],
            "path": unquote(path),
            "raw_path": path.encode("latin-1"),
            "query_string": query.encode("latin-1"),
            "headers": [(name.encode("latin-1"), value.encode("latin-1")) for name, value in pairs],
            "kubesim.abort": self.abort,
        }

    def abort(self) -> None:
        """Drop this request. The others on the connection go on."""
        self._stream.reset(http2.INTERNAL_ERROR)
        self.reset()

    def data(self, data: bytes) -> None:
        self._parts.append(data)
        self._resume_reading()

    def end_of_request(self) -> None:
        self._resume_reading()

    def _resume_reading(self) -> None:
        """The bodies of many requests may arrive together, long after their headers, so they are paced too."""
        if self._awaits_body:
            self._awaits_body = False
            self._pacer.submit(self._received.set)

    def reset(self) -> None:
        self._received.set()
        self._is_writable.set()

    def writable(self) -> None:
        self._is_writable.set()

    async def receive(self) -> Message:
        stream = self._stream
        while not stream.is_closed and not self.is_answered:
            if self._parts or (stream.is_remote_closed and not self._is_read):
                body, self._parts, self._is_read = b"".join(self._parts), [], stream.is_remote_closed
                return {"type": "http.request", "body": body, "more_body": not self._is_read}
            self._received.clear()
            self._awaits_body = True
            await self._received.wait()
        return {"type": "http.disconnect"}

    async def send(self, message: Message) -> None:
        stream = self._stream
        if message["type"] == "http.response.start":
            given = (*self._default_headers, *message.get("headers", ()))
            pairs = [(name.decode("latin-1"), value.decode("latin-1")) for name, value in given if name not in CONNECTION_HEADERS]
            stream.send_headers(hpack.encode([(":status", str(message["status"])), *pairs]))
            return
        while not stream.is_closed and stream.is_full:
            self._is_writable.clear()
            await self._is_writable.wait()
        if message.get("body") and stream.headers[":method"] != "HEAD":
            stream.send(message["body"])
        if not message.get("more_body"):
            self.is_answered = True
            stream.end(b"")
            self._received.set()
