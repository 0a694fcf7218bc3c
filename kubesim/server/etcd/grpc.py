"""Serves etcd's API as gRPC. Each call is one HTTP/2 stream, and its status is sent in the trailers.

Upstream: the gRPC HTTP/2 protocol (PROTOCOL-HTTP2.md).
"""

import zlib
from typing import Any
from urllib.parse import quote

from kubesim.etcd.api.context import Call, Context
from kubesim.etcd.api.exchange import LeaderMonitor, open_exchange
from kubesim.etcd.api.server import BY_PATH
from kubesim.etcd.api.transport import Exchange
from kubesim.etcd.errors import Refused
from kubesim.etcd.wire.codec import DecodeError, Fields, decode, encode
from kubesim.etcd.wire.schema import Method
from kubesim.server.etcd.errors import DEADLINE_EXCEEDED, UNIMPLEMENTED, code_and_message, too_large
from kubesim.server.http import hpack
from kubesim.server.http.grpc_messages import Messages, TooLarge, with_length_prefix
from kubesim.server.http.http2 import Stream

HEADERS = hpack.encode([(":status", "200"), ("content-type", "application/grpc")])
TRAILERS_OK = hpack.encode([("grpc-status", "0"), ("grpc-message", "")])
TIMEOUT_UNITS_NS = {"H": 3600 * 10**9, "M": 60 * 10**9, "S": 10**9, "m": 10**6, "u": 1000, "n": 1}


def call_metadata(headers: dict[str, str], common_name: str) -> Call:
    """Return the metadata of a call from its headers. ``common_name`` is that of the client's TLS certificate."""
    token = headers.get("token", headers.get("authorization"))
    return Call(None if token is None else token.removeprefix("Bearer "), headers.get("hasleader") == "true", common_name)


def trailers_of(error: Exception) -> list[tuple[str, str]]:
    """Return the trailers for an error."""
    code, message = code_and_message(error)
    return [("grpc-status", str(code)), ("grpc-message", quote(message, safe=" !\"#$&'()*+,/:;<=>?@[\\]^_`{|}"))]


def timeout_ns_of(text: str) -> int:
    """Parse a ``grpc-timeout`` header; 0 if it is invalid.

    >>> timeout_ns_of("5S")
    5000000000
    """
    number, unit = text[:-1], text[-1:]
    return int(number) * TIMEOUT_UNITS_NS[unit] if unit in TIMEOUT_UNITS_NS and number.isascii() and number.isdigit() else 0


