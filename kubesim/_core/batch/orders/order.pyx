"""Yield the jobs of a batch queue in priority order, skipping those that certainly cannot start.

An ``Order`` yields those of its *members* (the jobs that are currently in it) that pass a ``JobFilter``. The filter checks a job by its
*profile*, a vector of its run time, its requests and its demand for its owner's quota. If a profile passes, so does every smaller one.

``RankedOrder`` is a sorted list, whose order may change with each *decision* (one pass over the queue). There are three other
kinds of order:

- ``IndexedOrder`` is known in advance, and has a tree that skips whole groups of jobs.
- ``LaneOrder`` has a tree of only the waiting jobs. It serves the fair shares, and the jobs that are submitted during the run.
- ``LazyOrder`` finds the first few jobs of a user's rank function without sorting.

Array suffixes give the dimensions: J jobs, Q members.
"""

cimport cython
from cpython.mem cimport PyMem_Free
from libc.math cimport INFINITY, NAN
from libc.stdint cimport INT32_MAX
from libc.stdlib cimport qsort

from kubesim._core.batch.jobs cimport unit_count
from kubesim._core.batch.memory cimport reallocate, zeroed
from kubesim._core.batch.orders.job_filter cimport PASSES, passes_all
from kubesim._core.batch.orders.ranking cimport ranked_at
from kubesim._core.replay.buffers cimport memory_of

import numpy as np

cdef enum:
    MOVES_PER_ITEM = 32  # insertion sort gives up after this many moves per item; shrinks to 1

cdef enum:  # what a ``RankedOrder`` knows of a job
    UNLISTED
    KEY_VALID  # it is a member, and its key cannot have changed
    KEY_STALE  # its key may have changed, or it has left


cdef class Order:
    """The interface of all orders. Between two calls of ``rewind``, the filter may only become stricter."""

    cdef int update(self, Py_ssize_t job, bint is_member) except -1:
        """Add or remove a job, or note that its profile has changed."""
        raise NotImplementedError

    cdef int begin(self, int64_t now_ns) except -1:
        return self.rewind()

    cdef bint rank_again(self, int64_t now_ns) except -1:
        """Update the keys within a decision, in which no job joins. Return whether the order has changed; only then is it rewound."""
        raise NotImplementedError

    cdef int rewind(self) except -1:
        """Put back the jobs that were taken."""
        raise NotImplementedError

    cdef int list_all(self) except -1:
        """Make ``take`` return every member, from the front."""
        self.job_filter.reset(checks_quota=False, may_borrow=False)
        return self.rewind()

    def members_Q(self):
        """Return all members in order, as an array."""
        raise NotImplementedError

    cdef Py_ssize_t peek(self) except -2:
        """Return the first job that passes the filter and was not taken, or -1."""
        raise NotImplementedError

    cdef Py_ssize_t take(self) except -2:
        """Like ``peek``, but the job is not returned again until ``rewind``. It remains a member."""
        raise NotImplementedError


