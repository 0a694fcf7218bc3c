from libc.stdint cimport int64_t

from kubesim._core.kernel.agenda cimport Agenda
from kubesim._core.kernel.trace cimport Trace


cdef class CommitLog:
    cdef Agenda clock
    cdef Trace trace
    cdef object compactor
    cdef object on_policy
    cdef list audit

    cdef int record(self, user, verb, str resource, bytes key, int64_t revision) except -1
