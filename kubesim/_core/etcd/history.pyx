"""Walks over all records of a store in slices, for hashes. Between two slices the store may be written to, but not trimmed.

``trimmed_revision`` is the last revision at which the store was trimmed. The records from that revision on are in the store's log. A
*survivor* is an older record, which is still the value of its key at that revision. The reference is tests/etcd/reference/hashes.py.
"""

from libc.stdint cimport int64_t

from kubesim._core.store.records cimport KeyValue
from kubesim._core.store.revision_store cimport RevisionStore

from heapq import heappop, heappush
from struct import Struct

from kubesim._core.api.protobuf import Layout, encode_key_value

SLICE_RECORDS = 1024  # shrinks to 1

cdef enum:
    CHUNK_BYTES = 65_536  # shrinks to 1
    BUCKET_REVISIONS = 64  # shrinks to 1

cdef object pack_revision = Struct(">QcQ").pack  # the main revision, "_", and the sub-revision
cdef object TOMBSTONE = Layout()
TOMBSTONE.add("key", 1, "bytes")


def survivors(RevisionStore store not None, int64_t trimmed_revision):
    """Yield the survivors in slices, in no order."""
    cdef KeyValue record
    if trimmed_revision <= 1:
        return
    for start in range(0, len(store.heads), SLICE_RECORDS):
        found = []
        for record in store.heads[start : start + SLICE_RECORDS]:
            record = store.at_revision(record, trimmed_revision)
            if record is not None and record.version and record.mod_revision < trimmed_revision:
                found.append(record)
        yield found


def logged(RevisionStore store not None, int64_t revision):
    """Yield the log up to ``revision`` in slices."""
    stop = store.log_index_after(revision)
    for start in range(0, stop, SLICE_RECORDS):
        yield store.log[start : min(start + SLICE_RECORDS, stop)]


def in_revision_order(slices):
    """Yield an empty slice for each slice that is read, and then their records in order. Small buckets keep each sort short."""
    cdef KeyValue record
    cdef dict buckets = {}
    cdef list numbers = [], ordered = []
    for records in slices:
        for record in records:
            number = <object> (record.mod_revision // BUCKET_REVISIONS)
            if number not in buckets:
                buckets[number] = []
                heappush(numbers, number)
            buckets[number].append(record)
        yield []
    while numbers:
        ordered += sorted(buckets.pop(heappop(numbers)), key=_rank_in_bucket)
        if len(ordered) >= SLICE_RECORDS or not numbers:
            yield ordered
            ordered = []


def _rank_in_bucket(KeyValue record not None):
    return (record.mod_revision % BUCKET_REVISIONS) << 32 | record.sub


cdef bint is_current(RevisionStore store, KeyValue record, int64_t revision) except -1:
    """Whether a record is its key's newest at ``revision``."""
    return store.at_revision(store.newest_record(record.key), revision) is record


def any_kept(RevisionStore store not None, list records not None, int64_t revision, bint keeps_tombstones):
    """Whether a record is a key's value at ``revision`` or, with ``keeps_tombstones``, a delete at exactly that revision."""
    cdef KeyValue record
    for record in records:
        if record.version and is_current(store, record, revision):
            return True
        if keeps_tombstones and record.mod_revision == revision:
            return True
    return False


def hashed_chunks(RevisionStore store not None, list records not None, int64_t trimmed_revision, int64_t current_at):
    """Yield records as etcd's backend encodes them, in at least one chunk.

    Up to ``trimmed_revision``, deletes are left out. So are the records that were replaced by the revision ``current_at``, unless it is 0.
    """
    cdef KeyValue record
    cdef bytearray chunk = bytearray()
    for record in records:
        if record.mod_revision <= trimmed_revision:
            if not record.version or (current_at and not is_current(store, record, current_at)):
                continue
        chunk += pack_revision(record.mod_revision, b"_", record.sub)
        chunk += encode_key_value(record) if record.version else b"t" + TOMBSTONE.encode({"key": record.key})
        if len(chunk) >= CHUNK_BYTES:
            yield bytes(chunk)
            chunk = bytearray()
    yield bytes(chunk)