@cython.final
cdef class RankedOrder(Order):
    """A list of the members that is sorted again for each decision. Only the jobs whose keys have changed are moved.

    ``keys`` is one of these:

    - An array with a fixed key for each job.
    - REMAINING or ELAPSED, to sort by priority and then by that time. It stands still while a job waits, so it is not measured again.
    - A ``Ranking``, which calls a user's function.
    """

    def __init__(self, JobFilter job_filter not None, Jobs jobs not None, keys):
        cdef Py_ssize_t count = job_filter.size_JX.shape[0]
        self.job_filter = job_filter
        self.jobs = jobs
        self.is_member_J = np.zeros(count, np.uint8)
        self.key_state_J = <uint8_t *> zeroed(count)
        self.ranked = <Ranked *> reallocate(NULL, count * sizeof(Ranked))
        self.moved = <Ranked *> reallocate(NULL, count * sizeof(Ranked))
        self.measure = -1
        if isinstance(keys, Ranking):
            self.ranking = keys
            self.position_J = <int32_t *> zeroed(count * sizeof(int32_t))
        elif isinstance(keys, np.ndarray):
            self.key_J = keys.astype(float)
        else:
            self.measure = keys
            self.reading_J = <Reading *> zeroed(count * sizeof(Reading))
        self.decision = 1

    def __dealloc__(self):
        PyMem_Free(self.key_state_J)
        PyMem_Free(self.ranked)
        PyMem_Free(self.moved)
        PyMem_Free(self.position_J)
        PyMem_Free(self.reading_J)

    cdef int update(self, Py_ssize_t job, bint is_member) except -1:
        if self.ranking is not None:
            if is_member != self.is_member_J[job]:
                self.ranking.set_member(job, is_member)
        elif self.key_state_J[job] != UNLISTED:
            self.key_state_J[job] = KEY_STALE
        elif is_member:
            append(self, job)
        self.is_member_J[job] = is_member
        return 0

    cdef int begin(self, int64_t now_ns) except -1:
        self.decision += 1
        self.is_resumed = False
        if self.ranking is None:
            return sort_members(self)
        self.ranking.call(now_ns)
        return self.sort_ranking()

    cdef bint rank_again(self, int64_t now_ns) except -1:
        self.ranking.call(now_ns)
        locate_ranked_jobs(self)
        if is_still_sorted(self):
            return False
        place_moved(self, take_out_reranked(self))
        return True

    cdef int sort_ranking(self) except -1:
        """Sort the jobs of the last call of the rank function."""
        locate_ranked_jobs(self)
        return place_moved(self, take_out_reranked(self))

    cdef int resume(self) except -1:
        """Sort the present members for the same decision, by the keys that ``as_ranked`` gives."""
        self.is_resumed = True
        return sort_members(self)

    cdef int rewind(self) except -1:
        self.cursor = 0
        return 0

    cdef Py_ssize_t peek(self) except -2:
        self.cursor = next_passing(self)
        return self.ranked[self.cursor].job if self.cursor < self.ranked_count else -1

    cdef Py_ssize_t take(self) except -2:
        cdef Py_ssize_t job = self.peek()
        if job >= 0:
            self.cursor += 1
        return job

    cdef Ranked as_ranked(self, Py_ssize_t job) noexcept:
        """Return what a job would be sorted by. It need not be a member. This does not work with a ``Ranking``.

        The first answer holds for the whole decision, even if the job is suspended and charged for a restart.
        """
        if self.measure < 0:
            return Ranked(self.key_J[job], 0, job)
        cdef Reading *reading = &self.reading_J[job]
        if reading.decision != self.decision:
            reading[0] = Reading(self.jobs.mean_seconds(job, self.measure), self.decision)
        return Ranked(reading.key, self.jobs.priority_J[job], job)

    def members_Q(self):
        cdef Ranked item
        cdef Py_ssize_t count = 0
        members = np.empty(self.ranked_count, np.int64)
        cdef int64_t *job_Q = <int64_t *> memory_of(members, self.ranked_count * sizeof(int64_t))
        for item in self.ranked[: self.ranked_count]:
            job_Q[count] = item.job
            count += self.is_member_J[item.job]
        return members[:count]


cdef inline Py_ssize_t next_passing(RankedOrder self) except -1:
    """Return the position of the first member from ``cursor`` on that passes the filter, or ``ranked_count``."""
    cdef Py_ssize_t position, job
    cdef bint is_unfiltered = passes_all(self.job_filter)
    for position in range(self.cursor, self.ranked_count):
        job = self.ranked[position].job
        if self.is_member_J[job] and (is_unfiltered or self.job_filter.check_job(job) == PASSES):
            return position
    return self.ranked_count


cdef inline void append(RankedOrder self, Py_ssize_t job) noexcept:
    """List a job. Its key is NaN, which differs from any that it will get, so the next sort moves it to its place."""
    self.ranked[self.listed_count] = Ranked(NAN, self.jobs.priority_J[job] if self.measure >= 0 else 0, job)
    self.listed_count += 1
    self.key_state_J[job] = KEY_STALE


cdef void locate_ranked_jobs(RankedOrder self) noexcept:
    """Set ``position_J`` for the jobs of the ranking, and list those that are new."""
    cdef Py_ssize_t position, job
    for position in range(self.ranking.count):
        job = self.ranking.job_Q[position]
        self.position_J[job] = position
        if self.key_state_J[job] == UNLISTED:
            append(self, job)


cdef inline bint is_in_ranking(RankedOrder self, Py_ssize_t job) noexcept:
    cdef Py_ssize_t position = self.position_J[job]
    return position < self.ranking.count and self.ranking.job_Q[position] == job


