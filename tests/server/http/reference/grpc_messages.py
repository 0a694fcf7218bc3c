"""gRPC's message framing in plain Python: the reference of ``_core/server/grpc_messages.pyx``."""

from collections.abc import Iterator
from struct import Struct

from kubesim._core.server.grpc_messages import TooLarge

PREFIX_BYTES = 5
_PREFIX = Struct(">BI")


class Messages:
    """Splits a stream of bytes into messages of at most ``bytes_max`` bytes. Each byte is copied at most twice."""

    __slots__ = ("_buffered_size", "_chunks", "_needed_size", "bytes_max")

    def __init__(self, bytes_max: int = 1 << 32) -> None:
        self.bytes_max = bytes_max
        self._chunks: list[bytes] = []  # what has arrived of an incomplete message
        self._buffered_size = 0  # the total length of ``_chunks``
        self._needed_size = 0  # the length that ``_chunks`` must reach before parsing can continue

    def take(self, data: bytes) -> Iterator[tuple[int, bytes]]:
        """Consume ``data``, and yield (is_compressed, message) for each complete message. Exhaust the iterator. Raises TooLarge."""
        if self._chunks:
            self._chunks.append(data)
            self._buffered_size += len(data)
            if self._buffered_size < self._needed_size:
                return
            data = b"".join(self._chunks)
            self._chunks = []
        offset, end = 0, len(data)
        self._needed_size = PREFIX_BYTES
        while end - offset >= PREFIX_BYTES:
            is_compressed, size = _PREFIX.unpack_from(data, offset)
            if size > self.bytes_max:
                raise TooLarge(size, self.bytes_max)
            message_end = offset + PREFIX_BYTES + size
            if message_end > end:
                self._needed_size = message_end - offset
                break
            yield is_compressed, data[offset + PREFIX_BYTES : message_end]
            offset = message_end
        if offset < end:
            self._chunks = [data[offset:]]
            self._buffered_size = end - offset
