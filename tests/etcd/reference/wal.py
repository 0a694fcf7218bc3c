"""The records of the write-ahead log in plain Python: the reference of ``_core/etcd/entries.pyx``."""

from collections.abc import Iterable

from kubesim.etcd.wal import _ENTRY, _RECORD, Record, _crc, _header_check


def encode(records: Iterable[Record], crc: int) -> tuple[bytes, int]:
    """Encode records that follow the checksum ``crc``; return their bytes and the last checksum."""
    parts = []
    for record in records:
        length = len(record.payload)
        check = _header_check(length, record.type)
        crc = _crc(record.type, record.payload, crc)
        parts.append(_RECORD.pack(length, record.type | check << 8, crc))
        parts.append(record.payload)
    return b"".join(parts), crc


def entry_payload(term: int, index: int, kind: int, data: bytes) -> bytes:
    """Encode an entry."""
    return _ENTRY.pack(term, index, kind) + data
