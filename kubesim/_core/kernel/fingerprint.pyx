# cython: overflowcheck=False
"""The 128-bit hash from which the digest of a simulation run is computed (see ``trace.pyx``).

The algorithm is MurmurHash3 (x64). It is ten times as fast as a cryptographic hash, but does not protect against deliberate collisions. The
result does not depend on how the bytes are split across ``update`` calls.

A JSON value is not serialised. It is reduced to a 64-bit hash, called its "word", by combining the words of its members with the mixing
step of MurmurHash2. The order of a dict's keys does not affect its word. The reference implementations are in
``tests/kernel/test_fingerprint.py``.
"""

from cpython.dict cimport PyDict_Next
from cpython.object cimport PyObject
from cpython.ref cimport Py_INCREF, Py_XDECREF
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t, uintptr_t
from libc.string cimport memcpy

cdef extern from "Python.h":
    const char* PyUnicode_AsUTF8AndSize(object text, Py_ssize_t* size) except NULL
    int Py_EnterRecursiveCall(const char* where) except -1
    void Py_LeaveRecursiveCall()
    Py_ssize_t Py_REFCNT(PyObject* value)
    int64_t PyLong_AsLongLongAndOverflow(object number, int* overflow) except? -1

cdef extern from *:
    """
    #define MURMUR3_C1 0x87C37B91114253D5ULL
    #define MURMUR3_C2 0x4CF5AD432745937FULL
    #define MURMUR2_M 0xC6A4A7935BD1E995ULL
    """
    const uint64_t MURMUR3_C1, MURMUR3_C2, MURMUR2_M    # the multipliers of MurmurHash3 and MurmurHash2

cdef enum:
    BLOCK = 16
    CACHED_REFCOUNT_MIN = 16    # the word of a value with at least this many references is cached
    NULL_TAG = 1                # type tags, which are mixed into a value's word; more are in fingerprint.pxd
    BOOLEAN = 2
    LONG_INTEGER = 4
    FLOAT = 5
    BYTES = 7
    MAPPING = 9


cpdef uint32_t fnv32a(bytes data) except? 0:
    """The 32-bit FNV-1a hash, which Kubernetes uses in generated names."""
    cdef uint32_t value = 2166136261u
    cdef unsigned char byte
    for byte in data:
        value = (value ^ byte) * 16777619u
    return value


cdef inline uint64_t rotate_left(uint64_t word, int bits) noexcept nogil:
    return (word << bits) | (word >> (64 - bits))


cdef inline uint64_t read_uint64(const uint8_t* data) noexcept nogil:
    """Read eight bytes as a little-endian integer."""
    return (
        <uint64_t> data[0] | (<uint64_t> data[1] << 8) | (<uint64_t> data[2] << 16) | (<uint64_t> data[3] << 24)
        | (<uint64_t> data[4] << 32) | (<uint64_t> data[5] << 40) | (<uint64_t> data[6] << 48) | (<uint64_t> data[7] << 56)
    )


cdef inline uint64_t scramble_low(uint64_t word) noexcept nogil:
    return rotate_left(word * MURMUR3_C1, 31) * MURMUR3_C2


cdef inline uint64_t scramble_high(uint64_t word) noexcept nogil:
    return rotate_left(word * MURMUR3_C2, 33) * MURMUR3_C1


cdef inline uint64_t avalanche(uint64_t word) noexcept nogil:
    word = (word ^ (word >> 33)) * <uint64_t> 0xFF51AFD7ED558CCD
    word = (word ^ (word >> 33)) * <uint64_t> 0xC4CEB9FE1A85EC53
    return word ^ (word >> 33)


cdef uint64_t combine(uint64_t word, uint64_t other) noexcept nogil:
    """Mix ``other`` into ``word``, as MurmurHash2 does for each block."""
    other *= MURMUR2_M
    return (word ^ ((other ^ (other >> 47)) * MURMUR2_M)) * MURMUR2_M


cdef uint64_t hash_entry(uint64_t key, uint64_t value) noexcept nogil:
    """The hash of one dict entry, from the words of its key and its value. Entries are summed, so their order does not matter."""
    return avalanche(combine(key, value))


cdef uint64_t hash_mapping(Py_ssize_t size, uint64_t entries) noexcept nogil:
    """The word of a dict, from its size and the sum of its entries."""
    return combine(combine(MAPPING, size), entries)


cdef uint64_t hash_bytes(uint64_t tag, const uint8_t* data, Py_ssize_t size) noexcept nogil:
    cdef uint64_t word = combine(tag, size), last = 0
    cdef Py_ssize_t index
    while size >= 8:
        word = combine(word, read_uint64(data))
        data += 8
        size -= 8
    for index in range(size):
        last |= <uint64_t> data[index] << (8 * index)
    return combine(word, last)


cdef uint64_t hash_text(uint64_t tag, str text) except? 0:
    cdef Py_ssize_t size
    cdef const char* data = PyUnicode_AsUTF8AndSize(text, &size)
    return hash_bytes(tag, <const uint8_t*> data, size)


