"""``RankLog``: record the answers of a user's rank function, so that a run which takes jobs can be played again without calling it.

Only the order of an answer matters, and that changes little from call to call. So the log keeps the order as a linked list, and records
the links that each call has changed. If the order A B C D becomes A C D E, it records "A is followed by C", "D by E" and "E by none".

An entry of the log begins with the number of the set of *holdings* that the call has read, since those decide whether the queue calls
again (dispatcher.pyx). It goes on with pairs of a job and its follower, and ends with END. Array suffixes: J jobs, Q the ranked jobs.
"""

cimport cython
from libc.stdint cimport int32_t

from kubesim._core.batch.order cimport RankedOrder
from kubesim._core.batch.ranking cimport Ranked
from kubesim._core.batch.strategy cimport Strategy

from array import array

import numpy as np

cdef enum:
    NO_JOB = -1  # as a follower, the end of the list; before a follower, its start
    END = -2


@cython.final
cdef class RankLog:
    """Takes the place of the rank function in each loop of one run."""

    cdef object entries
    cdef Py_ssize_t position      # of the entry that answers the next call; from the end of ``entries`` on, the function does
    cdef list holdings_sets       # the distinct ones, by their number
    cdef int32_t[::1] follower_J  # shifted by one, so that NO_JOB has an entry too
    cdef bint is_entry_open       # whether the last entry still lacks its links, which are known once the queue has sorted

    # Of the present loop:
    cdef object function
    cdef RankedOrder order
    cdef set holdings_read

    def __init__(self):
        self.entries = array("i")
        self.holdings_sets = []

    def take_over(self, Strategy strategy not None, set holdings_read not None):
        """Answer the calls of a new loop, from the first on. ``holdings_read`` is where its ``QueueState`` notes what a call reads."""
        self.close_entry()
        self.order = strategy.order
        self.function = self.order.ranking.function
        self.order.ranking.function = self
        self.holdings_read = holdings_read
        self.follower_J = np.full(self.order.is_member_J.shape[0] + 1, NO_JOB, np.int32)
        self.position = 0

    @property
    def is_repeating(self):
        """Whether the present loop has yet to make some of the recorded calls."""
        return self.position < len(self.entries)

    def __call__(self, jobs, now):
        self.close_entry()
        if self.position < len(self.entries):
            return self.repeat_entry()
        keys = self.function(jobs, now)
        if self.holdings_read not in self.holdings_sets:
            self.holdings_sets.append(self.holdings_read.copy())
        self.entries.append(self.holdings_sets.index(self.holdings_read))
        self.position += 1
        self.is_entry_open = True
        return keys

    cdef int close_entry(self) except -1:
        """Record how the queue has sorted the jobs of the last call. Its list may still have some that had left before that call."""
        cdef int32_t previous = NO_JOB
        cdef Ranked item
        if not self.is_entry_open:
            return 0
        for item in self.order.ranked[: self.order.ranked_count]:
            self.link(previous, item.job)
            previous = item.job
        self.link(previous, NO_JOB)
        self.entries.append(END)
        self.position = len(self.entries)
        self.is_entry_open = False
        return 0

    cdef inline int link(self, int32_t job, int32_t follower) except -1:
        if self.follower_J[job + 1] != follower:
            self.follower_J[job + 1] = follower
            self.entries.append(job)
            self.entries.append(follower)
        return 0

    cdef object repeat_entry(self):
        """Return keys that sort as those of the next entry did."""
        self.holdings_read |= self.holdings_sets[self.entries[self.position]]
        self.position += 1
        while self.entries[self.position] != END:
            self.follower_J[<Py_ssize_t> self.entries[self.position] + 1] = self.entries[self.position + 1]
            self.position += 2
        self.position += 1

        keys = np.full(self.order.ranking.count, np.nan)  # the queue refuses this, should the run have taken another course
        cdef double[::1] key_Q = keys
        cdef Py_ssize_t index, place = 0, job = self.follower_J[0]
        while job != NO_JOB:
            index = self.order.ranking.position_of(job)
            if index >= 0:
                key_Q[index] = place
            place += 1
            job = self.follower_J[job + 1]
        return keys
