"""etcd's JSON gateway, which offers the gRPC API under /v3/ over HTTP/1.1. Streams are sent as lines of JSON or over a WebSocket.

The HTTP/1.1 server (``http1.py``) creates a ``UnaryCall`` or a ``StreamingCall`` for each request. Both decode the JSON and pass it to an
``Exchange``, which runs the gRPC method regardless of the transport. The exchange responds by calling their methods ``send`` and ``end``,
and pauses while ``is_full`` is true. ``context`` gives access to the etcd member and its settings, and ``method`` describes the gRPC method
with its request and response types. A message is a dict (``Fields``).

Upstream: grpc-gateway v2 and grpc-websocket-proxy as etcd sets them up.
"""

from collections.abc import Callable

import orjson

from kubesim._core.server.grpc_messages import TooLarge
from kubesim.etcd.api.context import Call, Context
from kubesim.etcd.api.exchange import LeaderMonitor, opener_of
from kubesim.etcd.api.transport import Exchange
from kubesim.etcd.wire.codec import Fields, encode
from kubesim.etcd.wire.json_text import JsonError, from_json, parse_json_stream, to_json
from kubesim.etcd.wire.schema import Method
from kubesim.server.etcd.errors import HTTP_STATUS, code_and_message

NOT_FOUND = b'{"code":5,"message":"Not Found","details":[]}'
NOT_ALLOWED = b'{"code":12,"message":"Method Not Allowed","details":[]}'


def error_body(error: Exception) -> tuple[int, bytes]:
    """Return the HTTP status and the body for an error."""
    code, message = code_and_message(error)
    return HTTP_STATUS.get(code, 500), orjson.dumps({"code": code, "message": message, "details": []})


def call_metadata(headers: dict[str, str]) -> Call:
    """Read a call's auth token and its "require leader" flag from the HTTP headers.

    As in etcd, a client certificate does not identify the user of the gateway.
    """
    token = headers.get("grpc-metadata-token", headers.get("authorization"))
    if token is None and headers.get("sec-websocket-protocol", "").startswith("Bearer"):
        token = headers["sec-websocket-protocol"].partition(",")[2].strip()
    needs_leader = headers.get("grpc-metadata-hasleader") == "true"
    return Call(token=None if token is None else token.removeprefix("Bearer "), needs_leader=needs_leader)


class UnaryCall:
    """A call with one request and one response. It calls ``respond(status, body)`` once."""

    def __init__(self, context: Context, method: Method, headers: dict[str, str], respond: Callable[[int, bytes], object]) -> None:
        self._context = context
        self._method = method
        self._headers = headers
        self._respond = respond
        self._message: Fields = {}
        self._exchange: Exchange | None = None
        self._has_ended = False

    def start(self, body: bytes) -> None:
        """Start the call with its complete body."""
        try:
            message = from_json(self._method.request, body)
            size, size_max = len(encode(self._method.request, message)), self._context.settings.message_bytes_max
            if size > size_max:
                raise TooLarge(size, size_max)
            self._exchange = opener_of(self._context, self._method)(call_metadata(self._headers), self)
            self._exchange.receive(message)
            self._exchange.half_close()
        except Exception as error:
            self.end(error)

    def send(self, message: Fields) -> None:
        """Hold the response until the call has ended."""
        self._message = message

    def end(self, error: Exception | None) -> None:
        """Send the response or the error."""
        if self._has_ended:
            return
        self._has_ended = True
        if error is None:
            self._respond(200, to_json(self._method.response, self._message))
        else:
            self._respond(*error_body(error))

    def is_full(self) -> bool:
        """Return False: a single response needs no flow control."""
        return False

    def close(self) -> None:
        """Drop the call."""
        self._has_ended = True
        if self._exchange is not None:
            self._exchange.close()


class StreamingCall:
    """A call with a stream of responses. The requests are concatenated JSON objects, and each response is a line.

    It calls ``write(status, line)`` for each response, and ``finish()`` at the end. Only the first status becomes the HTTP status.
    """

    def __init__(
        self,
        context: Context,
        monitor: LeaderMonitor,
        method: Method,
        headers: dict[str, str],
        write: Callable[[int, bytes], object],
        finish: Callable[[], object],
        is_full: Callable[[], bool],
    ) -> None:
        self._context = context
        self._monitor = monitor
        self._method = method
        self._headers = headers
        self._write = write
        self._finish = finish
        self.is_full = is_full
        self._unparsed = ""
        self._exchange: Exchange | None = None
        self._has_ended = False

    def start(self) -> None:
        try:
            call = call_metadata(self._headers)
            self._exchange = opener_of(self._context, self._method)(call, self)
            if call.needs_leader:
                self._monitor.add(self)  # it ends the stream if this member stays without a leader
        except Exception as error:
            self.end(error)

    def receive_bytes(self, data: bytes) -> None:
        """Pass on each request that these bytes complete, and keep the rest for later."""
        text = self._unparsed + data.decode("utf-8", "replace")
        consumed = 0
        try:
            for message, end in parse_json_stream(self._method.request, text):
                consumed = end
                size, size_max = len(encode(self._method.request, message)), self._context.settings.message_bytes_max
                if size > size_max:
                    raise TooLarge(size, size_max)
                if self._exchange is not None:
                    self._exchange.receive(message)
        except Exception as error:
            self.end(error)
        self._unparsed = text[consumed:]

    def half_close(self) -> None:
        """The client has sent its last request."""
        if self._unparsed.strip():
            self.end(JsonError("proto: syntax error: unexpected end of the request"))
        elif self._exchange is not None:
            self._exchange.half_close()

    def resume(self) -> None:
        """Continue sending responses, now that the send buffer has space."""
        if self._exchange is not None:
            self._exchange.resume()

    def send(self, message: Fields) -> None:
        if not self._has_ended:
            self._write(200, b'{"result":' + to_json(self._method.response, message) + b"}")

    def end(self, error: Exception | None) -> None:
        if self._has_ended:
            return
        self._has_ended = True
        if error is not None:
            status, body = error_body(error)
            self._write(status, b'{"error":' + body + b"}")
        self.close()
        self._finish()

    def close(self) -> None:
        """Drop the call."""
        self._has_ended = True
        self._monitor.drop(self)
        exchange, self._exchange = self._exchange, None
        if exchange is not None:
            exchange.close()
