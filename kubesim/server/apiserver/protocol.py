"""The API server's connection handling: uvicorn's protocols, extended with client certificates, SPDY and Go's more lenient parsing.

Three keys are added to the ASGI scope. ``kubesim.certificate`` is the verified client certificate, and ``kubesim.abort`` drops the
connection. ``kubesim.method`` is the request's method if it is non-standard: uvicorn's parser would reject that before the application can
return 405, so the parser is given a standard method instead.
"""

import logging
import re
import warnings
from asyncio import AbstractEventLoop
from typing import Any

import httptools
import uvicorn
from uvicorn.config import UvicornDeprecationWarning
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol

from kubesim.server.apiserver.auth.users import certificate_of
from kubesim.server.apiserver.exec.spdy_session import UPGRADE, SpdySession
from kubesim.server.apiserver.http2_protocol import HEAD_BYTES_MAX, HEAD_TOO_LARGE_TEXT, Http2Protocol

# uvicorn's other implementation refuses a request line above 8 KiB, and an exec request has its whole command in the URL.
with warnings.catch_warnings(action="ignore", category=UvicornDeprecationWarning):
    from uvicorn.protocols.websockets.wsproto_impl import WSProtocol

STANDARD_METHODS = frozenset((
    b"GET", b"HEAD", b"POST", b"PUT", b"PATCH", b"DELETE", b"OPTIONS", b"TRACE", b"CONNECT",
))  # fmt: skip
HEAD_TOO_LARGE = (
    b"HTTP/1.1 431 Request Header Fields Too Large\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\r\n"
    + HEAD_TOO_LARGE_TEXT
)
URL_BYTES_MAX = 65_535  # httptools cannot parse a longer URL, so its query is split off first
PLACEHOLDER_METHOD = b"TRACE"
SPDY_PATHS = (b"/exec", b"/attach", b"/portforward")
_REQUEST_LINE = re.compile(rb"([A-Z]{1,20}) [^ \r\n]+ HTTP/1\.[01]\r\n")
_H2C_UPGRADE_HEADER = re.compile(rb"(?i)\r\nUpgrade: *h2c *(?=\r\n)")


def configuration(app: Any, **options: Any) -> uvicorn.Config:
    """Return uvicorn's settings. WebSocket pings are off, because a client that is not reading an exec stream cannot reply."""
    return uvicorn.Config(
        app, http=Protocol, ws=SocketProtocol, lifespan="off", log_level=logging.CRITICAL, access_log=False, server_header=False,
        interface="asgi3", proxy_headers=False, ws_ping_interval=None, ws_ping_timeout=None, **options,
    )  # fmt: skip


class CoalescingTransport:
    """A transport that coalesces the writes of one event loop iteration, such as headers and body, or many events.

    Each write costs a TLS record and a system call, which is more than most responses cost to produce.
    """

    __slots__ = ("_loop", "_parts", "_transport")

    def __init__(self, transport: Any, loop: AbstractEventLoop) -> None:
        self._transport = transport
        self._loop = loop
        self._parts: list[bytes] = []

    def write(self, data: bytes) -> None:
        """Buffer data until the end of this event loop iteration."""
        if not self._parts:
            self._loop.call_soon(self.flush)
        self._parts.append(data)

    def flush(self) -> None:
        """Send the buffered data in one write."""
        if self._parts:
            data = self._parts[0] if len(self._parts) == 1 else b"".join(self._parts)
            self._parts.clear()
            if not self._transport.is_closing():
                self._transport.write(data)

    def close(self) -> None:
        """Send what is left and close."""
        self.flush()
        self._transport.close()

    def is_closing(self) -> bool:
        """Whether nothing more can be sent."""
        return bool(self._transport.is_closing())


