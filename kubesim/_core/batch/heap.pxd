# A binary min-heap in memory that the caller owns.
from libc.stdint cimport int64_t


cdef struct Item:
    int64_t key
    int64_t value  # also breaks ties


cdef inline bint precedes(Item first, Item second) noexcept nogil:
    return first.key < second.key or (first.key == second.key and first.value < second.value)


cdef inline void sift_down(Item *items, Py_ssize_t count, Py_ssize_t place) noexcept:
    """Restore the order after the key at ``place`` has grown."""
    cdef Item moved = items[place]
    cdef Py_ssize_t child = 2 * place + 1
    while child < count:
        if child + 1 < count and precedes(items[child + 1], items[child]):
            child += 1
        if not precedes(items[child], moved):
            break
        items[place] = items[child]
        place = child
        child = 2 * place + 1
    items[place] = moved


cdef inline void heapify(Item *items, Py_ssize_t count) noexcept:
    cdef Py_ssize_t place
    for place in range(count // 2 - 1, -1, -1):
        sift_down(items, count, place)


cdef inline Item pop(Item *items, Py_ssize_t count) noexcept:
    """Remove the smallest of ``count`` items, at least one. The caller then has one less."""
    cdef Item first = items[0]
    items[0] = items[count - 1]
    sift_down(items, count - 1, 0)
    return first