class GrpcCall:
    """Connects an HTTP/2 stream to an ``Exchange``, the transport-independent side of a call.

    It decodes the stream's bytes into request messages for the exchange, and encodes the responses that the exchange sends. ``context`` is
    the etcd member that serves the call. ``monitor`` ends the streams that require a leader once the member has long had none.
    """

    __slots__ = ("_context", "_exchange", "_has_sent_headers", "_is_over", "_messages", "_method", "_monitor", "_stream", "_timer")

    def __init__(self, context: Context, monitor: LeaderMonitor, method: Method, call: Call, stream: Stream) -> None:
        self._context = context
        self._monitor = monitor
        self._method = method
        self._stream = stream
        self._messages = Messages(context.settings.message_bytes_max)
        self._has_sent_headers = False
        self._is_over = False
        timeout = stream.headers.get("grpc-timeout")
        timeout_ns = timeout_ns_of(timeout) if timeout else 0
        self._timer = context.member.after(timeout_ns, self._timed_out) if timeout_ns else 0  # the timer's handle; 0 if there is none
        self._exchange: Exchange | None = None  # set first, because ``open_exchange`` may call back into this object
        self._exchange = open_exchange(context, call, method, self)
        if call.needs_leader and method.has_response_stream:
            monitor.add(self)

    # -- called by the HTTP/2 stream

    def data(self, data: bytes) -> None:
        """Pass on each request message that these bytes complete."""
        try:
            for is_compressed, message in self._messages.take(data):
                self._receive_message(message, is_compressed)
        except TooLarge as error:
            self.end(too_large(error.size, self._messages.bytes_max))

    def _receive_message(self, data: bytes, is_compressed: int) -> None:
        if self._exchange is None:
            return  # an earlier message has ended the call
        try:
            if is_compressed:
                data = self._decompress(data)
            self._exchange.receive(decode(self._method.request, data))
        except (DecodeError, Refused) as error:
            self.end(error)

    def _decompress(self, data: bytes) -> bytes:
        if self._stream.headers.get("grpc-encoding") != "gzip":
            raise Refused(UNIMPLEMENTED, "grpc: Decompressor is not installed for grpc-encoding")
        size_max = self._context.settings.message_bytes_max
        try:
            unpacked = zlib.decompressobj(31).decompress(data, size_max + 1)  # wbits=31 selects the gzip format
        except zlib.error as error:
            raise DecodeError(str(error)) from None
        if len(unpacked) > size_max:
            raise too_large(len(unpacked), size_max)
        return unpacked

    def end_of_request(self) -> None:
        """The client has sent its last message."""
        if not self._is_over and self._exchange is not None:
            self._exchange.half_close()

    def reset(self) -> None:
        """Abandon the call, because the stream was reset or its connection was lost."""
        self._close()

    def writable(self) -> None:
        """Continue sending responses, now that the send buffer has space."""
        if not self._is_over and self._exchange is not None:
            self._exchange.resume()

    # -- called by the exchange

    def send(self, message: Fields) -> None:
        """Send a response."""
        data = with_length_prefix(encode(self._method.response, message))
        if not self._method.has_response_stream:
            self._is_over = True
            self._stream.send_response(HEADERS, data, TRAILERS_OK)
            return
        if not self._has_sent_headers:
            self._has_sent_headers = True
            self._stream.send_headers(HEADERS)
        self._stream.send(data)

    def end(self, error: Exception | None) -> None:
        """End the call with the status of ``error``, or with OK if it is None."""
        if not self._is_over:
            self._is_over = True
            trailers = TRAILERS_OK if error is None else hpack.encode(trailers_of(error))
            self._stream.end(trailers if self._has_sent_headers else HEADERS + trailers)
        self._close()

    def is_full(self) -> bool:
        """Whether the send buffer is full."""
        return self._stream.is_full

    def _timed_out(self) -> None:
        self._timer = 0
        self.end(Refused(DEADLINE_EXCEEDED, "context deadline exceeded"))

    def _close(self) -> None:
        self._is_over = True
        if self._timer:
            self._context.member.cancel(self._timer)
            self._timer = 0
        self._monitor.drop(self)
        exchange, self._exchange = self._exchange, None
        if exchange is not None:
            exchange.close()


class RefusedStream:
    """The handler of a stream that was refused at once; it ignores the rest of the request."""

    def __init__(self) -> None:
        self.data = self.reset = self.end_of_request = self.writable = _ignore


def _ignore(*_: Any) -> None:
    return None


def open_stream(context: Context, monitor: LeaderMonitor, common_name: str, stream: Stream) -> Any:
    """Begin a call on a new stream and return its handler."""
    headers = stream.headers
    method = BY_PATH.get(headers.get(":path", ""))
    try:
        if not headers.get("content-type", "").startswith("application/grpc"):
            stream.end(hpack.encode([(":status", "415")]))
            return RefusedStream()
        if method is None:
            service, _, name = headers.get(":path", "").strip("/").partition("/")
            is_known_service = any(path.startswith(f"/{service}/") for path in BY_PATH)
            raise Refused(
                UNIMPLEMENTED, f"unknown method {name} for service {service}" if is_known_service else f"unknown service {service}"
            )
        return GrpcCall(context, monitor, method, call_metadata(headers, common_name), stream)
    except Exception as error:
        stream.end(HEADERS + hpack.encode(trailers_of(error)))
        return RefusedStream()
