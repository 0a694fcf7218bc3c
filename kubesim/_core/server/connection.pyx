# cython: boundscheck=True, nonecheck=True
"""Parses the frames of an HTTP/2 connection for its streams' handlers. The reference is tests/server/http/reference/http2.py."""

from libc.stdint cimport int64_t

from kubesim._core.server.frames cimport *
from kubesim._core.server.streams cimport Sender, Stream

from struct import Struct

from kubesim._core.server.hpack import Decoder, HpackError
from kubesim._core.server.hpack_tables import HEADER_BYTES_MAX, TABLE_BYTES_MAX

cdef enum:
    WITHOUT_RESERVED_BIT = 0x7FFFFFFF  # masks a stream ID or a window increment
    STREAMS_MAX = 100_000
    PRIORITY_BYTES = 5                 # a stream dependency and a weight

cdef object SETTING = Struct(">HI")  # an ID and a value
cdef dict FIXED_SIZES = {PRIORITY: PRIORITY_BYTES, RST_STREAM: 4, PING: 8, WINDOW_UPDATE: 4}


class _Violation(Exception):
    """The peer has violated the protocol. The arguments are the error code and the reason for the GOAWAY frame."""


cdef int check_frame(int kind, int64_t number, Py_ssize_t size) except -1:
    cdef bint is_misplaced = kind in (SETTINGS, PING, GOAWAY) if number else kind in (DATA, HEADERS, PRIORITY, RST_STREAM)
    if is_misplaced:
        raise _Violation(PROTOCOL_ERROR, f"a frame of type {kind} on stream {number}")
    if kind not in (DATA, HEADERS) and kind in FIXED_SIZES and size != FIXED_SIZES[kind]:
        raise _Violation(FRAME_SIZE_ERROR, f"a frame of type {kind} with {size} bytes")
    return 0


cdef bytes without_padding(int flags, bytes payload):
    if not flags & PADDED:
        return payload
    if not payload or payload[0] >= len(payload):
        raise _Violation(PROTOCOL_ERROR, "more padding than data")
    return payload[1 : len(payload) - read_number(payload, 0, 1)]


