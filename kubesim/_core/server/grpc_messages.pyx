# cython: boundscheck=True, nonecheck=True
"""gRPC message framing. On the wire, each message is preceded by a compression flag (1 byte) and its length (4 bytes, big-endian).

The reference is tests/server/http/reference/grpc_messages.py.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport int64_t
from libc.string cimport memcpy

from kubesim._core.server.frames cimport put_number, read_number

cdef enum:
    PREFIX_BYTES = 5


class TooLarge(Exception):
    """A length prefix exceeds the message size limit."""

    def __init__(self, size, size_max):
        super().__init__(f"grpc: received message larger than max ({size} vs. {size_max})")


cpdef bytes with_length_prefix(bytes data):
    """Prepend the prefix of an uncompressed message."""
    cdef bytes encoded = PyBytes_FromStringAndSize(NULL, PREFIX_BYTES + len(data))
    cdef char* target = put_number(encoded, len(data), PREFIX_BYTES)
    memcpy(target, <const char*> data, len(data))
    return encoded


cdef class Messages:
    """Splits a stream of bytes into messages of at most ``bytes_max`` bytes. After each ``add``, call ``take`` until it returns None."""

    def __init__(self, int64_t bytes_max=1 << 32):
        self.bytes_max = bytes_max

    cpdef add(self, bytes data):
        """Add input."""
        if not self.unread_bytes:
            self.data, self.offset = data, 0
        elif self.chunks is None:
            self.chunks = [data]
        else:
            self.chunks.append(data)
        self.unread_bytes += len(data)

    cpdef bytes take(self):
        """Return the next message, or None if it is not complete. Raises TooLarge."""
        if not self.has(PREFIX_BYTES):
            return None
        cdef int64_t size = read_number(self.data, self.offset + 1, 4)
        if size > self.bytes_max:
            raise TooLarge(size, self.bytes_max)
        if not self.has(PREFIX_BYTES + size):
            return None
        self.is_compressed = self.data[self.offset] != 0
        self.offset += PREFIX_BYTES + size
        self.unread_bytes -= PREFIX_BYTES + size
        message = self.data[self.offset - size : self.offset]
        if not self.unread_bytes:
            self.data = None
        return message

    cdef bint has(self, int64_t size) except -1:
        """Return whether ``size`` bytes are unread, and if so make sure that they are in ``data``."""
        if size > self.unread_bytes:
            return False
        if self.offset + size > len(self.data):
            self.data = b"".join([self.data[self.offset:], *self.chunks])
            self.offset, self.chunks = 0, None
        return True
