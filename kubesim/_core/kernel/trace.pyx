"""The digest (a running hash) of a simulation's history. Two runs with equal digests did the same things in the same order.

Components append records, such as one for each API write. There are too many to keep, so each record is hashed at once and dropped.
"""


cdef class Trace:
    """The count and the digest of a sequence of records. A record is a tuple of JSON values.

    >>> trace = Trace()
    >>> trace.record(5, "kubelet", "started")
    >>> trace.count, len(trace.digest())
    (1, 32)
    """

    def __cinit__(self):
        self.fingerprint = Fingerprint()
        self.listeners = ()

    def record(self, *fields):
        """Append a record. Raises TypeError, and appends nothing, if a field is not a JSON value."""
        self.append(fields)

    def add(self, value):
        """Hash a JSON value, such as the object that the last record refers to, into the digest. Do not modify the value afterwards."""
        self.fingerprint.add(value)

    cdef int append(self, tuple fields) except -1:
        self.fingerprint.add_hash(self.fingerprint.hash_cached(fields))
        self.count += 1
        for listener in self.listeners:
            listener(fields)
        return 0

    def digest(self):
        """The digest of all records so far, 32 hexadecimal digits."""
        return self.fingerprint.hexdigest()

    def listen(self, function not None):
        """Call ``function(fields)`` for every record from now on."""
        self.listeners = (*self.listeners, function)
