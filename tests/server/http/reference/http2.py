"""The server side of HTTP/2 in plain Python: the reference of ``_core/server/connection.pyx`` and ``streams.pyx``."""

from collections import deque
from collections.abc import Callable
from struct import Struct

from kubesim.server.http.http2 import StreamHandler
from tests.server.http.reference.hpack import HEADER_BYTES_MAX, Decoder, Headers, HpackError

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

# Frame types and flags.
DATA, HEADERS, PRIORITY, RST_STREAM, SETTINGS, PUSH_PROMISE, PING, GOAWAY, WINDOW_UPDATE, CONTINUATION = range(10)
END_STREAM = ACK = 0x1
END_HEADERS = 0x4
HEADER_TABLE_SIZE = 1
PADDED = 0x8
HAS_PRIORITY = 0x20

# Error codes.
NO_ERROR, PROTOCOL_ERROR, INTERNAL_ERROR, FLOW_CONTROL_ERROR = 0, 1, 2, 3
STREAM_CLOSED, FRAME_SIZE_ERROR, REFUSED_STREAM, CANCEL = 5, 6, 7, 8
COMPRESSION_ERROR, ENHANCE_YOUR_CALM = 9, 11

INITIAL_WINDOW_SIZE, MAX_CONCURRENT_STREAMS, MAX_FRAME_SIZE, MAX_HEADER_LIST_SIZE = 4, 3, 5, 6  # the ids of settings
WINDOW_DEFAULT = 65535
WINDOW_MAX = (1 << 31) - 1
WITHOUT_RESERVED_BIT = (1 << 31) - 1  # masks a stream id or a window increment
STREAM_WINDOW = 4 << 20  # receive window per stream
CONNECTION_WINDOW = 64 << 20
FRAME_BYTES_MAX = 16384
STREAMS_MAX = 100_000
QUEUE_BYTES_MAX = 1 << 20  # queued bytes at which a stream reports ``is_full``

_FRAME_HEADER = Struct(">HBBBI")  # 9 bytes: the length (high 16 bits, low 8 bits), type, flags and stream id
_FRAME_HEADER_BYTES = _FRAME_HEADER.size
_U32 = Struct(">I")
_SETTING = Struct(">HI")  # id and value
NO_FLAGS = 0
CONNECTION_STREAM = 0  # the stream id of the frames that apply to the whole connection


class ConnectionError_(Exception):
    """The peer violated the protocol. ``code`` is the error code for the GOAWAY frame."""

    def __init__(self, code: int, reason: str) -> None:
        super().__init__(reason)
        self.code = code


def frame(kind: int, flags: int, stream: int, payload: bytes | memoryview = b"") -> bytes:
    """Encode a frame of type ``kind`` for the stream with id ``stream``."""
    size = len(payload)
    return _FRAME_HEADER.pack(size >> 8, size & 0xFF, kind, flags, stream) + payload


def header_frames(stream: int, block: bytes) -> bytes:
    """Encode a header block as a HEADERS frame, and CONTINUATION frames for what that cannot hold."""
    if len(block) <= FRAME_BYTES_MAX:
        return frame(HEADERS, END_HEADERS, stream, block)
    first, *middle, last = (block[start : start + FRAME_BYTES_MAX] for start in range(0, len(block), FRAME_BYTES_MAX))
    continued = b"".join(frame(CONTINUATION, NO_FLAGS, stream, part) for part in middle)
    return frame(HEADERS, NO_FLAGS, stream, first) + continued + frame(CONTINUATION, END_HEADERS, stream, last)


class _ClosedHandler:
    """The handler of a closed stream, which ignores everything."""

    def data(self, data: bytes) -> None:
        pass

    def end_of_request(self) -> None:
        pass

    reset = writable = end_of_request


CLOSED_HANDLER = _ClosedHandler()


def _never_full() -> bool:
    return False


