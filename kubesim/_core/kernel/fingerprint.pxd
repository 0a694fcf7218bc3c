"""A 128-bit hash of a stream of bytes and JSON values."""

from cpython.object cimport PyObject
from libc.stdint cimport uint8_t, uint32_t, uint64_t

cdef enum:
    KNOWN = 512
    INTEGER = 3                     # type tags; the others are in fingerprint.pyx
    TEXT = 6
    SEQUENCE = 8

cdef struct Known:
    PyObject* value                 # a strong reference, so that its address is not reused
    uint64_t word

cdef class Fingerprint:
    cdef uint64_t low, high, size
    cdef uint8_t[16] rest           # the last size % 16 bytes, padded with zeros
    cdef Known[KNOWN] known         # a direct-mapped cache of the hashes of shared values, by address

    cdef void take(self, const uint8_t* block) noexcept
    cdef void feed(self, const uint8_t* data, Py_ssize_t size) noexcept
    cdef void note(self, uint64_t word) noexcept
    cdef uint64_t word_of(self, object value) except? 0
    cdef uint64_t hash_value(self, object value) except? 0
    cdef uint64_t hash_container(self, object values) except? 0
    cdef uint64_t entry(self, object key, object value) except? 0

cpdef uint32_t fnv32a(bytes data) except? 0
cdef uint64_t joined(uint64_t word, uint64_t other) noexcept nogil
cdef uint64_t of_bytes(uint64_t kind, const uint8_t* data, Py_ssize_t size) noexcept nogil
cdef uint64_t entry(uint64_t key, uint64_t value) noexcept nogil
cdef uint64_t mapping(Py_ssize_t size, uint64_t entries) noexcept nogil
