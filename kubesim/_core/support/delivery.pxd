# One change of one object, on its way from a log to the caches that follow it.
from libc.stdint cimport int64_t


cdef class Part:
    cdef str name
    cdef int64_t bit            # in what says how an object has changed
    cdef list below             # Parts
    cdef dict cases             # values that matter -> the bit for them


cdef class Parts:
    cdef Part whole
    cdef int64_t looked_at      # the bits of all parts
    cdef dict masks             # by the names of parts
    cdef int64_t mask(self, tuple paths) except -1
    cpdef int64_t changed(self, object old, object new) except -1


cdef class Event:
    cdef readonly str type      # ADDED, MODIFIED, DELETED, or what only the slow way knows
    cdef bint is_gone           # DELETED
    cdef bint is_plain          # one of those three
    cdef readonly object obj    # the new state; the last one when it is gone
    cdef readonly object old    # the state before, None when there was none
    cdef readonly int64_t revision
    cdef public object key      # made by the first reader that needs it; "" before
    cdef Parts parts            # what was looked at when the two states were compared, and what came out; None before
    cdef int64_t looked_at
    cdef int64_t changed


cdef class Listener:
    cdef readonly int64_t wanted
    cdef readonly object function
    cdef readonly str field
    cdef dict needed
    cpdef bint hears(self, int64_t changed, object obj) except -1


cdef class Cache:
    cdef public dict objects
    cdef public int64_t revision
    cdef public int64_t changed
    cdef public Parts parts
    cdef readonly list keyed_handlers
    cdef readonly list handlers
    cdef Listener listener(self, object function, object declared, dict needed)
    cdef int call(self, object key, object old, object new) except -1
