"""``LazyOrder``: yield the jobs of a batch queue in the order of a user's rank function, mostly without sorting them.

Most decisions take only a few jobs: the first, and after that one is blocked, those that pass the ``JobFilter``. So this works like a
selection sort: it searches for the first passing job after the last one that was taken. In a long queue, an ``IndexedOrder`` lists the few
jobs that pass, and only their keys are compared. The jobs are sorted only if a caller needs many of them.
"""

cimport cython
from libc.math cimport INFINITY
from libc.stdint cimport INT32_MAX, INT32_MIN, int32_t, int64_t

from kubesim._core.batch.orders.indexed_order cimport IndexedOrder
from kubesim._core.batch.orders.job_filter cimport PASSES, passes_all
from kubesim._core.batch.orders.order cimport Order, RankedOrder
from kubesim._core.batch.orders.ranking cimport Ranked, Ranking, precedes, ranked_at

cdef enum:
    SELECTIONS_MAX = 12     # after this many jobs of one ranking, the others are sorted; shrinks to 2
    INDEXED_JOBS_MIN = 128  # a shorter queue is filtered job by job; shrinks to 3
    CANDIDATES_MAX = 32     # if more jobs pass the filter, a pass over the keys finds the first of them sooner; shrinks to 2
    NO_JOB = 0x7FFFFFFF     # follows every real job

cdef Ranked BEFORE_ALL = Ranked(-INFINITY, INT32_MAX, -1)
cdef Ranked AFTER_ALL = Ranked(INFINITY, INT32_MIN, NO_JOB)


@cython.final
cdef class LazyOrder(Order):
    """Has the same order as a ``RankedOrder`` with a ``Ranking``, and sorts that one only on demand.

    Args:
        sorted_order: That order, which no one else may use.
        build_index: Returns an empty ``IndexedOrder`` with the same filter, once the queue is long. None if the filter has no sizes.
    """

    cdef RankedOrder sorted_order
    cdef readonly Ranking ranking
    cdef bint is_sorted            # whether ``sorted_order`` has the last ranking, and so yields the jobs
    cdef Ranked last_taken         # until then: the last job that was selected since ``rewind``, or BEFORE_ALL
    cdef Py_ssize_t taken_count
    cdef object build_index
    cdef IndexedOrder index        # has the members too; None while the queue has always been short

    def __init__(self, RankedOrder sorted_order not None, build_index):
        self.sorted_order = sorted_order
        self.ranking = sorted_order.ranking
        self.job_filter = sorted_order.job_filter
        self.is_member_J = sorted_order.is_member_J
        self.build_index = build_index
        self.is_sorted = True

    cdef int update(self, Py_ssize_t job, bint is_member) except -1:
        self.sorted_order.update(job, is_member)
        if self.index is not None:
            self.index.update(job, is_member)
        elif self.ranking.members.count >= INDEXED_JOBS_MIN and self.build_index is not None:
            self.fill_index()
        return 0

    cdef int begin(self, int64_t now_ns) except -1:
        self.ranking.find_first(now_ns)
        self.is_sorted = False
        return self.rewind()

    cdef bint rank_again(self, int64_t now_ns) except -1:
        self.sort()
        return self.sorted_order.rank_again(now_ns)

    cdef int rewind(self) except -1:
        self.last_taken = BEFORE_ALL
        self.taken_count = 0
        return self.sorted_order.rewind()

    cdef Py_ssize_t peek(self) except -2:
        self.sort()
        return self.sorted_order.peek()

    cdef Py_ssize_t take(self) except -2:
        if self.is_sorted or self.taken_count == SELECTIONS_MAX:
            self.sort()
            return self.sorted_order.take()
        cdef Ranked best = self.select()
        if best.job == NO_JOB:
            return -1
        self.last_taken = best
        self.taken_count += 1
        return best.job

    def members_Q(self):
        self.sort()
        return self.sorted_order.members_Q()

    cdef int fill_index(self) except -1:
        cdef int64_t job
        self.index = self.build_index()
        for job in self.ranking.members.job_Q[: self.ranking.members.count]:
            self.index.update(job, True)
        return 0

    cdef int sort(self) except -1:
        """Sort the last ranking, unless that is done. The jobs up to the last one that was selected stay taken."""
        if self.is_sorted:
            return 0
        self.is_sorted = True
        cdef RankedOrder order = self.sorted_order
        self.ranking.complete()
        order.sort_ranking()
        while order.cursor < order.ranked_count and not precedes(&self.last_taken, &order.ranked[order.cursor]):
            order.cursor += 1
        return 0

    cdef Ranked select(self) except *:
        """Return the first member after ``last_taken`` that passes the filter, or AFTER_ALL."""
        cdef int32_t[CANDIDATES_MAX] candidates
        cdef Py_ssize_t count
        if not self.ranking.count:
            return AFTER_ALL
        cdef bint is_unfiltered = passes_all(self.job_filter)
        if is_unfiltered and not self.taken_count and self.is_member_J[self.ranking.first.job]:
            return self.ranking.first
        self.ranking.complete()
        if not is_unfiltered and self.index is not None and self.job_filter.checks_resources:
            count = self.index.list_passing(candidates, CANDIDATES_MAX)
            if count >= 0:
                return self.select_among(candidates, count)
        return self.select_among_all()

    cdef Ranked select_among(self, const int32_t *passing_jobs, Py_ssize_t count) noexcept:
        cdef Ranked item, best = AFTER_ALL
        cdef Py_ssize_t position
        cdef int32_t job
        for job in passing_jobs[:count]:
            position = self.ranking.position_of(job)
            if position >= 0:  # otherwise it has joined since the ranking
                item = ranked_at(self.ranking, position)
                if precedes(&item, &best) and precedes(&self.last_taken, &item):
                    best = item
        return best

    cdef Ranked select_among_all(self) except *:
        """Go through the keys, and ask the filter only about a job that would be the best so far."""
        cdef Ranking ranking = self.ranking
        cdef Ranked item, best = AFTER_ALL
        cdef Py_ssize_t position
        cdef bint is_unfiltered = passes_all(self.job_filter)
        cdef const double *key_Q = ranking.key_Q
        cdef double key_max = INFINITY  # without priorities, a job with a larger key than the best is ruled out at a glance
        for position in range(ranking.count):
            if key_Q[position] > key_max:
                continue
            item = ranked_at(ranking, position)
            if precedes(&item, &best) and precedes(&self.last_taken, &item) and self.is_member_J[item.job]:
                if is_unfiltered or self.job_filter.check_job(item.job) == PASSES:
                    best = item
                    key_max = INFINITY if ranking.has_priorities else best.key
        return best
