"""The client side of an HTTP/2 connection, for gRPC calls to etcd. It does no I/O itself.

It reuses the framing and flow control of the server side (``http2.py``). A stream is "started" once its request headers are sent; until
then it waits for the number of open streams to fall below the server's limit. ``number`` is a stream ID, and ``block`` is an HPACK-encoded
block of headers.
"""

from collections.abc import Callable

from kubesim.server.http.hpack import Headers
from kubesim.server.http.http2 import (
    DATA,
    END_STREAM,
    GOAWAY,
    PING,
    PREFACE,
    REFUSED_STREAM,
    RST_STREAM,
    SETTINGS,
    WINDOW_MAX,
    Connection,
    Stream,
    StreamHandler,
    frame,
    header_frames,
)

STREAM_ID_MAX = (1 << 31) - 3  # the last stream ID that a connection uses


class ClientStream(Stream):
    """A client stream. ``headers`` holds the response headers, and the trailers once they arrive."""

    __slots__ = ("unsent_headers", "was_refused")
    connection: "ClientConnection"

    def __init__(self, connection: "ClientConnection", number: int, block: bytes) -> None:
        super().__init__(connection, number, Headers(), window=0)  # without a window, data stays queued until the stream starts
        self.unsent_headers: bytes | None = block
        self.was_refused = False  # the server has not processed it, so any request may be sent again

    def flush(self) -> None:
        """Send what the windows allow, once the stream has started."""
        if self.unsent_headers is None:
            super().flush()

    def reset(self, code: int) -> None:
        """Cancel the request."""
        if self.unsent_headers is None:
            super().reset(code)
        else:
            self.close()

    def close(self) -> None:
        """Remove the stream, and start a waiting one in its place."""
        super().close()
        self.connection.unstarted.pop(self.number, None)
        self.connection.start_streams()

    def refuse(self) -> None:
        """End a stream that the server has not processed."""
        self.was_refused = True
        self.abort()

    def finish(self) -> None:
        """End the request body."""
        if not self.is_closed:
            self.queued_trailers = b""
            self.flush()

    def send_end(self, block: bytes) -> None:
        """End the request, and leave the stream open for the response."""
        self.connection.write(frame(DATA, END_STREAM, self.number, block))


class ClientConnection(Connection):
    """One connection to a server. ``write`` sends bytes to it.

    Call ``begin`` once, then ``open`` for each request. Pass all bytes from the server to ``receive``.
    """

    def __init__(self, write: Callable[[bytes], object]) -> None:
        super().__init__(_refuse_server_stream, write)
        self._next_number = 1
        self._is_draining = False  # the server has sent GOAWAY
        self.unstarted: dict[int, ClientStream] = {}  # streams that wait because of the server's MAX_CONCURRENT_STREAMS

    def begin(self) -> None:
        """Send the preface and our settings."""
        self.write(PREFACE)
        super().begin()

    @property
    def is_exhausted(self) -> bool:
        """Whether no more streams can be opened."""
        return self.is_over or self._is_draining or self._next_number > STREAM_ID_MAX

    def open(self, block: bytes, handler: StreamHandler) -> ClientStream:
        """Open a stream with a block of request headers."""
        stream = self.unstarted[self._next_number] = ClientStream(self, self._next_number, block)
        self._next_number += 2
        stream.handler = handler
        self.start_streams()
        return stream

    def start_streams(self) -> None:
        """Start waiting streams up to the server's concurrency limit, which is taken as 1 until its SETTINGS arrive."""
        limit = 1 if self.peer_streams_max is None else self.peer_streams_max
        while self.unstarted and len(self.streams) < limit and not (self.is_over or self._is_draining):
            number = self.last_number = next(iter(self.unstarted))
            stream = self.streams[number] = self.unstarted.pop(number)
            self.write(header_frames(number, self.next_block(stream.unsent_headers or b"")))
            stream.unsent_headers = None
            stream.window = self.stream_window
            stream.flush()

    def lost(self) -> None:
        """Handle the loss of the connection. Streams that had not started are marked as refused."""
        super().lost()
        self._refuse_after(self.last_number)

    def _refuse_after(self, number: int) -> None:
        for stream in [*self.streams.values(), *self.unstarted.values()]:
            if stream.number > number and isinstance(stream, ClientStream):
                stream.refuse()

    def ping(self) -> None:
        """Send a PING. Any bytes received afterwards show that the server is alive."""
        self.write(frame(PING, flags=0, stream=0, payload=bytes(8)))

    def on_frame(self, kind: int, flags: int, number: int, payload: bytes) -> None:
        """Handle one frame, including those with which a server refuses streams."""
        if kind == GOAWAY:  # the payload has the last stream id that the server processes, and an error code (RFC 9113, 6.8)
            self._is_draining = True
            if len(payload) >= 8:
                last_processed = int.from_bytes(payload[:4]) & WINDOW_MAX  # the mask (2**31 - 1) clears the reserved bit
                self._refuse_after(min(last_processed, self.last_number))
            if payload[4:8] != bytes(4):  # any code but NO_ERROR
                self.lost()
        elif (
            kind == RST_STREAM
            and int.from_bytes(payload) == REFUSED_STREAM
            and isinstance(stream := self.streams.get(number), ClientStream)
        ):
            stream.refuse()
        else:
            super().on_frame(kind, flags, number, payload)
            if kind == SETTINGS:
                self.start_streams()

    def on_header_block(self, number: int, headers: Headers, ends_stream: bool) -> None:
        """Handle the headers or the trailers of a response."""
        stream = self.streams.get(number)
        if stream is None:
            return  # we have closed it
        stream.headers.update(headers)
        if ends_stream and not stream.is_remote_closed:
            stream.end_input()


def _refuse_server_stream(stream: Stream) -> None:
    """Return no handler, because a server may not open streams."""
