# Declarations for ranking.pyx, which calls a user's rank function and keeps its answer. Array suffixes: O owners, Q the ranked jobs.
cimport cython
from libc.stdint cimport int32_t, int64_t

from kubesim._core.batch.orders.rank_members cimport Members


cdef struct Ranked:  # a job with what it is sorted by: the higher priority, then the lower key, then the lower index
    double key
    int32_t priority
    int32_t job


@cython.final
cdef class HoldingSet:
    cdef int bits


@cython.final
cdef class Ranking:
    cdef object rank, keys, jobs_of
    cdef HoldingSet holdings_read
    cdef object log             # the ``RankLog`` of an open run, or None
    cdef object pacing, formulas  # only ranking.pyx knows their types, so that the other orders do not depend on those
    cdef Members members        # the jobs that the next call will rank
    cdef Ranked prepared_first  # the next ``first``, while ``RankFormulas.prepared`` is set

    # The last call:
    cdef int64_t now_ns
    cdef Py_ssize_t count
    cdef Ranked first           # the job that precedes all others, if there is any
    cdef bint has_priorities
    cdef double[::1] key_O      # each owner's key, if a formula has ranked by those
    cdef bint is_deferred       # whether the next four have yet to be made from that
    cdef bytes shown            # its jobs, which the function has seen as an array
    cdef const int64_t *job_Q   # the contents of ``shown``
    cdef double *key_Q
    cdef int32_t *priority_Q    # the negated first key of a pair; valid only with ``has_priorities``

    cdef int set_member(self, Py_ssize_t job, bint is_member) except -1
    cdef int call(self, int64_t now_ns) except -1
    cdef int find_first(self, int64_t now_ns) except -1
    cdef int complete(self) except -1
    cdef bint is_cheap_to_repeat(self, int64_t now_ns) except -1
    cdef Py_ssize_t position_of(self, Py_ssize_t job) noexcept


cdef inline bint precedes(const Ranked *first, const Ranked *second) noexcept nogil:
    if first.priority != second.priority:
        return first.priority > second.priority
    return first.key < second.key or (first.key <= second.key and first.job < second.job)


cdef inline Ranked ranked_at(Ranking ranking, Py_ssize_t position) noexcept:
    return Ranked(ranking.key_Q[position], ranking.priority_Q[position] if ranking.has_priorities else 0, ranking.job_Q[position])
