# Declarations for random.pyx: a seeded stream of random numbers (xoshiro256**), and the methods that other compiled modules call.
from libc.stdint cimport uint64_t


# These format a UUID, given as the two 64-bit words that ``draw_uuid`` produces.
cdef void write_uuid(char* out, const uint64_t* words) noexcept nogil
cdef str uuid_text(const uint64_t* words)


cdef class Stream:
    cdef uint64_t state[4]
    cdef readonly str name

    cpdef str uuid(self)
    cdef void draw_uuid(self, uint64_t* words) noexcept nogil
    cdef uint64_t draw(self) noexcept nogil                        # 64 random bits
    cdef uint64_t draw_below(self, uint64_t count) noexcept nogil  # 0 <= n < count
    cdef double draw_uniform(self) noexcept nogil                  # 0 <= x < 1
