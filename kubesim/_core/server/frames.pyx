# cython: boundscheck=True, nonecheck=True
"""Encodes the frames of HTTP/2. Its numbers are big-endian."""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport int64_t
from libc.string cimport memcpy

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"


cdef int64_t read_number(bytes data, Py_ssize_t offset, int size) except -1:
    """Read a number of at most four bytes."""
    cdef int64_t number = 0
    cdef Py_ssize_t i
    cdef unsigned char byte
    for i in range(offset, offset + size):
        byte = data[i]
        number = number << 8 | byte
    return number


cdef char* put_number(char* target, int64_t number, int size) noexcept:
    """Write a number, and return the position after it."""
    cdef int i
    for i in range(size):
        target[i] = <char> (number >> 8 * (size - 1 - i))
    return target + size


cdef char* put_frame(char* target, int kind, int flags, int64_t stream, bytes payload) except NULL:
    target = put_number(target, len(payload), 3)
    target = put_number(target, kind << 8 | flags, 2)
    target = put_number(target, stream, 4)
    memcpy(target, <const char*> payload, len(payload))
    return target + len(payload)


cpdef bytes frame(int kind, int flags, int64_t stream, bytes payload=b""):
    """Encode a frame of type ``kind`` for the stream with the ID ``stream``."""
    cdef bytes encoded = PyBytes_FromStringAndSize(NULL, FRAME_HEADER_BYTES + len(payload))
    put_frame(encoded, kind, flags, stream, payload)
    return encoded


cdef bytes number_frame(int kind, int64_t stream, int64_t number):
    """Encode a RST_STREAM with its error code, or a WINDOW_UPDATE with its increment."""
    return frame(kind, NO_FLAGS, stream, (<object> number).to_bytes(4))


cpdef bytes header_frames(int64_t stream, bytes block):
    """Encode a header block as a HEADERS frame, and CONTINUATION frames for what that cannot hold."""
    cdef Py_ssize_t start, stop
    cdef list parts = []
    for start in range(0, len(block) or 1, FRAME_BYTES_MAX):
        stop = start + FRAME_BYTES_MAX
        parts.append(frame(CONTINUATION if start else HEADERS, END_HEADERS if stop >= len(block) else NO_FLAGS, stream, block[start:stop]))
    return b"".join(parts)


cdef bytes response_frames(int64_t stream, bytes headers, bytes data, bytes trailers):
    """Encode a whole response, each part of which fits into one frame."""
    cdef bytes encoded = PyBytes_FromStringAndSize(NULL, 3 * FRAME_HEADER_BYTES + len(headers) + len(data) + len(trailers))
    cdef char* target = put_frame(encoded, HEADERS, END_HEADERS, stream, headers)
    target = put_frame(target, DATA, NO_FLAGS, stream, data)
    put_frame(target, HEADERS, END_HEADERS | END_STREAM, stream, trailers)
    return encoded
