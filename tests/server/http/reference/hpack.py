"""HPACK's decoder in plain Python: the reference of ``_core/server/hpack.pyx``."""

from functools import cache

from kubesim._core.server.hpack import HpackError
from kubesim._core.server.hpack_tables import CODES, ENTRY_BYTES, EOS, HEADER_BYTES_MAX, STATIC_TABLE, TABLE_BYTES_MAX


def huffman_decode(data: bytes) -> bytes:
    """Decode a Huffman-coded string. Raises HpackError."""
    out = bytearray()
    code = length = 0
    for byte in data:
        symbols, code, length = _decode_byte(code, length, byte)
        out += symbols
    if length > 7 or code != (1 << length) - 1:
        raise HpackError("bad padding of a string")
    return bytes(out)


@cache  # at most 256 unfinished codes times 256 bytes
def _decode_byte(code: int, length: int, byte: int) -> tuple[bytes, int, int]:
    """Continue an unfinished code of ``length`` bits. Return the symbols that end in this byte, and the next unfinished code."""
    symbols = bytearray()
    for bit in (7, 6, 5, 4, 3, 2, 1, 0):
        code, length = code << 1 | byte >> bit & 1, length + 1
        if (symbol := CODES.get((length, code))) == EOS:
            raise HpackError("EOS symbol inside a string")
        if symbol is not None:
            symbols.append(symbol)
            code = length = 0
    return bytes(symbols), code, length


class Headers(dict[str, str]):
    """The first value of each header. ``repeated`` has the further ones, as (name, value)."""

    size_bytes = 0  # as HTTP/2 counts it, with ``ENTRY_BYTES`` for each header

    def __init__(self) -> None:
        self.repeated: list[tuple[str, str]] = []


class Decoder:
    """The decoder for one direction of a connection."""

    def __init__(self, header_bytes_max: int = HEADER_BYTES_MAX) -> None:
        self._header_bytes_max = header_bytes_max
        self._table: list[tuple[str, str]] = []  # the dynamic table, with the newest entry last
        self._size_bytes = 0
        self._table_bytes_max = TABLE_BYTES_MAX

    def decode(self, block: bytes) -> Headers:
        """Decode a block. The first of repeated headers wins, and pseudo-headers keep their colon. Raises HpackError."""
        try:
            return self._decode(block)
        except IndexError:
            raise HpackError("a header block is truncated") from None

    def _decode(self, block: bytes) -> Headers:
        headers = Headers()
        offset, size_bytes = 0, 0
        while offset < len(block):
            byte = block[offset]
            if byte & 0x80:  # a header from a table (RFC 7541, 6.1)
                index, offset = _decode_integer(block, offset, 7)
                name, value = self._entry(index)
            elif byte & 0xE0 == 0x20:  # a new size of the dynamic table (6.3)
                self._table_bytes_max, offset = _decode_integer(block, offset, 5)
                if self._table_bytes_max > TABLE_BYTES_MAX:
                    raise HpackError("the table size exceeds the limit")
                self._shrink(self._table_bytes_max)
                continue
            else:  # a literal header (6.2)
                is_indexed = byte & 0x40  # it is added to the dynamic table
                index, offset = _decode_integer(block, offset, 6 if is_indexed else 4)
                if index:
                    name = self._entry(index)[0]
                else:
                    name, offset = _decode_string(block, offset)
                value, offset = _decode_string(block, offset)
                if is_indexed:
                    self._add(name, value)
            size_bytes += len(name) + len(value) + ENTRY_BYTES
            if size_bytes > self._header_bytes_max:
                raise HpackError("the headers are too large")
            if name in headers:
                headers.repeated.append((name, value))
            else:
                headers[name] = value
        headers.size_bytes = size_bytes
        return headers

    def _entry(self, index: int) -> tuple[str, str]:
        if 0 < index <= len(STATIC_TABLE):
            return STATIC_TABLE[index - 1]
        dynamic_index = index - len(STATIC_TABLE)
        if not 0 < dynamic_index <= len(self._table):
            raise HpackError(f"no header has index {index}")
        return self._table[-dynamic_index]

    def _add(self, name: str, value: str) -> None:
        size_bytes = len(name) + len(value) + ENTRY_BYTES
        self._shrink(self._table_bytes_max - size_bytes)
        if size_bytes <= self._table_bytes_max:
            self._table.append((name, value))
            self._size_bytes += size_bytes

    def _shrink(self, size_bytes_max: int) -> None:
        while self._table and self._size_bytes > size_bytes_max:
            name, value = self._table.pop(0)
            self._size_bytes -= len(name) + len(value) + ENTRY_BYTES


def _decode_integer(data: bytes, offset: int, prefix_bits: int) -> tuple[int, int]:
    """Return the integer that starts in the low ``prefix_bits`` of ``data[offset]``, and the offset after it."""
    limit = (1 << prefix_bits) - 1
    number = data[offset] & limit
    offset += 1
    if number < limit:
        return number, offset
    shift = 0
    while True:
        byte = data[offset]
        offset += 1
        number += (byte & 0x7F) << shift
        if byte < 0x80:
            return number, offset
        shift += 7
        if shift > 28:
            raise HpackError("an integer is too large")


def _decode_string(data: bytes, offset: int) -> tuple[str, int]:
    """Return the string literal at ``offset``, and the offset after it."""
    is_huffman = data[offset] & 0x80
    size, offset = _decode_integer(data, offset, 7)
    text = data[offset : offset + size]
    if len(text) < size:
        raise HpackError("a header block is truncated")
    return (huffman_decode(text) if is_huffman else text).decode("latin-1"), offset + size
