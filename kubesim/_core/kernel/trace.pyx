"""The trace: what happened, in order, as a digest.

Two runs with equal digests did the same things in the same order. Every write of a simulation is a record, so one costs next to nothing, and
none is kept.
"""


cdef class Trace:
    """An append-only sequence of records, of which the count and a digest are kept. A record is a few values as JSON has them.

    >>> trace = Trace()
    >>> trace.record(5, "kubelet", "started")
    >>> trace.count, len(trace.digest())
    (1, 32)
    """

    def __cinit__(self):
        self.fingerprint = Fingerprint()
        self.listeners = ()

    def record(self, *fields):
        """Append a record. Raises TypeError, and appends nothing, when a field is no value as JSON has them."""
        self.append(fields)

    def add(self, value):
        """Add what the last record is about to the digest: a value as JSON has them, which never changes from now on."""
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
        """Call ``function(fields)`` at every record from now on: for those who want to keep or print them."""
        self.listeners = (*self.listeners, function)
