"""The size of etcd's backend file, and its quota. kubesim has no such file, so the size is estimated from the stored records.

As in etcd, the file grows with every write, a compaction frees space inside it, and only a defragmentation shrinks it.
The sizes follow from the store's revisions alone: a compaction frees its space at once, however long its records take to be dropped.

Upstream: etcd ``server/storage/quota.go``.
"""

from libc.stdint cimport int64_t

from kubesim._core.store.records cimport KeyValue

from array import array

QUOTA_BYTES = 2 << 30


cdef inline int64_t record_bytes(KeyValue record) except -1:
    cdef int64_t value_bytes = len(<bytes> record.stored_value) if type(record.stored_value) is bytes else 0
    return RECORD_BYTES + len(record.key) + value_bytes


cpdef int64_t stored_bytes(records) except -1:
    """Return the size of these records in the file."""
    cdef int64_t total = 0
    for record in records:
        total += record_bytes(<KeyValue?> record)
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
    """The cost of a branch's puts, with those of nested transactions."""
    cdef int64_t total = 0
    cdef dict operation
    for operation in operations:
        if "request_put" in operation:
            total += put_cost(operation["request_put"])
        elif "request_txn" in operation:
            total += quota_cost("txn", operation["request_txn"])
    return total


cdef class Backend:
    """The size of a store's file, and how much of it is in use. A ``quota_bytes`` of 0 disables the quota."""

    def __init__(self, RevisionStore store not None):
        self.quota_bytes = QUOTA_BYTES
        self.store = store
        self.count_all()

    @property
    def used_bytes(self):
        """The size of the records that no compaction has passed."""
        self.update()
        return self.used

    @property
    def file_bytes(self):
        """The most that was in use since the last defragmentation."""
        self.update()
        return self.file

    cpdef bint fits_quota(self, cost_bytes) except -1:
        """Whether a request with this ``quota_cost`` fits into the quota. One that puts nothing always does."""
        if not cost_bytes or not self.quota_bytes:
            return True
        self.update()
        return self.file + cost_bytes < self.quota_bytes

    def file_size(self):
        """Return (a revision, the size of the file at that revision), for ``set_file_size``."""
        self.update()
        return max(self.revision, self.file_revision), self.file

    def set_file_size(self, int64_t revision, int64_t file_bytes):
        """Set the size of the file as of a revision. Only later writes make it grow."""
        self.update()
        self.file_revision = revision
        self.file = file_bytes if self.revision <= revision else max(file_bytes, self.used)

    cpdef update(self):
        """Count what has happened to the store, in O(new records). Call it before each compaction, or the file misses its peak."""
        cdef Py_ssize_t passed = self.store.compact_revision - self.compact_revision
        if self.store.compact_revision > self.revision:  # the store was loaded from a dump
            self.count_all()
        elif passed > 0:
            self.used -= self.obsolete[passed] - self.obsolete[0]
            del self.obsolete[:passed]
            self.compact_revision += passed
        if self.revision < self.store.revision:
            self.count_writes()

    cdef count_all(self):
        """Start again with the records up to the last compaction."""
        cdef RevisionStore store = self.store
        cdef KeyValue record
        self.revision = self.compact_revision = max(store.compact_revision, 1)
        self.used = FILE_BYTES_MIN
        self.obsolete, self.next_obsolete = array("q", [0]), 0
        for record in store.heads:
            record = store.at_revision(record, self.revision)
            if record is not None and record.version:
                self.used += record_bytes(record)
        for record in store.log[store.log_index_after(self.revision - 1) : store.log_index_after(self.revision)]:
            if not record.version or store.at_revision(store.newest_record(record.key), self.revision) is not record:
                self.next_obsolete += record_bytes(record)
        self.used += self.next_obsolete
        self.file = max(self.file, self.used)

    cdef count_writes(self):
        """A compaction drops a value from the revision on that replaces it. It keeps every change of its own revision, for watches."""
        cdef list log = self.store.log
        cdef Py_ssize_t position, stop = self.store.log_index_after(self.store.revision)
        cdef int64_t kept_for_watches = 0
        cdef KeyValue record
        for position in range(self.store.log_index_after(self.revision), stop):
            record = log[position]
            self.used += record_bytes(record)
            if not record.version:
                kept_for_watches += record_bytes(record)
            if record.older is not None and record.older.version:
                if record.older.mod_revision == record.mod_revision:
                    kept_for_watches += record_bytes(record.older)
                else:
                    self.next_obsolete += record_bytes(record.older)
            if position + 1 == stop or (<KeyValue> log[position + 1]).mod_revision != record.mod_revision:
                self.obsolete.append(self.next_obsolete)
                self.next_obsolete += kept_for_watches
                kept_for_watches = 0
        self.revision = self.store.revision
        if self.revision > self.file_revision:
            self.file = max(self.file, self.used)
