cimport cython
from libc.stdint cimport int64_t


@cython.final
cdef class Pacing:
    cdef public int64_t formula_count  # the uses that a formula has served
    cdef public int64_t paused_until   # the function is called up to this use
    cdef int64_t use_count
    cdef int64_t pause                 # the length of the last pause after a change
    cdef int64_t doubt_count           # since the end of the last pause

    cdef void note_change(self) noexcept
    cdef bint note_doubt(self) noexcept
