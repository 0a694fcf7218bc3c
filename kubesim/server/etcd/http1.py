"""Serves HTTP/1.1 (with h11) and WebSockets (with wsproto) on a client connection of an etcd member.

Requests are routed to the JSON API in ``gateway``, or to the health, version and metrics endpoints in ``pages``.
"""

from collections.abc import Callable
from http.client import responses
from typing import Protocol
from urllib.parse import urlsplit

import h11
import orjson
from wsproto import ConnectionType, events
from wsproto.connection import Connection as WebSocket
from wsproto.connection import ConnectionState
from wsproto.utilities import generate_accept_token

from kubesim.etcd.api.context import Context
from kubesim.etcd.api.exchange import LeaderMonitor
from kubesim.etcd.api.server import BY_GATEWAY_PATH
from kubesim.etcd.wire.schema import Method
from kubesim.hosting.addresses import parse_address
from kubesim.server.etcd import gateway, pages

HEAD_BYTES_MAX = 64 << 10  # the request line and the headers
BODY_BYTES_MAX = 64 << 20
AHEAD_BYTES_MAX = 1 << 20  # reading pauses while more bytes than this of pipelined requests are buffered
CLOSE_NORMAL, CLOSE_TOO_LARGE = 1000, 1009  # WebSocket close codes


class Transport(Protocol):
    """The connection under HTTP/1.1."""

    def write(self, data: bytes) -> None:
        """Send bytes."""

    def is_full(self) -> bool:
        """Whether the client has stopped reading."""

    def pause_reading(self, is_paused: bool) -> None:
        """Stop or resume reading."""

    def close(self) -> None:
        """Close when everything is sent."""


