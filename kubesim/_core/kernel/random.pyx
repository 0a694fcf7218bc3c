# cython: overflowcheck=False
# Overflow checks are off even in the debug build, because these generators rely on wrapping around at 2^64.
"""Seeded random streams. Each is a xoshiro256** generator whose initial state is the SHA-256 of the seed and the stream's name.
``keyed_stream``, of which each Pod needs several, takes a cheaper hash.

The same seed and name give the same draws on any machine. That includes floats, because only the correctly rounded operations of IEEE 754
are used: addition, subtraction, multiplication, division and square root.
Logarithms are our own series (libm differs between systems), and the extensions are built with ``-ffp-contract=off`` so that no
compiler fuses a multiplication with an addition.

Sources: Blackman and Vigna, "Scrambled linear pseudorandom number generators" (xoshiro256**); Lemire, "Fast random integer
generation in an interval"; Marsaglia's polar method; Steele, Lea and Flood, "Fast splittable pseudorandom number generators" (SplitMix64).
The reference implementation is in ``tests/kernel/reference_random.py``.
"""

from hashlib import sha256

from cpython.number cimport PyNumber_Index
from cpython.unicode cimport PyUnicode_1BYTE_DATA, PyUnicode_New
from libc.math cimport sqrt
from libc.stdint cimport UINT64_MAX, int64_t, uint64_t
from libc.string cimport memcpy

cdef extern from *:
    """
    static inline uint64_t kubesim_multiply_high(uint64_t a, uint64_t b, uint64_t *low) {
        unsigned __int128 product = (unsigned __int128)a * b;
        *low = (uint64_t)product;
        return (uint64_t)(product >> 64);
    }
    """
    uint64_t kubesim_multiply_high(uint64_t a, uint64_t b, uint64_t* low) noexcept nogil

cdef enum:
    LOG_TERMS = 12
    ALPHABET_SIZE = 27
    ASCII_MAX = 127  # as the largest character of a new string, it selects one byte per character

SUFFIX_ALPHABET = "bcdfghjklmnpqrstvwxz2456789"     # of Kubernetes' generated names: no vowels or easily confused characters
SUFFIX_LENGTH_MAX = 253

cdef const char* ALPHABET = "bcdfghjklmnpqrstvwxz2456789"
cdef const char* HEX = "0123456789abcdef"
cdef double LN2 = 0.6931471805599453
cdef double TWO_TO_MINUS_53 = 1.0 / 9007199254740992.0
cdef double SQRT_HALF = 0.7071067811865476
cdef uint64_t GOLDEN_GAMMA = <uint64_t>0x9E3779B97F4A7C15
cdef object UNSEEDED = object()  # as the seed of a new stream, it leaves the state to the caller


cdef inline uint64_t rotate(uint64_t value, int count) noexcept nogil:
    return (value << count) | (value >> (64 - count))


cdef inline uint64_t split_mix(uint64_t value) noexcept nogil:
    value += GOLDEN_GAMMA
    value = (value ^ (value >> 30)) * <uint64_t>0xBF58476D1CE4E5B9
    value = (value ^ (value >> 27)) * <uint64_t>0x94D049BB133111EB
    return value ^ (value >> 31)


cdef double natural_log(double value) noexcept nogil:
    # For a positive normal value: value = m * 2^k with sqrt(1/2) <= m < sqrt(2), s = (m - 1) / (m + 1), and
    # ln m = 2 * (s + s^3/3 + s^5/5 + ...). With s^2 < 0.0295 twelve terms are below the last bit.
    cdef uint64_t bits
    cdef int k, term
    cdef double m, s, square, total
    memcpy(&bits, &value, 8)
    k = <int>(bits >> 52) - 1022
    bits = (bits & <uint64_t>0x000FFFFFFFFFFFFF) | <uint64_t>0x3FE0000000000000
    memcpy(&m, &bits, 8)        # 1/2 <= m < 1
    if m < SQRT_HALF:
        m = m * 2.0
        k -= 1
    s = (m - 1.0) / (m + 1.0)
    square = s * s
    total = 0.0
    for term in range(LOG_TERMS, -1, -1):
        total = total * square + 1.0 / (2 * term + 1)
    return k * LN2 + 2.0 * s * total


