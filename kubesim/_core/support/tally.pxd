# Write observers, as other compiled modules call them.
from libc.stdint cimport int64_t

from kubesim._core.support.requests cimport Request


cdef class WriteObserver:
    cpdef object wrote(self, int64_t time_ns, Request request, object obj, int64_t revision)
    cpdef object event_created(self, int64_t time_ns, tuple what, object event, int64_t revision)


cdef class Count:
    cdef int64_t number


cdef class Tally(WriteObserver):
    cdef dict table                 # (user, verb, resource, subresource) -> its Count
    cdef readonly int64_t write_count
    cdef readonly str resource
    cdef dict stops                 # subresource -> (phase, the latencies measured)
    cdef dict created_ns               # uid -> when it was created, of objects that are still timed

    cdef int add(self, tuple what) except -1
    cdef int time(self, int64_t time_ns, Request request, object obj) except -1
