# A stream's state, and the draws that other compiled modules use.
from libc.stdint cimport uint64_t


cdef void write_uuid(char* out, const uint64_t* words) noexcept nogil
cdef str uuid_text(const uint64_t* words)


cdef class Stream:
    cdef uint64_t state[4]
    cdef readonly str name

    cpdef str uuid(self)
    cdef void draw_uuid(self, uint64_t* words) noexcept nogil
    cdef uint64_t draw(self) noexcept nogil
    cdef uint64_t draw_below(self, uint64_t count) noexcept nogil
    cdef double draw_uniform(self) noexcept nogil
