"""The buffers of protobuf.pyx, which other codecs use too."""

from libc.stdint cimport uint64_t

cdef struct Writer:
    unsigned char* data
    Py_ssize_t size
    Py_ssize_t capacity
    bint is_owned          # ``data`` came from malloc; until then it is the caller's stack buffer

cdef struct Reader:
    const unsigned char* data
    Py_ssize_t at
    Py_ssize_t size

cdef int put_varint(Writer* writer, uint64_t number) except -1
cdef int put_raw(Writer* writer, bytes data) except -1
