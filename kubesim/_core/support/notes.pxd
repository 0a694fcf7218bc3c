# What writers remember of their notes.
from libc.stdint cimport int64_t

from kubesim._core.support.forms cimport Desk, Filled


cdef class Writer:
    cdef readonly object link
    cdef readonly str user
    cdef readonly dict known        # the least recently used first
    cdef object newest              # its last key
    cdef readonly dict blank
    cdef tuple fields
    cdef dict forms                 # by namespace
    cdef int64_t offset_ns
    cdef int64_t last_ns
    cdef str label                  # the last name that was looked at and is a DNS label
    cdef object thing               # the last one that was referred to, the part of it, and the reference
    cdef str part
    cdef dict reference

    cpdef int remember(self, object key, object value) except -1
    cpdef dict refer(self, object thing, str part=*)
    cdef bytes next_name(self, str about, int64_t now_ns, int64_t* own_ns)
    cdef bint is_plain(self, str name) noexcept
    cdef Filled file(self, Desk desk, object metadata, bytes name, tuple values)
    cpdef bint post(self, object metadata, str name, tuple values) except -1
    cpdef dict filled(self, object metadata, str name, tuple values)


cdef class Rules:
    cdef list early                 # the first notes, as (key, time); None once the limits count
    cdef dict equal                 # key -> count, first time, name
    cdef dict similar               # (type, reason) -> messages, time of the last
    cdef int64_t level_ns           # of a bucket of tokens, each worth REFILL_NS
    cdef int64_t level_time_ns

    cdef int judge(self, tuple key, int64_t now_ns) except -1
    cdef int limit(self, tuple key, int64_t now_ns) except -1


cdef class Notes(Writer):
    cdef int weigh(self, object thing, str type_, str reason, str message, str part, int64_t now_ns) except -1
    cdef int tell(self, object thing, str type_, str reason, str message, str part) except -1
    cdef bint note(self, Desk desk, object thing, str type_, str reason, str message, str part) except -1


cdef class SeriesNotes(Writer):
    cdef bint note(self, Desk desk, object thing, str type_, str reason, str message, str action) except -1
