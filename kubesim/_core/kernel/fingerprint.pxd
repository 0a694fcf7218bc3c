"""A fingerprint of bytes and values. See fingerprint.pyx."""

from cpython.object cimport PyObject
from libc.stdint cimport uint8_t, uint32_t, uint64_t

cdef enum:
    KNOWN = 512
    INTEGER = 3                     # what the words of these kinds of values begin with
    TEXT = 6
    SEQUENCE = 8

cdef struct Known:
    PyObject* value                 # held, so that nothing else gets its place in memory
    uint64_t word

cdef class Fingerprint:
    cdef uint64_t low, high, size
    cdef uint8_t[16] rest           # size % 16 bytes that are no block yet, and zeros after them
    cdef Known[KNOWN] known         # words by where their values are; what comes later takes the place

    cdef void take(self, const uint8_t* block) noexcept
    cdef void feed(self, const uint8_t* data, Py_ssize_t size) noexcept
    cdef void note(self, uint64_t word) noexcept
    cdef uint64_t word_of(self, object value) except? 0
    cdef uint64_t made(self, object value) except? 0
    cdef uint64_t made_of_many(self, object values) except? 0
    cdef uint64_t entry(self, object key, object value) except? 0

cpdef uint32_t fnv32a(bytes data) except? 0
cdef uint64_t joined(uint64_t word, uint64_t other) noexcept nogil
cdef uint64_t of_bytes(uint64_t kind, const uint8_t* data, Py_ssize_t size) noexcept nogil
cdef uint64_t entry(uint64_t key, uint64_t value) noexcept nogil
cdef uint64_t mapping(Py_ssize_t size, uint64_t entries) noexcept nogil