cdef class Fingerprint:
    """The hash of all bytes and values that were added.

    >>> fingerprint = Fingerprint()
    >>> fingerprint.update(b"The quick brown fox ")
    >>> fingerprint.update(b"jumps over the lazy dog")
    >>> fingerprint.hexdigest()
    'e34bbc7bbc071b6c7a433ca9c49a9347'
    """

    def __dealloc__(self):
        cdef int index
        for index in range(CACHE_SLOTS):
            Py_XDECREF(self.cache[index].value)

    cdef void mix_block(self, const uint8_t* block) noexcept:
        self.low ^= scramble_low(read_uint64(block))
        self.low = (rotate_left(self.low, 27) + self.high) * 5 + 0x52DCE729
        self.high ^= scramble_high(read_uint64(block + 8))
        self.high = (rotate_left(self.high, 31) + self.low) * 5 + 0x38495AB5

    def update(self, bytes data not None):
        """Add bytes. O(n)."""
        self.add_bytes(<const uint8_t*> (<char*> data), len(data))

    def add(self, value):
        """Add a JSON value, or bytes. Raises TypeError for anything else. O(n).

        The value must not be changed afterwards, because the hashes of its parts may be cached.
        """
        self.add_hash(self.hash_cached(value))

    cdef void add_hash(self, uint64_t word) noexcept:
        """Add the 64-bit hash of a value, as eight little-endian bytes."""
        cdef uint8_t[8] data
        cdef int index
        for index in range(8):
            data[index] = (word >> (8 * index)) & 0xFF
        self.add_bytes(data, 8)

    cdef uint64_t hash_cached(self, object value) except? 0:
        """Return the word of a value. Words are cached for values with many references, such as field names."""
        cdef PyObject* pointer = <PyObject*> value
        cdef CachedHash* cached
        cdef uint64_t word
        if Py_REFCNT(pointer) < CACHED_REFCOUNT_MIN:
            return self.hash_value(value)
        cached = &self.cache[(<uintptr_t> pointer >> 4) % CACHE_SLOTS]
        if cached.value is not pointer:
            word = self.hash_value(value)
            Py_INCREF(value)
            Py_XDECREF(cached.value)
            cached.value, cached.word = pointer, word
        return cached.word

    cdef uint64_t hash_value(self, object value) except? 0:
        cdef int64_t bits
        cdef double number
        cdef int is_long
        if isinstance(value, str):
            return hash_text(TEXT, value)
        if isinstance(value, dict | list | tuple):
            return self.hash_container(value)
        if value is None:
            return combine(NULL_TAG, 0)
        if isinstance(value, bool):
            return combine(BOOLEAN, value is True)
        if isinstance(value, int):
            bits = PyLong_AsLongLongAndOverflow(value, &is_long)
            return hash_text(LONG_INTEGER, str(value)) if is_long else combine(INTEGER, <uint64_t> bits)
        if isinstance(value, float):
            number = value
            memcpy(&bits, &number, 8)
            return combine(FLOAT, <uint64_t> bits)
        if isinstance(value, bytes):
            return hash_bytes(BYTES, <const uint8_t*> (<char*> value), len(value))
        raise TypeError(f"a fingerprint is of values as JSON has them, or of bytes; got {type(value).__name__} {value!r:.60}")

    cdef uint64_t hash_container(self, object values) except? 0:
        cdef PyObject* key
        cdef PyObject* value
        cdef Py_ssize_t position = 0
        cdef uint64_t word = 0
        Py_EnterRecursiveCall(" in a fingerprint")
        try:
            if isinstance(values, dict):
                while PyDict_Next(values, &position, &key, &value):
                    word += self.hash_entry(<object> key, <object> value)
                return hash_mapping(len(<dict> values), word)
            word = combine(SEQUENCE, len(values))
            for each in values:
                word = combine(word, self.hash_cached(each))
            return word
        finally:
            Py_LeaveRecursiveCall()

    cdef uint64_t hash_entry(self, object key, object value) except? 0:
        return hash_entry(self.hash_cached(key), self.hash_cached(value))

    cdef void add_bytes(self, const uint8_t* at, Py_ssize_t size) noexcept:
        cdef const uint8_t* end = at + size
        cdef int tail_size = self.size % BLOCK, index
        self.size += size
        if tail_size:
            while tail_size < BLOCK and at < end:
                self.tail[tail_size] = at[0]
                tail_size += 1
                at += 1
            if tail_size < BLOCK:
                return
            self.mix_block(self.tail)
        while end - at >= BLOCK:
            self.mix_block(at)
            at += BLOCK
        for index in range(BLOCK):
            self.tail[index] = at[index] if index < end - at else 0

    def hexdigest(self):
        """The fingerprint so far, 32 hexadecimal digits."""
        cdef uint64_t low = self.low ^ scramble_low(read_uint64(self.tail)) ^ self.size
        cdef uint64_t high = self.high ^ scramble_high(read_uint64(self.tail + 8)) ^ self.size
        low += high
        high += low
        low, high = avalanche(low), avalanche(high)
        low += high
        high += low
        return f"{low:016x}{high:016x}"