cdef void write_uuid(char* out, const uint64_t* words) noexcept nogil:
    """Write the 36 characters of a UUID."""
    cdef uint64_t word
    cdef int pair
    for pair in range(16):
        word = words[0] if pair < 8 else words[1]
        word >>= 56 - 8 * (pair & 7)
        out[0] = HEX[word >> 4 & 15]
        out[1] = HEX[word & 15]
        out += 2
        if pair == 3 or pair == 5 or pair == 7 or pair == 9:
            out[0] = c"-"
            out += 1


cdef str uuid_text(const uint64_t* words):
    cdef str text = PyUnicode_New(36, ASCII_MAX)
    write_uuid(<char*>PyUnicode_1BYTE_DATA(text), words)
    return text


def keyed_stream(uint64_t seed, str key not None, uint64_t number):
    """Return a new stream whose draws depend only on these three values. Its name is ``key``.

    >>> keyed_stream(1, "web-", 0).u64() == keyed_stream(1, "web-", 0).u64() != keyed_stream(1, "web-", 1).u64()
    True
    """
    cdef Stream stream = Stream.__new__(Stream, UNSEEDED, key)
    cdef uint64_t value = split_mix(split_mix(seed) ^ number)
    cdef Py_UCS4 character
    cdef int word
    for character in key:
        value = split_mix(value ^ <uint64_t>character)
    for word in range(4):  # ``split_mix`` is a bijection, so at most one word is 0
        stream.state[word] = split_mix(value + <uint64_t>word * GOLDEN_GAMMA)
    stream.name = key
    return stream


