"""Collects the output of a connection, so that one system call sends the responses to a whole batch of input."""

cimport cython


@cython.final
cdef class Output:
    """Calls ``on_first()`` when it ceases to be empty, and ``on_full()`` when it has more than ``bytes_max``."""

    cdef object on_first, on_full
    cdef list parts
    cdef Py_ssize_t size_bytes, bytes_max

    def __cinit__(self, on_first, on_full, Py_ssize_t bytes_max):
        self.on_first, self.on_full, self.bytes_max = on_first, on_full, bytes_max
        self.parts = []

    def write(self, data):
        """Add bytes."""
        if not self.parts:
            self.on_first()
        self.parts.append(data)
        self.size_bytes += len(data)
        if self.size_bytes > self.bytes_max:
            self.on_full()

    def take(self):
        """Remove all bytes, and return them."""
        parts, self.parts = self.parts, []
        self.size_bytes = 0
        return b"".join(parts)
