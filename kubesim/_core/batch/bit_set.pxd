# A set of small integers, such as the jobs that wait in a batch queue, whose members can be listed in ascending order.
#
# Each member is a bit in ``words``. Each word that is not 0 is a bit in ``summary``, so a search passes 4,096 absent numbers at once.
# The owner of a set frees its ``words`` with ``PyMem_Free``.
from libc.stdint cimport uint64_t

from kubesim._core.batch.memory cimport zeroed

cdef extern from *:
    int lowest_bit "__builtin_ctzll"(unsigned long long) noexcept nogil


cdef struct BitSet:
    uint64_t *words
    uint64_t *summary  # follows ``words`` in the same allocation
    Py_ssize_t summary_count
    Py_ssize_t count   # the number of members


cdef inline int allocate_bits(BitSet *bits, Py_ssize_t limit) except -1:
    """Make an empty set for the numbers below ``limit``. A search may start at ``limit`` too."""
    bits.summary_count = (limit >> 12) + 1
    bits.words = <uint64_t *> zeroed(65 * bits.summary_count * sizeof(uint64_t))
    bits.summary = bits.words + 64 * bits.summary_count
    bits.count = 0
    return 0


cdef inline uint64_t bit_of(Py_ssize_t number) noexcept:
    return <uint64_t> 1 << (number & 63)


cdef inline void set_member(BitSet *bits, Py_ssize_t number, bint is_member) noexcept:
    cdef Py_ssize_t word = number >> 6
    if is_member == ((bits.words[word] & bit_of(number)) != 0):
        return
    bits.words[word] ^= bit_of(number)
    bits.count += 1 if is_member else -1
    if bits.words[word]:
        bits.summary[word >> 6] |= bit_of(word)
    else:
        bits.summary[word >> 6] &= ~bit_of(word)


cdef inline Py_ssize_t next_member(const BitSet *bits, Py_ssize_t start) noexcept:
    """Return the smallest member that is at least ``start``, or -1."""
    cdef Py_ssize_t word = start >> 6
    cdef uint64_t later_members = bits.words[word] >> (start & 63)
    if later_members:
        return start + lowest_bit(later_members)
    cdef Py_ssize_t group = word >> 6
    cdef uint64_t later_words = bits.summary[group] & ~(~<uint64_t> 0 >> (63 - (word & 63)))
    while not later_words:
        group += 1
        if group == bits.summary_count:
            return -1
        later_words = bits.summary[group]
    word = (group << 6) + lowest_bit(later_words)
    return (word << 6) + lowest_bit(bits.words[word])
