"""The size of etcd's backend file, and its quota. kubesim has no such file, so the size is estimated from the stored records.

As in etcd, the file grows with every write, a compaction frees space inside it, and only a defragmentation shrinks it.
Upstream: etcd ``server/storage/quota.go``.
"""

from libc.stdint cimport int64_t

from kubesim._core.store.records cimport KeyValue

QUOTA_BYTES = 2 << 30


cpdef int64_t stored_bytes(records) except -1:
    """Return the size of these records in the file."""
    cdef KeyValue record
    cdef int64_t total = 0
    for item in records:
        record = <KeyValue?> item
        total += RECORD_BYTES + len(record.key)
        if type(record.stored_value) is bytes:
            total += len(<bytes> record.stored_value)
    return total


cpdef object quota_cost(str kind, dict message):
    """Return the bytes that a request counts against the quota, or None if the quota does not apply to its kind."""
    if kind == "put":
        return put_cost(message)
    if kind == "txn":
        return max(branch_cost(message.get("success", ())), branch_cost(message.get("failure", ())))
    return LEASE_COST_BYTES if kind == "lease_grant" else None


cdef int64_t put_cost(dict message) except -1:
    return PUT_COST_BYTES + len(message.get("key", b"")) + len(message.get("value", b""))


cdef int64_t branch_cost(operations) except -1:
    """The cost of a branch's puts. As in etcd, nested transactions do not count."""
    cdef int64_t total = 0
    cdef dict operation
    for operation in operations:
        if "request_put" in operation:
            total += put_cost(operation["request_put"])
    return total


cdef class Backend:
    """The size of the file, and how much of it is in use. A ``quota_bytes`` of 0 disables the quota."""

    def __init__(self):
        self.quota_bytes = QUOTA_BYTES
        self.used_bytes = self.file_bytes = FILE_BYTES_MIN

    cpdef grow(self, int64_t size_bytes):
        """Add to the size in use. A negative size frees space."""
        self.used_bytes += size_bytes
        self.file_bytes = max(self.file_bytes, self.used_bytes)

    def defragment(self):
        """Shrink the file to the size in use."""
        self.file_bytes = self.used_bytes

    cpdef bint fits_quota(self, cost_bytes) except -1:
        """Whether a request with this ``quota_cost`` fits into the quota."""
        return cost_bytes is None or not self.quota_bytes or self.file_bytes + cost_bytes < self.quota_bytes
