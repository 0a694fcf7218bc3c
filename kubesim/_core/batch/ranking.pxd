# Declarations for ranking.pyx, which calls a user's rank function and keeps its answer. The array suffix Q is by ranked job.
cimport cython
from libc.stdint cimport int32_t, int64_t


cdef struct Ranked:  # a job with what it is sorted by: the higher priority, then the lower key, then the lower index
    double key
    int32_t priority
    int32_t job


@cython.final
cdef class Ranking:
    cdef object function, jobs_of, as_floats, failure
    cdef int64_t *members       # the jobs that the next call will rank, in ascending order
    cdef Py_ssize_t member_count

    # The last call:
    cdef bytes shown            # its jobs, which the function has seen as an array
    cdef const int64_t *job_Q   # the contents of ``shown``
    cdef Py_ssize_t count
    cdef double *key_Q
    cdef int32_t *priority_Q    # the negated first key of a pair; valid only with ``has_priorities``
    cdef bint has_priorities
    cdef Py_ssize_t first       # the position of the job that precedes all others; 0 if there is none

    cdef void set_member(self, Py_ssize_t job, bint is_member) noexcept
    cdef int call(self, int64_t now_ns) except -1
    cdef Py_ssize_t position_of(self, Py_ssize_t job) noexcept


cdef inline bint precedes(const Ranked *first, const Ranked *second) noexcept nogil:
    if first.priority != second.priority:
        return first.priority > second.priority
    return first.key < second.key or (first.key <= second.key and first.job < second.job)


cdef inline Ranked ranked_at(Ranking ranking, Py_ssize_t position) noexcept:
    return Ranked(ranking.key_Q[position], ranking.priority_Q[position] if ranking.has_priorities else 0, ranking.job_Q[position])
