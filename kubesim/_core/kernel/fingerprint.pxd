"""A 128-bit hash of a stream of bytes and JSON values."""

from cpython.object cimport PyObject
from libc.stdint cimport uint8_t, uint32_t, uint64_t

cdef enum:
    CACHE_SLOTS = 512  # shrinks to 1
    INTEGER = 3                     # type tags, which are mixed into a value's hash; the others are in fingerprint.pyx
    TEXT = 6
    SEQUENCE = 8

cdef struct CachedHash:
    PyObject* value                 # a strong reference, so that its address is not reused
    uint64_t word                   # the 64-bit hash of ``value``

cdef class Fingerprint:
    cdef uint64_t low, high, size   # MurmurHash3's two halves of state, and the number of bytes added
    cdef uint8_t[16] tail           # the last size % 16 bytes, padded with zeros
    cdef CachedHash[CACHE_SLOTS] cache      # a direct-mapped cache, by address, of the hashes of values with many references

    cdef void mix_block(self, const uint8_t* block) noexcept
    cdef void add_bytes(self, const uint8_t* data, Py_ssize_t size) noexcept
    cdef void add_hash(self, uint64_t word) noexcept
    cdef uint64_t hash_cached(self, object value) except? 0
    cdef uint64_t hash_value(self, object value) except? 0
    cdef uint64_t hash_container(self, object values) except? 0
    cdef uint64_t hash_entry(self, object key, object value) except? 0   # hashes both, and passes them to the function of this name

cpdef uint32_t fnv32a(bytes data) except? 0
cdef uint64_t combine(uint64_t word, uint64_t other) noexcept nogil
cdef uint64_t hash_bytes(uint64_t tag, const uint8_t* data, Py_ssize_t size) noexcept nogil
cdef uint64_t hash_entry(uint64_t key, uint64_t value) noexcept nogil    # the hash of a dict entry, from the hashes of its key and value
cdef uint64_t hash_mapping(Py_ssize_t size, uint64_t entries) noexcept nogil