class Protocol(HttpToolsProtocol):
    """The protocol of one HTTP/1.1 connection."""

    _certificate: Any = None
    _nonstandard_method = ""
    _head_bytes = 0  # bytes received since the parser last completed a request's headers or delivered body bytes

    def connection_made(self, transport: Any) -> None:
        """Record the verified client certificate, and hand the connection over if the client has chosen HTTP/2."""
        super().connection_made(transport)
        tls = transport.get_extra_info("ssl_object")
        self._certificate = certificate_of(tls)
        self.coalescing_transport = CoalescingTransport(transport, self.loop)
        if tls is not None and tls.selected_alpn_protocol() == "h2":
            scope = {"type": "http", "http_version": "2", "scheme": self.scheme, "server": self.server, "client": self.client}
            Http2Protocol(self, {**scope, "kubesim.certificate": self._certificate})

    def on_headers_complete(self) -> None:
        """Start the request. Its task runs in a later loop iteration, and so sees the values set here."""
        self._head_bytes = 0
        query = None
        if len(self.url) > URL_BYTES_MAX and not self.parser.should_upgrade():
            self.url, _, query = self.url.partition(b"?")
        super().on_headers_complete()
        if query is not None:
            self.scope["query_string"] = query
        if self.cycle is not None:
            self.cycle.transport = self.coalescing_transport  # type: ignore[assignment]

    def data_received(self, data: bytes | memoryview) -> None:
        """Parse input, rewriting an unknown method and dropping an HTTP/2 upgrade offer."""
        data = bytes(data)  # copies only a memoryview, which cannot be searched
        if self.cycle is None or self.cycle.response_complete:
            match = _REQUEST_LINE.match(data)
            if match is not None and match[1] not in STANDARD_METHODS:
                self._nonstandard_method = match[1].decode()
                data = PLACEHOLDER_METHOD + data[match.end(1) :]
            if match is not None and b"h2c" in data:
                headers_end = data.find(b"\r\n\r\n") + 2
                offer = _H2C_UPGRADE_HEADER.search(data, 0, headers_end)
                if offer:  # with this header, the parser would stop before the body
                    data = data[: offer.start()] + data[offer.end() :]
        self._head_bytes += len(data)
        self.incomplete_size = -len(data)  # keeps uvicorn's own count at 0, since its limit is lower than Go's
        super().data_received(data)
        if self._head_bytes > HEAD_BYTES_MAX and not self.transport.is_closing():
            self.transport.write(HEAD_TOO_LARGE)
            self.transport.close()

    def on_body(self, body: bytes) -> None:
        """Handle a chunk of the body. Its bytes do not count against ``HEAD_BYTES_MAX``."""
        self._head_bytes = 0
        super().on_body(body)

    def on_message_begin(self) -> None:
        """Add kubesim's keys to the scope of a new request."""
        super().on_message_begin()
        self.scope["kubesim.certificate"] = self._certificate  # type: ignore[typeddict-unknown-key]
        self.scope["kubesim.method"] = self._nonstandard_method  # type: ignore[typeddict-unknown-key]
        self.scope["kubesim.abort"] = self.transport.abort  # type: ignore[typeddict-unknown-key]
        self._nonstandard_method = ""

    def _is_spdy(self) -> bool:
        return self._get_upgrade() == UPGRADE and self.url.partition(b"?")[0].endswith(SPDY_PATHS)

    def _should_upgrade(self) -> bool:
        return super()._should_upgrade() or self._is_spdy()

    def handle_websocket_upgrade(self) -> None:
        """Upgrade to WebSocket or SPDY, as the client requested."""
        if not self._is_spdy():
            super().handle_websocket_upgrade()
            return
        url = httptools.parse_url(self.url)
        scope = {**self.scope, "path": url.path.decode(), "raw_path": url.path, "query_string": url.query or b""}
        self.connections.discard(self)
        task = SpdySession(scope, self.transport, self.connections).start(self.app, self.loop)
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)


class SocketProtocol(WSProtocol):
    """The protocol of a connection that was upgraded to a WebSocket."""

    _certificate: Any = None

    def connection_made(self, transport: Any) -> None:
        """Record the verified client certificate."""
        super().connection_made(transport)
        self._certificate = certificate_of(transport.get_extra_info("ssl_object"))

    def handle_connect(self, event: Any) -> None:
        """Start the session. Its task runs in a later loop iteration, and so sees the values set here."""
        super().handle_connect(event)
        self.scope["kubesim.abort"] = self.transport.abort  # type: ignore[typeddict-unknown-key]
        self.scope["kubesim.certificate"] = self._certificate  # type: ignore[typeddict-unknown-key]