class Http1:
    """Serves the requests of one connection, one after the other.

    Args:
        transport: The client's connection.
        context: The etcd member and its state, as the API handlers see them.
        monitor: Ends the streaming calls that require a leader, once the member has had none for too long.
        soon: ``soon(function, *arguments)`` schedules a call in the event loop.
    """

    def __init__(self, transport: Transport, context: Context, monitor: LeaderMonitor, soon: Callable[..., object]) -> None:
        self._transport = transport
        self._context = context
        self._monitor = monitor
        self._soon = soon
        self._http = h11.Connection(h11.SERVER, HEAD_BYTES_MAX)
        self._websocket: WebSocket | None = None
        self._call: gateway.UnaryCall | gateway.StreamingCall | None = None
        self._http_method = b""
        self._url = urlsplit("")
        self._headers: dict[str, str] = {}
        self._body = bytearray()  # of the request, or of the current WebSocket message
        self._body_bytes = 0
        self._is_closed = False

    def receive(self, data: bytes) -> None:
        """Process bytes from the client. With no bytes, continue with pipelined requests that are already buffered."""
        if self._websocket is not None:
            self._receive_frames(self._websocket, data)
            return
        if data:
            self._http.receive_data(data)
        try:
            self._handle_events()
        except h11.RemoteProtocolError as error:
            if self._http.our_state in (h11.IDLE, h11.SEND_RESPONSE):
                # The gateway's error format; 3 is gRPC's INVALID_ARGUMENT.
                self._respond(error.error_status_hint, orjson.dumps({"code": 3, "message": str(error), "details": []}))
            self._close()

    def lost(self) -> None:
        """Handle the loss of the connection by cancelling the current call."""
        self._is_closed = True
        if self._call is not None:
            self._call.close()

    def writable(self) -> None:
        """Resume a streamed response, because the transport accepts data again."""
        if isinstance(self._call, gateway.StreamingCall):
            self._call.resume()

    def _close(self) -> None:
        self.lost()
        self._transport.close()

    def _handle_events(self) -> None:
        while self._websocket is None and not self._is_closed:
            event = self._http.next_event()
            if isinstance(event, h11.Request):
                self._begin_request(event)
            elif isinstance(event, h11.Data):
                self._receive_body(bytes(event.data))
            elif isinstance(event, h11.EndOfMessage):
                self._end_body()
            else:
                self._transport.pause_reading(event is h11.PAUSED and len(self._http.trailing_data[0]) > AHEAD_BYTES_MAX)
                return

    def _begin_request(self, request: h11.Request) -> None:
        self._http_method, self._body, self._body_bytes = request.method, bytearray(), 0
        headers = self._headers = {name.decode(): value.decode("latin-1") for name, value in request.headers}
        try:
            self._url = urlsplit(request.target.decode())
        except ValueError:
            raise h11.RemoteProtocolError("the target is not a URL") from None
        _check_origin(headers)
        if "transfer-encoding" in headers and "content-length" in headers:
            raise h11.RemoteProtocolError("both Transfer-Encoding and Content-Length are set")
        _check_size(int(headers.get("content-length", 0)))
        if self._http.they_are_waiting_for_100_continue:
            self._send(h11.InformationalResponse(status_code=100, reason="Continue", headers=[]))
        method = BY_GATEWAY_PATH.get(self._url.path)  # the gRPC method that this URL stands for, if any
        if method is not None and headers.get("upgrade", "").lower() == "websocket":
            self._upgrade(method)
        elif method is not None and self._http_method == b"POST" and method.has_response_stream:
            self._start_streaming_call(method, lambda status, line: self._send_body_chunk(status, line + b"\n"), self._finish)

    def _receive_body(self, data: bytes) -> None:
        self._body_bytes += len(data)
        _check_size(self._body_bytes)
        if isinstance(self._call, gateway.StreamingCall):
            self._call.receive_bytes(data)
        else:
            self._body += data

    def _end_body(self) -> None:
        path = self._url.path
        if isinstance(self._call, gateway.StreamingCall):
            self._call.half_close()
        elif path in pages.PAGES and self._http_method in (b"GET", b"HEAD"):
            pages.PAGES[path](self._context, self._url.query, self._respond)
        elif path not in BY_GATEWAY_PATH:
            self._respond(404, gateway.NOT_FOUND if path.startswith("/v3/") else b"404 page not found\n")
        elif self._http_method != b"POST":
            self._respond(501, gateway.NOT_ALLOWED)
        else:
            self._call = gateway.UnaryCall(self._context, BY_GATEWAY_PATH[path], self._headers, self._respond)
            self._call.start(bytes(self._body))

    def _start_streaming_call(self, method: Method, write: Callable[[int, bytes], object], finish: Callable[[], object]) -> None:
        self._call = gateway.StreamingCall(self._context, self._monitor, method, self._headers, write, finish, self._transport.is_full)
        self._call.start()

    def _send(self, event: h11.Event) -> None:
        if not self._is_closed:
            self._transport.write(self._http.send(event) or b"")

    def _send_body_chunk(self, status: int, data: bytes, headers: list[tuple[str, str]] | None = None) -> None:
        """Send a piece of the response body, preceded by the status line and the headers if those are not sent yet."""
        if self._http.our_state is not h11.SEND_BODY:
            self._send(
                h11.Response(status_code=status, reason=responses.get(status, ""), headers=headers or [("Content-Type", pages.JSON)])
            )
        if data and self._http_method != b"HEAD":
            self._send(h11.Data(data))

    def _respond(self, status: int, body: bytes, content_type: str = pages.JSON) -> None:
        self._send_body_chunk(status, body, [("Content-Type", content_type), ("Content-Length", str(len(body)))])
        self._finish()

    def _finish(self) -> None:
        """End the response, then go on with the next request or close."""
        self._send_body_chunk(200, b"")  # sends the headers of a stream that has produced no output
        self._send(h11.EndOfMessage())
        if self._http.our_state is not h11.DONE or self._http.their_state is not h11.DONE:
            self._close()
            return
        self._call, self._http_method = None, b""
        self._http.start_next_cycle()
        if self._http.trailing_data[0]:
            self._soon(self.receive, b"")

    def _upgrade(self, method: Method) -> None:
        accept = generate_accept_token(self._headers.get("sec-websocket-key", "").encode("latin-1")).decode()
        headers = [("Upgrade", "websocket"), ("Connection", "Upgrade"), ("Sec-WebSocket-Accept", accept)]
        if self._headers.get("sec-websocket-protocol", "").startswith("Bearer"):
            headers.append(("Sec-WebSocket-Protocol", "Bearer"))
        self._send(h11.InformationalResponse(status_code=101, reason=responses[101], headers=headers))
        websocket = self._websocket = WebSocket(ConnectionType.SERVER)

        def write(status: int, line: bytes) -> None:
            self._transport.write(websocket.send(events.TextMessage(line.decode(errors="replace"))))

        self._start_streaming_call(method, write, lambda: self._close_websocket(websocket, CLOSE_NORMAL))
        self._receive_frames(websocket, self._http.trailing_data[0])

    def _receive_frames(self, websocket: WebSocket, data: bytes) -> None:
        websocket.receive_data(data)
        for event in websocket.events():
            if self._is_closed:
                return
            if isinstance(event, events.Ping):
                self._transport.write(websocket.send(event.response()))
            elif isinstance(event, events.CloseConnection):
                self._close_websocket(websocket, event.code)
            elif isinstance(event, events.Message):
                self._body += event.data.encode() if isinstance(event.data, str) else event.data
                if len(self._body) > BODY_BYTES_MAX:
                    self._close_websocket(websocket, CLOSE_TOO_LARGE)
                elif event.message_finished and isinstance(self._call, gateway.StreamingCall):
                    self._call.receive_bytes(bytes(self._body))
                    self._body.clear()

    def _close_websocket(self, websocket: WebSocket, code: int) -> None:
        if websocket.state in (ConnectionState.OPEN, ConnectionState.REMOTE_CLOSING):
            self._transport.write(websocket.send(events.CloseConnection(code)))
        self._close()


def _check_origin(headers: dict[str, str]) -> None:
    """Refuse a request that a browser sends for a web page, since any page could otherwise write to a member on loopback.

    WebSocket libraries give the server's own address as their origin, which no page has. A name could be rebound to loopback by its owner.
    """
    if "origin" not in headers:
        return
    authority = headers["origin"].partition("://")[2]
    host = authority.rpartition(":")[0].strip("[]")
    is_address = host == "localhost" or parse_address(host) is not None
    if authority != headers.get("host") or not is_address:
        raise h11.RemoteProtocolError("requests from web pages are refused; send no Origin header", 403)


def _check_size(size: int) -> None:
    if size > BODY_BYTES_MAX:
        raise h11.RemoteProtocolError("the body is too large", 413)
