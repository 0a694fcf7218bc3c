# Declarations for score_cache.pyx, which explains the two shortcuts and the suffixes.
from libc.stdint cimport int32_t, int64_t, uint64_t

from kubesim._core.scheduler.scorer cimport Scorer

cdef enum:
    SIZES_MAX = 64  # the empty rows of further sizes are scored one by one; shrinks to 1
    RING_SIZE = 1024  # a request's scores are dropped after so many changes to rows; shrinks to 2


cdef class CachingScorer(Scorer):
    cdef int64_t choice_count
    cdef int64_t next_audit       # the value of that count at the next audit
    cdef bint has_seen_rounding   # whether an audit has found scores that differ a little
    cdef bint reports_scores      # whether each choice sets ``assumed_K``, and not only an audited one
    cdef object assumed_K         # the scores that the shortcuts have given the rows of that choice
    cdef Py_ssize_t column_count  # how many resources the function had read at the last ``discard_all``; NOT_READ before that
    cdef Py_ssize_t gpu_width     # likewise the width of ``gpu_free``; 0 if the function has not read that

    # Shortcut 1:
    cdef dict size_by_amounts     # the allocatable amounts -> the number of that size
    cdef int32_t *size_N          # each row's size, or NO_SIZE
    cdef uint64_t *sized_SB       # the rows of each size
    cdef uint64_t *empty_B        # the empty rows that have a size
    cdef uint64_t *distinct_B     # the rows that the present Pod needs a score of: the samples, and those that are not empty
    cdef Py_ssize_t samples[SIZES_MAX]
    cdef Py_ssize_t sample_count

    # Shortcut 2:
    cdef set new_requests         # those that have come once; a request is its amounts as bytes
    cdef dict kept_by_request     # the oldest first
    cdef Py_ssize_t kept_count_max
    cdef int64_t version          # the number of changes to rows so far
    cdef int32_t ring[RING_SIZE]  # the row of change i is at i % RING_SIZE
    cdef uint64_t *scratch_B

    cdef object score_rows(self, const uint64_t *rows_B, Py_ssize_t count)
    cdef bint is_audit_due(self) except -1
    cdef int compare_with_call(self, assumed_K, const uint64_t *rows_B, Py_ssize_t count) except -1
    cdef void forget_scores(self) noexcept
