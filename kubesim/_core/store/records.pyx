"""The records of the MVCC store: one immutable ``KeyValue`` for each write.

The same object is the result of ``get`` and ``range``, the event that a watcher reads from the log of changes, and a link in its key's
history. So a read allocates nothing, and an event costs one reference per watcher. A value is any Python object, or a ``LazyValue`` that
builds one on first use.
"""

cimport cython
from libc.stdint cimport int64_t


cdef class LazyValue:
    """A stored value that is built when it is first read. It is used for Kubernetes Events, most of which are never read.

    Neither this object nor the value that it builds may be part of a reference cycle, because the garbage collector may not track its
    record.
    """

    cdef object build(self, int64_t revision):
        """Build the value as it was written at this revision."""
        raise NotImplementedError

    cdef object constant_field(self, str field):
        """Return a top-level field that is known without building the value, such as ``kind``."""
        raise NotImplementedError


cdef object value_of(KeyValue record):
    """Return a record's value, building it if it is lazy. This is not a cdef method, which would add a vtable pointer to each record."""
    if isinstance(record.stored_value, LazyValue):
        record.stored_value = (<LazyValue> record.stored_value).build(record.mod_revision)
    return record.stored_value


@cython.final
@cython.trashcan(True)
cdef class KeyValue:
    """One revision of one key, read-only. As a change in the log it is a put, or, with version 0, a delete.

    The fields are those of etcd's KeyValue. In addition, ``sub`` is the sub-revision (the index of the change within its transaction), and
    ``older`` is the previous record of the same key.
    """

    def __init__(self):
        raise TypeError("a KeyValue is made by a store")

    @property
    def value(self):
        """The stored object itself, not a copy."""
        return value_of(self)

    @property
    def revision(self):
        """The revision of this change. This is an alias of ``mod_revision``, for records that are used as watch events."""
        return self.mod_revision

    @property
    def is_delete(self):
        """True when this change deleted the key: ``value`` is None, ``version``, ``create_revision`` and ``lease`` are 0."""
        return self.version == 0

    @property
    def previous(self):
        """The key-value that this change replaced; None for a creation, and once compaction has dropped it."""
        return None if self.older is None or self.older.version == 0 else self.older

    def __repr__(self):
        if self.version == 0:
            return f"<{self.key!r} deleted at {self.mod_revision}.{self.sub}>"
        if type(self.stored_value) is bytes:
            shown = f"{self.stored_value[:40]!r}..." if len(self.stored_value) > 40 else repr(self.stored_value)
            return f"<{self.key!r} = {shown}, version {self.version} at {self.mod_revision}.{self.sub}>"
        return f"<{self.key!r} version {self.version} at {self.mod_revision}.{self.sub}>"


def record_of(
    bytes key not None, object value, int64_t create_revision, int64_t mod_revision, int64_t version, int64_t lease, int64_t sub
):
    """Build a record that was read from a file or the network, for ``RevisionStore.load``."""
    cdef KeyValue record = KeyValue.__new__(KeyValue)
    record.key = key
    record.stored_value = value
    record.create_revision = create_revision
    record.mod_revision = mod_revision
    record.version = version
    record.lease = lease
    record.sub = sub
    return record


@cython.final
cdef class RangeResult:
    """The result of a range read.

    ``kvs`` are the records in key order, and ``count`` is the number of keys in the range regardless of the limit. ``more`` says whether
    the limit cut the result short. ``revision`` is the store's current revision.
    """

    def __repr__(self):
        return f"<RangeResult {len(self.kvs)} of {self.count} at {self.revision}>"


@cython.final
cdef class DeleteResult:
    """The ``revision`` after a delete, the number of keys ``deleted``, and their ``previous`` key-values in key order."""

    def __repr__(self):
        return f"<DeleteResult {self.deleted} at {self.revision}>"


Change = KeyValue  # the name for a record that is read from the log of changes