class Stream:
    """One request and its response. A handler reads the request's ``headers``, and responds with ``send_headers``, ``send`` and ``end``."""

    __slots__ = (
        "_connection",
        "_queue",
        "_was_full",
        "handler",
        "headers",
        "is_closed",
        "is_remote_closed",
        "number",
        "queued_bytes",
        "unacknowledged_bytes",
        "window",
    )

    def __init__(self, connection: "Connection", number: int, headers: Headers, window: int) -> None:
        self._connection = connection
        self._queue: deque[tuple[bytes | memoryview, bool]] = deque()  # unsent output, as (bytes, is_trailers)
        self._was_full = False  # the handler has seen ``is_full``, and waits for ``writable``
        self.number = number  # the stream id
        self.headers = headers
        self.handler: StreamHandler
        self.window = window  # the send window: how many more bytes the peer accepts
        self.queued_bytes = 0
        self.unacknowledged_bytes = 0  # received bytes not yet acknowledged with WINDOW_UPDATE
        self.is_closed = False
        self.is_remote_closed = False  # the peer has sent END_STREAM

    @property
    def is_full(self) -> bool:
        """Whether the handler should pause sending until ``handler.writable()`` is called."""
        if self.queued_bytes > QUEUE_BYTES_MAX or self._connection.is_full():
            self._was_full = True
            return True
        return False

    def send(self, data: bytes) -> None:
        """Send a chunk of the response body."""
        if self.is_closed or not data:
            return
        size = len(data)
        connection = self._connection
        if not self._queue and size <= FRAME_BYTES_MAX and size <= self.window and size <= connection.window:
            self.window -= size
            connection.window -= size
            connection.write(frame(DATA, NO_FLAGS, self.number, data))
            return
        self._queue.append((memoryview(data), False))  # not trailers; a view avoids copying the remainder for each frame
        self.queued_bytes += size
        self.flush()

    def send_headers(self, block: bytes) -> None:
        """Send the response headers, encoded by ``hpack.encode``."""
        if not self.is_closed:
            self._connection.write(header_frames(self.number, self._connection.next_block(block)))

    def end(self, block: bytes) -> None:
        """Send the trailers (or headers and trailers in one), if ``block`` has any, and close the stream."""
        if self.is_closed:
            return
        if self._queue:
            self._queue.append((block, True))  # marked as trailers, to be sent after the queued data
            return
        self._finish(block)

    def _finish(self, block: bytes) -> None:
        connection = self._connection
        if block:
            block = connection.next_block(block)
        connection.write(frame(HEADERS, END_HEADERS | END_STREAM, self.number, block) if block else frame(DATA, END_STREAM, self.number))
        if not self.is_remote_closed:
            connection.write(frame(RST_STREAM, NO_FLAGS, self.number, _U32.pack(NO_ERROR)))
        self.close()

    def send_response(self, headers: bytes, data: bytes, trailers: bytes) -> None:
        """Send a complete response."""
        self.send_headers(headers)
        self.send(data)
        self.end(trailers)

    def reset(self, code: int) -> None:
        """Abort the stream with RST_STREAM."""
        if not self.is_closed:
            self._connection.write(frame(RST_STREAM, NO_FLAGS, self.number, _U32.pack(code)))
            self.close()

    def close(self) -> None:
        """Remove the stream and drop its handler, which breaks the reference cycle. Nothing more is sent."""
        self.is_closed = True
        self.handler = CLOSED_HANDLER
        self._queue.clear()
        self._connection.streams.pop(self.number, None)
        self._connection.waiting.pop(self, None)

    def abort(self) -> None:
        """Close the stream, and notify its handler that the peer has reset it or disconnected."""
        handler = self.handler
        self.close()
        handler.reset()

    def fail(self, code: int) -> None:
        """Reset the stream for an error of the peer, and notify its handler."""
        handler = self.handler
        self.reset(code)
        handler.reset()

    def flush(self) -> None:
        """Send as much queued data as the flow control windows allow."""
        connection, queue = self._connection, self._queue
        while queue:
            data, is_trailers = queue[0]
            if is_trailers:
                queue.clear()
                self._finish(bytes(data))
                return
            size = min(len(data), FRAME_BYTES_MAX, self.window, connection.window)
            if size <= 0 and data:
                connection.waiting[self] = None
                return
            connection.write(frame(DATA, NO_FLAGS, self.number, data[:size]))
            self.window -= size
            connection.window -= size
            self.queued_bytes -= size
            if size == len(data):
                queue.popleft()
            else:
                queue[0] = (data[size:], is_trailers)
        connection.waiting.pop(self, None)
        self.notify_writable()

    def notify_writable(self) -> None:
        """Notify a paused handler that it can resume."""
        if self._was_full and not self.is_closed and not self.is_full:
            self._was_full = False
            self.handler.writable()


