# The digest of a run.

from kubesim._core.kernel.fingerprint cimport Fingerprint

cdef class Trace:
    cdef readonly Py_ssize_t count  # of records
    cdef Fingerprint fingerprint
    cdef tuple listeners

    cdef int append(self, tuple fields) except -1