cdef class Stream:
    """One named stream of random numbers; equal (seed, name) give equal draws.

    >>> Stream(1, "pods").u64() == Stream(1, "pods").u64()
    True
    """

    def __cinit__(self, seed, str name not None):
        if seed is not UNSEEDED:
            self.reseed(seed, name)

    @property
    def position(self):
        """The generator's state. Assigning an earlier value repeats the draws made since."""
        return (<char*>self.state)[: sizeof(self.state)]

    @position.setter
    def position(self, bytes position not None):
        if len(position) != sizeof(self.state):
            raise ValueError(f"position has {len(position)} bytes; expected {sizeof(self.state)}")
        memcpy(self.state, <char*>position, sizeof(self.state))

    def reseed(self, seed, str name not None):
        """Reset the state to that of a new stream with this seed and name."""
        cdef bytes digest
        cdef const unsigned char* digest_bytes
        cdef int index
        if not isinstance(seed, int):
            raise ValueError(f"seed is {seed!r}; expected an integer")
        digest = sha256(f"{int(seed)}:{name}".encode()).digest()
        digest_bytes = digest
        for index in range(31, -1, -1):  # four little-endian words; eight shifts push out all of the old word
            self.state[index >> 3] = self.state[index >> 3] << 8 | digest_bytes[index]
        if not (self.state[0] | self.state[1] | self.state[2] | self.state[3]):
            self.state[0] = 1   # the one state that xoshiro cannot leave
        self.name = name

    cdef inline uint64_t draw(self) noexcept nogil:
        cdef uint64_t* s = self.state
        cdef uint64_t result = rotate(s[1] * 5, 7) * 9
        cdef uint64_t shifted = s[1] << 17
        s[2] ^= s[0]
        s[3] ^= s[1]
        s[1] ^= s[2]
        s[0] ^= s[3]
        s[2] ^= shifted
        s[3] = rotate(s[3], 45)
        return result

    cdef inline uint64_t draw_below(self, uint64_t count) noexcept nogil:
        # Lemire: the high word of draw * count, rejecting the few low words that would favour some results. count > 0.
        cdef uint64_t low, threshold
        cdef uint64_t high = kubesim_multiply_high(self.draw(), count, &low)
        if low < count:
            threshold = (0 - count) % count
            while low < threshold:
                high = kubesim_multiply_high(self.draw(), count, &low)
        return high

    cdef inline double draw_uniform(self) noexcept nogil:
        return <double>(self.draw() >> 11) * TWO_TO_MINUS_53

    def skip(self, uint64_t count):
        """Advance as ``count`` calls of ``u64`` would. About a nanosecond each."""
        cdef uint64_t _
        for _ in range(count):
            self.draw()

    def u64(self):
        """Draw an integer, 0 <= n < 2^64."""
        return self.draw()

    def below(self, count):
        """Draw an integer, 0 <= n < ``count``, each equally likely. Raises ValueError unless 0 < count < 2^64."""
        if not 0 < count <= UINT64_MAX:
            raise ValueError(f"count is {count}; expected 1 to 2^64 - 1")
        return self.draw_below(PyNumber_Index(count))

    def uniform(self):
        """Draw a float, 0 <= x < 1, a multiple of 2^-53."""
        return self.draw_uniform()

    def between(self, low, high):
        """Draw an integer, ``low`` <= n <= ``high``, each equally likely. Raises ValueError when low > high."""
        # PyNumber_Index refuses floats, which Cython's own conversion would truncate.
        cdef int64_t first = PyNumber_Index(low), last = PyNumber_Index(high)
        cdef uint64_t span
        if first > last:
            raise ValueError(f"low is {low} and high is {high}; expected low <= high")
        span = <uint64_t>last - <uint64_t>first
        if span == UINT64_MAX:
            return <int64_t>(<uint64_t>first + self.draw())
        return <int64_t>(<uint64_t>first + self.draw_below(span + 1))

    def exponential(self, double mean):
        """Draw a float of the exponential distribution with this mean, at most 37 times the mean."""
        # 1 - u is in (0, 1], so the logarithm is finite.
        return -mean * natural_log(1.0 - self.draw_uniform())

    def normal(self, double mean, double deviation):
        """Draw a float of the normal distribution."""
        # Marsaglia's polar method; its second result is thrown away, so that the stream has no state but its four words.
        cdef double u, v, square
        while True:
            u = 2.0 * self.draw_uniform() - 1.0
            v = 2.0 * self.draw_uniform() - 1.0
            square = u * u + v * v
            if 0.0 < square < 1.0:
                break
        return mean + deviation * (u * sqrt(-2.0 * natural_log(square) / square))

    def choice(self, sequence):
        """Draw one element of a sequence. Raises ValueError when it is empty."""
        count = len(sequence)
        if not count:
            raise ValueError("the sequence is empty; expected at least one element to choose from")
        return sequence[self.draw_below(count)]

    def shuffle(self, list items not None):
        """Shuffle a list in place, every order equally likely (Fisher and Yates, from the end)."""
        cdef Py_ssize_t index, other
        for index in range(len(items) - 1, 0, -1):
            other = <Py_ssize_t>self.draw_below(<uint64_t>index + 1)
            items[index], items[other] = items[other], items[index]

    cpdef str uuid(self):
        """Draw a random UUID (RFC 4122, version 4) as text: ``xxxxxxxx-xxxx-4xxx-[89ab]xxx-xxxxxxxxxxxx``."""
        cdef uint64_t words[2]
        self.draw_uuid(words)
        return uuid_text(words)

    cdef void draw_uuid(self, uint64_t* words) noexcept nogil:
        """Draw a random UUID as two words, for ``uuid_text``."""
        words[0] = (self.draw() & <uint64_t>0xFFFFFFFFFFFF0FFF) | <uint64_t>0x4000  # version 4
        words[1] = (self.draw() & <uint64_t>0x3FFFFFFFFFFFFFFF) | <uint64_t>0x8000000000000000  # the variant bits 10

    def suffix(self, Py_ssize_t length=5):
        """Draw the random suffix of a generated name from SUFFIX_ALPHABET, as Kubernetes' ``utilrand.String`` does."""
        cdef str text
        cdef char* out
        cdef Py_ssize_t index
        if not 0 < length <= SUFFIX_LENGTH_MAX:
            raise ValueError(f"length is {length}; expected 1 to {SUFFIX_LENGTH_MAX}")
        text = PyUnicode_New(length, ASCII_MAX)
        out = <char*>PyUnicode_1BYTE_DATA(text)
        for index in range(length):
            out[index] = ALPHABET[self.draw_below(ALPHABET_SIZE)]
        return text
