"""The constants of HTTP/2 (RFC 9113), and the declarations for frames.pyx."""

from libc.stdint cimport int64_t

cpdef enum:  # frame types
    DATA, HEADERS, PRIORITY, RST_STREAM, SETTINGS, PUSH_PROMISE, PING, GOAWAY, WINDOW_UPDATE, CONTINUATION

cpdef enum:  # flags
    NO_FLAGS = 0, END_STREAM = 0x1, ACK = 0x1, END_HEADERS = 0x4, PADDED = 0x8, HAS_PRIORITY = 0x20

cpdef enum:  # error codes
    NO_ERROR = 0, PROTOCOL_ERROR = 1, INTERNAL_ERROR = 2, FLOW_CONTROL_ERROR = 3, STREAM_CLOSED = 5, FRAME_SIZE_ERROR = 6
    REFUSED_STREAM = 7, CANCEL = 8, COMPRESSION_ERROR = 9, ENHANCE_YOUR_CALM = 11

cpdef enum:  # settings
    HEADER_TABLE_SIZE = 1, MAX_CONCURRENT_STREAMS = 3, INITIAL_WINDOW_SIZE = 4, MAX_HEADER_LIST_SIZE = 6

cpdef enum:
    CONNECTION_STREAM = 0  # the stream ID of the frames that apply to the whole connection
    WINDOW_DEFAULT = 65535
    WINDOW_MAX = 0x7FFFFFFF
    STREAM_WINDOW = 0x40_0000  # 4 MiB; the receive window of a stream
    CONNECTION_WINDOW = 0x400_0000
    FRAME_HEADER_BYTES = 9  # the length (3 bytes), the type, the flags and the stream ID (4 bytes)
    FRAME_BYTES_MAX = 16384

cpdef bytes frame(int kind, int flags, int64_t stream, bytes payload=*)
cpdef bytes header_frames(int64_t stream, bytes block)
cdef bytes number_frame(int kind, int64_t stream, int64_t number)
cdef bytes response_frames(int64_t stream, bytes headers, bytes data, bytes trailers)
cdef int64_t read_number(bytes data, Py_ssize_t offset, int size) except -1
cdef char* put_number(char* target, int64_t number, int size) noexcept
