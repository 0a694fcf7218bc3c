"""Turns a batch of proposals into Raft's entries, and those into the bytes of the write-ahead log, whose format ``etcd/wal.py`` has.

The reference is tests/etcd/reference/wal.py.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport uint64_t

from kubesim._core.etcd.named_tuples cimport build, fields
from kubesim._core.raft.fields cimport new_entry

from zlib import crc32

from kubesim._core.raft.messages import CONF_CHANGE, CONF_CHANGE_V2, NORMAL

ENTRY_KINDS = (NORMAL, CONF_CHANGE, CONF_CHANGE_V2)  # by their number in the log

cdef enum:
    RECORD_BYTES_MAX = 0x4000_0000  # 1 GiB
    RECORD_HEADER_BYTES = 12
    ENTRY_HEADER_BYTES = 17


def proposed_entries(type proposal_class not None, numbers, requests, sizes_bytes):
    """Return an entry, without a term or an index, for each proposal."""
    cdef list entries = []
    for number, request, size_bytes in zip(numbers, requests, sizes_bytes):
        entries.append(new_entry(0, 0, NORMAL, build(proposal_class, (number, request)), size_bytes))
    return tuple(entries)


cdef inline void put_little_endian(char* target, uint64_t number, int size) noexcept:
    cdef int i
    for i in range(size):
        target[i] = <char> (number >> 8 * i)


def entry_records(record_type, entries, pack):
    """Return the (type, payload) of each entry. ``pack`` encodes an entry's data."""
    cdef char[ENTRY_HEADER_BYTES] header
    cdef list records = []
    for entry in entries:
        term, index, kind, data, _ = fields(entry)
        put_little_endian(header, term, 8)
        put_little_endian(header + 8, index, 8)
        header[16] = ENTRY_KINDS.index(kind)
        payload = PyBytes_FromStringAndSize(header, ENTRY_HEADER_BYTES)
        records.append((record_type, payload if data is None else payload + pack(data)))
    return records


def encode(records, crc):
    """Encode records that follow the checksum ``crc``; return their bytes and the last checksum. Raises ValueError above 1 GiB."""
    cdef char[RECORD_HEADER_BYTES] header
    cdef list parts = []
    for record in records:
        record_type, payload = fields(record)
        if len(payload) > RECORD_BYTES_MAX:
            raise ValueError(f"a record has {len(payload)} bytes; expected at most {<int> RECORD_BYTES_MAX}")
        put_little_endian(header, len(payload), 4)
        put_little_endian(header + 4, record_type, 1)
        put_little_endian(header + 5, crc32(header[:5]), 3)
        crc = crc32(payload, crc32(header[4:5], crc))
        put_little_endian(header + 8, crc, 4)
        parts.append(PyBytes_FromStringAndSize(header, RECORD_HEADER_BYTES))
        parts.append(payload)
    return b"".join(parts), crc
