"""etcd's alarms and space quota, which make a member refuse requests when its backend database is full or its data is corrupt.

kubesim has no backend file, so the file's size is estimated from the stored records. As in etcd, the file grows with every write, a
compaction frees space inside it, and only a defragmentation shrinks it.
Upstream: etcd ``server/etcdserver/api/v3alarm``, ``server/storage/quota.go``, ``server/etcdserver/apply``.
"""

from collections.abc import Iterable

from kubesim._core.store.records import KeyValue
from kubesim.etcd.errors import EtcdError

# gRPC status codes.
RESOURCE_EXHAUSTED = 8
DATA_LOSS = 15

NOSPACE = "NOSPACE"
CORRUPT = "CORRUPT"
KINDS = (NOSPACE, CORRUPT)

QUOTA_BYTES = 2 << 30
FILE_BYTES_MIN = 20 << 10  # the size of an empty backend file
RECORD_BYTES = 64  # the overhead of a record, beyond its key and value
LEASE_COST_BYTES = 64  # the size that the quota check assumes for a lease grant
PUT_COST_BYTES = 256  # the size that the quota check assumes for a put, beyond its key and value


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

    __slots__ = ("active",)

    def __init__(self) -> None:
        self.active: dict[tuple[str, int], None] = {}  # an ordered set of (kind, member ID)

    def has(self, kind: str) -> bool:
        """Whether an alarm of this kind is active for any member."""
        return any(kind == other for other, _ in self.active)

    def list_active(self, kind: str = "NONE") -> list[tuple[str, int]]:
        """Return the active alarms of one kind, or of all kinds for "NONE", as sorted (kind, member ID) pairs."""
        return [alarm for alarm in sorted(self.active, key=_sort_key) if kind in ("NONE", alarm[0])]

    def activate(self, kind: str, member_id: int) -> tuple[str, int]:
        """Activate an alarm and return it."""
        self.active[kind, member_id] = None
        return kind, member_id

    def deactivate(self, kind: str, member_id: int) -> tuple[str, int] | None:
        """Deactivate an alarm and return it, or return None if it was not active."""
        if (kind, member_id) not in self.active:
            return None
        del self.active[kind, member_id]
        return kind, member_id


def _sort_key(alarm: tuple[str, int]) -> tuple[int, int]:
    kind, member_id = alarm
    kind_rank = KINDS.index(kind) if kind in KINDS else len(KINDS)
    return kind_rank, member_id


class Backend:
    """The estimated size of the backend file, and how much of it is in use. A ``quota_bytes`` of 0 disables the quota."""

    __slots__ = ("file_bytes", "quota_bytes", "used_bytes")

    def __init__(self) -> None:
        self.quota_bytes = QUOTA_BYTES
        self.used_bytes = self.file_bytes = FILE_BYTES_MIN

    def add_write(self, size_bytes: int) -> None:
        """Add the size of a write."""
        self.used_bytes += size_bytes
        self.file_bytes = max(self.file_bytes, self.used_bytes)

    def recount(self, records: Iterable[KeyValue]) -> None:
        """Recompute the size in use from all records, after a compaction or a start. O(records)."""
        self.used_bytes = FILE_BYTES_MIN + sum(
            RECORD_BYTES + len(record.key) + (len(record.value) if type(record.value) is bytes else 0) for record in records
        )
        self.file_bytes = max(self.file_bytes, self.used_bytes)

    def defragment(self) -> None:
        """Shrink the file to the size in use."""
        self.file_bytes = self.used_bytes

    def fits_quota(self, cost_bytes: int) -> bool:
        """Whether a request of this size fits into the quota."""
        return not self.quota_bytes or self.file_bytes + cost_bytes < self.quota_bytes
