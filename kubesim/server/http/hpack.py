"""HPACK, the header compression of HTTP/2 (RFC 7541). The encoder uses no dynamic table, so its blocks are valid on any connection.

The decoder is compiled.
"""

from kubesim._core.server.hpack import Decoder, Headers, HpackError
from kubesim._core.server.hpack_tables import STATIC_INDEX, STATIC_TABLE

__all__ = ["Decoder", "Headers", "HpackError", "encode"]


def _encode_integer(number: int, prefix_bits: int, flags: int) -> bytes:
    """Encode an integer that starts in the low ``prefix_bits`` of the first byte. ``flags`` are the other bits of that byte."""
    limit = (1 << prefix_bits) - 1
    if number < limit:
        return bytes((flags | number,))
    out = bytearray((flags | limit,))
    number -= limit
    while number > 0x7F:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    out.append(number)
    return bytes(out)


def encode(headers: list[tuple[str, str]]) -> bytes:
    """Encode a header block without using the dynamic table.

    >>> encode([(":status", "200")]).hex()
    '88'
    """
    out = []
    for name, value in headers:
        if (name, value) in STATIC_TABLE:  # the table has the whole header, so its index suffices (RFC 7541, 6.1)
            out.append(_encode_integer(STATIC_TABLE.index((name, value)) + 1, prefix_bits=7, flags=0x80))
            continue
        # A literal header (6.2.2): the index of its name, or 0 and then the name, followed by its value. Strings are not Huffman-coded.
        index = STATIC_INDEX.get(name, 0)
        out.append(_encode_integer(index, prefix_bits=4, flags=0))
        if not index:
            out += (_encode_integer(len(name), prefix_bits=7, flags=0), name.encode("latin-1"))
        data = value.encode("latin-1")
        out += (_encode_integer(len(data), prefix_bits=7, flags=0), data)
    return b"".join(out)
