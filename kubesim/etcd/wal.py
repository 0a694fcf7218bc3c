r"""Encodes and decodes the files of a write-ahead log, which are called segments. This module does no I/O.

A segment is a header of 16 bytes followed by records. A record is a header of 12 bytes followed by its payload::

    length: u32 | type: u8, check: u24 | crc: u32 | payload

``crc`` is the CRC-32 of the type and the payload. It is seeded with the previous record's, so a lost, moved or repeated record is detected.
``check`` is a checksum of the length and the type, so that a damaged length is not mistaken for a truncated file.

An invalid record is *torn* if the file ends inside it, or if one of its disk sectors is all zeros. A crash has then interrupted the write,
and the tail is dropped. Any other invalid record is *corruption*: data that may have been acknowledged has changed, so the member must not
start.

Upstream: etcd ``server/storage/wal`` (decoder.go has the rule about zeroed sectors). Differs: etcd uses CRC-32C and preallocates its
files with zeros, whereas here a file ends with its last record.
"""

import struct
from typing import NamedTuple
from zlib import crc32

from kubesim._core.etcd.entries import encode as encode  # noqa: PLC0414

MAGIC = b"KSIMWAL\x01"
SECTOR_BYTES = 512

# The types of records, each with the layout of its payload.
HARD_STATE = 1  # term, vote, commit: three u64
ENTRY = 2  # term, index: two u64, then kind: u8, then data
SNAPSHOT = 3  # index, term: two u64; the data is in its own file
METADATA = 4  # opaque; identifies the owner of the log

_SEGMENT = struct.Struct("<8sII")  # magic, segment number, crc that the first record begins with
_RECORD = struct.Struct("<III")  # length, type (the low byte) and check, crc
_LENGTH_AND_TYPE = struct.Struct("<IB")
_HARD_STATE = struct.Struct("<QQQ")
_ENTRY = struct.Struct("<QQB")
_SNAPSHOT_MARK = struct.Struct("<QQ")


class Corrupt(Exception):
    """A segment's data has changed since it was written. ``offset`` says where."""

    def __init__(self, offset: int, reason: str) -> None:
        super().__init__(f"the write-ahead log is corrupt at byte {offset}: {reason}")
        self.offset = offset


class Record(NamedTuple):
    """One record: its type and its payload."""

    type: int
    payload: bytes


class Segment(NamedTuple):
    """A decoded segment. The valid records end at byte ``size``. If ``torn`` is true, the file must be truncated there."""

    number: int
    records: list[Record]
    size: int
    crc: int
    torn: bool


def begin(number: int, crc: int = 0) -> bytes:
    """Return the header of a segment. ``crc`` is the last checksum of the previous one."""
    return _SEGMENT.pack(MAGIC, number, crc)


def decode(data: bytes, is_last: bool = True) -> Segment:
    """Return the records of a segment. Raises Corrupt, also for a torn tail of a segment that is not the last."""
    if len(data) < _SEGMENT.size:
        if is_last and (not data or MAGIC.startswith(data[: len(MAGIC)])):
            return Segment(number=0, records=[], size=0, crc=0, torn=True)
        raise Corrupt(0, "it is too short for its header")
    magic, number, crc = _SEGMENT.unpack_from(data)
    if magic != MAGIC:
        raise Corrupt(0, f"it begins with {magic!r}, not with {MAGIC!r}")
    records: list[Record] = []
    offset = _SEGMENT.size
    while offset < len(data):
        problem = _record_problem(data, offset, crc)
        if problem:
            if is_last and _is_torn(data, offset):
                return Segment(number, records, size=offset, crc=crc, torn=True)
            raise Corrupt(offset, problem)
        length, type_and_check, crc = _RECORD.unpack_from(data, offset)
        offset += _RECORD.size
        records.append(Record(type_and_check & 0xFF, data[offset : offset + length]))
        offset += length
    return Segment(number, records, size=offset, crc=crc, torn=False)


def _header_check(length: int, type_: int) -> int:
    return crc32(_LENGTH_AND_TYPE.pack(length, type_)) & 0xFFFFFF


def _crc(type_: int, payload: bytes, crc: int) -> int:
    return crc32(payload, crc32(bytes((type_,)), crc))


def _record_problem(data: bytes, offset: int, crc: int) -> str:
    """Return what is wrong with the record at ``offset``, or "" if it is valid."""
    if offset + _RECORD.size > len(data):
        return "a record's head is cut off"
    length, type_and_check, stored_crc = _RECORD.unpack_from(data, offset)
    if type_and_check >> 8 != _header_check(length, type_and_check & 0xFF):
        return "a record's length does not fit its check"
    start = offset + _RECORD.size
    if start + length > len(data):
        return "a record is cut off"
    if stored_crc != _crc(type_and_check & 0xFF, data[start : start + length], crc):
        return "a record does not match its checksum"
    return ""


def _is_torn(data: bytes, offset: int) -> bool:
    """Whether a crash explains the bad record at ``offset``: it is cut short, or has a sector of zeros."""
    stop = len(data)
    if offset + _RECORD.size > stop:
        return True
    length, type_and_check, _ = _RECORD.unpack_from(data, offset)
    if type_and_check >> 8 == _header_check(length, type_and_check & 0xFF):
        stop = offset + _RECORD.size + length
        if stop > len(data):
            return True
    start = offset
    while start < stop:
        sector_stop = (start // SECTOR_BYTES + 1) * SECTOR_BYTES
        if not any(data[start:sector_stop]):
            return True
        start = sector_stop
    return False


# -- payloads


def hard_state_payload(term: int, vote: int, commit: int) -> bytes:
    return _HARD_STATE.pack(term, vote, commit)


def parse_hard_state(payload: bytes) -> tuple[int, int, int]:
    """Return (term, vote, commit)."""
    term, vote, commit = _HARD_STATE.unpack(payload)
    return term, vote, commit


def parse_entry(payload: bytes) -> tuple[int, int, int, bytes]:
    """Return (term, index, kind, data)."""
    term, index, kind = _ENTRY.unpack_from(payload)
    return term, index, kind, payload[_ENTRY.size :]


def snapshot_payload(index: int, term: int) -> bytes:
    """Encode the record that marks the position of a snapshot in the log."""
    return _SNAPSHOT_MARK.pack(index, term)


def parse_snapshot(payload: bytes) -> tuple[int, int]:
    """Return (index, term)."""
    index, term = _SNAPSHOT_MARK.unpack(payload)
    return index, term