class Connection:
    """One HTTP/2 connection.

    Args:
        open_stream: Returns the handler of a new stream, or None to refuse the stream.
        write: Sends bytes to the peer.
        is_full: Returns whether the transport's send buffer is full. By default it never is.
        header_bytes_max: Larger headers end the connection. The peer is told this limit.
    """

    def __init__(
        self,
        open_stream: Callable[[Stream], StreamHandler | None],
        write: Callable[[bytes], object],
        is_full: Callable[[], bool] = _never_full,
        header_bytes_max: int = HEADER_BYTES_MAX,
    ) -> None:
        self._header_bytes_max = header_bytes_max
        self._open_stream = open_stream
        self.write = write
        self.is_full = is_full
        self.streams: dict[int, Stream] = {}
        self.waiting: dict[Stream, None] = {}  # an ordered set of the streams that are blocked by flow control
        self.window = WINDOW_DEFAULT  # the connection's send window
        self.is_over = False  # whether the connection has been closed or lost
        self.peer_streams_max: int | None = None  # the peer's MAX_CONCURRENT_STREAMS; None until its SETTINGS arrive
        self._buffer = b""
        self._decoder = Decoder(header_bytes_max)
        self._stream_window = WINDOW_DEFAULT  # initial send window of a stream
        self._unacknowledged_bytes = 0  # DATA bytes received since the connection's last WINDOW_UPDATE
        self._last_number = 0  # the highest stream id that has been opened
        self._partial_block: tuple[int, int, bytes] | None = None  # (stream id, flags, bytes) of the latest HEADERS, until decoded
        self._continued = bytearray()  # the payloads of the CONTINUATION frames that have followed it
        self._table_update = b""  # begins the next header block

    def next_block(self, block: bytes) -> bytes:
        update, self._table_update = self._table_update, b""
        return update + block

    def begin(self) -> None:
        """Send the server's SETTINGS. Call once, after receiving the client preface."""
        settings = {INITIAL_WINDOW_SIZE: STREAM_WINDOW, MAX_CONCURRENT_STREAMS: STREAMS_MAX, MAX_HEADER_LIST_SIZE: self._header_bytes_max}
        payload = b"".join(_SETTING.pack(*setting) for setting in settings.items())
        increment = _U32.pack(CONNECTION_WINDOW - WINDOW_DEFAULT)
        self.write(frame(SETTINGS, NO_FLAGS, CONNECTION_STREAM, payload) + frame(WINDOW_UPDATE, NO_FLAGS, CONNECTION_STREAM, increment))

    def receive(self, data: bytes) -> None:
        """Parse bytes from the peer, and handle each complete frame."""
        if self.is_over:
            return
        buffer = self._buffer + data if self._buffer else data
        offset, size = 0, len(buffer)
        try:
            while size - offset >= _FRAME_HEADER_BYTES:
                high, low, kind, flags, number = _FRAME_HEADER.unpack_from(buffer, offset)
                length = high << 8 | low
                if length > FRAME_BYTES_MAX:
                    raise ConnectionError_(FRAME_SIZE_ERROR, f"a frame of {length} bytes")
                if size - offset - _FRAME_HEADER_BYTES < length:
                    break
                offset += _FRAME_HEADER_BYTES
                self._on_frame(kind, flags, number & WITHOUT_RESERVED_BIT, buffer[offset : offset + length])
                offset += length
        except ConnectionError_ as error:
            self.go_away(error.code, str(error))
            return
        self._buffer = buffer[offset:]

    def go_away(self, code: int = NO_ERROR, reason: str = "") -> None:
        """Send GOAWAY and close all streams."""
        if not self.is_over:
            self.write(frame(GOAWAY, NO_FLAGS, CONNECTION_STREAM, _U32.pack(self._last_number) + _U32.pack(code) + reason.encode()[:200]))
            self.lost()

    def lost(self) -> None:
        """Handle the loss of the connection."""
        self.is_over = True
        for stream in list(self.streams.values()):
            stream.abort()

    def writable(self) -> None:
        """Resume sending once ``is_full`` is false again."""
        for stream in list(self.streams.values()):
            stream.notify_writable()

    # -- frames

    def _on_frame(self, kind: int, flags: int, number: int, payload: bytes) -> None:
        if self._partial_block is not None and (kind != CONTINUATION or number != self._partial_block[0]):
            raise ConnectionError_(PROTOCOL_ERROR, "expected a CONTINUATION frame")
        _check_frame(kind, number, len(payload))
        if kind == DATA:
            self._on_data(flags, number, payload)
        elif kind == HEADERS:
            self._on_headers(flags, number, payload)
        elif kind == WINDOW_UPDATE:
            self._on_window_update(number, payload)
        elif kind == RST_STREAM:
            stream = self.streams.get(number)
            if stream is not None:
                stream.abort()
        elif kind == SETTINGS:
            self._on_settings(flags, payload)
        elif kind == PING:
            if not flags & ACK:
                self.write(frame(PING, ACK, CONNECTION_STREAM, payload))
        elif kind == CONTINUATION:
            if self._partial_block is None:
                raise ConnectionError_(PROTOCOL_ERROR, "a continuation of nothing")
            self._continued += payload
            if len(self._continued) > self._header_bytes_max:
                raise ConnectionError_(ENHANCE_YOUR_CALM, "the headers are too large")
            if flags & END_HEADERS:
                self._end_headers()
        elif kind == PUSH_PROMISE:
            raise ConnectionError_(PROTOCOL_ERROR, "a client pushes nothing")

    def _on_data(self, flags: int, number: int, payload: bytes) -> None:
        size = len(payload)
        self._unacknowledged_bytes += size
        if self._unacknowledged_bytes > CONNECTION_WINDOW // 2:
            self.write(frame(WINDOW_UPDATE, NO_FLAGS, CONNECTION_STREAM, _U32.pack(self._unacknowledged_bytes)))
            self._unacknowledged_bytes = 0
        stream = self.streams.get(number)
        if stream is None:
            if number > self._last_number:
                raise ConnectionError_(PROTOCOL_ERROR, f"data on stream {number}, which is not open")
            return  # it was closed on our side
        if stream.is_remote_closed:
            stream.fail(STREAM_CLOSED)
            return
        stream.unacknowledged_bytes += size
        if stream.unacknowledged_bytes > STREAM_WINDOW // 2 and not flags & END_STREAM:
            self.write(frame(WINDOW_UPDATE, NO_FLAGS, number, _U32.pack(stream.unacknowledged_bytes)))
            stream.unacknowledged_bytes = 0
        if flags & PADDED:
            payload = _without_padding(payload)
        if flags & END_STREAM:
            stream.is_remote_closed = True
        if payload:
            stream.handler.data(payload)
        if flags & END_STREAM:
            stream.handler.end_of_request()

    def _on_headers(self, flags: int, number: int, payload: bytes) -> None:
        if flags & PADDED:
            payload = _without_padding(payload)
        if flags & HAS_PRIORITY:
            if len(payload) < 5:
                raise ConnectionError_(FRAME_SIZE_ERROR, "a priority is cut off")
            payload = payload[5:]  # skip the stream dependency and the weight
        self._partial_block = (number, flags, payload)
        if flags & END_HEADERS:
            self._end_headers()

    def _decode_header_block(self) -> tuple[int, int, Headers]:
        """Decode the header block that has just been completed. Return its stream id, flags and headers."""
        assert self._partial_block is not None
        number, flags, block = self._partial_block
        self._partial_block = None
        if self._continued:
            block += self._continued
            self._continued.clear()
        try:
            headers = self._decoder.decode(block)
        except HpackError as error:
            raise ConnectionError_(COMPRESSION_ERROR, str(error)) from None
        return number, flags, headers

    def _end_headers(self) -> None:
        number, flags, headers = self._decode_header_block()
        stream = self.streams.get(number)
        if stream is not None:  # trailers
            if flags & END_STREAM and not stream.is_remote_closed:
                stream.is_remote_closed = True
                stream.handler.end_of_request()
            return
        if number <= self._last_number:
            return  # trailers of a stream that we have closed
        if number % 2 == 0:
            raise ConnectionError_(PROTOCOL_ERROR, f"stream {number} is even")
        self._last_number = number
        self._begin_stream(number, headers, bool(flags & END_STREAM))

    def _begin_stream(self, number: int, headers: Headers, has_ended: bool) -> None:
        stream = Stream(self, number, headers, self._stream_window)
        handler = self._open_stream(stream) if len(self.streams) < STREAMS_MAX else None
        if handler is None:
            stream.reset(REFUSED_STREAM)
            return
        if stream.is_closed:
            return  # the response is already complete
        stream.handler = handler
        self.streams[number] = stream
        if has_ended:
            stream.is_remote_closed = True
            handler.end_of_request()

    def _on_settings(self, flags: int, payload: bytes) -> None:
        if flags & ACK:
            return
        if len(payload) % _SETTING.size:
            raise ConnectionError_(FRAME_SIZE_ERROR, "settings of a bad size")
        if self.peer_streams_max is None:
            self.peer_streams_max = STREAMS_MAX
        for name, value in _SETTING.iter_unpack(payload):
            if name == MAX_CONCURRENT_STREAMS:
                self.peer_streams_max = value
            elif name == HEADER_TABLE_SIZE and value < 4096:
                self._table_update = b"\x20"
            elif name == INITIAL_WINDOW_SIZE:
                if value > WINDOW_MAX:
                    raise ConnectionError_(FLOW_CONTROL_ERROR, "a window that is too large")
                difference = value - self._stream_window
                self._stream_window = value
                for stream in list(self.streams.values()):
                    stream.window += difference
        self.write(frame(SETTINGS, ACK, CONNECTION_STREAM))
        for stream in list(self.waiting):
            stream.flush()

    def _on_window_update(self, number: int, payload: bytes) -> None:
        increment = _U32.unpack(payload)[0] & WITHOUT_RESERVED_BIT
        if number == CONNECTION_STREAM:
            self.window += increment
            if self.window > WINDOW_MAX or not increment:
                raise ConnectionError_(FLOW_CONTROL_ERROR, "a window that is too large")
            for stream in list(self.waiting):
                stream.flush()
            return
        target_stream = self.streams.get(number)
        if target_stream is not None:
            target_stream.window += increment
            if target_stream.window > WINDOW_MAX:
                target_stream.fail(FLOW_CONTROL_ERROR)
            elif target_stream in self.waiting:
                target_stream.flush()


def _without_padding(payload: bytes) -> bytes:
    if not payload or payload[0] >= len(payload):
        raise ConnectionError_(PROTOCOL_ERROR, "more padding than data")
    return payload[1 : len(payload) - payload[0]]


def _check_frame(kind: int, number: int, size: int) -> None:
    wrong_kinds = (SETTINGS, PING, GOAWAY) if number else (DATA, HEADERS, PRIORITY, RST_STREAM)
    if kind in wrong_kinds:
        raise ConnectionError_(PROTOCOL_ERROR, f"a frame of type {kind} on stream {number}")
    if size != {PRIORITY: 5, RST_STREAM: 4, PING: 8, WINDOW_UPDATE: 4}.get(kind, size):
        raise ConnectionError_(FRAME_SIZE_ERROR, f"a frame of type {kind} with {size} bytes")
