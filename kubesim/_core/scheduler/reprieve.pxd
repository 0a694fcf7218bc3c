cimport cython
from libc.stdint cimport int64_t

from kubesim._core.scheduler.changes cimport RowChanges
from kubesim._core.scheduler.placement cimport Demand
from kubesim._core.scheduler.room cimport Rooms


cdef struct Measures:      # of the victims on one node; nodes are compared by these in order, and the lowest wins
    int64_t violations     # victims whose eviction violates a PodDisruptionBudget
    int64_t highest        # priority
    int64_t priority_sum   # each made positive, so that fewer victims have a lower sum
    int64_t count
    int64_t negated_start  # of the earliest victim with the highest priority


@cython.final
cdef class Lineup:
    cdef readonly object node_name
    cdef readonly list pods          # in the order of reprieve
    cdef Py_ssize_t row
    cdef Py_ssize_t violating_count  # evicting any of the first so many Pods violates a budget
    cdef int64_t priority            # all the Pods are below it
    cdef int64_t built_at            # the clock of ``Evictable.changes``
    cdef Py_ssize_t width
    cdef int64_t *numbers            # for each Pod: its priority, its start, and its ``width`` requests


@cython.final
cdef class Evictable:
    cdef readonly Rooms rooms
    cdef object budgets      # has ``version()``, ``exist()`` and ``order(pods)``
    cdef object budgets_version
    cdef bint has_budgets
    cdef RowChanges changes  # also follows start times
    cdef dict by_priority    # a list of Lineups by row
    cdef int64_t layout      # of ``rooms``

    cdef list below(self, int64_t priority)
    cdef Lineup lineup(self, list lineups, Py_ssize_t row, int64_t priority)


@cython.final
cdef class Reprieve:
    cdef Rooms rooms
    cdef Demand demand
    cdef int64_t gpu_need

    cdef int select(self, Lineup lineup, const int64_t *room_W, Measures *measures, list victims) except -1
    cdef tuple victims_in(self, Lineup lineup, const int64_t *room_W)


cdef inline bint is_better(const Measures *one, const Measures *other) noexcept:
    if one.violations != other.violations:
        return one.violations < other.violations
    if one.highest != other.highest:
        return one.highest < other.highest
    if one.priority_sum != other.priority_sum:
        return one.priority_sum < other.priority_sum
    if one.count != other.count:
        return one.count < other.count
    return one.negated_start < other.negated_start
