"""Helpers for the results of the scheduler's filters. A *row* is a node's index in the node table, and ``_N`` arrays have an item per row.

``Mask`` gives compiled code access to the rows that a Pod is allowed on. ``record`` is the inner loop of the Python class ``Diagnosis``,
which notes the first filter that rejects each row, and counts the rows per reason.
"""

from libc.stdint cimport int16_t, int64_t

import numpy as np

cdef enum:
    RECENT_BITS = 6
    RECENT_SIZE = 64  # 2 ** RECENT_BITS: the number of slots in the table of recently seen codes


cdef class Mask:
    """The rows that a Pod's filters allow. Rows beyond the array are not allowed."""

    def __init__(self, allowed_N):
        self.bind(allowed_N)

    def bind(self, allowed_N):
        """Use this bool array from now on."""
        self.allowed_N = allowed_N.view(np.uint8)


def record(int16_t[::1] filter_N, int64_t[::1] code_N, const int64_t[::1] codes_N, int16_t fits, int16_t index):
    """Record the rejections of the filter with number ``index``. Return the number of newly rejected rows for each reason code.

    ``codes_N`` is the filter's result, with 0 for rows that pass. ``filter_N`` has the first filter that rejected each row, or the value
    ``fits`` if none has. For each newly rejected row, ``index`` is written to ``filter_N`` and the reason code to ``code_N``.
    """
    # Updating the dict ``counts`` for each row would be slow, so rows are first counted in a small hash table of recently seen codes.
    cdef int64_t codes[RECENT_SIZE]    # the code in each slot
    cdef int64_t pending[RECENT_SIZE]  # the number of rows with that code that are not yet added to ``counts``
    cdef Py_ssize_t row, slot
    cdef int64_t code
    cdef dict counts = {}
    if min(code_N.shape[0], codes_N.shape[0]) < filter_N.shape[0]:
        raise ValueError(f"code_N and codes_N must have {filter_N.shape[0]} rows")
    for slot in range(RECENT_SIZE):
        codes[slot] = pending[slot] = 0
    for row in range(filter_N.shape[0]):
        code = codes_N[row]
        if code and filter_N[row] == fits:
            filter_N[row], code_N[row] = index, code
            # The hash mixes in the high bits, because the codes of NodeResourcesFit differ in their lowest bits and in bit 61.
            slot = (code ^ code >> (62 - RECENT_BITS)) & (RECENT_SIZE - 1)
            if codes[slot] != code:
                flush(counts, codes[slot], pending[slot])
                codes[slot], pending[slot] = code, 0
            pending[slot] += 1
    for slot in range(RECENT_SIZE):
        flush(counts, codes[slot], pending[slot])
    return counts


cdef inline int flush(dict counts, int64_t code, int64_t count) except -1:
    if count:
        counts[code] = counts.get(code, 0) + count
    return 0
