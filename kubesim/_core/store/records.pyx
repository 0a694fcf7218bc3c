"""What a store is made of and answers with: one record for each write.

That one immutable record is the key-value that ``get`` and ``range`` answer with, the change that a watcher reads from the log, and the link to
the record before of the same key. So a read allocates nothing, and an event costs a reference, however many watchers read it. A value is any
Python object; a ``Draft`` becomes one when it is read.
"""

cimport cython
from libc.stdint cimport int64_t


cdef class Draft:
    """A value that is made when somebody reads it: most of what machines write is never read. It is in no cycle, nor is its value."""

    cdef object made(self, int64_t revision):
        """The value, written at a revision: an equal one each time."""
        raise NotImplementedError

    cdef object constant(self, str field):
        """A field of the value that is known without making it."""
        raise NotImplementedError


cdef object value_of(KeyValue record):
    """``KeyValue.value``. As a method it would cost each record the pointer to a table of one."""
    if isinstance(record.held, Draft):
        record.held = (<Draft> record.held).made(record.mod_revision)
    return record.held


@cython.final
@cython.trashcan(True)
cdef class KeyValue:
    """One revision of one key, read-only. As a change in the log it is a put, or, with version 0, a delete."""

    def __init__(self):
        raise TypeError("a KeyValue is made by a store")

    @property
    def value(self):
        """The value: the very same object each time."""
        return value_of(self)

    @property
    def revision(self):
        """The revision of this change; ``mod_revision`` by its name in a log."""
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
        if type(self.held) is bytes:
            shown = f"{self.held[:40]!r}..." if len(self.held) > 40 else repr(self.held)
            return f"<{self.key!r} = {shown}, version {self.version} at {self.mod_revision}.{self.sub}>"
        return f"<{self.key!r} version {self.version} at {self.mod_revision}.{self.sub}>"


def record_of(
    bytes key not None, object value, int64_t create_revision, int64_t mod_revision, int64_t version, int64_t lease, int64_t sub
):
    """Return a record as it was dumped, for ``RevisionStore.load``: one that came from a file or over the network."""
    cdef KeyValue record = KeyValue.__new__(KeyValue)
    record.key = key
    record.held = value
    record.create_revision = create_revision
    record.mod_revision = mod_revision
    record.version = version
    record.lease = lease
    record.sub = sub
    return record


@cython.final
cdef class RangeResult:
    """What a range found: ``kvs`` in key order, ``count`` of all in the range, ``more`` if the limit cut, the head ``revision``."""

    def __repr__(self):
        return f"<RangeResult {len(self.kvs)} of {self.count} at {self.revision}>"


@cython.final
cdef class DeleteResult:
    """What a delete did: the ``revision`` after it, how many keys it ``deleted``, and their ``previous`` key-values in key order."""

    def __repr__(self):
        return f"<DeleteResult {self.deleted} at {self.revision}>"


Change = KeyValue