cdef bint is_still_sorted(RankedOrder self) noexcept:
    """Return whether the sorted members are also in the order of the ranking."""
    cdef Py_ssize_t position, job
    cdef Ranked item, previous = Ranked(-INFINITY, INT32_MAX, -1)
    for position in range(self.ranked_count):
        job = self.ranked[position].job
        if self.is_member_J[job]:
            item = ranked_at(self.ranking, self.position_J[job])
            if precedes(&item, &previous):
                return False
            previous = item
    return True


cdef inline int sort_members(RankedOrder self) except -1:
    return place_moved(self, take_out_changed(self))


cdef int place_moved(RankedOrder self, Py_ssize_t moved_count) except -1:
    """Put the jobs that were taken out back into ``ranked``, and rewind."""
    sort(self.moved, moved_count)
    merge(self.ranked, self.ranked_count, self.moved, moved_count)
    self.ranked_count += moved_count
    self.listed_count = self.ranked_count
    return self.rewind()


cdef Py_ssize_t take_out_changed(RankedOrder self) noexcept:
    """Leave in ``ranked`` only the members whose keys are the same. Put the others into ``moved``, and return their number.

    They keep their former order, which is usually almost right.
    """
    cdef Ranked *ranked = self.ranked
    cdef uint8_t *key_state_J = self.key_state_J
    cdef Py_ssize_t position, job, kept_count = 0, moved_count = 0
    cdef double key
    for position in range(self.listed_count):
        job = ranked[position].job
        if key_state_J[job] == KEY_STALE:
            if not self.is_member_J[job]:
                key_state_J[job] = UNLISTED
                continue
            key = read_key(self, job)
            if key != ranked[position].key:
                self.moved[moved_count] = Ranked(key, ranked[position].priority, job)
                moved_count += 1
                continue
        ranked[kept_count] = ranked[position]
        kept_count += 1
    self.ranked_count = kept_count
    return moved_count


cdef Py_ssize_t take_out_reranked(RankedOrder self) noexcept:
    """As ``take_out_changed``, with the keys and the jobs of the ranking."""
    cdef Py_ssize_t kept_count = 0, moved_count = 0
    cdef Ranked old, new
    for old in self.ranked[: self.listed_count]:
        if not is_in_ranking(self, old.job):
            self.key_state_J[old.job] = UNLISTED
            continue
        new = ranked_at(self.ranking, self.position_J[old.job])
        if new.key == old.key and new.priority == old.priority:
            self.ranked[kept_count] = new
            kept_count += 1
        else:
            self.moved[moved_count] = new
            moved_count += 1
    self.ranked_count = kept_count
    return moved_count


cdef inline double read_key(RankedOrder self, Py_ssize_t job) noexcept:
    """Return a job's fixed or measured key, and note whether it will hold until the job's next ``update``."""
    if self.measure < 0:
        self.key_state_J[job] = KEY_VALID
        return self.key_J[job]
    if not self.jobs.active_J[job] and self.jobs.queued_J[job] == unit_count(self.jobs, job):  # all of it waits
        self.key_state_J[job] = KEY_VALID
    return self.as_ranked(job).key if self.is_resumed else self.jobs.mean_seconds(job, self.measure)


cdef void merge(Ranked *items, Py_ssize_t count, const Ranked *added, Py_ssize_t added_count) noexcept:
    """Add sorted items to a sorted array that has room for them. The two are interleaved in place, from their ends."""
    cdef Py_ssize_t index
    cdef Ranked item
    for index in reversed(range(added_count)):
        item = added[index]
        while count and precedes(&item, &items[count - 1]):
            items[count + index] = items[count - 1]
            count -= 1
        items[count + index] = item


cdef void sort(Ranked *items, Py_ssize_t count) noexcept:
    """Insertion sort, until it has moved so many items that a general sort is faster."""
    cdef Py_ssize_t position, target, moves_left = MOVES_PER_ITEM * count
    cdef Ranked item
    for position in range(1, count):
        item = items[position]
        target = position
        while target and precedes(&item, &items[target - 1]):
            items[target] = items[target - 1]
            target -= 1
        items[target] = item
        moves_left -= position - target
        if moves_left < 0:
            qsort(items, count, sizeof(Ranked), compare_items)
            return


cdef int compare_items(const void *first, const void *second) noexcept nogil:
    return -1 if precedes(<const Ranked *> first, <const Ranked *> second) else 1
