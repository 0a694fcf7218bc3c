"""gRPC message framing: a compression flag (1 byte), the length (u32) and the message."""

from collections.abc import Iterator
from struct import Struct

PREFIX_BYTES = 5
_PREFIX = Struct(">BI")


class TooLarge(Exception):
    """A length prefix exceeds the message size limit."""

    def __init__(self, size: int) -> None:
        super().__init__(f"a message of {size} bytes")
        self.size = size


def packed(data: bytes) -> bytes:
    """Return a message with its prefix."""
    return _PREFIX.pack(0, len(data)) + data


class Messages:
    """Cuts a stream of bytes into messages, each byte copied twice at most."""

    __slots__ = ("_parts", "_size", "_wanted", "bytes_max")

    def __init__(self, bytes_max: int = 1 << 32) -> None:
        self.bytes_max = bytes_max
        self._parts: list[bytes] = []  # of a message that is not complete
        self._size = 0  # of the parts
        self._wanted = 0  # bytes needed before parsing can continue

    def take(self, data: bytes) -> Iterator[tuple[int, bytes]]:
        """Yield each complete message as (is_compressed, message). The caller must exhaust the iterator. Raises TooLarge."""
        if self._parts:
            self._parts.append(data)
            self._size += len(data)
            if self._size < self._wanted:
                return
            data = b"".join(self._parts)
            self._parts = []
        at, end = 0, len(data)
        self._wanted = PREFIX_BYTES
        while end - at >= PREFIX_BYTES:
            is_compressed, size = _PREFIX.unpack_from(data, at)
            if size > self.bytes_max:
                raise TooLarge(size)
            stop = at + PREFIX_BYTES + size
            if stop > end:
                self._wanted = stop - at
                break
            yield is_compressed, data[at + PREFIX_BYTES : stop]
            at = stop
        if at < end:
            self._parts = [data[at:]]
            self._size = end - at
