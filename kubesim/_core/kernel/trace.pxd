# A running hash of all that a simulation has recorded. Two runs with equal digests did the same things in the same order.

from kubesim._core.kernel.fingerprint cimport Fingerprint

cdef class Trace:
    cdef readonly Py_ssize_t count  # the number of records so far
    cdef Fingerprint fingerprint    # the running hash
    cdef tuple listeners            # functions that are called with each record

    cdef int append(self, tuple fields) except -1
