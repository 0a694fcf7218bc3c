"""HashKV in plain Python, all at once: the reference of ``kubesim.etcd.hashes``."""

from collections.abc import Iterable
from struct import Struct
from typing import NamedTuple

from kubesim._core.store.records import KeyValue
from kubesim._core.store.revision_store import Compacted, FutureRevision, RevisionStore
from kubesim.etcd.wire.codec import encode_key_value
from kubesim.etcd.wire.varint import varint

CACHED_MAX = 10
_REVISION = Struct(">QcQ")  # the main revision, "_", and ``sub``


class RevisionHash(NamedTuple):
    """The hash up to ``revision``, computed when the last compaction was at ``compact_revision``."""

    hash: int
    revision: int
    compact_revision: int


def records_by_revision(store: RevisionStore) -> list[KeyValue]:
    """Return every record of a store in revision order. O(n log n)."""
    return sorted(store.dump(), key=lambda record: (record.mod_revision, record.sub))


def encode_record(record: KeyValue) -> bytes:
    """Return a record as etcd's backend encodes it."""
    revision = _REVISION.pack(record.mod_revision, b"_", record.sub)
    if record.is_delete:
        return revision + b"t\n" + varint(len(record.key)) + record.key  # "t" marks a tombstone; "\n" is the protobuf tag of the key
    return revision + encode_key_value(record)


def hash_records(records: Iterable[KeyValue], revision: int, compact_revision: int, kept: set[tuple[int, int]]) -> int:
    """Return the hash of ``records``, which must be in revision order, up to ``revision``.

    ``kept`` has the (mod_revision, sub) of each record that a compaction at ``revision`` would keep. As in etcd, an empty set disables
    that check.
    """
    import google_crc32c

    crc = google_crc32c.value(b"key")
    for record in records:
        mod_revision = record.mod_revision
        if mod_revision > revision:
            break
        if mod_revision <= compact_revision:
            if kept and (mod_revision, record.sub) not in kept:
                continue
            if record.is_delete:  # the store keeps a compacted tombstone while its key has later records; etcd does not
                continue
        crc = google_crc32c.extend(crc, encode_record(record))
    return crc


def live_revisions(store: RevisionStore, revision: int) -> set[tuple[int, int]]:
    """Return the (mod_revision, sub) of every key that exists at ``revision``."""
    live_records = store.range(b"\0", b"\0", revision).kvs  # in etcd, this key and range end select all keys
    return {(record.mod_revision, record.sub) for record in live_records}


class Hashes:
    """Computes the hashes of a store, and caches those of the last compactions."""

    __slots__ = ("cache",)

    def __init__(self) -> None:
        self.cache: list[RevisionHash] = []

    def at(self, store: RevisionStore, revision: int = 0) -> RevisionHash:
        """Return the hash up to ``revision``, or up to the current revision for 0. Raises Compacted, FutureRevision. O(n log n)."""
        for cached in self.cache:
            if cached.revision == revision:  # also for 0: etcd checks its cache before it reads 0 as "now"
                return cached
        compact_revision = store.compact_revision
        if 0 < revision < compact_revision:
            raise Compacted(revision, compact_revision)
        if revision > store.revision:
            raise FutureRevision(revision, store.revision)
        revision = revision if revision > 0 else store.revision
        computed = hash_records(records_by_revision(store), revision, compact_revision, live_revisions(store, revision))
        return RevisionHash(computed, revision, compact_revision)

    def compact(self, store: RevisionStore, revision: int) -> None:
        """Compact a store and cache its hash at that revision. Raises Compacted, FutureRevision. O(n log n)."""
        previous_compaction = store.compact_revision
        if previous_compaction < revision <= store.revision:
            records = records_by_revision(store)
            # A tombstone at exactly this revision survives the compaction, for watches that start there.
            kept = live_revisions(store, revision) if revision else set[tuple[int, int]]()
            kept |= {(record.mod_revision, record.sub) for record in records if record.mod_revision == revision and record.is_delete}
            computed = RevisionHash(hash_records(records, revision, previous_compaction, kept), revision, previous_compaction)
            store.compact(revision)
            self.cache = sorted([*self.cache, computed], key=lambda cached: cached.revision)[-CACHED_MAX:]
        else:
            store.compact(revision)  # the revision is out of range, which the store reports
