"""Sums over the start of an array of counts, in O(log n): a binary indexed tree (Fenwick, 1994) that is built only as far as it is read.

``nodes[i]`` is the sum of the ``lowest_bit(i)`` counts before index i. For example, ``nodes[4]`` covers the counts 0 to 3 and ``nodes[6]``
the counts 4 and 5, so together they give the first six. A node does not depend on later counts. So when a count is inserted or removed,
the nodes before it stay valid, and the next read rebuilds the others in O(1) each.
"""

from libc.stdint cimport int32_t

ctypedef struct RunningSums:
    int32_t* nodes                  # one more than there are counts, since nodes[0] is unused
    Py_ssize_t valid_count          # the nodes up to this index are up to date


cdef inline Py_ssize_t lowest_bit(Py_ssize_t number) noexcept:
    return number & -number


cdef inline void add_to_sums(RunningSums* sums, Py_ssize_t index, int32_t change) noexcept:
    """Record that the count at ``index`` has grown by ``change``."""
    cdef Py_ssize_t node = index + 1
    while node <= sums.valid_count:
        sums.nodes[node] += change
        node += lowest_bit(node)


cdef inline void invalidate_sums(RunningSums* sums, Py_ssize_t index) noexcept:
    """Record that the counts from ``index`` on have moved."""
    sums.valid_count = min(sums.valid_count, index)


cdef inline void build_sums(RunningSums* sums, const int32_t* counts, Py_ssize_t stop) noexcept:
    """Bring the nodes for the counts before ``stop`` up to date."""
    cdef Py_ssize_t node, distance
    while sums.valid_count < stop:
        node = sums.valid_count + 1
        sums.nodes[node] = counts[node - 1]
        # The other counts that it covers are those of the nodes 1, 2, 4, ... places before it.
        distance = 1
        while distance < lowest_bit(node):
            sums.nodes[node] += sums.nodes[node - distance]
            distance *= 2
        sums.valid_count = node


cdef inline Py_ssize_t sum_before(RunningSums* sums, const int32_t* counts, Py_ssize_t stop) noexcept:
    """Return the sum of the counts before ``stop``."""
    cdef Py_ssize_t total = 0
    build_sums(sums, counts, stop)
    while stop:
        total += sums.nodes[stop]
        stop -= lowest_bit(stop)
    return total


cdef inline Py_ssize_t next_nonzero(RunningSums* sums, const int32_t* counts, Py_ssize_t start, Py_ssize_t stop) noexcept:
    """Return the first index in [start, stop) whose count is not zero, or else ``stop``. No count may be negative."""
    cdef Py_ssize_t remaining = sum_before(sums, counts, start)
    cdef Py_ssize_t index = 0
    cdef Py_ssize_t step = 1
    build_sums(sums, counts, stop)
    while 2 * step <= stop:
        step *= 2
    # Find, bit by bit, the last index before which the sum is still that before ``start``.
    while step:
        if index + step <= stop and sums.nodes[index + step] <= remaining:
            index += step
            remaining -= sums.nodes[index]
        step >>= 1
    return index
