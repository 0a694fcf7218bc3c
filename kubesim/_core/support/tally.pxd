# Who hears of writes from other compiled modules.
from libc.stdint cimport int64_t

from kubesim._core.support.requests cimport Request


cdef class Follower:
    cpdef object wrote(self, int64_t time_ns, Request request, object obj, int64_t revision)
    cpdef object filed(self, int64_t time_ns, tuple what, object sheet, int64_t revision)


cdef class Count:
    cdef int64_t number


cdef class Tally(Follower):
    cdef dict table                 # what -> its Count
    cdef readonly int64_t write_count
    cdef readonly str resource
    cdef dict stops                 # subresource -> (phase, the times until then)
    cdef dict born_ns               # uid -> when it was created, of objects that are still timed

    cdef int add(self, tuple what) except -1
    cdef int time(self, int64_t time_ns, Request request, object obj) except -1
