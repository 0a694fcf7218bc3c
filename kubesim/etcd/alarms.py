"""Alarms and the space quota, which restrict a member when its backend is full or its data is corrupt.

There is no backend file, so its size is estimated from the stored records. As in etcd it grows with every write, a compaction frees space
inside it, and only a defragmentation shrinks it.
Upstream: etcd ``server/etcdserver/api/v3alarm``, ``server/storage/quota.go``, ``server/etcdserver/apply``.
"""

from collections.abc import Iterable

from kubesim._core.store.records import KeyValue
from kubesim.etcd.errors import EtcdError

RESOURCE_EXHAUSTED = 8
DATA_LOSS = 15

NOSPACE = "NOSPACE"
CORRUPT = "CORRUPT"
KINDS = (NOSPACE, CORRUPT)

QUOTA_BYTES = 2 << 30
FILE_BYTES_MIN = 20 << 10  # of an empty backend
RECORD_BYTES = 64  # the overhead of a record, beyond its key and value
LEASE_COST_BYTES = 64
PUT_COST_BYTES = 256


class NoSpace(EtcdError):
    """The space quota is exceeded, or the NOSPACE alarm is active."""

    code = RESOURCE_EXHAUSTED
    message = "etcdserver: mvcc: database space exceeded"


class CorruptCluster(EtcdError):
    """The CORRUPT alarm is active."""

    code = DATA_LOSS
    message = "etcdserver: corrupt cluster"


class Alarms:
    """The active alarms. They are part of the replicated state."""

    __slots__ = ("raised",)

    def __init__(self) -> None:
        self.raised: dict[tuple[str, int], None] = {}  # (kind, member)

    def has(self, kind: str) -> bool:
        """Whether the alarm is on for any member."""
        return any(kind == other for other, _ in self.raised)

    def listed(self, kind: str = "NONE") -> list[tuple[str, int]]:
        """Return the alarms of a kind, of all kinds for NONE, by kind and member."""
        return [alarm for alarm in sorted(self.raised, key=_order) if kind in ("NONE", alarm[0])]

    def activate(self, kind: str, member: int) -> tuple[str, int]:
        """Turn an alarm on."""
        self.raised[kind, member] = None
        return kind, member

    def deactivate(self, kind: str, member: int) -> tuple[str, int] | None:
        """Turn an alarm off; None: it was not on."""
        if (kind, member) not in self.raised:
            return None
        del self.raised[kind, member]
        return kind, member


def _order(alarm: tuple[str, int]) -> tuple[int, int]:
    return KINDS.index(alarm[0]) if alarm[0] in KINDS else len(KINDS), alarm[1]


class Backend:
    """The estimated size of the backend file. A ``quota_bytes`` of 0 is no quota."""

    __slots__ = ("file_bytes", "quota_bytes", "used_bytes")

    def __init__(self) -> None:
        self.quota_bytes = QUOTA_BYTES
        self.used_bytes = self.file_bytes = FILE_BYTES_MIN

    def wrote(self, size_bytes: int) -> None:
        """Add the size of a write."""
        self.used_bytes += size_bytes
        self.file_bytes = max(self.file_bytes, self.used_bytes)

    def count(self, records: Iterable[KeyValue]) -> None:
        """Recompute the size in use from all records, after a compaction or a start. O(records)."""
        self.used_bytes = FILE_BYTES_MIN + sum(
            RECORD_BYTES + len(record.key) + (len(record.value) if type(record.value) is bytes else 0) for record in records
        )
        self.file_bytes = max(self.file_bytes, self.used_bytes)

    def defragment(self) -> None:
        """Shrink the file to the size in use."""
        self.file_bytes = self.used_bytes

    def has_room(self, cost_bytes: int) -> bool:
        """Whether a request of this size fits into the quota."""
        return not self.quota_bytes or self.file_bytes + cost_bytes < self.quota_bytes
