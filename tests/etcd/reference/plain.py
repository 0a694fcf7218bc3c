"""The encoding of logs, snapshots and peer messages in plain Python: the reference of ``_core/etcd/plain_codec.pyx``."""

from typing import Any

from kubesim._core.store.records import KeyValue, record_of
from kubesim.etcd.requests import Api, Request
from kubesim.etcd.wire.codec import DecodeError
from kubesim.etcd.wire.plain import RECORDS, decode_request
from kubesim.etcd.wire.varint import long_varint, varint

NUMBERS = {kind: number for number, kind in RECORDS.items()}
# The tags. A RECORD is one of the named tuples above. API is the request ``Api``; any other request is encoded as a plain TUPLE.
NONE, FALSE, TRUE, POSITIVE, NEGATIVE, BYTES, TEXT, TUPLE, LIST, RECORD, KEY_VALUE, API = range(12)
# The same tags as bytes, for the encoder.
NONE_TAG, FALSE_TAG, TRUE_TAG, POSITIVE_TAG, NEGATIVE_TAG = (bytes([tag]) for tag in (NONE, FALSE, TRUE, POSITIVE, NEGATIVE))
BYTES_TAG, TEXT_TAG, TUPLE_TAG, LIST_TAG = (bytes([tag]) for tag in (BYTES, TEXT, TUPLE, LIST))
RECORD_TAG, KEY_VALUE_TAG, API_TAG = (bytes([tag]) for tag in (RECORD, KEY_VALUE, API))
DEPTH_MAX = 32
INTEGER_BITS_MAX = 448


def pack(value: Any) -> bytes:
    """Encode a value. Raises TypeError for an unsupported type."""
    out: list[bytes] = []
    _pack(out, value)
    return b"".join(out)


def _pack(out: list[bytes], value: Any) -> None:
    kind = type(value)
    if value is None:
        out.append(NONE_TAG)
    elif kind is bytes:
        out += (BYTES_TAG, varint(len(value)), value)
    elif kind is bool:
        out.append(TRUE_TAG if value else FALSE_TAG)
    elif kind is int:
        out += (POSITIVE_TAG, _unsigned_varint(value)) if value >= 0 else (NEGATIVE_TAG, _unsigned_varint(-value))
    elif kind is str:
        data = value.encode("utf-8", "surrogateescape")
        out += (TEXT_TAG, varint(len(data)), data)
    elif kind is KeyValue:
        _pack_key_value(out, value)
    elif kind is Api:
        out += (API_TAG, varint(len(value.encoded)), value.encoded)  # only the protobuf bytes; the decoder rebuilds the message from them
    elif kind in NUMBERS:
        out += (RECORD_TAG, varint(NUMBERS[kind]), varint(len(value)))
        for item in value:
            _pack(out, item)
    elif kind is tuple or kind is list or isinstance(value, Request):
        out += (LIST_TAG if kind is list else TUPLE_TAG, varint(len(value)))
        for item in value:
            _pack(out, item)
    else:
        raise TypeError(f"{kind.__name__} cannot be encoded: {value!r}")


def _pack_key_value(out: list[bytes], record: KeyValue) -> None:
    """A fast path for key-values, which are most of a snapshot. Only the lease can be negative."""
    out += (KEY_VALUE_TAG, BYTES_TAG, varint(len(record.key)), record.key)
    _pack(out, record.value)
    out += (POSITIVE_TAG, varint(record.create_revision), POSITIVE_TAG, varint(record.mod_revision), POSITIVE_TAG, varint(record.version))
    _pack(out, record.lease)
    out += (POSITIVE_TAG, varint(record.sub))


def _unsigned_varint(number: int) -> bytes:
    return varint(number) if number < 1 << 63 else long_varint(number)


def unpack(data: bytes) -> Any:
    """Decode a value. Raises DecodeError."""
    try:
        value, offset = _unpack(data, offset=0, depth=0)
    except (IndexError, TypeError, OverflowError) as error:
        raise DecodeError(f"cannot decode the value: {error}") from None
    if offset != len(data):
        raise DecodeError("trailing bytes after an encoded value")
    return value


def _read_varint(data: bytes, offset: int) -> tuple[int, int]:
    """Return the varint at ``offset``, and the offset after it."""
    byte = data[offset]
    offset += 1
    if byte < 0x80:
        return byte, offset
    number, shift = byte & 0x7F, 7
    while True:
        byte = data[offset]
        offset += 1
        number |= (byte & 0x7F) << shift
        if byte < 0x80:
            return number, offset
        shift += 7
        if shift >= INTEGER_BITS_MAX:
            raise DecodeError("an encoded integer is too long")


def _read_bytes(data: bytes, offset: int) -> tuple[bytes, int]:
    """Return the length-prefixed bytes at ``offset``, and the offset after them."""
    size, offset = _read_varint(data, offset)
    stop = offset + size
    if stop > len(data):
        raise DecodeError("an encoded value is truncated")
    return data[offset:stop], stop


def _unpack(data: bytes, offset: int, depth: int) -> tuple[Any, int]:
    if depth > DEPTH_MAX:
        raise DecodeError("an encoded value is nested too deeply")
    tag = data[offset]
    offset += 1
    if tag == BYTES:
        return _read_bytes(data, offset)
    if tag == POSITIVE:
        return _read_varint(data, offset)
    if tag == NONE:
        return None, offset
    if tag == RECORD:
        number, offset = _read_varint(data, offset)
        record_type = RECORDS.get(number)
        if record_type is None:
            raise DecodeError(f"no record has number {number}: it is from a newer version")
        items, offset = _unpack_items(data, offset, depth)
        return record_type(*items), offset
    if tag in (TUPLE, LIST):
        items, offset = _unpack_items(data, offset, depth)
        return (tuple(items) if tag == TUPLE else items), offset
    if tag == TEXT:
        text, offset = _read_bytes(data, offset)
        return text.decode("utf-8", "surrogateescape"), offset
    if tag == API:
        request, offset = _read_bytes(data, offset)
        return Api(decode_request(request), request), offset
    if tag == NEGATIVE:
        number, offset = _read_varint(data, offset)
        return -number, offset
    if tag == KEY_VALUE:
        return _unpack_key_value(data, offset, depth)
    if tag in (FALSE, TRUE):
        return tag == TRUE, offset
    raise DecodeError(f"unknown value kind {tag}")


def _unpack_items(data: bytes, offset: int, depth: int) -> tuple[list[Any], int]:
    size, offset = _read_varint(data, offset)
    items = []
    for _ in range(size):
        item, offset = _unpack(data, offset, depth + 1)
        items.append(item)
    return items, offset


def _unpack_key_value(data: bytes, offset: int, depth: int) -> tuple[KeyValue, int]:
    items = []
    for _ in range(7):  # key, value, create_revision, mod_revision, version, lease, sub (etcd's sub-revision)
        item, offset = _unpack(data, offset, depth + 1)
        items.append(item)
    return record_of(*items), offset