cdef class Connection(Sender):
    """The server's side of a connection. The client's side overrides ``on_frame`` and ``on_header_block``.

    Args:
        open_stream: Returns the handler of a new stream, or None to refuse the stream.
        write: Sends bytes to the peer.
        is_full: Returns whether the transport's send buffer is full. By default it never is.
        header_bytes_max: Larger headers end the connection. The peer is told this limit.
    """

    cdef object open_stream, decoder
    cdef int64_t header_bytes_max
    cdef readonly bint is_over            # the connection was closed or lost
    cdef readonly object peer_streams_max # the peer's MAX_CONCURRENT_STREAMS; None until its SETTINGS arrive
    cdef readonly int64_t stream_window   # the initial send window of a stream
    cdef public int64_t last_number       # the highest stream ID that was opened
    cdef int64_t unacknowledged_bytes     # received since the connection's last WINDOW_UPDATE
    cdef bytes unparsed                   # the start of a frame
    cdef bytes block_start                # the payload of a HEADERS frame whose block is incomplete, or None
    cdef int64_t block_number             # that frame's stream ID
    cdef int block_flags
    cdef bytearray block_rest             # the payloads of the CONTINUATION frames after it

    def __init__(self, open_stream, write, is_full=bool, int64_t header_bytes_max=HEADER_BYTES_MAX):
        super().__init__(write, is_full)
        self.open_stream = open_stream
        self.header_bytes_max = header_bytes_max
        self.decoder = Decoder(header_bytes_max)
        self.stream_window = WINDOW_DEFAULT

    def begin(self):
        """Send the SETTINGS. Call this once, after the client's preface."""
        settings = {INITIAL_WINDOW_SIZE: STREAM_WINDOW, MAX_CONCURRENT_STREAMS: STREAMS_MAX, MAX_HEADER_LIST_SIZE: self.header_bytes_max}
        payload = b"".join([SETTING.pack(name, value) for name, value in settings.items()])
        window_update = number_frame(WINDOW_UPDATE, CONNECTION_STREAM, CONNECTION_WINDOW - WINDOW_DEFAULT)
        self.write(frame(SETTINGS, NO_FLAGS, CONNECTION_STREAM, payload) + window_update)

    def receive(self, data):
        """Parse bytes from the peer, and handle each complete frame. After a bad one, ``is_over`` is true."""
        if self.is_over:
            return
        try:
            self.unparsed = self.parse(self.unparsed + data if self.unparsed else bytes(data))
        except _Violation as violation:
            self.go_away(*violation.args)
        except HpackError as error:
            self.go_away(COMPRESSION_ERROR, str(error))

    cdef bytes parse(self, bytes data):
        """Handle the complete frames, and return the rest."""
        cdef Py_ssize_t offset = 0, size, start
        cdef int64_t number
        while len(data) - offset >= FRAME_HEADER_BYTES and not self.is_over:
            size = read_number(data, offset, 3)
            if size > FRAME_BYTES_MAX:
                raise _Violation(FRAME_SIZE_ERROR, f"a frame of {size} bytes")
            start = offset + FRAME_HEADER_BYTES
            if start + size > len(data):
                break
            number = read_number(data, offset + 5, 4) & WITHOUT_RESERVED_BIT
            self.on_frame(data[offset + 3], data[offset + 4], number, data[start : start + size])
            offset = start + size
        return data[offset:]

    def go_away(self, code=NO_ERROR, reason=""):
        """Send GOAWAY and close all streams."""
        if not self.is_over:
            payload = (<object> self.last_number).to_bytes(4) + code.to_bytes(4) + reason.encode()[:200]
            self.write(frame(GOAWAY, NO_FLAGS, CONNECTION_STREAM, payload))
            self.lost()

    def lost(self):
        """Handle the loss of the connection."""
        self.is_over = True
        for stream in list(self.streams.values()):
            stream.abort()

    def writable(self):
        """Resume sending once ``is_full`` is false again."""
        cdef Stream stream
        for stream in list(self.streams.values()):
            stream.notify_writable()

    # -- frames

    cpdef on_frame(self, int kind, int flags, int64_t number, bytes payload):
        """Handle one frame. Unknown types are ignored."""
        if self.block_start is not None and (kind != CONTINUATION or number != self.block_number):
            raise _Violation(PROTOCOL_ERROR, "expected a CONTINUATION frame")
        check_frame(kind, number, len(payload))
        if kind == DATA:
            self.on_data(flags, number, payload)
        elif kind == HEADERS:
            self.on_headers(flags, number, without_padding(flags, payload))
        elif kind == CONTINUATION:
            self.on_continuation(flags, payload)
        elif kind == WINDOW_UPDATE:
            self.on_window_update(number, read_number(payload, 0, 4) & WITHOUT_RESERVED_BIT)
        elif kind == RST_STREAM and number in self.streams:
            self.streams[number].abort()
        elif kind == SETTINGS and not flags & ACK:
            self.on_settings(payload)
        elif kind == PING and not flags & ACK:
            self.write(frame(PING, ACK, CONNECTION_STREAM, payload))
        elif kind == PUSH_PROMISE:
            raise _Violation(PROTOCOL_ERROR, "a client pushes nothing")

    cdef on_data(self, int flags, int64_t number, bytes payload):
        self.unacknowledged_bytes += len(payload)
        if self.unacknowledged_bytes > CONNECTION_WINDOW // 2:
            self.write(number_frame(WINDOW_UPDATE, CONNECTION_STREAM, self.unacknowledged_bytes))
            self.unacknowledged_bytes = 0
        if number > self.last_number:
            raise _Violation(PROTOCOL_ERROR, f"data on stream {number}, which is not open")
        cdef Stream stream = self.streams.get(number)
        if stream is None:
            return  # it was closed on our side
        if stream.is_remote_closed:
            stream.fail(STREAM_CLOSED)
            return
        stream.is_remote_closed = flags & END_STREAM
        stream.unacknowledged_bytes += len(payload)
        if stream.unacknowledged_bytes > STREAM_WINDOW // 2 and not stream.is_remote_closed:
            self.write(number_frame(WINDOW_UPDATE, number, stream.unacknowledged_bytes))
            stream.unacknowledged_bytes = 0
        payload = without_padding(flags, payload)
        if payload:
            stream.handler.data(payload)
        if stream.is_remote_closed:
            stream.end_input()

    cdef on_headers(self, int flags, int64_t number, bytes block):
        if flags & HAS_PRIORITY:
            if len(block) < PRIORITY_BYTES:
                raise _Violation(FRAME_SIZE_ERROR, "a priority is cut off")
            block = block[PRIORITY_BYTES:]
        if flags & END_HEADERS:
            self.on_header_block(number, self.decoder.decode(block), flags & END_STREAM)
        else:
            self.block_number, self.block_flags = number, flags
            self.block_start, self.block_rest = block, bytearray()

    cdef on_continuation(self, int flags, bytes payload):
        if self.block_start is None:
            raise _Violation(PROTOCOL_ERROR, "a continuation of nothing")
        self.block_rest += payload
        if len(self.block_rest) > self.header_bytes_max:
            raise _Violation(ENHANCE_YOUR_CALM, "the headers are too large")
        if flags & END_HEADERS:
            headers = self.decoder.decode(self.block_start + bytes(self.block_rest))
            self.block_start = self.block_rest = None
            self.on_header_block(self.block_number, headers, self.block_flags & END_STREAM)

    cpdef on_header_block(self, int64_t number, headers, bint ends_stream):
        """Handle the headers that open a stream, or its trailers."""
        cdef Stream stream
        if number > self.last_number:
            self.begin_stream(number, headers)
        if ends_stream:
            stream = self.streams.get(number)
            if stream is not None and not stream.is_remote_closed:
                stream.end_input()

    cdef begin_stream(self, int64_t number, headers):
        if number % 2 == 0:
            raise _Violation(PROTOCOL_ERROR, f"stream {number} is even")
        self.last_number = number
        cdef Stream stream = Stream(self, number, headers, self.stream_window)
        handler = self.open_stream(stream) if len(self.streams) < STREAMS_MAX else None
        if handler is None:
            stream.reset(REFUSED_STREAM)
        elif not stream.is_closed:  # otherwise the response is already complete
            stream.handler = handler
            self.streams[number] = stream

    cdef on_settings(self, bytes payload):
        cdef Stream stream
        if len(payload) % SETTING.size:
            raise _Violation(FRAME_SIZE_ERROR, "settings of a bad size")
        if self.peer_streams_max is None:
            self.peer_streams_max = STREAMS_MAX
        for name, value in SETTING.iter_unpack(payload):
            if name == MAX_CONCURRENT_STREAMS:
                self.peer_streams_max = value
            elif name == HEADER_TABLE_SIZE and value < TABLE_BYTES_MAX:
                self.owes_table_size = True
            elif name == INITIAL_WINDOW_SIZE:
                self.set_stream_window(value)
        self.write(frame(SETTINGS, ACK, CONNECTION_STREAM))
        for stream in list(self.waiting):  # the peer holds us to the old window until it has read the acknowledgement
            stream.flush()

    cdef set_stream_window(self, int64_t window):
        cdef Stream stream
        cdef int64_t difference = window - self.stream_window
        if window > WINDOW_MAX:
            raise _Violation(FLOW_CONTROL_ERROR, "a window that is too large")
        self.stream_window = window
        for stream in self.streams.values():
            stream.window += difference

    cdef on_window_update(self, int64_t number, int64_t increment):
        cdef Stream stream = self.streams.get(number)
        if number == CONNECTION_STREAM:
            self.window += increment
            if self.window > WINDOW_MAX or not increment:
                raise _Violation(FLOW_CONTROL_ERROR, "a window that is too large")
            for stream in list(self.waiting):
                stream.flush()
        elif stream is not None:
            stream.window += increment
            if stream.window > WINDOW_MAX:
                stream.fail(FLOW_CONTROL_ERROR)
            elif stream in self.waiting:
                stream.flush()
