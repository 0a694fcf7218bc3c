"""Helpers for the results of the scheduler's filters. ``_N`` arrays have an item per row.

``Mask`` gives compiled code access to the rows that a Pod is allowed on. ``record_rejections`` is the inner loop of the Python class
``Diagnosis``, which notes the first filter that rejects each row, and counts the rows per reason.
"""

from libc.stdint cimport int16_t, int64_t

import numpy as np

cdef enum:
    RECENT_BITS = 6  # shrinks to 0
    RECENT_SIZE = 64  # 2 ** RECENT_BITS: the number of slots in the table of recently seen codes; shrinks to 1


cdef class Mask:
    """The rows that a Pod's filters allow. Rows beyond the array are not allowed."""

    def __init__(self, allowed_N):
        self.bind(allowed_N)

    def bind(self, allowed_N):
        """Use this bool array from now on."""
        self.allowed_N = allowed_N.view(np.uint8)


def record_rejections(
    int16_t[::1] rejecting_filter_N, int64_t[::1] code_N, const int64_t[::1] codes_N, int16_t not_rejected, int16_t filter_index
):
    """Record the rows that one filter rejects. Return the number of newly rejected rows for each reason code.

    The first two arrays accumulate the results of all filters, and are updated in place. ``codes_N`` is the result of this filter alone.

    Args:
        rejecting_filter_N: The index of the first filter that rejected each row, or ``not_rejected``.
        code_N: The reason code of the first filter that rejected each row.
        codes_N: This filter's reason code for each row, or 0 if the row passes.
        filter_index: The index of this filter.
    """
    # Updating the dict ``counts`` for each row would be slow, so rows are first counted in a small hash table of recently seen codes.
    cdef int64_t slot_codes[RECENT_SIZE]
    cdef int64_t slot_counts[RECENT_SIZE]  # the number of rows with the slot's code that are not yet added to ``counts``
    cdef Py_ssize_t row, slot
    cdef int64_t code
    cdef dict counts = {}
    if min(code_N.shape[0], codes_N.shape[0]) < rejecting_filter_N.shape[0]:
        raise ValueError(f"code_N and codes_N must have {rejecting_filter_N.shape[0]} rows")
    for slot in range(RECENT_SIZE):
        slot_codes[slot] = slot_counts[slot] = 0
    for row in range(rejecting_filter_N.shape[0]):
        code = codes_N[row]
        if code and rejecting_filter_N[row] == not_rejected:
            rejecting_filter_N[row], code_N[row] = filter_index, code
            # The slot is bits 0 to 5 of the code XOR bits 56 to 61, because the codes of NodeResourcesFit differ in their lowest bits
            # and in bit 61.
            slot = (code ^ code >> (62 - RECENT_BITS)) & (RECENT_SIZE - 1)
            if slot_codes[slot] != code:
                flush(counts, slot_codes[slot], slot_counts[slot])
                slot_codes[slot], slot_counts[slot] = code, 0
            slot_counts[slot] += 1
    for slot in range(RECENT_SIZE):
        flush(counts, slot_codes[slot], slot_counts[slot])
    return counts


cdef inline int flush(dict counts, int64_t code, int64_t count) except -1:
    if count:
        counts[code] = counts.get(code, 0) + count
    return 0
