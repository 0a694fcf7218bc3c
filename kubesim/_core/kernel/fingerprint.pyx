# cython: overflowcheck=False
"""The 128-bit hash behind a run's digest: MurmurHash3 (x64), which is ten times as fast as a cryptographic hash and no protection against
deliberate collisions. How the bytes are split into pieces does not affect it.

A JSON value is not serialised. It is reduced to a 64-bit hash, its "word", by combining the words of its parts with MurmurHash2's step. The
order of a dict's keys does not affect its word. The reference implementations are in ``tests/kernel/test_fingerprint.py``.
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
    #define ONE 0x87C37B91114253D5ULL
    #define OTHER 0x4CF5AD432745937FULL
    #define STEP 0xC6A4A7935BD1E995ULL
    """
    const uint64_t ONE, OTHER  # MurmurHash3's factors
    const uint64_t STEP        # MurmurHash2's

cdef enum:
    BLOCK = 16
    SHARED_MIN = 16         # the word of a value with so many references is cached
    NULL_TAG = 1             # type tags; more are in fingerprint.pxd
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


cdef inline uint64_t word_at(const uint8_t* data) noexcept nogil:
    """Read eight bytes as a little-endian integer."""
    return (
        <uint64_t> data[0] | (<uint64_t> data[1] << 8) | (<uint64_t> data[2] << 16) | (<uint64_t> data[3] << 24)
        | (<uint64_t> data[4] << 32) | (<uint64_t> data[5] << 40) | (<uint64_t> data[6] << 48) | (<uint64_t> data[7] << 56)
    )


cdef inline uint64_t low_part(uint64_t word) noexcept nogil:
    return rotate_left(word * ONE, 31) * OTHER


cdef inline uint64_t high_part(uint64_t word) noexcept nogil:
    return rotate_left(word * OTHER, 33) * ONE


cdef inline uint64_t mixed(uint64_t word) noexcept nogil:
    word = (word ^ (word >> 33)) * <uint64_t> 0xFF51AFD7ED558CCD
    word = (word ^ (word >> 33)) * <uint64_t> 0xC4CEB9FE1A85EC53
    return word ^ (word >> 33)


cdef uint64_t joined(uint64_t word, uint64_t other) noexcept nogil:
    """MurmurHash2's step."""
    other *= STEP
    return (word ^ ((other ^ (other >> 47)) * STEP)) * STEP


cdef uint64_t entry(uint64_t key, uint64_t value) noexcept nogil:
    """The hash of one dict entry, from the words of its key and its value. Entries are summed, so their order does not matter."""
    return mixed(joined(key, value))


cdef uint64_t mapping(Py_ssize_t size, uint64_t entries) noexcept nogil:
    """The word of a dict, from its size and the sum of its entries."""
    return joined(joined(MAPPING, size), entries)


cdef uint64_t of_bytes(uint64_t kind, const uint8_t* data, Py_ssize_t size) noexcept nogil:
    cdef uint64_t word = joined(kind, size), last = 0
    cdef Py_ssize_t index
    while size >= 8:
        word = joined(word, word_at(data))
        data += 8
        size -= 8
    for index in range(size):
        last |= <uint64_t> data[index] << (8 * index)
    return joined(word, last)


cdef uint64_t of_text(uint64_t kind, str text) except? 0:
    cdef Py_ssize_t size
    cdef const char* data = PyUnicode_AsUTF8AndSize(text, &size)
    return of_bytes(kind, <const uint8_t*> data, size)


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
        for index in range(KNOWN):
            Py_XDECREF(self.known[index].value)

    cdef void take(self, const uint8_t* block) noexcept:
        self.low ^= low_part(word_at(block))
        self.low = (rotate_left(self.low, 27) + self.high) * 5 + 0x52DCE729
        self.high ^= high_part(word_at(block + 8))
        self.high = (rotate_left(self.high, 31) + self.low) * 5 + 0x38495AB5

    def update(self, bytes data not None):
        """Add bytes. O(n)."""
        self.feed(<const uint8_t*> (<char*> data), len(data))

    def add(self, value):
        """Add a JSON value, or bytes. Raises TypeError for anything else. O(n).

        The value must not be changed afterwards, because the hashes of its parts may be cached.
        """
        self.note(self.word_of(value))

    cdef void note(self, uint64_t word) noexcept:
        """Add a word."""
        cdef uint8_t[8] data
        cdef int index
        for index in range(8):
            data[index] = (word >> (8 * index)) & 0xFF
        self.feed(data, 8)

    cdef uint64_t word_of(self, object value) except? 0:
        """The word of a value. It is cached for values with many references, such as the names of fields."""
        cdef PyObject* pointer = <PyObject*> value
        cdef Known* known
        cdef uint64_t word
        if Py_REFCNT(pointer) < SHARED_MIN:
            return self.hash_value(value)
        known = &self.known[(<uintptr_t> pointer >> 4) % KNOWN]
        if known.value is not pointer:
            word = self.hash_value(value)
            Py_INCREF(value)
            Py_XDECREF(known.value)
            known.value, known.word = pointer, word
        return known.word

    cdef uint64_t hash_value(self, object value) except? 0:
        cdef int64_t bits
        cdef double number
        cdef int is_long
        if isinstance(value, str):
            return of_text(TEXT, value)
        if isinstance(value, dict | list | tuple):
            return self.hash_container(value)
        if value is None:
            return joined(NULL_TAG, 0)
        if isinstance(value, bool):
            return joined(BOOLEAN, value is True)
        if isinstance(value, int):
            bits = PyLong_AsLongLongAndOverflow(value, &is_long)
            return of_text(LONG_INTEGER, str(value)) if is_long else joined(INTEGER, <uint64_t> bits)
        if isinstance(value, float):
            number = value
            memcpy(&bits, &number, 8)
            return joined(FLOAT, <uint64_t> bits)
        if isinstance(value, bytes):
            return of_bytes(BYTES, <const uint8_t*> (<char*> value), len(value))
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
                    word += self.entry(<object> key, <object> value)
                return mapping(len(<dict> values), word)
            word = joined(SEQUENCE, len(values))
            for each in values:
                word = joined(word, self.word_of(each))
            return word
        finally:
            Py_LeaveRecursiveCall()

    cdef uint64_t entry(self, object key, object value) except? 0:
        return entry(self.word_of(key), self.word_of(value))

    cdef void feed(self, const uint8_t* at, Py_ssize_t size) noexcept:
        cdef const uint8_t* end = at + size
        cdef int filled = self.size % BLOCK, index
        self.size += size
        if filled:
            while filled < BLOCK and at < end:
                self.rest[filled] = at[0]
                filled += 1
                at += 1
            if filled < BLOCK:
                return
            self.take(self.rest)
        while end - at >= BLOCK:
            self.take(at)
            at += BLOCK
        for index in range(BLOCK):
            self.rest[index] = at[index] if index < end - at else 0

    def hexdigest(self):
        """The fingerprint so far, 32 hexadecimal digits."""
        cdef uint64_t low = self.low ^ low_part(word_at(self.rest)) ^ self.size
        cdef uint64_t high = self.high ^ high_part(word_at(self.rest + 8)) ^ self.size
        low += high
        high += low
        low, high = mixed(low), mixed(high)
        low += high
        high += low
        return f"{low:016x}{high:016x}"
