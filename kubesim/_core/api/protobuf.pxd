"""The buffers of protobuf.pyx, which other codecs use too."""

from libc.stdint cimport uint64_t

from kubesim._core.store.records cimport KeyValue

cdef enum:  # wire types, which are the low three bits of a tag: ``tag & 7``
    WIRE_VARINT = 0
    WIRE_64 = 1
    WIRE_BYTES = 2
    WIRE_32 = 5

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
cdef int put_size_before(Writer* writer, Py_ssize_t start) except -1
cdef int put_key_value(Writer* writer, KeyValue record, bint has_value=*) except -1
cdef uint64_t read_varint(Reader* reader) except? 0xFFFFFFFFFFFFFFFF
cdef int skip_field(Reader* reader, uint64_t tag) except -1
