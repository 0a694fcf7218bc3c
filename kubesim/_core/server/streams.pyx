# cython: boundscheck=True, nonecheck=True
"""The streams of an HTTP/2 connection, and the flow control of their output. The reference is tests/server/http/reference/http2.py."""

from libc.stdint cimport int64_t

from kubesim._core.server.frames cimport (
    DATA, END_HEADERS, END_STREAM, FRAME_BYTES_MAX, HEADERS, NO_ERROR, NO_FLAGS, RST_STREAM, WINDOW_DEFAULT, frame, header_frames,
    number_frame, response_frames,
)

from collections import deque

cdef enum:
    QUEUE_BYTES_MAX = 0x10_0000  # 1 MiB; a stream with more queued bytes is full

cdef bytes EMPTY_TABLE = b"\x20"  # sets the size of the dynamic table, which the encoder never uses, to 0 (RFC 7541, 4.2)


cdef class Sender:
    """The sending half of a connection, which its streams share."""

    def __init__(self, write, is_full):
        self.write, self.is_full = write, is_full
        self.streams, self.waiting = {}, {}
        self.window = WINDOW_DEFAULT

    cpdef bytes next_block(self, bytes block):
        """Return a header block as it must be sent now."""
        if not self.owes_table_size:
            return block
        self.owes_table_size = False
        return EMPTY_TABLE + block


cdef inline int64_t frame_room(Stream stream) except? -1:
    """The size of the largest DATA frame that may be sent now. It is negative if the peer has shrunk the window below what is in use."""
    return min(<int64_t> FRAME_BYTES_MAX, stream.window, stream.connection.window)


cdef inline int write_data(Stream stream, bytes data) except -1:
    stream.window -= len(data)
    stream.connection.window -= len(data)
    stream.connection.write(frame(DATA, NO_FLAGS, stream.number, data))
    return 0


cdef class Stream:
    """One request and its response. A handler reads the request's ``headers``, and responds with ``send_headers``, ``send`` and ``end``."""

    def __init__(self, Sender connection not None, int64_t number, headers, int64_t window):
        self.connection = connection
        self.number = number
        self.headers = headers
        self.window = window

    @property
    def is_full(self):
        """Whether the handler should pause sending until ``handler.writable()`` is called."""
        cdef bint is_full = self.queued_bytes > QUEUE_BYTES_MAX or self.connection.is_full()
        self.was_full |= is_full
        return is_full

    cpdef send(self, bytes data):
        """Send a chunk of the body."""
        if self.is_closed or not data:
            return
        if not self.queued_bytes and len(data) <= frame_room(self):
            write_data(self, data)
            return
        if self.queue is None:
            self.queue = deque()
        self.queue.append(data)
        self.queued_bytes += len(data)
        self.flush()

    cpdef send_headers(self, bytes block):
        """Send the response headers, encoded by ``hpack.encode``."""
        if not self.is_closed:
            self.connection.write(header_frames(self.number, self.connection.next_block(block)))

    cpdef end(self, bytes block):
        """Send the trailers (or headers and trailers in one), if ``block`` has any, and close the stream."""
        if self.queued_bytes:
            self.queued_trailers = block
        elif not self.is_closed:
            self.send_end(block)

    cpdef send_end(self, bytes block):
        """Send the last frame, now that no data is queued."""
        if block:
            self.connection.write(frame(HEADERS, END_HEADERS | END_STREAM, self.number, self.connection.next_block(block)))
        else:
            self.connection.write(frame(DATA, END_STREAM, self.number))
        if self.is_remote_closed:
            self.close()
        else:
            self.reset(NO_ERROR)

    cpdef send_response(self, bytes headers, bytes data, bytes trailers):
        """Send a complete response, in one write if the windows allow it. Headers and trailers must each fit into a frame."""
        if self.is_closed or self.queued_bytes or not self.is_remote_closed or not 0 < len(data) <= frame_room(self):
            self.send_headers(headers)
            self.send(data)
            self.end(trailers)
            return
        self.connection.window -= len(data)
        self.connection.write(response_frames(self.number, self.connection.next_block(headers), data, trailers))
        self.close()

    cpdef reset(self, int code):
        """Abort the stream with RST_STREAM."""
        if not self.is_closed:
            self.connection.write(number_frame(RST_STREAM, self.number, code))
            self.close()

    cpdef close(self):
        """Remove the stream and drop its handler, which breaks the reference cycle. Nothing more is sent."""
        self.is_closed = True
        self.handler = self.queue = self.queued_trailers = None
        self.queued_bytes = 0
        self.connection.streams.pop(self.number, None)
        if self.connection.waiting:
            self.connection.waiting.pop(self, None)

    cpdef abort(self):
        """Close the stream, and notify its handler that the peer has reset it or disconnected."""
        handler = self.handler
        self.close()
        if handler is not None:
            handler.reset()

    cdef int fail(self, int code) except -1:
        """Reset the stream for an error of the peer, and notify its handler."""
        self.connection.write(number_frame(RST_STREAM, self.number, code))
        self.abort()
        return 0

    cpdef end_input(self):
        """Handle the peer's END_STREAM."""
        self.is_remote_closed = True
        if self.handler is not None:
            self.handler.end_of_request()

    cpdef flush(self):
        """Send as much queued data as the windows allow."""
        cdef bytes data, part
        while self.queued_bytes:
            if frame_room(self) <= 0:
                self.connection.waiting[self] = None
                return
            data = self.queue[0]
            part = data[self.queue_offset : self.queue_offset + frame_room(self)]
            self.queued_bytes -= len(part)
            self.queue_offset += len(part)
            if self.queue_offset == len(data):
                self.queue.popleft()
                self.queue_offset = 0
            write_data(self, part)
        self.connection.waiting.pop(self, None)
        trailers, self.queued_trailers = self.queued_trailers, None
        if trailers is not None:
            self.send_end(trailers)
        self.notify_writable()

    cdef int notify_writable(self) except -1:
        if self.was_full and self.handler is not None and not self.is_full:
            self.was_full = False
            self.handler.writable()
        return 0
