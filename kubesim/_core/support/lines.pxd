"""Ask the processor for lines of memory that are going to be used, without waiting for them. Any address will do, also a wrong one."""

cdef extern from *:
    """
    #if defined(__GNUC__)
    #define kubesim_prefetch(address) __builtin_prefetch(address)
    #else
    #define kubesim_prefetch(address) ((void) (address))
    #endif
    """
    void prefetch "kubesim_prefetch"(const void* address) noexcept nogil

cdef enum:
    LINE_BYTES = 64


cdef inline void prefetch_block(const void* start, Py_ssize_t size_bytes) noexcept nogil:
    cdef size_t line = <size_t> start & ~(<size_t> LINE_BYTES - 1), stop = <size_t> start + <size_t> size_bytes
    while line < stop:
        prefetch(<const void*> line)
        line += LINE_BYTES
