from libc.stdint cimport int64_t

cpdef bytes with_length_prefix(bytes data)

cdef class Messages:
    cdef int64_t bytes_max
    cdef bytes data            # the input, which is unread from ``offset`` on
    cdef Py_ssize_t offset
    cdef list chunks           # later input, which is joined only when it completes a message; or None
    cdef int64_t unread_bytes  # of both
    cdef readonly bint is_compressed  # the flag of the last message

    cpdef add(self, bytes data)
    cpdef bytes take(self)
    cdef bint has(self, int64_t size) except -1
