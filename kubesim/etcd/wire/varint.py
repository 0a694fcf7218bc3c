"""Encodes integers as protobuf varints: seven bits per byte, least significant first."""

from functools import lru_cache

SMALL_MAX = 1 << 11  # the varints of smaller numbers, which include most lengths, are precomputed in SMALL


def varint(number: int) -> bytes:
    """Return a number of up to 64 bits as a varint; a negative one in two's complement."""
    if 0 <= number < SMALL_MAX:
        return SMALL[number]
    if 0 <= number < 1 << 28:  # revisions, lengths
        if number < 1 << 14:
            return bytes((number & 0x7F | 0x80, number >> 7))
        if number < 1 << 21:
            return bytes((number & 0x7F | 0x80, number >> 7 & 0x7F | 0x80, number >> 14))
        return bytes((number & 0x7F | 0x80, number >> 7 & 0x7F | 0x80, number >> 14 & 0x7F | 0x80, number >> 21))
    return long_varint(number & 0xFFFFFFFFFFFFFFFF)


@lru_cache(1024)
def long_varint(number: int) -> bytes:
    """Return a non-negative number of any size as a varint. Cached, since every response has the IDs of the member and the cluster."""
    out = bytearray()
    while number > 0x7F:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    out.append(number)
    return bytes(out)


SMALL = tuple(bytes((number,)) if number < 0x80 else bytes((number & 0x7F | 0x80, number >> 7)) for number in range(SMALL_MAX))
