"""The digest of a run's history. Two runs with equal digests did the same things in the same order.

Every write of a simulation is a record, so records are hashed at once and not kept.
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
        """Add the object that the last record is about to the digest. It must not be changed afterwards."""
        self.fingerprint.add(value)

    cdef int append(self, tuple fields) except -1:
        self.fingerprint.note(self.fingerprint.word_of(fields))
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
