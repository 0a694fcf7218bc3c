# Watch events, and the informer caches that they update.
from libc.stdint cimport int64_t


cdef class Part:
    cdef str name
    cdef int64_t bit            # set in a change mask when this field has changed; 0 if only fields below it are tracked
    cdef list below             # the tracked fields inside this one
    cdef dict cases             # tuple of values -> the bit that is set when the field changes to or from one of them


cdef class Parts:
    cdef Part whole
    cdef int64_t looked_at      # the bits of all tracked fields
    cdef dict masks             # tuple of paths -> their bits
    cdef int64_t mask(self, tuple paths) except -1
    cpdef int64_t changed(self, object old, object new) except -1


cdef class Event:
    cdef readonly str type      # ADDED, MODIFIED, DELETED, or a type that only the informer's general path handles
    cdef bint is_gone           # DELETED
    cdef bint is_plain          # one of those three
    cdef readonly object obj    # the new state; the last one when it is gone
    cdef readonly object old    # the state before, None when there was none
    cdef readonly int64_t revision
    cdef public object key      # namespace/name; "" until a reader has needed it
    cdef Parts parts            # with the next two, a cache of the change mask: for which fields it was computed, and the mask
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
