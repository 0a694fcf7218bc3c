# The members of one owner, counted.
from libc.stdint cimport int64_t


cdef class Group:
    cdef readonly dict states       # key -> state, the oldest known first
    cdef readonly dict labels_active  # label set -> members that are waiting or ready
    cdef readonly dict labels_all
    cdef public list times          # since when each ready member is, sorted; None while nobody asks
    cdef int64_t[4] counts          # by state
    cdef object labels              # of the last member: nearly always they share them
    cdef frozenset label_set

    cdef frozenset labels_of(self, object obj)
    cpdef int enter(self, str key, object obj) except -1
    cpdef int leave(self, str key, object obj) except -1
    cpdef bint move(self, str key, object old, object new) except -1
